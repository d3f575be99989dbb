//! An issuer of JWTs. Its key is no secret, so only a benchmark's cluster may trust it.

use std::time::UNIX_EPOCH;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};

const URL: &str = "https://issuer.test";
const VALID_SECONDS: u64 = 24 * 3600;

pub(crate) struct Issuer(Ed25519KeyPair);

impl Issuer {
    pub(crate) fn new() -> Self {
        Self(Ed25519KeyPair::from_seed_unchecked(&[1; 32]).expect("a seed has 32 bytes"))
    }

    /// Its JSON Web Key Set.
    pub(crate) fn keys(&self) -> Value {
        let x = URL_SAFE_NO_PAD.encode(self.0.public_key());
        json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "kid": "1", "x": x }] })
    }

    pub(super) fn token(&self, subject: &str) -> String {
        let expires = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() + VALID_SECONDS;
        let header = json!({ "alg": "EdDSA", "kid": "1" });
        let claims = json!({ "iss": URL, "sub": subject, "aud": "balsa", "exp": expires });
        let text = [header, claims].map(|it| URL_SAFE_NO_PAD.encode(it.to_string())).join(".");
        format!("{text}.{}", URL_SAFE_NO_PAD.encode(self.0.sign(text.as_bytes())))
    }
}
