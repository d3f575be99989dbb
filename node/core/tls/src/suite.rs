//! The cipher suites of TLS 1.2 that a port can accept.

use rustls::{CipherSuite, SupportedCipherSuite};

use crate::provider;

/// A cipher suite of TLS 1.2. All have forward secrecy and authenticated encryption.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize)]
#[serde(try_from = "String")]
pub struct Tls12Suite(CipherSuite);

impl Tls12Suite {
    /// `None` for one of TLS 1.3.
    pub(crate) fn of(suite: &SupportedCipherSuite) -> Option<Self> {
        suite.tls13().is_none().then(|| Self(suite.suite()))
    }
}

impl TryFrom<String> for Tls12Suite {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        let provider = provider();
        let known = || provider.cipher_suites.iter().filter_map(Self::of);
        known().find(|suite| suite.0.as_str() == Some(&name)).ok_or_else(|| {
            let names: Vec<_> = known().filter_map(|suite| suite.0.as_str()).collect();
            format!("{name:?} is not one of the suites {}", names.join(", "))
        })
    }
}
