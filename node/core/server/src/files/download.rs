//! Fetches a module's file from a URL.
//!
//! The digest protects the file, so plaintext and redirects are allowed. Errors have neither the
//! credentials nor the query of a URL.

use std::path::Path;
use std::time::Duration;

use balsa_engine::wasm::binary;
use balsa_protocol::ids::hex;
use balsa_protocol::limits::MODULE_BYTES_MAX;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, LOCATION};
use http::{HeaderMap, HeaderValue, StatusCode, Uri};
use percent_encoding::percent_decode_str;
use reqwest::{Client, Response};
use ring::digest::{SHA256, digest};
use url::Url;

use super::targets;
use crate::http_client;

/// For a whole fetch: 32 MiB at 2.3 Mbit/s.
const TIMEOUT: Duration = Duration::from_secs(120);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REDIRECTS_MAX: u32 = 5;

/// Why a URL gives no module.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No file has arrived. That may differ at another time or place.
    #[error("{0}")]
    Unavailable(String),
    /// The file has another digest, or is no module.
    #[error("{0}")]
    Wrong(String),
}

/// The uncompressed module in the file at `url`, which must have this SHA-256.
pub fn module(url: &str, sha256: &[u8], bearer_file: Option<&Path>) -> Result<Bytes, Error> {
    let place = shown(url);
    let wrong = |why: binary::Error| Error::Wrong(format!("{place} {why}"));
    let token = bearer_file.map(targets::bearer).transpose();
    let token = token.map_err(|why| format!("its `bearer_file` {why}"));
    let file = token.and_then(|token| get(url, token, TIMEOUT));
    let file = file.map_err(|why| Error::Unavailable(format!("cannot fetch {place}: {why}")))?;
    let file = file.ok_or_else(|| wrong(binary::Error::TooLarge))?;
    let (found, expected) = (hex(digest(&SHA256, &file).as_ref()), hex(sha256));
    if found != expected {
        return Err(Error::Wrong(format!("{place} has the SHA-256 {found}, not {expected}")));
    }
    binary::module(file).map_err(wrong)
}

/// A URL without its credentials and its query.
pub fn shown(url: &str) -> String {
    // A password with one of these characters would be taken for a host and a path.
    let after_host = url.splitn(4, ['/', '?', '#']).nth(3);
    let is_ambiguous = after_host.is_some_and(|rest| rest.contains('@'));
    let url: Uri = url.parse().unwrap_or_default();
    let host = url.authority().and_then(|it| it.as_str().rsplit('@').next()).unwrap_or_default();
    let scheme = url.scheme_str().unwrap_or_default();
    match is_ambiguous {
        true => format!("{scheme}://..."),
        false => format!("{scheme}://{host}{}", url.path()),
    }
}

/// `None`: the file is too large.
fn get(
    url: &str,
    token: Option<HeaderValue>,
    timeout: Duration,
) -> Result<Option<Vec<u8>>, String> {
    let client = http_client::for_url(url, None)?.connect_timeout(CONNECT_TIMEOUT);
    let client = client.build().map_err(in_words)?;

    http_client::run(timeout, async {
        let response = follow_redirects(&client, url, token).await?;
        if response.status() != StatusCode::OK {
            return Err(format!("the server answers {}", response.status()));
        }
        http_client::body(response, MODULE_BYTES_MAX).await.map_err(in_words)
    })
}

/// The first response that is no redirect. A token stays with its origin. The credentials of a URL
/// stay with its host, so they survive a redirect from `http` to `https`.
async fn follow_redirects(
    client: &Client,
    url: &str,
    token: Option<HeaderValue>,
) -> Result<Response, String> {
    let has_token = token.is_some();
    let mut authorization = token.or_else(|| basic(url));
    let mut url = Url::parse(url).map_err(|error| format!("the URL is not valid: {error}"))?;
    let is_https = url.scheme() == "https";

    for _ in 0..=REDIRECTS_MAX {
        let headers =
            HeaderMap::from_iter(authorization.clone().map(|value| (AUTHORIZATION, value)));
        let response = client.get(url.clone()).headers(headers).send().await.map_err(in_words)?;
        if has_token && authorization.is_none() && response.status() == StatusCode::UNAUTHORIZED {
            return Err(
                "it redirects to another origin, which gets no token, and answers 401".into()
            );
        }

        let location = response.headers().get(LOCATION).and_then(|value| value.to_str().ok());
        let Some(location) = location.filter(|_| response.status().is_redirection()) else {
            return Ok(response);
        };
        let next = url.join(location).map_err(|_| "it redirects to no valid URL")?;
        if is_https && next.scheme() != "https" {
            return Err("it redirects from https to http".into());
        }

        let stays = match has_token {
            true => next.origin() == url.origin(),
            false => next.host() == url.host() && [url.scheme(), "https"].contains(&next.scheme()),
        };
        authorization = authorization.filter(|_| stays);
        url = next;
    }
    Err("too many redirects".into())
}

/// The header for the credentials in a URL.
fn basic(url: &str) -> Option<HeaderValue> {
    let url: Uri = url.parse().ok()?;
    let (credentials, _) = url.authority()?.as_str().rsplit_once('@')?;
    let colon = (!credentials.contains(':')).then_some(b':');
    let credentials: Vec<_> = percent_decode_str(credentials).chain(colon).collect();
    format!("Basic {}", BASE64_STANDARD.encode(credentials)).try_into().ok()
}

fn in_words(error: reqwest::Error) -> String {
    let cause = http_client::cause(error);
    if cause.contains("UnknownIssuer") {
        return "no trusted CA has issued its certificate; name the CAs in SSL_CERT_FILE".into();
    }
    cause
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_password_is_shown() {
        assert_eq!(shown("https://ann:secret@host/m.wasm?key=a"), "https://host/m.wasm");
        for password in ["12/secret", "p@ss/word", "12?secret", "12#secret"] {
            assert_eq!(shown(&format!("https://ann:{password}@host/m.wasm")), "https://...");
        }
    }

    #[test]
    fn a_silent_server_is_given_up() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/", server.local_addr().unwrap());
        assert!(get(&url, None, Duration::from_millis(50)).unwrap_err().starts_with("timeout"));
    }
}
