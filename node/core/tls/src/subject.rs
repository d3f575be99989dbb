//! The name in a certificate.

use rustls::pki_types::CertificateDer;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;

/// Prefixes of other callers' names, which a URI in a certificate must not have. The name
/// `operator` needs no prefix, because every URI has a colon.
const RESERVED: [&str; 5] = ["cert:", "jwt:", "module:", "serviceaccount:", "token:"];

/// The name in the first of these verified certificates. `None` if it has expired since: it is
/// verified only once for all connections of a TLS session.
pub(crate) fn name_of(chain: Option<&[CertificateDer<'_>]>) -> Option<String> {
    let leaf = chain?.first()?;
    name_in(leaf).filter(|_| parse_x509_certificate(leaf).is_ok_and(|it| it.1.validity.is_valid()))
}

/// The first URI in a certificate, such as `spiffe://CLUSTER/node`, else `cert:` and the common
/// name.
///
/// Names with control characters are skipped, because modules get the name and the roles as lines
/// of one text.
pub(crate) fn name_in(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    let alternatives = certificate.subject_alternative_name().ok().flatten();
    let alternatives = alternatives.iter().flat_map(|names| &names.value.general_names);
    let uris = alternatives.filter_map(|name| match name {
        GeneralName::URI(uri) => Some((*uri).to_owned()),
        _ => None,
    });
    let is_reserved = |uri: &str| RESERVED.iter().any(|reserved| uri.starts_with(reserved));
    let uris = uris.filter(|uri| uri.contains(':') && !is_reserved(uri));
    let common = certificate.subject().iter_common_name();
    let common = common.filter_map(|name| Some(format!("cert:{}", name.as_str().ok()?)));
    uris.chain(common).find(|name| !name.contains(char::is_control))
}

/// The URI in the certificates of a cluster's nodes.
pub(crate) fn node_uri(cluster: &str) -> String {
    format!("spiffe://{cluster}/node")
}
