//! New certificates, for clusters without another CA.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SanType,
};
use rustls::pki_types::ServerName;
use time::{Duration, OffsetDateTime};
use x509_parser::parse_x509_certificate;

use crate::Error;
use crate::certificates::{read_certificates, read_key};
use crate::subject::node_uri;

const CLIENT_VALIDITY: Duration = Duration::days(365);
/// Of a CA and of the nodes' certificate. A cluster stops when either expires, and nothing renews
/// them by itself.
const CLUSTER_VALIDITY: Duration = Duration::days(100 * 365);
/// Certificates are already valid this long before their creation, because clocks differ.
const CLOCK_DIFFERENCE: Duration = Duration::hours(1);

/// Names in each node's certificate: those for clients on the same machine, and `balsa`, which
/// clients with a list of addresses expect (docs/modules/clients.md).
const USUAL_NAMES: [&str; 4] = ["127.0.0.1", "::1", "balsa", "localhost"];

/// These names and the usual ones, in order.
pub fn with_usual_names(names: impl IntoIterator<Item = String>) -> Vec<String> {
    let names: BTreeSet<_> = USUAL_NAMES.map(str::to_owned).into_iter().chain(names).collect();
    names.into_iter().collect()
}

/// The library's default is P-384, with which a node takes milliseconds for each handshake.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// A certificate and its private key.
pub struct Pem {
    /// As in a `.crt` file.
    pub certificate: String,
    /// As in a `.key` file.
    pub key: String,
}

impl std::fmt::Debug for Pem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.certificate)
    }
}

impl Pem {
    /// A new CA called `name`.
    pub fn of_new_authority(name: &str) -> Result<Self, Error> {
        let mut params = params(name, &[], CLUSTER_VALIDITY)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let pair = new_key()?;
        Ok(Self { certificate: params.self_signed(&pair)?.pem(), key: pair.serialize_pem() })
    }

    /// Writes `NAME.crt` and `NAME.key` into `dir`.
    fn write(&self, dir: &Path, name: &str) -> Result<(), Error> {
        write(&dir.join(format!("{name}.key")), &self.key, 0o600)?;
        write(&dir.join(format!("{name}.crt")), &self.certificate, 0o644)
    }
}

/// A CA, which issues certificates for nodes and clients.
#[derive(Debug)]
pub struct Authority(Issuer<'static, KeyPair>);

impl Authority {
    /// The CA in `dir` (`ca.crt` and `ca.key`), or a new one called `name`.
    pub fn open_or_create(dir: &Path, name: &str) -> Result<Self, Error> {
        let [certificate, key] = ["ca.crt", "ca.key"].map(|file| dir.join(file));
        if !certificate.exists() && !key.exists() {
            Pem::of_new_authority(name)?.write(dir, "ca")?;
        }
        Self::open(&certificate, &key)
    }

    /// The CA with this certificate and key.
    pub fn of(ca: &Pem) -> Result<Self, Error> {
        Ok(Self(Issuer::from_ca_cert_pem(&ca.certificate, KeyPair::from_pem(&ca.key)?)?))
    }

    fn open(path: &Path, key: &Path) -> Result<Self, Error> {
        let pem = read_key(key)?;
        let pair = KeyPair::from_pem(&pem).map_err(|_| Error::missing(key, "private key"))?;
        // While a CA is being replaced, the file contains several.
        let public = pair.subject_public_key_info();
        let own = read_certificates(path)?.into_iter().find(|certificate| {
            parse_x509_certificate(certificate)
                .is_ok_and(|(_, certificate)| certificate.public_key().raw == public)
        });
        let own = own.ok_or_else(|| Error::other_key(key, path))?;
        Ok(Self(Issuer::from_ca_cert_der(&own, pair)?))
    }

    /// Writes [the nodes' certificate](Self::for_nodes) into `dir`, as `tls.crt` and `tls.key`.
    pub fn issue_node(&self, dir: &Path, cluster: &str, names: &[String]) -> Result<(), Error> {
        self.for_nodes(cluster, names)?.write(dir, "tls")
    }

    /// A certificate for all nodes of `cluster`. Clients can reach the nodes at `names`: DNS names,
    /// which may begin with `*.`, and IP addresses.
    pub fn for_nodes(&self, cluster: &str, names: &[String]) -> Result<Pem, Error> {
        let is_host =
            |name: &str| ServerName::try_from(name.strip_prefix("*.").unwrap_or(name)).is_ok();
        if let Some(name) = names.iter().find(|name| !is_host(name)) {
            return Err(Error(format!("'{name}' is neither a host name nor an IP address")));
        }
        let mut params = params(cluster, names, CLUSTER_VALIDITY)?;
        params.subject_alt_names.push(SanType::URI(node_uri(cluster).try_into()?));
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(&params)
    }

    /// Writes `NAME.crt` and `NAME.key` into `dir`, for a client called `name`. They are valid for
    /// a year.
    pub fn issue_client(&self, dir: &Path, name: &str) -> Result<(), Error> {
        let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_.@".contains(c);
        if !name.chars().all(is_valid) || ["", "ca", "tls"].contains(&name) {
            return Err(Error(format!(
                "'{name}' cannot be the name of a client: it becomes a file name, so it can only \
                 have letters, digits, '-', '_', '.' and '@', and must not be 'ca' or 'tls'"
            )));
        }
        let mut params = params(name, &[], CLIENT_VALIDITY)?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.issue(dir, name, &params)
    }

    /// Writes a certificate with a new key.
    pub(crate) fn issue(
        &self,
        dir: &Path,
        name: &str,
        params: &CertificateParams,
    ) -> Result<(), Error> {
        self.sign(params)?.write(dir, name)
    }

    fn sign(&self, params: &CertificateParams) -> Result<Pem, Error> {
        let pair = new_key()?;
        Ok(Pem { certificate: params.signed_by(&pair, &self.0)?.pem(), key: pair.serialize_pem() })
    }
}

/// What all certificates have in common. `names` are DNS names and IP addresses.
pub(crate) fn params(
    common_name: &str,
    names: &[String],
    validity: Duration,
) -> Result<CertificateParams, rcgen::Error> {
    let now = OffsetDateTime::now_utc();
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = now - CLOCK_DIFFERENCE;
    params.not_after = now + validity;
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

/// Replaces a file in one step, because a node may be reading it. Whoever could read the old file
/// can read the new one.
fn write(path: &Path, text: &str, mode: u32) -> Result<(), Error> {
    let replace = || -> io::Result<()> {
        let dir = path.parent().unwrap_or(path);
        fs::create_dir_all(dir)?;
        let permissions = Permissions::from_mode(mode);
        let mut file = tempfile::Builder::new().permissions(permissions).tempfile_in(dir)?;
        file.write_all(text.as_bytes())?;
        if let Ok(old) = fs::metadata(path)
            && fchown(file.as_file(), Some(old.uid()), Some(old.gid())).is_ok()
        {
            let for_group = old.mode() & 0o040;
            file.as_file().set_permissions(Permissions::from_mode(mode | for_group))?;
        }
        file.persist(path)?;
        Ok(())
    };
    replace().map_err(|error| Error::new(path, error))
}
