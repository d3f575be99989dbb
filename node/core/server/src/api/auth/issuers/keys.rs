//! JSON Web Key Sets (RFC 7517), as providers and other programs write them.

use std::path::Path;

use balsa_protocol::text;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::signature::{self, Verifier};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Header};
use ring::signature::{self as algorithms, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use serde_json::Value;

/// Public keys. There are no secret ones, so no token can choose HMAC.
#[derive(Default)]
pub(crate) struct KeySet(Vec<Key>);

pub(super) struct Key {
    id: Option<String>,
    algorithms: Vec<Algorithm>,
    pub(super) public: DecodingKey,
    /// Of the key itself, whatever its name.
    pub(super) fingerprint: blake3::Hash,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct WebKey {
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    r#use: Option<String>,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

impl KeySet {
    /// Says that a set is empty. It follows the name of its file or URL.
    pub(super) const EMPTY: &str =
        "has no key for RS256 to RS512, PS256 to PS512, ES256, ES384 or EdDSA";

    /// The keys in a file, at least one.
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let name = path.display().to_string();
        let hint = if name.contains("://") { "; a URL belongs in `jwks_url`" } else { "" };
        let text = text::read(path).map_err(|error| format!("{name}: {error}{hint}"))?;
        let keys = Self::parse(&text).map_err(|why| format!("{name} {why}"))?;
        if keys.is_empty() { Err(format!("{name} {}", Self::EMPTY)) } else { Ok(keys) }
    }

    /// Skips keys of other kinds, and those for encryption.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Set {
            keys: Vec<Value>,
        }
        // It is installed already if this fails.
        let _ = RING.install_default();
        let set: Set = serde_json::from_str(text.trim_start_matches('\u{feff}')).map_err(
            |error| match error.to_string() {
                // This one quotes the value, and the file may be that of a secret.
                why if why.starts_with("invalid type") => {
                    format!("is not a JSON Web Key Set: invalid type at line {}", error.line())
                }
                why => format!("is not a JSON Web Key Set: {why}"),
            },
        )?;
        Ok(Self(set.keys.iter().filter_map(|key| WebKey::deserialize(key).ok()?.key()).collect()))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has(&self, fingerprint: &blake3::Hash) -> bool {
        self.0.iter().any(|key| key.fingerprint == *fingerprint)
    }

    /// The keys that may have signed a token with this header.
    pub(super) fn fitting(&self, header: &Header) -> impl Iterator<Item = &Key> {
        self.0.iter().filter(|key| {
            let is_named = header.kid.is_none() || key.id.is_none() || header.kid == key.id;
            is_named && key.algorithms.contains(&header.alg)
        })
    }
}

impl WebKey {
    fn key(self) -> Option<Key> {
        let decode = |text: &str| {
            URL_SAFE_NO_PAD
                .decode(text.trim_end_matches('=').replace('+', "-").replace('/', "_"))
                .ok()
        };
        // Java writes a zero before a number whose first bit is set, and others leave zeros out.
        let number = |text: &str, bytes: usize| {
            let digits: Vec<_> = decode(text)?.into_iter().skip_while(|byte| *byte == 0).collect();
            let zeros = vec![0; bytes.saturating_sub(digits.len())];
            (!digits.is_empty()).then(|| [zeros, digits].concat())
        };
        let curve = |algorithm, bytes| {
            // An uncompressed point.
            let point = [vec![4], number(&self.x, bytes)?, number(&self.y, bytes)?].concat();
            Some((vec![algorithm], DecodingKey::from_ec_der(&point), point))
        };
        let (mut algorithms, public, bytes) = match (&*self.kty, &*self.crv) {
            ("RSA", _) => {
                let (n, e) = (number(&self.n, 0)?, number(&self.e, 0)?);
                let public = DecodingKey::from_rsa_raw_components(&n, &e);
                let is_long_enough = n.len() >= 2048 / 8;
                let all = AlgorithmFamily::Rsa.algorithms().to_vec();
                is_long_enough.then(|| (all, public, [n, e].concat()))?
            }
            ("EC", "P-256") => curve(Algorithm::ES256, 32)?,
            ("EC", "P-384") => curve(Algorithm::ES384, 48)?,
            ("OKP", "Ed25519") => {
                let x = decode(&self.x)?;
                (vec![Algorithm::EdDSA], DecodingKey::from_ed_der(&x), x)
            }
            _ => return None,
        };
        algorithms.retain(|it| self.alg.as_ref().is_none_or(|alg| alg.parse().ok() == Some(*it)));
        let signs = !algorithms.is_empty() && self.r#use.is_none_or(|purpose| purpose == "sig");
        signs.then(|| Key { id: self.kid, algorithms, public, fingerprint: blake3::hash(&bytes) })
    }
}

/// Lets `jsonwebtoken` use the cryptography that TLS uses. It brings only other libraries.
static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::UnsupportedAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(Ring(*algorithm, key.clone()))),
    key_utils: KeyUtils::new_unimplemented(),
};

struct Ring(Algorithm, DecodingKey);

impl JwtVerifier for Ring {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl Verifier<Vec<u8>> for Ring {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        let rsa = |parameters| match self.1.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signature).ok()
            }
            DecodingKeyKind::SecretOrDer(_) => None,
        };
        let curve = |algorithm| {
            let point = self.1.try_get_as_bytes().ok()?;
            UnparsedPublicKey::new(algorithm, point).verify(message, signature).ok()
        };
        let verified = match self.0 {
            Algorithm::RS256 => rsa(&algorithms::RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => rsa(&algorithms::RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => rsa(&algorithms::RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS256 => rsa(&algorithms::RSA_PSS_2048_8192_SHA256),
            Algorithm::PS384 => rsa(&algorithms::RSA_PSS_2048_8192_SHA384),
            Algorithm::PS512 => rsa(&algorithms::RSA_PSS_2048_8192_SHA512),
            Algorithm::ES256 => curve(
                &algorithms::ECDSA_P256_SHA256_FIXED as &dyn algorithms::VerificationAlgorithm,
            ),
            Algorithm::ES384 => curve(&algorithms::ECDSA_P384_SHA384_FIXED),
            Algorithm::EdDSA => curve(&algorithms::ED25519),
            _ => None,
        };
        verified.ok_or_else(signature::Error::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_windows_saves_it() {
        let x = URL_SAFE_NO_PAD.encode([7; 32]);
        let set =
            format!("{{\"keys\":\n[{{\"kty\":\"OKP\",\"crv\":\"Ed25519\",\"x\":\"{x}\"}}]}}\n");
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in text::saved_forms(&set) {
            std::fs::write(&file, bytes).unwrap();
            assert!(KeySet::read(file.path()).unwrap().has(&blake3::hash(&[7; 32])));
        }
    }
}
