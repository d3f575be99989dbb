//! `oauth2` of a `[[target]]`. It is read by hand, because serde's errors quote values.

use std::collections::BTreeMap;
use std::path::PathBuf;

use balsa_replica::target::Url;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

const KEYS: &str = "`oauth2` is a table of strings with `token_url`, `client_id` and \
    `client_secret_file`, and optionally `client_auth`, `scope`, `audience`, `resource`, \
    `organization` and `ca`; the target's own keys go above [target.oauth2]";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OAuth2 {
    pub(crate) token_url: Url,
    pub(crate) client_id: String,
    pub(crate) client_secret_file: PathBuf,
    pub(crate) is_in_body: bool,
    pub(crate) parameters: Vec<(String, String)>,
    pub(crate) ca: Option<PathBuf>,
}

impl<'de> Deserialize<'de> for OAuth2 {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let table = toml::Table::deserialize(from).map_err(|_| D::Error::custom(KEYS))?;
        let strings = table.into_iter().map(|(key, value)| match value {
            toml::Value::String(text) => Ok((key, text)),
            _ => Err(format!("`{key}` of `oauth2` must be a string; {KEYS}")),
        });
        strings.collect::<Result<_, _>>().and_then(read).map_err(D::Error::custom)
    }
}

fn read(mut table: BTreeMap<String, String>) -> Result<OAuth2, String> {
    let mut required = |key: &str| {
        let value = table.remove(key).filter(|value| !value.trim().is_empty());
        value.map(|value| value.trim().to_owned()).ok_or_else(|| format!("`oauth2` needs `{key}`"))
    };
    let oauth2 = OAuth2 {
        token_url: required("token_url")?.parse().map_err(|why| format!("`token_url` {why}"))?,
        client_id: required("client_id")?,
        client_secret_file: required("client_secret_file")?.into(),
        is_in_body: match table.remove("client_auth").as_deref() {
            None | Some("basic") => false,
            Some("body") => true,
            Some(_) => return Err("`client_auth` is \"basic\" or \"body\"".into()),
        },
        parameters: (["scope", "audience", "resource", "organization"].into_iter())
            .filter_map(|key| table.remove_entry(key))
            .collect(),
        ca: table.remove("ca").map(PathBuf::from),
    };
    table.keys().next().map_or(Ok(oauth2), |key| Err(format!("unknown field `{key}`; {KEYS}")))
}
