//! Signatures by the Standard Webhooks specification.

use std::fmt;
use std::str::FromStr;
use std::time::UNIX_EPOCH;

use base64::Engine;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use http::HeaderMap;
use ring::hmac;

/// It reads keys as leniently as the specification's libraries.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);
const KEY_BYTES_MIN: usize = 16;

/// The secret that the sender and the receiver of a webhook share: `whsec_` and Base64.
#[derive(Clone, PartialEq, Eq)]
pub struct SigningKey(Vec<u8>);

impl FromStr for SigningKey {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let key = BASE64.decode(text.strip_prefix("whsec_").unwrap_or(text)).ok();
        let key = key.filter(|key| key.len() >= KEY_BYTES_MIN);
        key.map(Self).ok_or("has a line that is not `whsec_` and at least 16 bytes in Base64")
    }
}

impl SigningKey {
    /// The signature in Base64, without its version.
    pub fn sign(&self, id: &str, timestamp: &str, body: &[u8]) -> String {
        let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &self.0));
        context.update(format!("{id}.{timestamp}.").as_bytes());
        context.update(body);
        BASE64.encode(context.sign())
    }

    /// What a receiver could echo, with or without padding.
    pub(super) fn text(&self) -> String {
        BASE64.encode(&self.0).trim_end_matches('=').to_owned()
    }
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SigningKey")
    }
}

/// Adds the current time, and a signature for each key.
pub(super) fn sign(
    headers: &mut HeaderMap,
    keys: &[SigningKey],
    id: &str,
    body: &[u8],
) -> Result<(), http::Error> {
    // A dot separates the signed parts.
    let id = id.replace('%', "%25").replace('.', "%2E");
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().to_string();
    let all: Vec<_> = keys.iter().map(|key| format!("v1,{}", key.sign(&id, &now, body))).collect();
    headers.insert("webhook-id", id.parse()?);
    headers.insert("webhook-timestamp", now.parse()?);
    headers.insert("webhook-signature", all.join(" ").parse()?);
    Ok(())
}
