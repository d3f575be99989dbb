//! `[[issuer]]`: whose JWTs a node accepts, and where their keys are.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use http::Uri;
use serde::{Deserialize, Deserializer};

use super::policy::{name, names};
use super::value::{KIB, bytes, number};
use super::{beside, target};

const REFRESH_MS: u64 = 5 * 60 * 1000;
const KEEP_MS: u64 = 24 * 3600 * 1000;

/// `[[issuer]]`
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Issuer {
    /// With it, its callers are `jwt://NAME/SUBJECT`, and not `jwt:SUBJECT`.
    #[serde(default, deserialize_with = "own_name")]
    pub name: Option<String>,
    /// The claim `iss` of its tokens.
    #[serde(deserialize_with = "name")]
    pub url: String,
    /// Their claim `aud` must have one of these.
    #[serde(default, deserialize_with = "one_or_more")]
    pub audience: Vec<String>,
    /// A token without `aud` must have one of these as its `client_id`.
    #[serde(default, deserialize_with = "names")]
    pub client_ids: Vec<String>,
    /// The file with its public keys, a JSON Web Key Set.
    pub jwks: Option<PathBuf>,
    /// Or their URL.
    pub jwks_url: Option<String>,
    /// Or whether the provider at `url` tells that URL.
    #[serde(default)]
    pub discovery: bool,
    /// The CAs of the provider's certificate.
    pub ca: Option<PathBuf>,
    /// The file with a token for the provider.
    pub bearer_file: Option<PathBuf>,
    /// The time between two requests for the keys.
    #[serde(default, deserialize_with = "number::<1_000, 86_400_000, _, _>")]
    pub refresh_ms: Option<u64>,
    /// How long keys are used after the provider has sent them.
    #[serde(default, deserialize_with = "number::<2_000, 2_592_000_000, _, _>")]
    pub keep_ms: Option<u64>,
    /// The claims that modules can read.
    #[serde(default, deserialize_with = "names")]
    pub claims: Vec<String>,
    /// The limit of those, together with the claims that rules name.
    #[serde(default, deserialize_with = "bytes::<{ 8 * KIB }, { 32 * KIB }, _, _>")]
    pub max_claims_bytes: Option<u64>,
    /// Only for the issuer that a node in a pod has by itself: the pod's namespace.
    #[serde(skip)]
    pub(crate) namespace: Option<String>,
}

impl Issuer {
    pub(crate) fn refresh_ms(&self) -> u64 {
        self.refresh_ms.unwrap_or(REFRESH_MS.min(self.keep_ms() / 2))
    }

    pub(crate) fn keep_ms(&self) -> u64 {
        self.keep_ms.unwrap_or(KEEP_MS)
    }

    /// Checks the keys that depend on each other. Paths start from the directory of `file`.
    pub(super) fn resolve(&mut self, file: Option<&Path>) -> Result<(), String> {
        for path in [&mut self.jwks, &mut self.ca, &mut self.bearer_file].into_iter().flatten() {
            *path = beside(file, path);
        }
        // There is no default: a line that is lost must not bring other keys.
        let sources = [self.jwks.is_some(), self.jwks_url.is_some(), self.discovery];
        let asked = self.jwks_url.as_ref().or(self.discovery.then_some(&self.url));
        let why = if sources.iter().filter(|is_set| **is_set).count() != 1 {
            "needs exactly one of `discovery = true`, `jwks_url` and `jwks`".to_owned()
        } else if self.audience.is_empty() && self.client_ids.is_empty() {
            "needs an audience, or `client_ids` for tokens without one".to_owned()
        } else if let Some(url) = asked.filter(|url| Transport::of(url).is_none()) {
            format!("cannot get keys from {url:?}: use https, or http only with a loopback address")
        } else if self.keep_ms() < 2 * self.refresh_ms() {
            format!("needs a `keep_ms` of at least twice its `refresh_ms` ({})", self.refresh_ms())
        } else {
            return Ok(());
        };
        Err(format!("the [[issuer]] with url = {:?} {why}", self.url))
    }
}

/// The name of the issuer with this URL: the first that one of its sections has.
pub(crate) fn name_of<'a>(all: impl IntoIterator<Item = &'a Issuer>, url: &str) -> Option<&'a str> {
    all.into_iter().filter(|it| it.url == url).find_map(|it| it.name.as_deref())
}

/// What follows `jwt:` in the name of a caller. Rules compare their `subjects` with this.
///
/// Nodes get a name and the rules for it at different times. Because of the slashes, a pattern
/// such as `admin*` does not match all users of an issuer with the name `admins` meanwhile.
pub(crate) fn qualified(name: Option<&str>, subject: &str) -> String {
    name.map_or_else(|| subject.to_owned(), |name| format!("//{name}/{subject}"))
}

/// The issuer's name and the subject, if this has the form that [`qualified`] gives them.
pub(crate) fn split_qualified(text: &str) -> Option<(&str, &str)> {
    text.strip_prefix("//")?.split_once('/')
}

fn own_name<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    target::name(from).map(Some)
}

/// A way to get keys in which no other machine can change them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transport {
    Https,
    Loopback,
}

impl Transport {
    pub(crate) fn of(url: &str) -> Option<Self> {
        match url.parse::<Uri>().ok()?.scheme_str()? {
            "https" => Some(Self::Https),
            "http" if is_loopback(url) => Some(Self::Loopback),
            _ => None,
        }
    }
}

/// Whether the host of a URL is this machine.
pub fn is_loopback(url: &str) -> bool {
    let url = url.parse::<Uri>().unwrap_or_default();
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// A text, or a list of them.
pub(crate) fn one_or_more<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected an audience in quotes, or a list of them")]
    enum Texts {
        One(String),
        More(Vec<String>),
    }
    Ok(match Texts::deserialize(from)? {
        Texts::One(one) => vec![one],
        Texts::More(more) => more,
    })
}
