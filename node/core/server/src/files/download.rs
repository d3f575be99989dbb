//! Fetches a module's file from a URL.
//!
//! The digest protects the file, so plaintext and redirects are allowed. Errors have neither the
//! credentials nor the query of a URL.

use std::path::Path;
use std::time::{Duration, Instant};

use balsa_engine::wasm::binary;
use balsa_protocol::ids::hex;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, LOCATION};
use http::{HeaderValue, Response, StatusCode, Uri};
use percent_encoding::percent_decode_str;
use ring::digest::{SHA256, digest};
use ureq::config::RedirectAuthHeaders;
use ureq::{Agent, Body};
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
    let agent = http_client::for_url(url, None)?
        .timeout_global(Some(timeout))
        .timeout_connect(Some(CONNECT_TIMEOUT))
        .max_redirects(REDIRECTS_MAX)
        .redirect_auth_headers(RedirectAuthHeaders::SameHost);
    let agent = agent.build().new_agent();
    let response = match (token, basic(url)) {
        (Some(token), _) => get_with_token(&agent, url, &token, Instant::now() + timeout),
        (None, Some(credentials)) => agent.get(url).header(AUTHORIZATION, credentials).call(),
        (None, None) => agent.get(url).call(),
    };
    let mut response = response.map_err(in_words)?;
    if response.status() != StatusCode::OK {
        return Err(format!("the server answers {}", response.status()));
    }
    binary::bounded(response.body_mut().as_reader()).map_err(|error| in_words(error.into()))
}

/// Follows redirects itself, since the client would also give the token to other ports of the host.
fn get_with_token(
    agent: &Agent,
    url: &str,
    token: &HeaderValue,
    deadline: Instant,
) -> Result<Response<Body>, ureq::Error> {
    let invalid = |error: url::ParseError| ureq::Error::BadUri(error.to_string());
    let mut url = Url::parse(url).map_err(invalid)?;
    let mut token = Some(token);
    for _ in 0..=REDIRECTS_MAX {
        let left = deadline.saturating_duration_since(Instant::now());
        let request = agent.get(url.as_str()).config().max_redirects(0).timeout_global(Some(left));
        let response = match token {
            Some(token) => request.build().header(AUTHORIZATION, token).call()?,
            None => request.build().call()?,
        };
        if token.is_none() && response.status() == StatusCode::UNAUTHORIZED {
            let why = "it redirects to another origin, which gets no token, and answers 401";
            return Err(std::io::Error::other(why).into());
        }
        let location = response.headers().get(LOCATION).and_then(|it| it.to_str().ok());
        let Some(location) = location.filter(|_| response.status().is_redirection()) else {
            return Ok(response);
        };
        let next = url.join(location).map_err(invalid)?;
        token = token.filter(|_| next.origin() == url.origin());
        url = next;
    }
    Err(ureq::Error::TooManyRedirects)
}

/// The header for the credentials in a URL. The client would send them percent-encoded.
fn basic(url: &str) -> Option<String> {
    let url: Uri = url.parse().ok()?;
    let (credentials, _) = url.authority()?.as_str().rsplit_once('@')?;
    let colon = (!credentials.contains(':')).then_some(b':');
    let credentials: Vec<_> = percent_decode_str(credentials).chain(colon).collect();
    Some(format!("Basic {}", BASE64_STANDARD.encode(credentials)))
}

/// Some errors of the client quote a URL, which may be a signed one from a redirect.
fn in_words(error: ureq::Error) -> String {
    match error {
        ureq::Error::RequireHttpsOnly(_) => "it redirects from https to http".into(),
        ureq::Error::BadUri(_) | ureq::Error::Protocol(_) => {
            "the answer is not valid HTTP, or redirects to no valid URL".into()
        }
        error if error.to_string().contains("UnknownIssuer") => {
            "no trusted CA has issued its certificate; name the CAs in SSL_CERT_FILE".into()
        }
        error => error.to_string(),
    }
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
