//! Versions, suites and curves.

use std::sync::Arc;

use rustls::NamedGroup::{X25519, secp256r1, secp384r1};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, HandshakeKind};
use tempfile::TempDir;
use tokio::net::TcpStream;

use super::{as_client, ask, files, required, serve};
use crate::certificates::{provider, read_certificates, read_pair, roots};
use crate::{Certificates, Mode, Tls12Suite};

#[tokio::test]
async fn a_port_accepts_tls_1_2_only_with_its_suites() {
    let (dir, _) = files();
    let identity = required(&dir);
    let address = serve(&identity).await;
    let [aes, chacha] = ["AES_128_GCM", "CHACHA20_POLY1305"]
        .map(|it| Tls12Suite::try_from(format!("TLS_ECDHE_ECDSA_WITH_{it}_SHA256")).unwrap());
    let name_with = async |suite, issuer: &TempDir| {
        let mut provider = Arc::unwrap_or_clone(provider());
        provider.cipher_suites.retain(|it| Tls12Suite::of(it) == Some(suite));
        let own = read_pair(&issuer.path().join("alice.crt"), &issuer.path().join("alice.key"));
        let config = ClientConfig::builder_with_provider(provider.into())
            .with_protocol_versions(&[&rustls::version::TLS12])
            .unwrap()
            .with_root_certificates(roots(read_certificates(&dir.path().join("ca.crt")).unwrap()))
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own.unwrap())));
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        let stream = TcpStream::connect(address).await.unwrap();
        let stream = connector.connect("localhost".try_into().unwrap(), stream).await;
        ask(&mut stream.ok()?).await.ok()
    };
    assert_eq!(name_with(aes, &dir).await, None);
    let outdated = identity.outdated();
    identity.set_tls12(&[aes]);
    assert_eq!(name_with(aes, &dir).await.unwrap(), "cert:alice");
    assert_eq!(name_with(aes, &files().0).await, None, "another CA");
    assert_eq!(name_with(chacha, &dir).await, None);
    assert_eq!(as_client(&dir, None, address, "localhost").await, "anonymous", "TLS 1.3");
    identity.set(Certificates::load(dir.path(), "shop").unwrap().into(), Mode::Required);
    assert!(name_with(aes, &dir).await.is_some() && !outdated.is_cancelled());
    identity.set_tls12(&[]);
    assert!(name_with(aes, &dir).await.is_none() && outdated.is_cancelled());
}

#[test]
fn new_keys_have_the_fast_curve() {
    let dir = tempfile::tempdir().unwrap();
    crate::create::Authority::open_or_create(dir.path(), "a CA").unwrap();
    let key = std::fs::read_to_string(dir.path().join("ca.key")).unwrap();
    let key = rcgen::KeyPair::from_pem(&key).unwrap();
    assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
}

#[tokio::test]
async fn keys_are_exchanged_with_a_fast_curve_if_the_client_has_one() {
    let (dir, _) = files();
    let address = serve(&required(&dir)).await;
    let agreed = async |offered: &[_]| {
        let mut provider = Arc::unwrap_or_clone(provider());
        provider.kx_groups.retain(|it| offered.contains(&it.name()));
        let config = ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots(read_certificates(&dir.path().join("ca.crt")).unwrap()))
            .with_no_client_auth();
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        let stream = TcpStream::connect(address).await.unwrap();
        let stream = connector.connect("localhost".try_into().unwrap(), stream).await.unwrap();

        let connection = stream.get_ref().1;
        assert_eq!(connection.handshake_kind(), Some(HandshakeKind::Full), "one round trip");
        connection.negotiated_key_exchange_group().unwrap().name()
    };
    assert_eq!(agreed(&[X25519, secp256r1, secp384r1]).await, X25519);
    assert_eq!(agreed(&[secp256r1, secp384r1]).await, secp256r1);
    assert_eq!(agreed(&[secp384r1]).await, secp384r1);
}
