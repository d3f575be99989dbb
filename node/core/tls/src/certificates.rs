//! A node's certificates, from files that may change.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, TrustAnchor, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{
    ClientConfig, ConfigBuilder, DigitallySignedStruct, InconsistentKeys, RootCertStore,
    SignatureScheme, WantsVerifier,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::parse_x509_certificate;

use crate::error::{KEYS, reason};
use crate::server::Server;
use crate::subject::{name_of, node_uri};
use crate::{Error, Tls12Suite};

/// The files of a node: its certificate, the key, and the trusted CAs.
pub const FILES: [&str; 3] = ["tls.crt", "tls.key", "ca.crt"];

/// If there is such a file beside them, the mode "optional" of the peer port means "required".
pub const PEERS_REQUIRED: &str = "peers-required";

/// A certificate should be renewed at most this long before it expires.
const RENEWAL_MS_MAX: u64 = 90 * 24 * 3600 * 1000;

/// The certificate, key and CAs of a node, from the files of one directory. They belong together.
#[derive(Debug)]
pub struct Certificates {
    /// For connections that this node accepts.
    pub(crate) server: Server,
    /// For connections to other nodes.
    pub(crate) client: Arc<ClientConfig>,
    roots: Arc<RootCertStore>,
    pub(crate) verifier: Arc<dyn ClientCertVerifier>,
    own: Arc<CertifiedKey>,
    /// The name in the certificates of all nodes of the cluster. `None`: these CAs are only those of
    /// clients, whatever names they issue.
    pub(crate) name: Option<String>,
    /// When the first of these certificates expires, its own CA included, in Unix milliseconds.
    pub expires_ms: u64,
    /// When to renew that certificate: 90 days before it expires, or a fifth of its validity
    /// period if that is shorter.
    pub renew_ms: u64,
}

impl Certificates {
    /// Reads the [`FILES`] in `dir`. Other nodes of `cluster` with the same CAs will accept this
    /// certificate.
    pub fn load(dir: &Path, cluster: &str) -> Result<Self, Error> {
        let [path, key, ca] = FILES.map(|file| dir.join(file));
        let own = Arc::new(read_pair(&path, &key)?);
        let authorities = read_certificates(&ca)?;
        let period = validity(&own.cert, Some(&authorities));
        let loaded = Self::new(own, roots(authorities), Some(node_uri(cluster)), period);
        let loaded = loaded.ok_or_else(|| Error::missing(&ca, "CA certificate"))?;
        let Self { own, roots, verifier, .. } = &loaded;
        let (leaf, chain) = own.cert.split_first().expect("there is a certificate in the file");
        let (now, algorithms) = (UnixTime::now(), provider().signature_verification_algorithms.all);
        ParsedCertificate::try_from(leaf)
            .and_then(|leaf| {
                verify_server_cert_signed_by_trust_anchor(&leaf, roots, chain, now, algorithms)
            })
            .and_then(|()| verifier.verify_client_cert(leaf, chain, now).map(drop))
            .map_err(|error| Error::new(&path, reason(&error, &ca.display())))?;
        let name = node_uri(cluster);
        if name_of(Some(&own.cert)).is_none_or(|own| own != name) {
            let why = format!("the first URI in the certificate of a node must be {name}");
            return Err(Error::new(&path, why));
        }
        Ok(loaded)
    }

    /// Reads a certificate of any CA for the client port, its key, and the CAs of clients.
    pub fn load_for_clients([path, key, ca]: &[PathBuf; 3]) -> Result<Self, Error> {
        let (own, authorities) = (Arc::new(read_pair(path, key)?), read_certificates(ca)?);
        let [begins_ms, ends_ms] = validity(&own.cert, None);
        if !(begins_ms..=ends_ms).contains(&(UnixTime::now().as_secs() * 1000)) {
            return Err(Error::new(path, "it has expired, or is not valid yet"));
        }
        let period = validity(&own.cert, Some(&authorities));
        let loaded = Self::new(own, roots(authorities), None, period);
        loaded.ok_or_else(|| Error::missing(ca, "CA certificate"))
    }

    /// These certificates, without the CAs that are not in `file` any more: whatever is wrong with
    /// the other files, those are revoked. `None` if there are none, or the file cannot be read.
    pub fn without_removed_cas(&self, file: &Path) -> Option<Self> {
        let listed = roots(read_certificates(file).ok()?).roots;
        let mut left = (*self.roots).clone();
        left.roots.retain(|ca| listed.contains(ca));
        if left.is_empty() {
            // `rustls` needs one. This one has no key, so it has issued nothing.
            let nothing = || Vec::new().into();
            let (subject, subject_public_key_info) = (nothing(), nothing());
            left.roots.push(TrustAnchor {
                subject,
                subject_public_key_info,
                name_constraints: None,
            });
        }
        if left.roots == self.roots.roots {
            return None;
        }
        let new = Self::new(Arc::clone(&self.own), left, self.name.clone(), [0; 2])?;
        Some(Self { expires_ms: self.expires_ms, renew_ms: self.renew_ms, ..new })
    }

    /// `None` without any CA.
    fn new(
        own: Arc<CertifiedKey>,
        roots: RootCertStore,
        name: Option<String>,
        [begins_ms, expires_ms]: [u64; 2],
    ) -> Option<Self> {
        let roots = Arc::new(roots);
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider());
        let verifier = verifier.allow_unauthenticated().build().ok()?;
        let resolver = Arc::new(SingleCertAndKey::from(Arc::clone(&own)));
        let nodes = Arc::new(NodeVerifier(verifier.clone()));
        let server = Server::new(&own, &verifier, &[]);
        let client = client_config().dangerous().with_custom_certificate_verifier(nodes);
        let mut client = client.with_client_cert_resolver(resolver);
        client.alpn_protocols = vec![b"h2".into()];
        client.enable_sni = false;
        // A node has no use for the session tickets of another one.
        client.resumption = Resumption::disabled();
        let renew_ms = expires_ms - RENEWAL_MS_MAX.min(expires_ms.saturating_sub(begins_ms) / 5);
        let client = client.into();
        Some(Self { server, client, roots, verifier, own, name, expires_ms, renew_ms })
    }

    /// For a port that also accepts TLS 1.2 with these suites.
    pub(crate) fn server_with(&self, tls12: &[Tls12Suite]) -> Server {
        match tls12 {
            [] => self.server.clone(),
            _ => Server::new(&self.own, &self.verifier, tls12),
        }
    }

    /// Whether all CAs of `others` are among these.
    pub(crate) fn trust_cas_of(&self, others: &Self) -> bool {
        let (own, others) = (&self.roots.roots, &others.roots.roots);
        own == others || others.iter().all(|ca| own.contains(ca))
    }
}

/// Verifies CA and validity of another node's certificate, like that of a client. Its name is
/// verified after the handshake.
#[derive(Debug)]
struct NodeVerifier(Arc<dyn ClientCertVerifier>);

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.0.verify_client_cert(leaf, chain, now).map(|_| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, leaf, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// `ring`, because `aws-lc-rs` would add half a minute to the first build.
#[expect(deprecated, reason = "it has no post-quantum key exchange")]
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        // A client sends a key for the first. If the server takes another, that costs a round trip.
        let kx_groups = vec![X25519, SECP256R1, SECP384R1];
        Arc::new(CryptoProvider { kx_groups, ..rustls::crypto::ring::default_provider() })
    });
    PROVIDER.clone()
}

/// What all connectors have in common.
pub(crate) fn client_config() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .expect("the provider has TLS 1.3")
}

/// Skips certificates that `rustls` cannot use. The system's list may contain some.
pub(crate) fn roots(authorities: Vec<CertificateDer<'static>>) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities);
    roots
}

/// Reads a file in PEM format, without the byte order marks of the files that it is made of.
pub(crate) fn read_pem(path: &Path) -> Result<String, Error> {
    let bytes = fs::read(path).map_err(|error| Error::new(path, error))?;
    if bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff") {
        return Err(Error::new(path, "it is in UTF-16; save it as UTF-8"));
    }
    Ok(String::from_utf8_lossy(&bytes).replace('\u{feff}', ""))
}

/// Reads the certificates in a file, at least one.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let pem = read_pem(path)?;
    let read = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    read.ok().filter(|found| !found.is_empty()).ok_or_else(|| Error::missing(path, "certificate"))
}

/// Reads a private key in PEM format.
pub(crate) fn read_key(path: &Path) -> Result<String, Error> {
    let pem = read_pem(path)?;
    if pem.contains("BEGIN ENCRYPTED PRIVATE KEY") || pem.contains("Proc-Type: 4,ENCRYPTED") {
        let why = "this key has a password; remove it with `openssl pkey -in FILE -out NEW`";
        return Err(Error::new(path, why));
    }
    Ok(pem)
}

/// Reads a certificate, its intermediate certificates, and its key.
pub(crate) fn read_pair(certificate: &Path, key: &Path) -> Result<CertifiedKey, Error> {
    let chain = read_certificates(certificate)?;
    let private = PrivateKeyDer::from_pem_slice(read_key(key)?.as_bytes());
    let private = private.map_err(|_| Error::missing(key, "private key"))?;
    let private = provider().key_provider.load_private_key(private).map_err(|_| {
        Error::new(key, format!("this kind of key, such as P-521, is not supported; use {KEYS}"))
    })?;
    let pair = CertifiedKey::new(chain, private);
    match pair.keys_match() {
        Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => {
            Err(Error::other_key(key, certificate))
        }
        Err(error @ rustls::Error::InvalidCertificate(_)) => {
            Err(Error::new(certificate, reason(&error, &"")))
        }
        _ => Ok(pair),
    }
}

/// The validity period that ends first, in Unix milliseconds, of the first certificate in `chain`
/// and its issuers. Its root counts only if there are `authorities`, and no other CA does.
pub(crate) fn validity<'a>(
    chain: &'a [CertificateDer<'static>],
    authorities: Option<&'a [CertificateDer<'static>]>,
) -> [u64; 2] {
    let period = |certificate: &X509Certificate<'_>| {
        let validity = certificate.validity();
        [validity.not_before, validity.not_after].map(|time| time.timestamp().max(0) as u64 * 1000)
    };
    let all = chain.iter().chain(authorities.unwrap_or_default());
    let mut all = all.filter_map(|der| Some(parse_x509_certificate(der).ok()?.1));
    let mut path: Vec<_> = all.next().into_iter().collect();
    let is_root = |it: &X509Certificate<'_>| it.subject() == it.issuer();
    let mut others: Vec<_> = all.filter(|it| authorities.is_some() || !is_root(it)).collect();
    // A CA that was renewed has the name of the old one.
    others.sort_by_key(|other| period(other)[1]);
    while let Some(last) = path.last().filter(|last| !is_root(last))
        && let Some(at) = others.iter().rposition(|other| other.subject() == last.issuer())
    {
        path.push(others.remove(at));
    }
    path.iter().map(period).min_by_key(|[_, ends_ms]| *ends_ms).unwrap_or_default()
}
