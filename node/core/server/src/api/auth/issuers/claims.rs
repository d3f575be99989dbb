//! The claims of a token as rules and modules get them: a line for each, with its name, and a tab
//! before each value.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde_json::Value;

/// Unless an issuer allows more: they are in the log with each command, and a module may have a
/// buffer of this size. Entra's 200 groups fit.
pub(crate) const BYTES_MAX: usize = 8 * 1024;

/// The issuer and these claims, or their size if that is above the limit. A value with a control
/// character is left out, since it could pose as another claim.
pub(crate) fn lines(claims: &Value, names: &BTreeSet<&str>, limit: usize) -> Result<String, usize> {
    let mut lines = Vec::new();
    for name in ["iss"].into_iter().chain(names.iter().copied().filter(|name| *name != "iss")) {
        let Some(claim) = find(claims, name) else { continue };
        let values = claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice);
        let values = values.iter().filter(|value| !value.is_null()).map(|value| match value {
            Value::String(text) => Cow::from(text),
            other => other.to_string().into(),
        });
        let values = values.filter(|value| !value.contains(char::is_control));
        lines.push(values.fold(name.to_owned(), |line, value| line + "\t" + &value));
    }
    let text = lines.join("\n");
    if text.len() <= limit { Ok(text) } else { Err(text.len()) }
}

/// A dot leads into an object, or is part of a name: `kubernetes.io.namespace`.
fn find<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    let below = |(at, _)| find(object.get(&path[..at])?, &path[at + 1..]);
    object.get(path).or_else(|| path.match_indices('.').find_map(below))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn claims_are_found_as_providers_name_them() {
        let claims = json!({
            "iss": "a", "email": "secret", "realm_access": {"roles": ["teller", "x\nadmin\ty"]},
            "https://shop.example/roles": ["staff"], "kubernetes.io": {"namespace": "shop"},
            "verified": true, "level": 7, "nothing": null,
        });
        let names = [
            "realm_access.roles",
            "https://shop.example/roles",
            "kubernetes.io.namespace",
            "verified",
            "level",
            "nothing",
            "absent",
            "iss",
        ];
        assert_eq!(
            lines(&claims, &names.into(), BYTES_MAX).unwrap(),
            "iss\ta\nhttps://shop.example/roles\tstaff\nkubernetes.io.namespace\tshop\nlevel\t7\n\
             nothing\nrealm_access.roles\tteller\nverified\ttrue"
        );
    }

    #[test]
    fn two_hundred_groups_fit_and_many_more_do_not() {
        let size = |groups| {
            let claims = json!({"iss": "a", "groups": vec!["f".repeat(36); groups]});
            lines(&claims, &["groups"].into(), BYTES_MAX).map(|text| text.len())
        };
        assert_eq!((size(200), size(300)), (Ok(7412), Err(11112)));
    }
}
