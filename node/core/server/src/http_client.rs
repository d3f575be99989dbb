//! The blocking HTTP client with which a node gets keys of issuers and files of modules.

use std::path::PathBuf;

use ureq::config::ConfigBuilder;
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use ureq::typestate::AgentScope;
use ureq::{Agent, Proxy};

use crate::config::{Transport, is_loopback};

/// A client that trusts the CAs in the file `ca`, or else those of the system.
pub(crate) fn for_url(url: &str, ca: Option<PathBuf>) -> Result<ConfigBuilder<AgentScope>, String> {
    let is_https = Transport::of(url) == Some(Transport::Https);
    let cas = ca.or_else(balsa_tls::system_cas).map(|path| balsa_tls::read_certificates(&path));
    let roots = match cas {
        Some(Ok(cas)) => cas.iter().map(|ca| Certificate::from_der(ca).to_owned()).into(),
        Some(Err(error)) if is_https => return Err(error.to_string()),
        // The server's image has no such file, and plaintext needs none.
        _ => RootCerts::WebPki,
    };
    let tls = TlsConfig::builder().unversioned_rustls_crypto_provider(balsa_tls::provider());
    Ok(Agent::config_builder()
        .tls_config(tls.root_certs(roots).build())
        .https_only(is_https)
        .proxy(Proxy::try_from_env().filter(|_| !is_loopback(url)))
        .http_status_as_error(false)
        .user_agent(concat!("balsa/", env!("CARGO_PKG_VERSION"))))
}
