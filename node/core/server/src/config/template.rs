//! Text that differs between nodes: `"127.0.0.1:{6000 + 100 * ordinal}"`.
//!
//! Braces contain `name`, `cluster`, or a sum of products of whole numbers and `ordinal`. There are
//! no parentheses and no escapes.

/// The values of the variables for one node.
pub(super) struct Variables<'a> {
    pub(super) ordinal: u32,
    /// `None` in the template of the name itself.
    pub(super) name: Option<&'a str>,
    pub(super) cluster: &'a str,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Error {
    #[error("a `{{` is not closed")]
    Unclosed,
    #[error("a `}}` closes nothing")]
    Unopened,
    #[error("the name cannot be made from {{name}}")]
    NameInName,
    #[error(
        "{{{0}}} is not valid: braces can have ordinal, name, cluster, or a sum of products such \
         as 6000 + 100 * ordinal"
    )]
    Invalid(String),
    #[error("{{{sum}}} is too large for ordinal {ordinal}")]
    TooLarge { sum: String, ordinal: u32 },
}

impl Variables<'_> {
    /// Replaces each pair of braces by its value.
    pub(super) fn fill(&self, template: &str) -> Result<String, Error> {
        let (mut text, mut rest) = (String::new(), template);
        while let Some(at) = rest.find(['{', '}']) {
            let open = rest[at..].strip_prefix('{').ok_or(Error::Unopened)?;
            let closed = open.split_once('}').filter(|(inner, _)| !inner.contains('{'));
            let (inner, after) = closed.ok_or(Error::Unclosed)?;
            text += &rest[..at];
            match inner.trim() {
                "name" => text += self.name.ok_or(Error::NameInName)?,
                "cluster" => text += self.cluster,
                sum => text += &self.sum(sum)?.to_string(),
            }
            rest = after;
        }
        Ok(text + rest)
    }

    fn sum(&self, sum: &str) -> Result<u64, Error> {
        let too_large = || Error::TooLarge { sum: sum.into(), ordinal: self.ordinal };
        let is_number = |text: &str| !text.is_empty() && text.bytes().all(|c| c.is_ascii_digit());
        let value = |factor: &str| match factor.trim() {
            "ordinal" => Ok(u64::from(self.ordinal)),
            digits if is_number(digits) => digits.parse().map_err(|_| too_large()),
            _ => Err(Error::Invalid(sum.into())),
        };
        sum.split('+').try_fold(0u64, |total, term| {
            let product = term.split('*').try_fold(1u64, |product, factor| {
                product.checked_mul(value(factor)?).ok_or_else(too_large)
            })?;
            total.checked_add(product).ok_or_else(too_large)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(template: &str) -> Result<String, Error> {
        Variables { ordinal: 2, name: Some("balsa-2"), cluster: "shop" }.fill(template)
    }

    #[test]
    fn variables_and_sums_are_filled_in() {
        for (template, expected) in [
            ("", ""),
            ("[::1]:6000", "[::1]:6000"),
            ("{name}.{ cluster }.ñ:6{ordinal}01", "balsa-2.shop.ñ:6201"),
            ("10.0.0.{10 + ordinal}:{6000 + 100 * ordinal}", "10.0.0.12:6200"),
            ("{ordinal*ordinal*3+1+ordinal}", "15"),
            ("{007}", "7"),
        ] {
            assert_eq!(fill(template).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn anything_else_in_braces_is_an_error() {
        for inner in ["", "ordnal", "6000 - ordinal", "1 +", "+1", "2 ordinal", "(1)", "1 + name"] {
            assert_eq!(fill(&format!("a{{{inner}}}")), Err(Error::Invalid(inner.into())));
        }
        assert_eq!(fill("a{ordinal"), Err(Error::Unclosed));
        assert_eq!(fill("{{ordinal}}"), Err(Error::Unclosed));
        assert_eq!(fill("{ordinal}}"), Err(Error::Unopened));
    }

    #[test]
    fn overflow_is_an_error() {
        let max = u64::MAX;
        for sum in [format!("{max}0"), format!("{max} * ordinal"), format!("{max} + 1")] {
            assert_eq!(fill(&format!("{{{sum}}}")), Err(Error::TooLarge { sum, ordinal: 2 }));
        }
    }
}
