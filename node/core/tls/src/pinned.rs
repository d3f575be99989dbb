//! Trusts the very certificates in a file of CAs, besides those that they have issued.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

#[derive(Debug)]
pub(crate) struct PinnedOrIssued {
    pinned: Vec<CertificateDer<'static>>,
    issued: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for PinnedOrIssued {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        time: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.pinned.iter().any(|pinned| pinned[..] == leaf[..]) {
            return self.issued.verify_server_cert(leaf, chain, name, ocsp, time);
        }
        let parsed = ParsedCertificate::try_from(leaf)?;
        let (_, fields) =
            x509_parser::parse_x509_certificate(leaf).map_err(|_| CertificateError::BadEncoding)?;
        let [not_before, not_after] = [fields.validity.not_before, fields.validity.not_after]
            .map(|date| Duration::from_secs(date.timestamp().try_into().unwrap_or(0)))
            .map(UnixTime::since_unix_epoch);
        if time < not_before {
            return Err(CertificateError::NotValidYetContext { time, not_before }.into());
        }
        if time > not_after {
            return Err(CertificateError::ExpiredContext { time, not_after }.into());
        }
        // By default, `openssl req -x509` lists no host.
        if !matches!(fields.subject_alternative_name(), Ok(None)) {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.issued.verify_tls12_signature(message, leaf, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.issued.verify_tls13_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.issued.supported_verify_schemes()
    }
}

impl PinnedOrIssued {
    /// `roots` is not empty.
    pub(crate) fn new(pinned: Vec<CertificateDer<'static>>, roots: Arc<RootCertStore>) -> Self {
        let issued = WebPkiServerVerifier::builder_with_provider(roots, crate::provider());
        Self { pinned, issued: issued.build().expect("there is a CA, and no revocation list") }
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

    use super::*;

    fn self_signed(host: Option<&str>, [from, to]: [i32; 2]) -> CertificateDer<'static> {
        let mut fields = CertificateParams::new(Vec::from_iter(host.map(String::from))).unwrap();
        fields.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        (fields.not_before, fields.not_after) =
            (date_time_ymd(from, 1, 1), date_time_ymd(to, 1, 1));
        fields.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    #[test]
    fn only_a_pinned_certificate_is_trusted_and_only_for_its_time_and_hosts() {
        for (host, years, expected) in [
            (Some("mail"), [2000, 3000], "Ok"),
            (None, [2000, 3000], "Ok"),
            (Some("other"), [2000, 3000], "NotValidForName"),
            (Some("mail"), [2000, 2001], "Expired"),
            (Some("mail"), [2999, 3000], "NotValidYet"),
        ] {
            let own = self_signed(host, years);
            let roots = crate::certificates::roots(vec![own.clone()]);
            let verifier = PinnedOrIssued::new(vec![own.clone()], roots.into());
            let name = "mail".try_into().unwrap();
            let verify =
                |leaf| verifier.verify_server_cert(&leaf, &[], &name, &[], UnixTime::now());
            let result = format!("{:?}", verify(own));
            assert!(result.contains(expected), "{result}");
            assert!(verify(self_signed(host, years)).is_err());
        }
    }
}
