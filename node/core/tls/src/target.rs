//! TLS to the targets of effects. These are any servers, so TLS 1.2 is offered too.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::certificates::{read_pair, roots};
use crate::error::{issued_for_others, reason};
use crate::pinned::PinnedOrIssued;
use crate::{Error, Stream, provider, read_certificates, system_cas};

/// The CAs of a target, and this node's certificate for it.
#[derive(Debug, Clone)]
pub struct TargetTls {
    config: Arc<ClientConfig>,
    roots: Arc<RootCertStore>,
    pinned: Vec<CertificateDer<'static>>,
    chain: Vec<CertificateDer<'static>>,
}

impl PartialEq for TargetTls {
    fn eq(&self, other: &Self) -> bool {
        self.roots.roots == other.roots.roots
            && self.pinned == other.pinned
            && self.chain == other.chain
    }
}

impl TargetTls {
    /// Reads the CAs, and a certificate with its key. The default CAs are the system's, else
    /// Mozilla's. A target may also present one of the certificates in `ca` itself.
    pub fn load(ca: Option<&Path>, pair: Option<(&Path, &Path)>) -> Result<Self, Error> {
        let pinned = ca.map(read_certificates).transpose()?.unwrap_or_default();
        let roots = Arc::new(match ca.map(Path::to_owned).or_else(system_cas) {
            Some(path) => Some(roots(read_certificates(&path)?))
                .filter(|roots| !roots.is_empty())
                .ok_or_else(|| Error::missing(&path, "CA certificate"))?,
            None => RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() },
        });
        let own = pair.map(|(certificate, key)| read_pair(certificate, key)).transpose()?;
        let chain = own.as_ref().map(|own| own.cert.clone()).unwrap_or_default();
        let verifier = PinnedOrIssued::new(pinned.clone(), Arc::clone(&roots));
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("the provider has TLS 1.2 and 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match own {
            Some(own) => config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
            None => config.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"h2".into(), b"http/1.1".into()];
        Ok(Self { config: config.into(), roots, pinned, chain })
    }

    /// For a client of HTTP/1.1 that connects by itself.
    pub fn for_http1(&self) -> ClientConfig {
        let mut config = ClientConfig::clone(&self.config);
        config.alpn_protocols = vec![b"http/1.1".into()];
        config
    }

    /// Runs the handshake on the caller's thread. Also returns whether `host` has chosen HTTP/2.
    pub async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<(Stream, bool)> {
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
        let connector = TlsConnector::from(Arc::clone(&self.config));
        let stream = connector.connect(name.map_err(io::Error::other)?, stream).await;
        let stream = stream.map_err(explain)?;
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        Ok((Stream::Right(stream.into()), is_http2))
    }
}

/// For a client of HTTP/1.1 that trusts only certificates from these CAs, or else from Mozilla's.
pub fn https_client(cas: Option<Vec<CertificateDer<'static>>>) -> ClientConfig {
    let mozilla = || RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() };
    ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider has TLS 1.2 and 1.3")
        .with_root_certificates(cas.map_or_else(mozilla, roots))
        .with_no_client_auth()
}

fn explain(error: io::Error) -> io::Error {
    io::Error::other(match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(CertificateError::Other(other)))
            if other.to_string() == "CaUsedAsEndEntity" =>
        {
            "its certificate is self-signed or a CA's, and is not in the target's `ca`".to_owned()
        }
        Some(rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext {
            presented,
            ..
        })) => {
            // The host can be a part of a secret URL, and this text enters the log.
            let why = issued_for_others(presented, "the host of its URL");
            format!("its certificate is not valid: {why}")
        }
        Some(invalid @ rustls::Error::InvalidCertificate(_)) => {
            let why = reason(invalid, &"the target's `ca` (default: the system's)");
            format!("its certificate is not valid: {why}")
        }
        Some(rustls::Error::InvalidMessage(_)) => "it does not answer with TLS".to_owned(),
        _ => format!("the TLS handshake has failed: {error}"),
    })
}
