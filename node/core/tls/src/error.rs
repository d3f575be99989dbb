//! Errors of files and certificates.

use std::fmt::Display;
use std::io;
use std::path::Path;

use rustls::CertificateError::{
    BadSignature, ExpiredContext, InvalidPurpose, InvalidPurposeContext, NotValidForNameContext,
    NotValidYetContext, Other, UnknownIssuer, UnsupportedSignatureAlgorithmContext,
    UnsupportedSignatureAlgorithmForPublicKeyContext,
};
use rustls::pki_types::UnixTime;
use time::OffsetDateTime;

/// The kinds of keys that can be used.
pub(crate) const KEYS: &str = "P-256, P-384, Ed25519, or RSA with 2048 to 4096 bits";

/// Why certificates cannot be used or created, with the name of the file.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(pub(crate) String);

impl Error {
    /// A problem with the file at `path`.
    pub fn new(path: &Path, why: impl Display) -> Self {
        Self(format!("{}: {why}", path.display()))
    }

    pub(crate) fn missing(path: &Path, what: &str) -> Self {
        Self(format!("{} has no valid {what} in PEM format", path.display()))
    }

    pub(crate) fn other_key(key: &Path, certificate: &Path) -> Self {
        Self(format!("{} is not the key of {}", key.display(), certificate.display()))
    }
}

impl From<rcgen::Error> for Error {
    fn from(error: rcgen::Error) -> Self {
        Self(format!("this certificate cannot be created: {error}"))
    }
}

/// Says that a certificate has the `presented` names, and not the `expected` one.
pub(crate) fn issued_for_others(presented: &[String], expected: &str) -> String {
    // `DnsName("balsa")` or `IpAddress(::1)`. URIs are not addresses.
    let addresses = presented.iter().filter_map(|name| {
        let name = name.strip_prefix("DnsName(").or(name.strip_prefix("IpAddress("))?;
        Some(name.trim_matches(['"', ')']))
    });
    let addresses: Vec<_> = addresses.collect();
    format!("it was issued for {addresses:?}, not for {expected}")
}

/// Why a certificate is refused. `ca` is the file of the trusted CAs.
pub(crate) fn reason(error: &rustls::Error, ca: &dyn Display) -> String {
    let rustls::Error::InvalidCertificate(problem) = error else { return error.to_string() };
    match problem {
        // The second error occurs if a CA has the issuer's name but another key.
        UnknownIssuer | BadSignature => format!("no CA in {ca} issued this certificate"),
        ExpiredContext { not_after, .. } => format!("it expired on {}", date(*not_after)),
        NotValidYetContext { not_before, .. } => {
            format!("it is not valid before {}", date(*not_before))
        }
        NotValidForNameContext { expected, presented } => {
            issued_for_others(presented, &format!("{:?}", expected.to_str()))
        }
        UnsupportedSignatureAlgorithmContext { .. }
        | UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => format!(
            "its CA has signed it in a way that is not supported, such as with P-521 or SHA-1; use \
             a CA with {KEYS}, and SHA-256 or SHA-384"
        ),
        InvalidPurpose | InvalidPurposeContext { .. } => {
            "its extended key usage does not allow this; clients need clientAuth, and nodes also \
             serverAuth"
                .into()
        }
        // These have no type in `rustls`.
        Other(other) => match &*other.to_string() {
            "CaUsedAsEndEntity" => {
                "it is the certificate of a CA, as self-signed ones usually are; issue one from a \
                 CA, for example with `balsa cert`"
                    .into()
            }
            "UnsupportedCertVersion" => {
                "it is of X.509 version 1; issue one of version 3, which `openssl x509 -req` does \
                 with -extfile"
                    .into()
            }
            other => format!("it is not valid ({other})"),
        },
        other => other.to_string(),
    }
}

/// Says why a server has not completed a client's handshake.
pub(crate) fn of_handshake(error: io::Error) -> io::Error {
    let text = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(invalid @ rustls::Error::InvalidCertificate(_)) => {
            format!("the client's certificate is not valid: {}", reason(invalid, &"ca.crt"))
        }
        Some(rustls::Error::PeerIncompatible(why)) => {
            format!(
                "the client needs TLS 1.3, with a usual cipher and key exchange, or at the client \
                 port a suite in tls.clients_tls12_suites ({why:?})"
            )
        }
        Some(rustls::Error::AlertReceived(alert)) => {
            format!("the client has given up ({alert:?}); does it trust this node's CA and name?")
        }
        Some(other) => other.to_string(),
        None => return error,
    };
    io::Error::new(io::ErrorKind::PermissionDenied, text)
}

fn date(time: UnixTime) -> String {
    let seconds = time.as_secs();
    OffsetDateTime::from_unix_timestamp(seconds as i64)
        .map_or_else(|_| format!("second {seconds}"), |time| time.date().to_string())
}
