//! What a port offers in a handshake.

use std::sync::Arc;

use rustls::server::ClientHello;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{NamedGroup, ServerConfig};

use crate::{Tls12Suite, provider};

/// Keys are exchanged with these if a client can. P-384 takes milliseconds on each side.
const FAST_GROUPS: [NamedGroup; 2] = [NamedGroup::X25519, NamedGroup::secp256r1];

/// Two configurations, because `rustls` takes P-384 whenever both sides have it.
#[derive(Debug, Clone)]
pub(crate) struct Server {
    pub(crate) fast: Arc<ServerConfig>,
    other: Arc<ServerConfig>,
}

impl Server {
    /// With TLS 1.3, and TLS 1.2 with these suites.
    pub(crate) fn new(
        own: &Arc<CertifiedKey>,
        verifier: &Arc<dyn ClientCertVerifier>,
        tls12: &[Tls12Suite],
    ) -> Self {
        let versions: &[_] = if tls12.is_empty() { &[&TLS13] } else { &[&TLS13, &TLS12] };
        let [fast, other] = [true, false].map(|is_fast| {
            let mut provider = Arc::unwrap_or_clone(provider());
            let suites = &mut provider.cipher_suites;
            suites.retain(|it| Tls12Suite::of(it).is_none_or(|it| tls12.contains(&it)));
            provider.kx_groups.retain(|it| FAST_GROUPS.contains(&it.name()) == is_fast);

            let mut config = ServerConfig::builder_with_provider(provider.into())
                .with_protocol_versions(versions)
                .expect("the provider has TLS 1.3")
                .with_client_cert_verifier(Arc::clone(verifier))
                .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(own))));
            config.alpn_protocols = vec![b"h2".into(), b"http/1.1".into()];
            Arc::new(config)
        });
        Self { fast, other }
    }

    pub(crate) fn config_for(self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        let offered = hello.named_groups().unwrap_or_default();
        if offered.iter().any(|it| FAST_GROUPS.contains(it)) { self.fast } else { self.other }
    }
}
