mod algorithms;

use std::fs;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use http::Uri;
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, SanType};
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, KeyLog};
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tower::Service;

use crate::create::{Authority, params};
use crate::identity::is_tls;
use crate::subject::name_of;
use crate::{Certificates, ClientTls, Identity, Mode, handshakes};

const DAY: time::Duration = time::Duration::DAY;

/// A directory with a CA, a certificate for the nodes of `shop`, and one for the client `alice`.
fn files() -> (TempDir, Authority) {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::open_or_create(dir.path(), "test").unwrap();
    authority.issue_node(dir.path(), "shop", &["localhost".into()]).unwrap();
    authority.issue_client(dir.path(), "alice").unwrap();
    (dir, authority)
}

/// The identity of a node of `cluster` with the certificates in `dir`.
fn identity(dir: &TempDir, cluster: &str, mode: Mode) -> Identity {
    let identity = Identity::default();
    identity.set(Certificates::load(dir.path(), cluster).unwrap().into(), mode);
    identity
}

/// The identity of a node of `shop` that requires TLS.
fn required(dir: &TempDir) -> Identity {
    identity(dir, "shop", Mode::Required)
}

/// Parameters of a certificate for nodes, changed by `change`.
fn node(change: impl FnOnce(&mut CertificateParams)) -> CertificateParams {
    let mut params = params("shop", &["localhost".into()], DAY).unwrap();
    params.subject_alt_names.push(SanType::URI("spiffe://shop/node".try_into().unwrap()));
    change(&mut params);
    params
}

/// Answers each message of a connection with the client's name.
async fn answer(stream: TcpStream, identity: Identity) -> io::Result<()> {
    let (mut stream, name) = identity.accept(stream).await?;
    let name = name.map_or("anonymous".into(), |presented| presented.name);
    while stream.read_u8().await.is_ok() {
        stream.write_all(name.as_bytes()).await?;
        stream.flush().await?;
    }
    Ok(())
}

/// A server with this identity.
async fn serve(identity: &Identity) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, identity) = (listener.local_addr().unwrap(), identity.clone());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(answer(stream, identity.clone()));
        }
    });
    address
}

/// A server without TLS, which answers like an HTTP server.
async fn serve_plaintext() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let is_plain = !is_tls(&stream).await.unwrap();
            let _ = stream.read(&mut [0; 4096]).await;
            let reply = if is_plain { "plaintext" } else { "HTTP/1.1 400 Bad Request\r\n\r\n" };
            let _ = stream.write_all(reply.as_bytes()).await;
        }
    });
    address
}

async fn ask(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<String> {
    stream.write_all(b"?").await?;
    stream.flush().await?;
    let mut reply = [0; 100];
    let size = stream.read(&mut reply).await?;
    Ok(String::from_utf8_lossy(&reply[..size]).into_owned())
}

fn uri(address: SocketAddr, host: &str) -> Uri {
    format!("http://{host}:{}", address.port()).parse().unwrap()
}

/// The reply to a node with this identity, or the error.
async fn as_peer(identity: &Identity, address: SocketAddr) -> String {
    match identity.clone().call(uri(address, "127.0.0.1")).await {
        Ok(stream) => ask(&mut stream.into_inner()).await.unwrap(),
        Err(error) => error.to_string(),
    }
}

/// The reply to a client with the certificate `name` in `dir`, or the error.
async fn as_client(dir: &TempDir, name: Option<&str>, address: SocketAddr, host: &str) -> String {
    let file = |kind| name.map(|name| dir.path().join(format!("{name}.{kind}")));
    let ca = Some(dir.path().join("ca.crt"));
    let mut files = ClientTls { ca, cert: file("crt"), key: file("key") };
    match files.call(uri(address, host)).await {
        Ok(stream) => ask(&mut stream.into_inner()).await.unwrap(),
        Err(error) => error.to_string().replace(&dir.path().display().to_string(), "DIR"),
    }
}

#[tokio::test]
async fn both_ends_know_each_other() {
    let (dir, authority) = files();
    let identity = required(&dir);
    let address = serve(&identity).await;
    assert_eq!(as_peer(&identity, address).await, "spiffe://shop/node");
    assert_eq!(as_client(&dir, None, address, "localhost").await, "anonymous");
    assert_eq!(as_client(&dir, Some("alice"), address, "localhost").await, "cert:alice");
    assert_eq!(
        as_client(&dir, None, address, "127.0.0.1").await,
        "the server's certificate is not valid: it was issued for [\"localhost\"], not \
         for \"127.0.0.1\""
    );

    authority.issue_node(dir.path(), "shop", &["127.0.0.1".into(), "::1".into()]).unwrap();
    identity.set(Certificates::load(dir.path(), "shop").unwrap().into(), Mode::Required);
    assert_eq!(as_client(&dir, None, address, "127.0.0.1").await, "anonymous");
}

#[tokio::test]
async fn certificates_of_another_ca_are_refused_by_both_ends() {
    let ((ours, _), (theirs, _)) = (files(), files());
    let address = serve(&required(&ours)).await;
    assert_eq!(
        as_peer(&identity(&theirs, "shop", Mode::Optional), address).await,
        "the server's certificate is not valid: no CA in ca.crt issued this certificate"
    );
    assert_eq!(
        as_client(&theirs, None, address, "localhost").await,
        "the server's certificate is not valid: no CA in DIR/ca.crt issued this certificate"
    );
    fs::copy(ours.path().join("ca.crt"), theirs.path().join("ca.crt")).unwrap();
    assert_eq!(
        as_client(&theirs, Some("alice"), address, "localhost").await,
        "the server does not trust the CA of this client's certificate"
    );
}

#[tokio::test]
async fn an_expired_certificate_of_a_client_is_refused_before_a_call_is_sent() {
    let (dir, authority) = files();
    let address = serve(&required(&dir)).await;
    let mut expired = params("bob", &[], -DAY).unwrap();
    expired.not_before -= DAY * 2;
    authority.issue(dir.path(), "bob", &expired).unwrap();
    assert_eq!(
        as_client(&dir, Some("bob"), address, "localhost").await,
        "the server refuses the connection: CertificateExpired"
    );
}

#[tokio::test]
async fn only_nodes_of_the_same_cluster_are_peers() {
    let (dir, authority) = files();
    let ours = required(&dir);
    authority.issue_node(dir.path(), "other", &[]).unwrap();
    let theirs = identity(&dir, "other", Mode::Required);
    assert_eq!(
        as_peer(&ours, serve(&theirs).await).await,
        "the server is \"spiffe://other/node\", and not \"spiffe://shop/node\""
    );
    for (name, is_node) in [
        ("spiffe://shop/node", true),
        ("spiffe://other/node", false),
        ("spiffe://shop/node/1", false),
        ("cert:spiffe://shop/node", false),
        ("cert:alice", false),
    ] {
        assert_eq!(ours.is_node(name), is_node, "{name}");
    }
    assert!(!Identity::default().is_node("spiffe://shop/node"), "it has no cluster yet");
}

#[tokio::test]
async fn a_peer_without_tls_is_reached_in_plaintext_only_if_tls_is_optional() {
    let (dir, _) = files();
    let plaintext = serve_plaintext().await;
    for (mode, reply) in [
        (Mode::Off, "plaintext"),
        (Mode::Optional, "plaintext"),
        (Mode::Required, "the server does not speak TLS"),
    ] {
        let peer = identity(&dir, "shop", mode);
        assert_eq!(as_peer(&peer, plaintext).await, reply, "{mode:?}");
    }
    assert_eq!(
        as_client(&dir, None, plaintext, "localhost").await,
        "the server does not speak TLS"
    );
    // So does a node that has no certificate yet.
    let none = Identity::default();
    assert_eq!(as_peer(&none, plaintext).await, "plaintext");
    let address = serve(&none).await;
    assert_eq!(as_peer(&none, address).await, "anonymous");
    assert_eq!(as_peer(&required(&dir), address).await, "the server does not speak TLS");
}

#[tokio::test]
async fn new_connections_use_new_certificates_and_old_ones_stay() {
    let ((old, _), (new, _)) = (files(), files());
    let identity = required(&old);
    let address = serve(&identity).await;
    let mut before = identity.clone().call(uri(address, "127.0.0.1")).await.unwrap().into_inner();

    identity.set(Certificates::load(new.path(), "shop").unwrap().into(), Mode::Required);
    assert_eq!(as_client(&new, Some("alice"), address, "localhost").await, "cert:alice");
    assert!(as_client(&old, None, address, "localhost").await.contains("is not valid"));
    assert_eq!(as_peer(&identity, address).await, "spiffe://shop/node");
    assert_eq!(ask(&mut before).await.unwrap(), "spiffe://shop/node");
}

#[test]
fn connections_are_outdated_when_the_mode_becomes_stricter_or_a_ca_is_removed() {
    let ((old, _), (new, _)) = (files(), files());
    let [first, second] = [&old, &new].map(|dir| fs::read(dir.path().join("ca.crt")).unwrap());
    let identity = identity(&old, "shop", Mode::Optional);
    let ends_others = |dir: &TempDir, trusted: &[&[u8]], mode| {
        let before = identity.outdated();
        fs::write(dir.path().join("ca.crt"), trusted.concat()).unwrap();
        identity.set(Certificates::load(dir.path(), "shop").unwrap().into(), mode);
        before.is_cancelled()
    };
    assert!(!ends_others(&old, &[&first, &second], Mode::Optional));
    assert!(!ends_others(&new, &[&second, &first], Mode::Optional));
    assert!(ends_others(&new, &[&second], Mode::Optional));
    assert!(!ends_others(&new, &[&second], Mode::Optional));
    assert!(ends_others(&new, &[&second], Mode::Required));
    assert!(!ends_others(&new, &[&second], Mode::Off));
    assert!(ends_others(&new, &[&second], Mode::Optional));
}

/// Sends the first message of a handshake, and no more.
async fn stall(dir: PathBuf, address: SocketAddr) -> TcpStream {
    let config = ClientTls { ca: Some(dir), ..ClientTls::default() }.load().unwrap();
    let name = ServerName::try_from("localhost").unwrap();
    let mut hello = Vec::new();
    ClientConnection::new(config, name).unwrap().write_tls(&mut hello).unwrap();
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&hello).await.unwrap();
    stream
}

#[tokio::test]
async fn clients_that_stall_in_a_handshake_are_not_in_the_way_of_others() {
    let (dir, _) = files();
    let address = serve(&required(&dir)).await;
    let mut stalled = Vec::new();
    for _ in 0..200 {
        stalled.push(stall(dir.path().join("ca.crt"), address).await);
        let mut silent = TcpStream::connect(address).await.unwrap();
        silent.write_all(&[0x16]).await.unwrap();
        stalled.push(silent);
    }
    // This one sends nothing.
    stalled.push(TcpStream::connect(address).await.unwrap());
    // The server ends a handshake that has to wait for them.
    assert_eq!(as_client(&dir, None, address, "localhost").await, "anonymous");
    for mut stream in stalled {
        let ended = timeout(Duration::from_secs(10), stream.read_to_end(&mut Vec::new())).await;
        ended.expect("the server closes the connection").unwrap();
    }
}

#[tokio::test]
async fn many_clients_at_once_are_all_served() {
    let (dir, _) = files();
    let address = serve(&required(&dir)).await;
    let files = ClientTls { ca: Some(dir.path().join("ca.crt")), ..ClientTls::default() };
    let mut clients = JoinSet::new();
    for _ in 0..100 {
        let mut files = files.clone();
        clients.spawn(async move {
            let mut stream = files.call(uri(address, "localhost")).await?.into_inner();
            ask(&mut stream).await
        });
    }
    for reply in clients.join_all().await {
        assert_eq!(reply.unwrap(), "anonymous");
    }
}

#[tokio::test]
async fn the_first_byte_tells_tls_from_plaintext_and_is_left_in_the_socket() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for (first, expected) in [(&b"PRI"[..], false), (&[0x16, 3, 1], true), (&[], false)] {
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.write_all(first).await.unwrap();
        client.shutdown().await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        assert_eq!(is_tls(&server).await.unwrap(), expected);
        let mut read = Vec::new();
        server.read_to_end(&mut read).await.unwrap();
        assert_eq!(read, first);
    }
}

/// Fails if a secret is computed outside the thread for handshakes.
#[derive(Debug)]
struct OnHandshakeThread;

impl KeyLog for OnHandshakeThread {
    fn log(&self, _: &str, _: &[u8], _: &[u8]) {
        assert_eq!(thread::current().name(), Some("tls"));
    }
}

#[tokio::test]
async fn both_ends_use_the_handshake_thread_for_handshakes_only() {
    let (dir, _) = files();
    let mut certificates = Certificates::load(dir.path(), "shop").unwrap();
    Arc::make_mut(&mut certificates.server.fast).key_log = Arc::new(OnHandshakeThread);
    Arc::make_mut(&mut certificates.client).key_log = Arc::new(OnHandshakeThread);
    let mut identity = Identity::default();
    identity.set(certificates.into(), Mode::Required);
    let address = serve(&identity).await;
    let mut stream = identity.call(uri(address, "127.0.0.1")).await.unwrap().into_inner();

    // The thread is busy from the first message until the end of this test.
    let (busy, messages) = mpsc::sync_channel(0);
    handshakes::THREAD.spawn(async move { while messages.recv().is_ok() {} });
    busy.send(()).unwrap();
    let reply = timeout(Duration::from_secs(10), ask(&mut stream)).await;
    assert_eq!(reply.expect("the connection does not need it").unwrap(), "spiffe://shop/node");
}

/// The error of [`Certificates::load`], after `change` has changed the files.
fn flaw(change: impl FnOnce(&Path, &Authority)) -> String {
    let (dir, authority) = files();
    change(dir.path(), &authority);
    let error = Certificates::load(dir.path(), "shop").unwrap_err().to_string();
    error.replace(&dir.path().display().to_string(), "DIR")
}

#[test]
fn files_that_do_not_fit_are_refused_with_the_reason() {
    let remove = |file: &'static str| flaw(move |dir, _| fs::remove_file(dir.join(file)).unwrap());
    for file in ["tls.crt", "tls.key", "ca.crt"] {
        assert_eq!(remove(file), format!("DIR/{file}: No such file or directory (os error 2)"));
    }
    let half = flaw(|dir, _| {
        let path = dir.join("tls.crt");
        let text = fs::read(&path).unwrap();
        fs::write(path, &text[..text.len() / 2]).unwrap();
    });
    assert_eq!(half, "DIR/tls.crt has no valid certificate in PEM format");
    let copy = |from: &'static str, to: &'static str| {
        flaw(move |dir, _| {
            fs::copy(dir.join(from), dir.join(to)).unwrap();
        })
    };
    let no_key = copy("tls.crt", "tls.key");
    assert_eq!(no_key, "DIR/tls.key has no valid private key in PEM format");
    let other_key = copy("alice.key", "tls.key");
    assert_eq!(other_key, "DIR/tls.key is not the key of DIR/tls.crt");
    let other_ca = flaw(|dir, _| {
        fs::remove_file(dir.join("ca.key")).unwrap();
        fs::remove_file(dir.join("ca.crt")).unwrap();
        Authority::open_or_create(dir, "test").unwrap();
    });
    assert_eq!(other_ca, "DIR/tls.crt: no CA in DIR/ca.crt issued this certificate");
    let other_cluster = flaw(|dir, authority| authority.issue_node(dir, "bar", &[]).unwrap());
    assert_eq!(
        other_cluster,
        "DIR/tls.crt: the first URI in the certificate of a node must be spiffe://shop/node"
    );
}

#[test]
fn a_node_cannot_use_a_certificate_that_others_would_refuse() {
    let issue = |params: CertificateParams| {
        flaw(move |dir, authority| authority.issue(dir, "tls", &params).unwrap())
    };
    let now = time::OffsetDateTime::now_utc();
    let expired = issue(node(|params| {
        (params.not_before, params.not_after) = (now - DAY * 2, now - DAY);
    }));
    assert_eq!(expired, format!("DIR/tls.crt: it expired on {}", (now - DAY).date()));
    let early = issue(node(|params| {
        (params.not_before, params.not_after) = (now + DAY, now + DAY * 2);
    }));
    assert_eq!(early, format!("DIR/tls.crt: it is not valid before {}", (now + DAY).date()));
    // The node is a server for some peers and a client of others.
    for usage in [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth] {
        let half = issue(node(|params| params.extended_key_usages = vec![usage]));
        assert!(half.contains("its extended key usage does not allow this"), "{half}");
    }
}

/// The files have the form that k8s/overlays/cert-manager/certificate.yaml leads to: the key is not
/// PKCS #8, and since there is no subject, the names are a critical extension.
#[tokio::test]
async fn nodes_accept_the_files_of_cert_manager() {
    if balsa_skip::lacks("openssl version") {
        return;
    }
    const NAMES: &str = "DNS:balsa,DNS:*.balsa-headless.default.svc.cluster.local,IP:127.0.0.1,\
                         URI:spiffe://balsa/node";
    let dir = tempfile::tempdir().unwrap();
    let openssl = |arguments: &str| {
        let mut openssl = Command::new("openssl");
        let ran = openssl.args(arguments.split(' ')).current_dir(&dir).output().unwrap();
        assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    };
    openssl("ecparam -name prime256v1 -genkey -noout -out ca.key");
    openssl("req -x509 -new -key ca.key -subj /CN=balsa -out ca.crt");
    openssl("ecparam -name prime256v1 -genkey -noout -out tls.key");
    openssl(&format!(
        "req -new -key tls.key -subj / -out tls.csr -addext subjectAltName=critical,{NAMES} \
         -addext basicConstraints=critical,CA:FALSE -addext keyUsage=critical,digitalSignature \
         -addext extendedKeyUsage=serverAuth,clientAuth"
    ));
    openssl("x509 -req -in tls.csr -copy_extensions copy -CA ca.crt -CAkey ca.key -out tls.crt");

    let key = fs::read_to_string(dir.path().join("tls.key")).unwrap();
    assert!(key.starts_with("-----BEGIN EC PRIVATE KEY-----"), "{key}");
    let nodes = identity(&dir, "balsa", Mode::Required);
    let address = serve(&nodes).await;
    assert_eq!(as_peer(&nodes, address).await, "spiffe://balsa/node");
    assert_eq!(as_client(&dir, None, address, "127.0.0.1").await, "anonymous");
}

#[test]
fn the_first_certificate_to_expire_counts() {
    let (dir, authority) = files();
    let in_hours = |hours: i32| {
        let time = time::OffsetDateTime::now_utc() + time::Duration::HOUR * hours;
        time.unix_timestamp() as u64 * 1000
    };
    let check = |renew: std::ops::Range<i32>, expires: std::ops::Range<i32>| {
        let found = Certificates::load(dir.path(), "shop").unwrap();
        assert!((in_hours(renew.start)..in_hours(renew.end)).contains(&found.renew_ms));
        assert!((in_hours(expires.start)..in_hours(expires.end)).contains(&found.expires_ms));
    };
    check(36_409 * 24..36_411 * 24, 36_499 * 24..36_501 * 24);
    authority.issue(dir.path(), "tls", &node(|_| {})).unwrap();
    check(18..20, 23..25);
}

#[test]
fn a_renewed_key_stays_readable_for_its_group() {
    let (dir, authority) = files();
    let key = dir.path().join("tls.key");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o640)).unwrap();
    authority.issue_node(dir.path(), "shop", &[]).unwrap();
    assert_eq!(fs::metadata(key).unwrap().permissions().mode() & 0o777, 0o640);
}

#[test]
fn a_ca_is_created_once_and_found_among_others() {
    let (dir, _) = files();
    let path = |file: &str| dir.path().join(file);
    for (file, mode) in [("ca.key", 0o600), ("tls.key", 0o600), ("ca.crt", 0o644)] {
        let permissions = fs::metadata(path(file)).unwrap().permissions();
        assert_eq!(permissions.mode() & 0o777, mode, "{file}");
    }
    let both =
        [files().0.path().join("ca.crt"), path("ca.crt")].map(|path| fs::read(path).unwrap());
    fs::write(path("ca.crt"), both.concat()).unwrap();
    let authority = Authority::open_or_create(dir.path(), "ignored").unwrap();
    authority.issue_node(dir.path(), "shop", &[]).unwrap();
    Certificates::load(dir.path(), "shop").unwrap();

    fs::remove_file(path("ca.key")).unwrap();
    let error = Authority::open_or_create(dir.path(), "test").unwrap_err().to_string();
    assert!(error.ends_with("ca.key: No such file or directory (os error 2)"), "{error}");
}

#[test]
fn a_certificate_for_a_client_does_not_replace_other_files() {
    let (dir, authority) = files();
    for name in ["", "ca", "tls", "../alice", "a/b", "a\nb"] {
        let error = authority.issue_client(dir.path(), name).unwrap_err().to_string();
        assert!(error.contains("cannot be the name"), "{error}");
    }
    authority.issue_client(dir.path(), "bob@example.com").unwrap();
}

#[test]
fn a_certificate_cannot_pretend_to_be_another_kind_of_caller() {
    let name = |common: &str, uris: &[&str]| {
        let mut params = params("", &[], DAY).unwrap();
        params.distinguished_name.remove(DnType::CommonName);
        params.distinguished_name.push(DnType::CommonName, common);
        for uri in uris {
            params.subject_alt_names.push(SanType::URI((*uri).try_into().unwrap()));
        }
        let key = rcgen::KeyPair::generate().unwrap();
        name_of(Some(&[params.self_signed(&key).unwrap().der().clone()]))
    };
    assert_eq!(name("alice", &[]).as_deref(), Some("cert:alice"));
    assert_eq!(name("alice", &["spiffe://a/b", "spiffe://c"]).as_deref(), Some("spiffe://a/b"));
    assert_eq!(name("module:shop", &["module:shop"]).as_deref(), Some("cert:module:shop"));
    assert_eq!(name("alice", &["token:ci", "jwt:x", "cert:bob"]).as_deref(), Some("cert:alice"));
    assert_eq!(name("alice\nteller", &[]), None);
    assert_eq!(name("alice", &["spiffe://a\nteller"]).as_deref(), Some("cert:alice"));
}

#[test]
fn a_client_needs_both_its_certificate_and_its_key() {
    let (dir, _) = files();
    let ca = Some(dir.path().join("ca.crt"));
    let files = ClientTls { ca, cert: Some("alice.crt".into()), key: None };
    let error = files.check().unwrap_err().to_string();
    assert_eq!(error, "alice.crt: a client's certificate and its key must be given together");
}

#[tokio::test]
async fn a_handshake_with_garbage_is_an_error() {
    let (dir, _) = files();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    client.write_all(&[0x16; 100]).await.unwrap();
    let (server, _) = listener.accept().await.unwrap();
    let error = required(&dir).accept(server).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::PermissionDenied);
}

#[test]
fn an_expired_ca_counts_only_if_it_is_the_node_s_own() {
    let (dir, _) = files();
    let before = Certificates::load(dir.path(), "shop").unwrap().expires_ms;
    let mut bundle = fs::read_to_string(dir.path().join("ca.crt")).unwrap();
    // The second one has the name of the node's CA.
    for name in ["another", "test"] {
        let mut expired = params(name, &[], DAY).unwrap();
        (expired.not_before, expired.not_after) =
            (expired.not_before - 9 * DAY, expired.not_before);
        bundle += &expired.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
    }
    fs::write(dir.path().join("ca.crt"), bundle).unwrap();
    assert_eq!(Certificates::load(dir.path(), "shop").unwrap().expires_ms, before);
}

#[test]
fn files_that_cannot_be_used_have_a_cause_and_a_remedy() {
    if balsa_skip::lacks("openssl version") {
        return;
    }
    let key = |curve| format!("-newkey ec -pkeyopt ec_paramgen_curve:{curve} -nodes");
    let ca =
        |curve| format!("openssl req -x509 {} -subj /CN=ca -keyout ca.key -out ca.crt", key(curve));
    let request =
        |curve| format!("openssl req {} -subj /CN=n -keyout tls.key -out csr", key(curve));
    let sign = "openssl x509 -req -in csr -CA ca.crt -CAkey ca.key -out tls.crt -extfile names";
    let prefix = |bytes| format!("(printf '{bytes}'; cat tls.crt) >new; mv new tls.crt");
    for (script, why) in [
        (format!("{}; {sign}", request("P-521")), "such as P-521, is not supported; use P-256"),
        (format!("{}; {sign}", ca("P-521")), "such as with P-521 or SHA-1; use a CA with"),
        (
            "openssl pkey -in tls.key -aes256 -passout pass:abcd -out new; mv new tls.key".into(),
            "has a password",
        ),
        (
            "openssl ec -in tls.key -aes256 -passout pass:abcd -out new; mv new tls.key".into(),
            "has a password",
        ),
        ("cp ca.crt tls.crt; cp ca.key tls.key".into(), "as self-signed ones usually are"),
        (prefix(r"\377\376"), "it is in UTF-16"),
        (prefix(r"\357\273\277") + r"; sed -i 's/$/\r/' tls.crt tls.key ca.crt", "ok"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("names"), "subjectAltName=URI:spiffe://shop/node").unwrap();
        let all = format!("set -e; {}; {}; {sign}; {script}", ca("P-256"), request("P-256"));
        let ran = Command::new("sh").args(["-c", &all]).current_dir(dir.path()).output().unwrap();
        assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
        let said = Certificates::load(dir.path(), "shop")
            .map_or_else(|it| it.to_string(), |_| "ok".into());
        assert!(said.contains(why), "{script}: {said}");
    }
}

#[test]
fn a_certificate_of_version_1_has_a_remedy() {
    let (dir, _) = files();
    let path = dir.path().join("tls.crt");
    let mut der = crate::read_certificates(&path).unwrap().remove(0).to_vec();
    let version = der.windows(5).position(|bytes| bytes == [0xa0, 3, 2, 1, 2]).unwrap();
    der[version + 4] = 0;
    let error = rustls::server::ParsedCertificate::try_from(&der.into()).err().unwrap();
    assert!(crate::error::reason(&error, &"").contains("version 1; issue one of version 3"));
}

#[tokio::test]
async fn a_presented_certificate_is_valid_until_it_expires() {
    let (dir, authority) = files();
    let mut brief = params("bob", &[], time::Duration::SECOND * 3).unwrap();
    brief.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    authority.issue(dir.path(), "bob", &brief).unwrap();
    let (tls, chain) = (required(&dir), crate::read_certificates(&dir.path().join("bob.crt")));
    let own = tls.certificates().unwrap();
    let chain = chain.unwrap();
    let bob = crate::Presented::new(Some(&chain), &own).unwrap();
    assert_eq!(
        bob.expires,
        std::time::SystemTime::from(brief.not_after.replace_nanosecond(0).unwrap())
    );
    while bob.check(&tls).is_ok() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(std::time::SystemTime::now() > bob.expires);
    assert_eq!(bob.check(&tls), Err("it has expired".into()));
    // A handshake still succeeds for the rest of this second, and when a session is resumed.
    let late = crate::Presented::new(Some(&chain), &own).expect("it is not anonymous");
    assert_eq!(late.check(&tls), Err("it has expired".into()));
}

#[tokio::test]
async fn files_that_do_not_belong_together_only_remove_cas() {
    let [(own, _), (other, _)] = [files(), files()];
    let tls = required(&own);
    let address = serve(&tls).await;
    let before = tls.certificates().unwrap();
    let alice = |dir: &TempDir| {
        let chain = crate::read_certificates(&dir.path().join("alice.crt")).unwrap();
        crate::Presented::new(Some(&chain), &before).unwrap()
    };
    let [ca, foreign] = [&own, &other].map(|dir| fs::read(dir.path().join("ca.crt")).unwrap());
    let both = tempfile::tempdir().unwrap();
    fs::write(both.path().join("ca.crt"), [ca, foreign].concat()).unwrap();
    assert!(before.without_removed_cas(&both.path().join("ca.crt")).is_none(), "none is added");
    tls.set(
        before.without_removed_cas(&other.path().join("ca.crt")).unwrap().into(),
        Mode::Required,
    );
    assert!(alice(&own).check(&tls).is_err() && alice(&other).check(&tls).is_err());
    assert_eq!(as_client(&own, None, address, "localhost").await, "anonymous");
}

#[tokio::test]
async fn a_client_port_needs_no_name_of_a_node_and_its_ca_makes_no_nodes() {
    let ((dir, authority), (other, _)) = (files(), files());
    let mut server = params("server", &["localhost".into()], DAY).unwrap();
    server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    authority.issue(dir.path(), "server", &server).unwrap();
    let mut files = ["server.crt", "server.key", "ca.crt"].map(|file| dir.path().join(file));
    let port = Identity::default();
    port.set(Certificates::load_for_clients(&files).unwrap().into(), Mode::Required);
    let address = serve(&port).await;
    assert_eq!(as_client(&dir, Some("alice"), address, "localhost").await, "cert:alice");
    assert!(!port.is_node("spiffe://shop/node") && !port.is_node(""));

    files[2] = other.path().join("ca.crt");
    port.set(Certificates::load_for_clients(&files).unwrap().into(), Mode::Required);
    assert_eq!(as_client(&dir, None, address, "localhost").await, "anonymous");
    assert_ne!(as_client(&dir, Some("alice"), address, "localhost").await, "cert:alice");

    (server.not_before, server.not_after) = (server.not_before - DAY, server.not_before - DAY / 2);
    authority.issue(dir.path(), "server", &server).unwrap();
    assert!(Certificates::load_for_clients(&files).unwrap_err().to_string().contains("expired"));
}
