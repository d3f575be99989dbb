//! The made-up users of `balsa dev`. Each is a `[[token]]`. Their claims, and their tokens for the
//! console, are in files beside the node's configuration, which are read at each use.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::PathBuf;

use serde_json::{Map, Value};

use super::issuers::{Invalid, claims};
use crate::config::{LOCAL_PAGES, MADE_UP_USERS, Source};

/// Modules can rely on the claim `iss`.
const ISSUER: &str = "balsa-dev";

/// The path of [`MADE_UP_USERS`]. Only a node of `balsa dev` has one.
#[derive(Clone, Default)]
pub(crate) struct MadeUpUsers(Option<PathBuf>);

impl MadeUpUsers {
    pub(crate) fn of(source: &Source) -> Self {
        let is_dev = source.env.iter().any(|(name, _)| name == LOCAL_PAGES);
        Self(source.path.as_ref().filter(|_| is_dev).map(|path| path.with_file_name(MADE_UP_USERS)))
    }

    /// The claims of a caller, as they are in the log.
    pub(super) fn claims(&self, caller: &str) -> Result<String, Invalid> {
        let given = caller.strip_prefix("token:").and_then(|name| self.read().remove(name));
        let Some(mut given) = given.filter(|it| !it.is_empty()) else { return Ok(String::new()) };
        given.entry("iss").or_insert(ISSUER.into());

        let (names, limit) = (paths(&given), claims::BYTES_MAX);
        claims::lines(&given.into(), &names.iter().map(String::as_str).collect(), limit)
            .map_err(|bytes| Invalid::TooLarge { bytes, limit })
    }

    /// Tokens by the names of their users.
    pub(crate) fn tokens(&self) -> HashMap<String, String> {
        let with_token = |name: String| {
            let file = self.0.as_ref()?.with_file_name(format!("{name}.token"));
            Some((name, fs::read_to_string(file).ok()?.split_whitespace().next()?.to_owned()))
        };
        self.read().into_keys().filter_map(with_token).collect()
    }

    fn read(&self) -> BTreeMap<String, Map<String, Value>> {
        let json = self.0.as_ref().and_then(|path| fs::read(path).ok());
        json.and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default()
    }
}

/// The names of all claims, such as `realm_access.roles`.
fn paths(claims: &Map<String, Value>) -> Vec<String> {
    let of_claim = |(name, value): (&String, &Value)| match value {
        Value::Object(inner) => paths(inner).iter().map(|path| format!("{name}.{path}")).collect(),
        _ => vec![name.clone()],
    };
    claims.iter().flat_map(of_claim).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_of_balsa_dev_has_made_up_users() {
        let dir = tempfile::tempdir().unwrap();
        let json = r#"{"ann": {"name": "Ann", "realm": {"roles": ["a", "b"]}}, "bob": {}}"#;
        fs::write(dir.path().join(MADE_UP_USERS), json).unwrap();
        fs::write(dir.path().join("ann.token"), "secret\n").unwrap();
        let mut source = Source { path: Some(dir.path().join("merged.toml")), ..Source::default() };

        let users = MadeUpUsers::of(&source);
        assert_eq!((users.claims("token:ann"), users.tokens().len()), (Ok(String::new()), 0));

        source.env.push((LOCAL_PAGES.into(), "1".into()));
        let users = MadeUpUsers::of(&source);
        let claims = users.claims("token:ann").unwrap();
        assert_eq!(claims, "iss\tbalsa-dev\nname\tAnn\nrealm.roles\ta\tb");
        assert_eq!(users.tokens(), [("ann".into(), "secret".into())].into());
        for caller in ["token:bob", "token:ci", "user:ann"] {
            assert_eq!(users.claims(caller), Ok(String::new()), "{caller}");
        }
    }
}
