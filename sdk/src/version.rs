//! Versions of modules.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

/// The version of a module, from its metadata. In Rust, it is the version in `Cargo.toml`.
///
/// Versions are ordered as in [semantic versioning](https://semver.org/): by their numbers, and a
/// pre-release (`1.2.0-rc.1`) before its release.
///
/// ```
/// use balsa_sdk::Version;
///
/// let from = Version::read("1.2.0-rc.1");
/// assert!(from < Version::new(1, 2, 0) && from > Version::new(1, 1, 9));
/// assert_eq!((from.major(), from.minor(), from.patch(), from.text()), (1, 2, 0, "1.2.0-rc.1"));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Version {
    numbers: [u64; 3],
    text: String,
}

/// The error for a text that is not `major.minor.patch`, with an optional `-pre-release` and
/// `+build`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidVersion {
    text: String,
}

impl Version {
    /// Creates the version `major.minor.patch`.
    pub fn new(major: u64, minor: u64, patch: u64) -> Self {
        Self { numbers: [major, minor, patch], text: format!("{major}.{minor}.{patch}") }
    }

    /// Reads any text, with 0 for missing numbers. `migrate` gets the previous module's version in
    /// this way, because modules in other languages can have any version. Use `parse` to detect
    /// invalid versions.
    #[inline(never)]
    pub fn read(text: &str) -> Self {
        let mut numbers = [0; 3];
        let mut parts = parts(release(text));
        for number in &mut numbers {
            match parts.next().and_then(whole_number) {
                Some(found) => *number = found,
                None => break,
            }
        }
        Self { numbers, text: text.to_owned() }
    }

    /// The first number.
    pub fn major(&self) -> u64 {
        self.numbers[0]
    }

    /// The second number.
    pub fn minor(&self) -> u64 {
        self.numbers[1]
    }

    /// The third number.
    pub fn patch(&self) -> u64 {
        self.numbers[2]
    }

    /// The original text.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The part after the first `-`, without the build.
    fn pre_release(&self) -> Option<&[u8]> {
        without_build(&self.text).get(release(&self.text).len() + 1..)
    }
}

// These work on bytes, because the searchers and parsers of `str` would add kilobytes to a module.

fn without_build(text: &str) -> &[u8] {
    before(text.as_bytes(), b'+')
}

fn release(text: &str) -> &[u8] {
    before(without_build(text), b'-')
}

#[inline(never)]
fn before(text: &[u8], end: u8) -> &[u8] {
    text.split(|byte| *byte == end).next().unwrap_or(text)
}

fn parts(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|byte| *byte == b'.')
}

/// Accepts only digits, and at least one.
#[inline(never)]
fn whole_number(text: &[u8]) -> Option<u64> {
    text.first()?;
    text.iter().try_fold(0_u64, |number, byte| {
        number.checked_mul(10)?.checked_add(char::from(*byte).to_digit(10)?.into())
    })
}

impl FromStr for Version {
    type Err = InvalidVersion;

    fn from_str(text: &str) -> Result<Self, InvalidVersion> {
        let numbers: Option<Vec<_>> = parts(release(text)).map(whole_number).collect();
        match numbers {
            Some(numbers) if numbers.len() == 3 => Ok(Self::read(text)),
            _ => Err(InvalidVersion { text: text.to_owned() }),
        }
    }
}

impl Ord for Version {
    /// Different builds of one version are equal in semantic versioning. Here they are ordered by
    /// their text, to be consistent with `==`.
    fn cmp(&self, other: &Self) -> Ordering {
        let pre_releases = || match (self.pre_release(), other.pre_release()) {
            (Some(own), Some(other)) => compare_pre_releases(own, other),
            (own, other) => own.is_none().cmp(&other.is_none()),
        };
        self.numbers
            .cmp(&other.numbers)
            .then_with(pre_releases)
            .then_with(|| self.text.cmp(&other.text))
    }
}

impl PartialOrd for Version {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Compares the parts in order: numbers by value, words by their bytes, and numbers before words.
/// If one pre-release continues the other, it comes later.
fn compare_pre_releases(a: &[u8], b: &[u8]) -> Ordering {
    let rank = |part: &'_ [u8]| (whole_number(part).is_none(), whole_number(part));
    let ranked = |text| parts(text).map(move |part| (rank(part), part));
    ranked(a).cmp(ranked(b))
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Display for InvalidVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "`{}` is not a version: it would be major.minor.patch, such as 1.2.0 or 1.2.0-rc.1",
            self.text
        )
    }
}

impl std::error::Error for InvalidVersion {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_is_that_of_semantic_versioning() {
        // The example of https://semver.org/#spec-item-11, and some more.
        let ordered = [
            "",
            "0.9.10",
            "1.0.0-0.3",
            "1.0.0-alpha",
            "1.0.0-alpha.1",
            "1.0.0-alpha.beta",
            "1.0.0-beta",
            "1.0.0-beta.2",
            "1.0.0-beta.11",
            "1.0.0-rc.1",
            "1.0.0",
            "1.0.0+build",
            "1.0.1",
            "1.2.0",
            "1.10.0",
            "2.0.0",
        ];
        let versions: Vec<_> = ordered.iter().map(|text| Version::read(text)).collect();
        for (i, a) in versions.iter().enumerate() {
            for (j, b) in versions.iter().enumerate() {
                assert_eq!(a.cmp(b), i.cmp(&j), "{a} {b}");
            }
        }
    }

    #[test]
    fn invalid_versions_can_be_read_but_not_parsed() {
        assert_eq!("1.2.3-x+y".parse(), Ok(Version::read("1.2.3-x+y")));
        for text in
            ["", "1", "1.2", "1.2.3.4", "v1.2.3", "1.+2.3", "1..3", "1.2.99999999999999999999"]
        {
            let error = text.parse::<Version>().unwrap_err();
            assert!(
                error.to_string().starts_with(&format!("`{text}` is not a version")),
                "{error}"
            );
        }
        let odd = Version::read("7.x.3 (the good one)");
        assert_eq!(
            (odd.major(), odd.minor(), odd.patch(), odd.text()),
            (7, 0, 0, "7.x.3 (the good one)")
        );
    }
}
