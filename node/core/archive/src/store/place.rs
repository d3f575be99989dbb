//! Paths and URLs. A URL that is refused is not repeated, because it may contain a password.

use std::ffi::OsStr;
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use reqwest::Url;

use super::{Error, Result};
use crate::seal::has_private_key;

/// Other programs take these without slashes too, as in `s3:bucket`.
const STORES: [&str; 8] = ["s3", "gs", "gcs", "az", "azure", "b2", "sftp", "file"];

/// Where an archive or a single file is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Place {
    Directory(PathBuf),
    Bucket(Bucket),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bucket {
    pub(super) service: Service,
    pub(super) name: String,
    /// Without a slash at either end. As in the tools of the clouds, `%` has no special meaning.
    pub(super) prefix: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Service {
    S3,
    Google,
    Azure,
}

impl Service {
    fn scheme(self) -> &'static str {
        match self {
            Self::S3 => "s3",
            Self::Google => "gs",
            Self::Azure => "az",
        }
    }
}

impl Place {
    pub fn parse(text: impl AsRef<OsStr>) -> Result<Self> {
        let path = text.as_ref();
        let text = path.to_string_lossy();
        let text = text.trim();
        if text.is_empty() {
            return Err(Error::unusable("the path or URL is empty"));
        }
        if has_private_key(text) {
            return Err(Error::unusable("this is a private key, not a path or URL"));
        }
        let Some((scheme, rest)) = text.split_once(":/").filter(|(it, _)| is_name(it, "+-._"))
        else {
            return Self::local(path);
        };
        let scheme = scheme.to_ascii_lowercase();
        let mut services = [Service::S3, Service::Google, Service::Azure].into_iter();
        match (services.find(|it| it.scheme() == scheme), rest.strip_prefix('/')) {
            (Some(service), Some(rest)) => Bucket::parse(service, rest).map(Self::Bucket),
            (Some(_), None) => {
                Err(Error::unusable(format!("the URL lacks a slash: write {scheme}://BUCKET/PATH")))
            }
            (None, _) if scheme == "file" => Url::parse(text)
                .ok()
                .filter(|url| url.query().is_none() && url.fragment().is_none())
                .and_then(|url| url.to_file_path().ok().map(Self::Directory))
                .ok_or_else(|| Error::unusable("write file:///ABSOLUTE/PATH, or just the path")),
            (None, Some(_)) => {
                let hint = match scheme.starts_with("http") {
                    true => "; the address of an S3 server belongs in AWS_ENDPOINT_URL",
                    false => "",
                };
                Err(Error::unusable(format!(
                    "the scheme {scheme}:// is unknown: use s3://, gs://, az://, file:// or a \
                     path{hint}"
                )))
            }
            (None, None) => Self::local(path),
        }
    }

    /// Refuses what other programs take for a remote place.
    fn local(path: &OsStr) -> Result<Self> {
        let text = path.to_string_lossy();
        let is_url = text.split_once(':').is_some_and(|(scheme, rest)| {
            !scheme.contains('/') && rest.starts_with("//")
                || STORES.iter().any(|store| store.eq_ignore_ascii_case(scheme))
        });
        match is_url || is_remote(&text) {
            true => Err(Error::unusable(
                "write a URL as s3://, gs:// or az://BUCKET/PATH; if this is a local path, begin \
                 it with ./",
            )),
            false => Ok(Self::Directory(path.into())),
        }
    }

    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::Directory(path) => Some(path),
            Self::Bucket(_) => None,
        }
    }

    pub fn join(&self, name: &str) -> Self {
        match self {
            _ if name.is_empty() => self.clone(),
            Self::Directory(path) => Self::Directory(path.join(name)),
            Self::Bucket(it) => Self::Bucket(Bucket { prefix: it.key(name), ..it.clone() }),
        }
    }

    /// The folder that this is in, and its name there.
    pub fn split(&self) -> Option<(Self, String)> {
        match self {
            Self::Directory(path) => {
                let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
                let parent = Self::Directory(parent.unwrap_or(Path::new(".")).into());
                Some((parent, path.file_name()?.to_str()?.into()))
            }
            Self::Bucket(bucket) => {
                let (prefix, name) = bucket.prefix.rsplit_once('/').unwrap_or(("", &bucket.prefix));
                let parent = Self::Bucket(Bucket { prefix: prefix.into(), ..bucket.clone() });
                (!name.is_empty()).then(|| (parent, name.into()))
            }
        }
    }
}

impl Bucket {
    fn parse(service: Service, text: &str) -> Result<Self> {
        let (name, prefix) = text.split_once('/').unwrap_or((text, ""));
        let prefix = prefix.trim_end_matches('/');
        if !is_name(name, "-._") || prefix.contains(['?', '#']) {
            return Err(Error::unusable(format!(
                "write {}://BUCKET/PATH; the endpoint, the region and credentials belong in \
                 environment variables",
                service.scheme()
            )));
        }
        if prefix.starts_with('/') || object_store::path::Path::parse(prefix).is_err() {
            let why = "the path in the bucket has `//`, `.`, `..` or a control character";
            return Err(Error::unusable(why));
        }
        Ok(Self { service, name: name.into(), prefix: prefix.into() })
    }

    pub(super) fn key(&self, name: &str) -> String {
        format!("{}/{name}", self.prefix).trim_matches('/').into()
    }
}

/// Whether it begins with a missing folder that is named as in `r2:bucket/` or `ann@host:/`. A time
/// such as `12:30/` is no such name.
fn is_remote(path: &str) -> bool {
    let Some((folder, _)) = path.split_once('/') else { return false };
    let Some((_, rest)) = folder.split_once(':') else { return false };
    !rest.starts_with(|first: char| first.is_ascii_digit()) && !Path::new(folder).exists()
}

fn is_name(text: &str, signs: &str) -> bool {
    text.starts_with(|it: char| it.is_ascii_alphanumeric())
        && text.chars().all(|it| it.is_ascii_alphanumeric() || signs.contains(it))
}

impl FromStr for Place {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        Self::parse(text)
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => write!(f, "{}", path.display()),
            Self::Bucket(Bucket { service, name, prefix }) => {
                let slash = if prefix.is_empty() { "" } else { "/" };
                write!(f, "{}://{name}{slash}{prefix}", service.scheme())
            }
        }
    }
}
