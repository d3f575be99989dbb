//! `[[target]]`: where modules can send effects.
//!
//! Names, modules and limits are replicated. URLs and secrets stay on each node, and no error
//! quotes a value that could be a secret: anyone can see the status.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use balsa_engine::sending::{self, RETRY_ON};
use balsa_protocol::{code_name, command as pb};
use balsa_replica::target::{Options, Url};
use http::HeaderName;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use toml::Value;
use tonic::Code;

use super::beside;
use super::oauth2::OAuth2;
use super::policy::names;
use super::value::number;

/// The keys that go through the log.
pub(super) const REPLICATED: [&str; 8] = [
    "name",
    "modules",
    "timeout_ms",
    "give_up_after_ms",
    "max_in_flight",
    "max_waiting",
    "retry_on",
    "at_most_once",
];

/// Headers that frame or route a request, or that the node sets.
const OWN_HEADERS: [&str; 12] = [
    "accept-encoding",
    "connection",
    "content-length",
    "content-type",
    "expect",
    "host",
    "idempotency-key",
    "keep-alive",
    "te",
    "traceparent",
    "transfer-encoding",
    "upgrade",
];

/// `[[target]]`
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Target {
    /// What modules call it.
    #[serde(deserialize_with = "name")]
    pub name: String,
    /// The modules that may use it.
    #[serde(deserialize_with = "names")]
    pub modules: Vec<String>,
    #[serde(default, deserialize_with = "url")]
    pub(crate) url: Option<Url>,
    pub(crate) url_file: Option<PathBuf>,
    pub(crate) bearer_file: Option<PathBuf>,
    #[serde(default, deserialize_with = "header_files")]
    pub(crate) header_files: Vec<(HeaderName, PathBuf)>,
    #[serde(default, deserialize_with = "key_header")]
    pub(crate) key_header: Option<HeaderName>,
    pub(crate) oauth2: Option<OAuth2>,
    pub(crate) signing_secret_file: Option<PathBuf>,
    #[serde(default, deserialize_with = "proxy")]
    pub(crate) proxy: Option<Url>,
    pub(crate) proxy_credentials_file: Option<PathBuf>,
    pub(crate) ca: Option<PathBuf>,
    pub(crate) cert: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
    #[serde(default)]
    inflate: bool,
    #[serde(default, deserialize_with = "header_names")]
    answer_headers: BTreeSet<String>,
    #[serde(default, deserialize_with = "number::<1, 6_000_000, _, _>")]
    max_per_minute: Option<u64>,
    #[serde(default, deserialize_with = "number::<10, 600_000, _, _>")]
    timeout_ms: Option<u64>,
    #[serde(default, deserialize_with = "number::<0, 2_592_000_000, _, _>")]
    give_up_after_ms: Option<u64>,
    #[serde(default, deserialize_with = "number::<1, 3_153_600_000_000, _, _>")]
    key_lifetime_ms: Option<u64>,
    #[serde(default)]
    at_most_once: bool,
    #[serde(default, deserialize_with = "number::<1, 1024, _, _>")]
    max_in_flight: Option<u64>,
    #[serde(default, deserialize_with = "number::<1, 10_000_000, _, _>")]
    max_waiting: Option<u64>,
    #[serde(default, deserialize_with = "statuses")]
    retry_on: Option<BTreeSet<u32>>,
}

impl Target {
    /// The files that it names.
    pub(crate) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let Self { url_file, bearer_file, ca, cert, key, header_files, .. } = self;
        let headers = header_files.iter().map(|(_, path)| path);
        let oauth2 = self.oauth2.iter().flat_map(|it| it.ca.iter().chain([&it.client_secret_file]));
        let more = oauth2.chain(&self.signing_secret_file).chain(&self.proxy_credentials_file);
        [url_file, bearer_file, ca, cert, key].into_iter().flatten().chain(headers).chain(more)
    }

    fn resolve(&mut self, file: Option<&Path>) -> Result<(), &'static str> {
        let Self { url_file, bearer_file, ca, cert, key, header_files, .. } = self;
        let headers = header_files.iter_mut().map(|(_, path)| path);
        let more = (self.oauth2.iter_mut())
            .flat_map(|it| it.ca.iter_mut().chain([&mut it.client_secret_file]))
            .chain(&mut self.signing_secret_file)
            .chain(&mut self.proxy_credentials_file)
            .chain(headers);
        for path in [url_file, bearer_file, ca, cert, key].into_iter().flatten().chain(more) {
            if path.to_str().is_some_and(|it| it.contains("://") || it.contains("-----BEGIN")) {
                return Err("has a URL, a key or a certificate in place of the name of its file");
            }
            *path = beside(file, path);
        }
        let has_authorization = self.header_files.iter().any(|(name, _)| name == "authorization");
        if self.url.is_some() == self.url_file.is_some() {
            Err("needs exactly one of `url` and `url_file`")
        } else if self.header_files.iter().any(|(name, _)| self.key_header.as_ref() == Some(name)) {
            Err("has its `key_header` in `header_files` too")
        } else if self.cert.is_some() != self.key.is_some() {
            Err("needs both `cert` and `key`, or neither; a key of an API goes into a file for \
                 `bearer_file` or `header_files`")
        } else if self.bearer_file.is_some() && has_authorization {
            Err("sets `authorization` twice, by `bearer_file` and by `header_files`")
        } else if self.oauth2.is_some() && (self.bearer_file.is_some() || has_authorization) {
            Err("sets `authorization` twice, by `oauth2` and from a file")
        } else if self.proxy_credentials_file.is_some() && self.proxy.is_none() {
            Err("has `proxy_credentials_file`, but no `proxy`")
        } else if self.modules.iter().any(|module| module != "*" && module.contains('*')) {
            Err("needs the name of each module, or \"*\" for all; there are no other patterns")
        } else if self.at_most_once && self.retry_on.as_ref().is_some_and(|it| !it.is_empty()) {
            Err("has `at_most_once`, so no status is retried; remove `retry_on`")
        } else if self.key_lifetime_ms.is_some_and(|ms| ms <= self.replicated().timeout_ms) {
            Err(
                "could retry nothing: `key_lifetime_ms` must be above `timeout_ms`, which is 10000 \
                 by default",
            )
        } else {
            Ok(())
        }
    }

    pub(crate) fn options(&self) -> Options {
        let Self { inflate, max_per_minute, key_lifetime_ms, .. } = *self;
        Options {
            inflate,
            max_per_minute,
            key_lifetime_ms,
            answer_headers: self.answer_headers.clone(),
        }
    }

    /// With all defaults, so that a later release can choose others.
    fn replicated(&self) -> pb::Target {
        let retry_on = if self.at_most_once { BTreeSet::new() } else { RETRY_ON.into() };
        let mut retry_on = self.retry_on.clone().unwrap_or(retry_on);
        if self.oauth2.is_some() && !self.at_most_once {
            // The next attempt has a new token.
            retry_on.extend([Code::Unauthenticated as u32, 401]);
        }
        let usual = sending::target(&self.name);
        pb::Target {
            name: self.name.clone(),
            modules: BTreeSet::from_iter(self.modules.clone()).into_iter().collect(),
            timeout_ms: self.timeout_ms.unwrap_or(usual.timeout_ms),
            give_up_after_ms: self.give_up_after_ms.unwrap_or(usual.give_up_after_ms),
            max_in_flight: self.max_in_flight.map_or(usual.max_in_flight, |max| max as u32),
            max_waiting: self.max_waiting.unwrap_or(usual.max_waiting),
            at_most_once: self.at_most_once,
            retry_on: retry_on.into_iter().collect(),
        }
    }
}

/// Checks the targets, and returns their replicated parts by name. Paths start from the directory
/// of `file`.
pub(super) fn resolve(
    targets: &mut [Target],
    file: Option<&Path>,
) -> Result<Vec<pb::Target>, String> {
    let mut replicated = BTreeMap::new();
    for target in targets {
        let name = target.name.clone();
        target.resolve(file).map_err(|why| format!("the [[target]] {name:?} {why}"))?;
        if replicated.insert(name.clone(), target.replicated()).is_some() {
            return Err(format!("two [[target]] have the name {name:?}"));
        }
    }
    Ok(replicated.into_values().collect())
}

/// A line of `text` for an error. Where secrets are likely to be pasted, it lacks the value.
pub(super) fn quote_line(text: &str, at: usize) -> String {
    let line = text.lines().nth(at).unwrap_or_default();
    let is_title = |line: &&str| line.trim_start().starts_with('[');
    let title = text.lines().take(at + 1).filter(is_title).last().unwrap_or(line);
    let section = title.trim_start_matches(['[', ' ', '\t', '"']);
    if is_title(&line)
        || !["target", "webhook", "archive", "user"].iter().any(|name| section.starts_with(name))
    {
        // Credentials and the query of a URL.
        let url = line.split_once("://").filter(|(_, rest)| rest.contains(['@', '?']));
        return url.map_or_else(|| line.to_owned(), |(start, _)| format!("{start}://..."));
    }
    match line.split_once('=').map(|(key, value)| (key.trim(), value.trim_matches(['=', ' ']))) {
        Some((key, _)) if REPLICATED.contains(&key) => line.to_owned(),
        Some((key, value)) if !value.is_empty() && !key.contains([':', '/']) => {
            format!("{key} = ...")
        }
        _ => "...".to_owned(),
    }
}

pub(super) fn name<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    let name = String::deserialize(from)?;
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    match (1..=64).contains(&name.len()) && name.chars().all(is_valid) {
        true => Ok(name),
        false => Err(D::Error::custom("a name has 1 to 64 letters, digits, `-`, `_` and `.`")),
    }
}

fn url<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Url>, D::Error> {
    let text = String::deserialize(from)?;
    let url = match text.trim().parse::<Url>() {
        Ok(url) if url.may_have_secret_query() => {
            Err("has a query, which often is a secret; save the URL in a file for `url_file`")
        }
        parsed => parsed,
    };
    url.map(Some).map_err(|why| D::Error::custom(format!("it {why}")))
}

fn key_header<'de, D: Deserializer<'de>>(from: D) -> Result<Option<HeaderName>, D::Error> {
    let name: HeaderName = String::deserialize(from)?
        .parse()
        .map_err(|_| D::Error::custom("expected the name of a header, such as \"x-request-id\""))?;
    let is_taken = OWN_HEADERS.contains(&name.as_str())
        || name == "authorization"
        || ["balsa-", "grpc-", "proxy-"].iter().any(|start| name.as_str().starts_with(start));
    if is_taken && name != "idempotency-key" {
        return Err(D::Error::custom(format!("the header {name} cannot carry the key")));
    }
    Ok(Some(name))
}

fn proxy<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Url>, D::Error> {
    let text = String::deserialize(from)?;
    let text = text.trim().trim_end_matches('/');
    let url = text.parse().ok().filter(|url: &Url| !url.has_tls() && url.origin() == text);
    url.map(Some).ok_or_else(|| {
        D::Error::custom(match text.contains('@') {
            true => "it has a user or a password; use `proxy_credentials_file`",
            false => "expected http://HOST:PORT; proxies with https or SOCKS are not supported",
        })
    })
}

fn header_files<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Vec<(HeaderName, PathBuf)>, D::Error> {
    let expected =
        || D::Error::custom("expected a file for each header: { x-api-key = \"api.key\" }");
    let mut files = Vec::new();
    for (name, path) in BTreeMap::<String, PathBuf>::deserialize(from).map_err(|_| expected())? {
        let name: HeaderName = name.parse().map_err(|_| expected())?;
        if OWN_HEADERS.contains(&name.as_str()) || name.as_str().starts_with("grpc-") {
            return Err(D::Error::custom(format!("the header {name} cannot come from a file")));
        }
        if files.iter().any(|(other, _)| *other == name) {
            return Err(D::Error::custom(format!("the header {name} is there twice")));
        }
        files.push((name, path));
    }
    Ok(files)
}

fn header_names<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeSet<String>, D::Error> {
    let expected = || D::Error::custom("expected whole names of headers: [\"x-request-id\"]");
    let name = |text: String| match text.parse::<HeaderName>() {
        Ok(name) if !text.contains('*') => Ok(name.to_string()),
        _ => Err(expected()),
    };
    Vec::deserialize(from).map_err(|_| expected())?.into_iter().map(name).collect()
}

fn statuses<'de, D: Deserializer<'de>>(from: D) -> Result<Option<BTreeSet<u32>>, D::Error> {
    let status = |value: Value| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_uppercase);
        let grpc = (1..=16).find(|code| code_name(Code::from(*code)) == text);
        let http = text.parse().ok().filter(|status| (300..600).contains(status));
        grpc.or(http).map(i32::cast_unsigned).ok_or_else(|| {
            D::Error::custom(format!(
                "{value} is not valid; use statuses of HTTP from 300 on, and codes of gRPC such as \
                 \"ABORTED\"; 5xx is always retried"
            ))
        })
    };
    Vec::deserialize(from)?.into_iter().map(status).collect::<Result<_, _>>().map(Some)
}

#[cfg(test)]
mod tests {
    use crate::config::Source;

    const MAIL: &str = "[[target]]\nname = \"mail\"\nmodules = [\"b\", \"a\"]\n";
    const OAUTH2: &str = "[target.oauth2]\ntoken_url = 'http://127.0.0.1:1'\nclient_id = 'a'\n\
                          client_secret_file = 'a'\n";
    const URL: &str = "url = \"http://127.0.0.1:1\"\n";

    #[test]
    fn the_replicated_part_depends_on_no_order_url_or_spelled_out_default() {
        let policy = |text: String| Source::default().parse(&text).unwrap().policy;
        let other = MAIL.replace("mail", "other") + URL;
        let (_, documented) = include_str!("defaults.toml").split_once("[[target]]").unwrap();
        let defaults = documented.lines().filter_map(|line| line.strip_prefix("# "));
        let is_limit = |line: &&str| {
            line.starts_with(' ') || super::REPLICATED[2..].iter().any(|key| line.starts_with(key))
        };
        let defaults = defaults.filter(is_limit).collect::<Vec<_>>().join("\n");
        let mail = MAIL.replace("\"b\", \"a\"", "\"a\", \"b\"");
        let first = policy(format!("{MAIL}{URL}{other}"));
        assert_eq!(first, policy(format!("{other}{mail}url_file = \"u\"\n{defaults}")));
        assert!(!first.is_restricted());
        let own = policy(format!("{MAIL}{URL}retry_on = [429, \"404\", \"not_found\"]"));
        assert_eq!(own.pb().targets[0].retry_on, [5, 404, 429]);
        let own = policy(format!("{MAIL}{URL}retry_on = []\n{OAUTH2}"));
        assert_eq!(own.pb().targets[0].retry_on, [16, 401]);
    }

    #[test]
    fn errors_name_the_cause_and_quote_no_secret() {
        for (lines, expected) in [
            ("", "needs exactly one of `url` and `url_file`"),
            ("url = \"localhost:80\"", ":4: url = ...: it does not begin with https://"),
            ("url = \"https://me:SECRET@localhost\"", "has a user or a password"),
            ("url = \"https://localhost/?key=SECRET\"", "`url_file`"),
            ("url = \"https://localhost:99999/SECRET\"", "port"),
            ("url = \"https://localhost/${SECRET}\"", "percent-encoding"),
            ("url = \"https://localhost/SECRET", ":4: url = ...: "),
            ("url_file = \"https://localhost/SECRET\"", "in place of the name of its file"),
            ("bearer = \"SECRET\"", "unknown field `bearer`, expected one of"),
            ("SECRET==", ":4: ...: "),
            ("header_files = \"x-key: SECRET\"", "expected a file for each header"),
            ("header_files = { Host = \"SECRET\" }", "the header host cannot"),
            ("key_header = \"x-key: SECRET\"", "expected the name of a header"),
            ("key_header = \"Host\"", "the header host cannot carry the key"),
            ("url_file = 'u'\nkey_header = 'A'\nheader_files.a = 'b'", "in `header_files` too"),
            ("header_files = { A = \"a\", a = \"a\" }", "the header a is there twice"),
            ("url_file = \"u\"\nkey = \"SECRET\"", "needs both `cert` and `key`"),
            ("url_file = \"u\"\nbearer_file = \"a\"\nheader_files.Authorization = \"b\"", "twice"),
            ("proxy = 'http://me:SECRET@localhost:1'", "use `proxy_credentials_file`"),
            ("proxy = 'https://localhost:1'", "expected http://HOST:PORT"),
            ("url_file = 'u'\nproxy_credentials_file = 'SECRET'", "but no `proxy`"),
            ("oauth2 = 'SECRET'", "is a table of strings"),
            ("oauth2 = { client_secret = 'SECRET' }", "needs `token_url`"),
            (&format!("{OAUTH2}client_secret = 'SECRET'"), "unknown field `client_secret`"),
            (&format!("{OAUTH2}client_auth = 'SECRET'"), "\"basic\" or \"body\""),
            (&format!("{URL}bearer_file = 'a'\n{OAUTH2}"), "twice, by `oauth2`"),
            ("timeout_ms = \"10s\"", "timeout_ms = \"10s\": must be 10 to 600000"),
            ("url = \"https://localhost/?api-version=1&sig=SECRET\"", "`url_file`"),
            ("answer_headers = [\"x-key: SECRET\"]", "expected whole names of headers"),
            ("answer_headers = [\"x-*\"]", "expected whole names of headers"),
            ("max_per_minute = 0", "must be 1 to 6000000"),
            (&format!("{URL}at_most_once = true\nretry_on = [429]"), "remove `retry_on`"),
            (&format!("{URL}key_lifetime_ms = 3600"), "must be above `timeout_ms`"),
            (&format!("{OAUTH2}scope = ['SECRET']"), "`scope` of `oauth2` must be a string"),
            (&format!("{OAUTH2}at_most_once = true"), "keys go above [target.oauth2]"),
            ("retry_on = [200]", "200 is not valid"),
            (&format!("{URL}{MAIL}{URL}"), "two [[target]] have the name \"mail\""),
        ] {
            let error = Source::default().parse(&format!("{MAIL}{lines}")).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("SECRET"), "{lines}: {error}");
        }
    }
}
