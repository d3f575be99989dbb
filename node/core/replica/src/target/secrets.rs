//! Blanks the secrets that a target echoes, as in "invalid token: ...".
//!
//! Each byte becomes a `*`, so JSON and protobuf stay valid. This guards against accidents: a
//! target that wants to pass a secret on can encode it.

use http::{HeaderMap, Uri};
use percent_encoding::percent_decode_str;

/// A shorter one would match by chance, and damage answers.
pub const SECRET_BYTES_MIN: usize = 8;
/// A shorter part of a URL is a word or a date, unless it has both letters and digits.
const URL_PART_BYTES_MIN: usize = 16;

/// The secrets of one target, longest first.
#[derive(PartialEq)]
pub(super) struct Secrets(Vec<Vec<u8>>);

impl Secrets {
    pub(super) fn new(headers: &HeaderMap, url: Option<&Uri>) -> Self {
        let values = headers.values().filter_map(|value| value.to_str().ok());
        let values = values.flat_map(of_header).map(Vec::from);
        let parts = url.into_iter().flat_map(of_url);
        let parts = parts.flat_map(|part| [part.into(), percent_decode_str(part).collect()]);
        let mut all: Vec<Vec<u8>> = values.chain(parts).collect();
        all.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        all.dedup();
        Self(all)
    }

    /// These and `more`.
    pub(super) fn with(&self, more: impl IntoIterator<Item = String>) -> Self {
        let more = more.into_iter().filter(|it| it.len() >= SECRET_BYTES_MIN).map(Vec::from);
        let mut all: Vec<_> = self.0.iter().cloned().chain(more).collect();
        all.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        Self(all)
    }

    pub(super) fn blank(&self, mut bytes: Vec<u8>) -> Vec<u8> {
        for secret in &self.0 {
            for at in 0..bytes.len() {
                if let Some(length) = echo(&bytes[at..], secret) {
                    bytes[at..at + length].fill(b'*');
                }
            }
        }
        bytes
    }

    pub(super) fn blank_text(&self, text: &str) -> String {
        String::from_utf8_lossy(&self.blank(text.into())).into_owned()
    }
}

/// The value, also without a scheme such as `Bearer`, and the values of its parameters.
fn of_header(value: &str) -> impl Iterator<Item = &str> {
    let bare = value.split_once(' ').map_or(value, |(_, bare)| bare);
    let parameters = value.split([',', ';']).filter_map(|pair| pair.split_once('='));
    let parameters = parameters.map(|(_, value)| value.trim_matches([' ', '"']));
    [value, bare].into_iter().chain(parameters).filter(|it| it.len() >= SECRET_BYTES_MIN)
}

/// Whether a parameter such as `api-version=2024-06-01` chooses the version of an API.
pub(super) fn is_version(pair: &str) -> bool {
    let name = pair.split_once('=').unwrap_or_default().0.replace(['-', '_'], "");
    ["apiversion", "version"].contains(&&*name.to_lowercase())
}

/// The path and each parameter, and those of their parts that look like keys.
fn of_url(url: &Uri) -> impl Iterator<Item = &str> {
    let is_key = |part: &&str| {
        let is_mixed = part.contains(char::is_numeric) && part.contains(char::is_alphabetic);
        part.len() >= if is_mixed { SECRET_BYTES_MIN } else { URL_PART_BYTES_MIN }
    };
    let (path, pairs) = (url.path(), url.query().unwrap_or_default().split('&'));
    let has_version = pairs.clone().any(is_version);
    let pairs = pairs.filter(|pair| !is_version(pair));
    let values = pairs.clone().filter_map(|pair| Some(pair.split_once('=')?.1));
    // If the query explains why the URL is in a file, a path of plain words is no secret.
    let is_plain = (has_version || values.clone().any(|it| is_key(&it)))
        && !path.split('/').any(|it| is_key(&it));
    let wholes = pairs.chain((!is_plain).then_some(path)).filter(|it| it.len() >= SECRET_BYTES_MIN);
    wholes.chain(path.split('/').chain(values).filter(is_key))
}

/// The length of `secret` at the start of `bytes`: as it is, or with escapes of JSON or URLs.
fn echo(bytes: &[u8], secret: &[u8]) -> Option<usize> {
    if !matches!(bytes[0], b'%' | b'\\') && bytes[0] != secret[0] {
        return None;
    }
    let hex = |high: u8, low: u8| {
        Some((char::from(high).to_digit(16)? * 16 + char::from(low).to_digit(16)?) as u8)
    };
    let escaped = secret.iter().try_fold(0, |at, &byte| match bytes[at..] {
        [b'\\', b'u', b'0', b'0', high, low, ..] if hex(high, low) == Some(byte) => Some(at + 6),
        [b'%', high, low, ..] if hex(high, low) == Some(byte) => Some(at + 3),
        [b'\\', next @ (b'/' | b'"' | b'\\'), ..] if next == byte => Some(at + 2),
        [next, ..] if next == byte => Some(at + 1),
        _ => None,
    });
    escaped.or_else(|| bytes.starts_with(secret).then_some(secret.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_a_url_and_of_a_header_are_secrets_but_words_and_dates_are_not() {
        let url = "/services/Xy7Qp2Lm9?key=abcd&v=1&version=2024-06-20".parse().unwrap();
        let header = (http::header::AUTHORIZATION, "Token token=\"abcdefgh\"".parse().unwrap());
        let secrets = Secrets::new(&HeaderMap::from_iter([header]), Some(&url));
        for echo in ["/services/Xy7Qp2Lm9", "Xy7Qp2Lm9", "key=abcd", "abcdefgh"] {
            assert_eq!(secrets.blank_text(echo), "*".repeat(echo.len()));
        }
        assert_eq!(secrets.blank_text("services 2024-06-20 rev=12"), "services 2024-06-20 rev=12");
    }

    #[test]
    fn a_version_and_a_plain_path_before_it_are_no_secrets() {
        for (url, expected) in [
            (
                "/v1/orders?api-version=2024-06-01-preview",
                "/v1/orders?api-version=2024-06-01-preview",
            ),
            ("/v1/orders?sig=Xy7Qp2Lm9", "/v1/orders?*************"),
            ("/Xy7Qp2Lm9?apiVersion=1&key=abcd", "**********?apiVersion=1&********"),
            ("/opensesame?a=1", "***********?a=1"),
        ] {
            let secrets = Secrets::new(&HeaderMap::new(), Some(&url.parse().unwrap()));
            assert_eq!(secrets.blank_text(url), expected);
        }
    }
}
