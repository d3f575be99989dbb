//! New certificates, for clusters without another CA.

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

const YEAR: Duration = Duration::days(365);
const CA_VALIDITY: Duration = Duration::days(3650);
/// Certificates are already valid this long before their creation, because clocks differ.
const CLOCK_DIFFERENCE: Duration = Duration::hours(1);

/// The library's default is P-384, with which a node takes milliseconds for each handshake.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// A CA, which issues certificates for nodes and clients.
#[derive(Debug)]
pub struct Authority(Issuer<'static, KeyPair>);

impl Authority {
    /// The CA in `dir` (`ca.crt` and `ca.key`), or a new one called `name`, which is valid for 10
    /// years.
    pub fn open_or_create(dir: &Path, name: &str) -> Result<Self, Error> {
        let [certificate, key] = ["ca.crt", "ca.key"].map(|file| dir.join(file));
        if certificate.exists() || key.exists() {
            return Self::open(&certificate, &key);
        }
        let mut params = params(name, &[], CA_VALIDITY)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let pair = new_key()?;
        let text = params.self_signed(&pair)?.pem();
        write(&key, &pair.serialize_pem(), 0o600)?;
        write(&certificate, &text, 0o644)?;
        Ok(Self(Issuer::new(params, pair)))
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

    /// Writes `tls.crt` and `tls.key` into `dir`, for all nodes of `cluster`. They are valid for a
    /// year. Clients can reach the nodes at `names`: DNS names, which may begin with `*.`, and IP
    /// addresses.
    pub fn issue_node(&self, dir: &Path, cluster: &str, names: &[String]) -> Result<(), Error> {
        self.issue_node_for(YEAR, dir, cluster, names)
    }

    /// The same, for as long as a new CA lasts. It is for operators who have not asked for
    /// certificates, and so do not plan to renew them.
    pub fn issue_lasting_node(
        &self,
        dir: &Path,
        cluster: &str,
        names: &[String],
    ) -> Result<(), Error> {
        self.issue_node_for(CA_VALIDITY, dir, cluster, names)
    }

    fn issue_node_for(
        &self,
        validity: Duration,
        dir: &Path,
        cluster: &str,
        names: &[String],
    ) -> Result<(), Error> {
        let is_host =
            |name: &str| ServerName::try_from(name.strip_prefix("*.").unwrap_or(name)).is_ok();
        if let Some(name) = names.iter().find(|name| !is_host(name)) {
            return Err(Error(format!("'{name}' is neither a host name nor an IP address")));
        }
        let mut params = params(cluster, names, validity)?;
        params.subject_alt_names.push(SanType::URI(node_uri(cluster).try_into()?));
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.issue(dir, "tls", &params)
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
        let mut params = params(name, &[], YEAR)?;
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
        let [path, key] = ["crt", "key"].map(|kind| dir.join(format!("{name}.{kind}")));
        let pair = new_key()?;
        let certificate = params.signed_by(&pair, &self.0)?;
        write(&key, &pair.serialize_pem(), 0o600)?;
        write(&path, &certificate.pem(), 0o644)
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
