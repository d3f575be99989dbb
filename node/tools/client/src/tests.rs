//! The retry policy, against fake nodes on real ports.

use std::path::Path;
use std::time::Duration;

use balsa_protocol::admin;
use balsa_tls::create::Authority;
use balsa_tls::{Certificates, Identity, Mode};
use tonic::Status;
use tonic::metadata::MetadataValue;

use super::fake::{self, FakeNode, closed_port, module_error, refuse, refuse_for_long, reply};
use super::*;

const PATH: &str = "/test.v1.Notes/Write";

fn client_with(endpoints: &[Endpoint], timeout: Duration) -> Client {
    let client = fake::client(endpoints);
    Client::new(Options { timeout, first_contact: timeout, ..(*client.options).clone() })
}

fn short(endpoints: &[Endpoint]) -> Client {
    client_with(endpoints, Duration::from_secs(1))
}

#[tokio::test]
async fn a_reply_carries_its_index() {
    let node = FakeNode::start(|asked| reply(asked.message.clone(), 7)).await;
    let got = node.client().command(PATH, "hello").await.unwrap();
    assert_eq!(got, Reply { message: "hello".into(), index: Some(7), replayed: false });
    let asked = &node.asked()[0];
    assert_eq!(asked.path, PATH);
    let key: uuid::Uuid = asked.key().unwrap().parse().unwrap();
    assert_eq!(key.get_version_num(), 7);
}

#[tokio::test]
async fn an_endpoint_that_fails_is_not_used_again() {
    let node = FakeNode::start(|_| reply("", 1)).await;
    let client = fake::client(&[closed_port().await, node.endpoint()]);
    client.command(PATH, "").await.unwrap();
    client.command(PATH, "").await.unwrap();
    assert_eq!(client.connections.next(), node.endpoint());
}

#[tokio::test]
async fn simultaneous_first_calls_make_one_connection() {
    // The kernel completes connections before they are accepted.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint: Endpoint = listener.local_addr().unwrap().to_string().parse().unwrap();
    let client = fake::client(std::slice::from_ref(&endpoint));
    let calls = (0..20).map(|_| client.connections.connect(&endpoint, CONNECT_TIMEOUT));
    assert!(futures::future::join_all(calls).await.iter().all(Result::is_ok));
    listener.accept().unwrap();
    listener.set_nonblocking(true).unwrap();
    assert_eq!(listener.incoming().map_while(Result::ok).count(), 0);
}

#[tokio::test]
async fn many_small_messages_wait_for_a_slow_reader() {
    const MESSAGES: usize = 20_000;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint: Endpoint = listener.local_addr().unwrap().to_string().parse().unwrap();
    // Sends each empty message in a frame of its own, and ends when the client has received all.
    let node = tokio::spawn(async move {
        let socket = listener.accept().await.unwrap().0;
        let mut connection = h2::server::handshake(socket).await.unwrap();
        let mut pings = connection.ping_pong().unwrap();
        let (request, mut reply) = connection.accept().await.unwrap().unwrap();
        tokio::spawn(async move { connection.accept().await });

        let mut stream = reply.send_response(http::Response::new(()), false).unwrap();
        let message = Bytes::from(vec![0; 5]);
        (0..MESSAGES).for_each(|_| stream.send_data(message.clone(), false).unwrap());
        while !message.is_unique() {
            tokio::task::yield_now().await;
        }
        pings.ping(h2::Ping::opaque()).await.expect("the connection stays open");
        (request, stream)
    });

    let client = client_with(&[endpoint], Duration::from_secs(60));
    let mut messages = client.query_stream(PATH, "", Read::Linearizable).await.unwrap();
    let _open = node.await.unwrap();
    for _ in 0..MESSAGES {
        assert_eq!(messages.next().await.unwrap(), Some(Bytes::new()));
    }
}

#[tokio::test]
async fn a_retry_uses_the_same_idempotency_key() {
    let node = FakeNode::start(|asked| match asked.attempt {
        0 => Err(Status::unavailable("try again")),
        1 => Err(refuse(Code::Unknown, "OUTCOME_UNKNOWN", &[])),
        _ => reply("", 1),
    })
    .await;
    node.client().command(PATH, "").await.unwrap();
    let keys: Vec<_> = node.asked().iter().map(|asked| asked.key().unwrap().to_owned()).collect();
    assert_eq!(keys.len(), 3);
    assert!(keys.iter().all(|key| *key == keys[0]));
}

#[tokio::test]
async fn a_retry_says_when_the_command_may_have_run_first() {
    let node = FakeNode::start(|asked| match asked.attempt {
        0 => Err(refuse(Code::Unavailable, "NOT_READY", &[])),
        1 | 2 => Err(refuse(Code::Unknown, "OUTCOME_UNKNOWN", &[])),
        _ => Err(refuse(Code::FailedPrecondition, "KEY_FORGOTTEN", &[])),
    })
    .await;
    let kind = Kind::Command { key: "order-17".into() };
    let call = Call { path: PATH.into(), request: "".into(), kind };
    let error = node.client().call_as_one(&call).await.unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error}");

    let asked = node.asked();
    let times: Vec<_> = asked.iter().map(|asked| asked.text("balsa-first-sent-ms")).collect();
    assert!(times[1].is_some() && times[2..] == [times[1]; 2], "{times:?}");
}

#[tokio::test]
async fn a_success_whose_response_is_gone_is_not_reported_as_an_unknown_outcome() {
    let node = FakeNode::start(|asked| match asked.attempt {
        0 => Err(refuse(Code::Unknown, "OUTCOME_UNKNOWN", &[])),
        _ => Err(refuse(Code::FailedPrecondition, "KEY_FORGOTTEN", &[("outcome", "succeeded")])),
    })
    .await;
    let kind = Kind::Command { key: "order-17".into() };
    let call = Call { path: PATH.into(), request: "".into(), kind };
    let error = node.client().call_as_one(&call).await.unwrap_err();
    assert!(matches!(&error, Error::Refused(it) if it.has_succeeded), "{error}");
}

#[tokio::test]
async fn an_opaque_key_works_with_a_wrong_clock() {
    let node = FakeNode::start(|asked| match asked.text("balsa-first-sent-ms") {
        Some(_) => Err(refuse(Code::FailedPrecondition, "KEY_FORGOTTEN", &[])),
        None => reply("", 1),
    })
    .await;
    let kind = Kind::Command { key: "order-17".into() };
    node.client().call(&Call { path: PATH.into(), request: "".into(), kind }).await.unwrap();
}

#[tokio::test]
async fn an_old_key_is_replaced_only_if_the_command_has_not_run() {
    for (reason, is_replaced) in [("NOT_READY", true), ("OUTCOME_UNKNOWN", false)] {
        let node = FakeNode::start(move |asked| {
            let mut status = refuse(Code::Unavailable, reason, &[]);
            status.metadata_mut().insert("grpc-retry-pushback-ms", MetadataValue::from(1100));
            if asked.attempt == 0 { Err(status) } else { reply("", 1) }
        })
        .await;
        node.client().command(PATH, "").await.unwrap();
        let asked = node.asked();
        assert_eq!(asked[0].key() != asked[1].key(), is_replaced, "{reason}");
    }
}

#[tokio::test]
async fn two_commands_have_two_keys_and_a_query_has_none() {
    let node = FakeNode::start(|_| reply("", 1)).await;
    let client = node.client();
    client.command(PATH, "").await.unwrap();
    client.command(PATH, "").await.unwrap();
    client.query(PATH, "", Read::Stale { min_index: 9 }).await.unwrap();
    let asked = node.asked();
    assert_ne!(asked[0].key(), asked[1].key());
    assert_eq!(asked[2].key(), None);
    assert_eq!(asked[2].text("balsa-consistency"), Some("stale"));
    assert_eq!(asked[2].text("balsa-min-index"), Some("9"));
}

#[tokio::test]
async fn the_leader_in_an_error_is_used_next_though_it_is_no_endpoint() {
    let leader = FakeNode::start(|_| reply("led", 1)).await;
    let at = leader.endpoint().to_string();
    let follower =
        FakeNode::start(move |_| Err(refuse(Code::Unavailable, "NOT_LEADER", &[("leader", &at)])))
            .await;
    let got = follower.client().command(PATH, "").await.unwrap();
    assert_eq!(&*got.message, b"led");
    assert_eq!((follower.asked().len(), leader.asked().len()), (1, 1));
}

#[tokio::test]
async fn after_a_leader_that_does_not_answer_the_endpoints_are_used() {
    let gone = closed_port().await.to_string();
    let node = FakeNode::start(move |asked| match asked.attempt {
        0 => Err(refuse(Code::Unavailable, "NOT_LEADER", &[("leader", &gone)])),
        _ => reply("", 1),
    })
    .await;
    node.client().command(PATH, "").await.unwrap();
    assert_eq!(node.asked().len(), 2);
}

#[tokio::test]
async fn a_broken_connection_is_replaced() {
    let node = FakeNode::start(|_| reply("", 1)).await;
    let client = node.client();
    client.command(PATH, "").await.unwrap();
    let address = node.address();
    drop(node);
    let again = FakeNode::start_at(address, |_| reply("again", 2)).await;
    assert_eq!(&*client.command(PATH, "").await.unwrap().message, b"again");
    assert_eq!(again.asked().len(), 1);
}

#[tokio::test]
async fn a_command_that_was_never_sent_is_unavailable() {
    let closed_port = closed_port().await;
    let error = short(std::slice::from_ref(&closed_port)).command(PATH, "").await.unwrap_err();
    let Error::Unavailable { tried, connected: false, last, .. } = error else { panic!("{error}") };
    assert_eq!(tried, [closed_port]);
    assert!(last.contains("refused"), "{last}");
}

#[tokio::test]
async fn a_command_that_was_not_run_is_unavailable() {
    let node = FakeNode::start(|asked| match asked.attempt {
        0 => Err(refuse(Code::Unavailable, "NOT_READY", &[])),
        _ => Err(refuse_for_long(Code::Unavailable, "NO_LEADER")),
    })
    .await;
    let error = node.client().command(PATH, "").await.unwrap_err();
    let Error::Unavailable { connected: true, last, .. } = error else { panic!("{error}") };
    assert!(last.ends_with("fake NO_LEADER (NO_LEADER)"), "{last}");
    assert_eq!(node.asked().len(), 2);
}

#[tokio::test]
async fn no_attempt_starts_without_time_for_a_response() {
    let pushback = |milliseconds: i64| {
        let mut status = refuse(Code::Unavailable, "NO_LEADER", &[]);
        status.metadata_mut().insert("grpc-retry-pushback-ms", MetadataValue::from(milliseconds));
        status
    };
    // After this pause, 100 ms would be left of ten seconds.
    let node = FakeNode::start_sometimes_silent(move |asked| {
        (asked.attempt == 0).then(|| Err(pushback(9_900)))
    })
    .await;
    let error = node.client().command(PATH, "").await.unwrap_err();
    let Error::Unavailable { last, .. } = error else { panic!("{error}") };
    assert!(last.ends_with("fake NO_LEADER (NO_LEADER)"), "{last}");
    assert_eq!(node.asked().len(), 1);
}

#[test]
fn a_call_with_little_time_may_try_several_nodes() {
    let milliseconds = |whole| attempts::attempt_min(Duration::from_millis(whole)).as_millis();
    assert_eq!([30_000, 1_000, 100, 0].map(milliseconds), [200, 200, 25, 0]);
}

#[test]
fn a_ping_may_wait_behind_the_upload_of_a_long_call() {
    let seconds = |whole| connection::keepalive_timeout(Duration::from_secs(whole)).as_secs();
    assert_eq!([1, 10, 30, 120].map(seconds), [2, 2, 6, 20]);
}

#[tokio::test]
async fn a_command_that_may_have_run_has_an_unknown_outcome() {
    for reason in ["OUTCOME_UNKNOWN", "DEADLINE"] {
        let node = FakeNode::start(move |asked| match asked.attempt {
            0 => Err(refuse(Code::Unknown, reason, &[])),
            _ => Err(refuse_for_long(Code::Unavailable, "NO_LEADER")),
        })
        .await;
        let error = node.client().command(PATH, "").await.unwrap_err();
        let Error::OutcomeUnknown { key, .. } = error else { panic!("{error}") };
        assert_eq!(node.asked()[0].key(), Some(&*key));
    }
}

#[tokio::test]
async fn the_outcome_stays_unknown_after_a_node_that_did_not_answer() {
    let silent = FakeNode::start_sometimes_silent(|_| None).await;
    let lost = FakeNode::start(|_| Err(refuse(Code::Unavailable, "NO_LEADER", &[]))).await;
    let both = [silent.endpoint(), lost.endpoint()];
    let client = client_with(&both, Duration::from_secs(3));
    let error = client.command(PATH, "").await.unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error}");
    assert!(!lost.asked().is_empty());
}

#[tokio::test]
async fn a_query_never_has_an_unknown_outcome() {
    let node = FakeNode::start(|_| Err(refuse_for_long(Code::DeadlineExceeded, "DEADLINE"))).await;
    let error = node.client().query(PATH, "", Read::default()).await.unwrap_err();
    assert!(matches!(error, Error::Unavailable { connected: true, .. }), "{error}");
}

#[tokio::test]
async fn a_forgotten_key_is_an_unknown_outcome_only_after_an_attempt_that_may_have_run() {
    let forgotten = || Err(refuse(Code::FailedPrecondition, "KEY_FORGOTTEN", &[]));
    let node = FakeNode::start(move |_| forgotten()).await;
    let error = node.client().command(PATH, "").await.unwrap_err();
    assert!(matches!(&error, Error::Refused(_)), "{error}");

    let node = FakeNode::start(move |asked| match asked.attempt {
        0 => Err(Status::unavailable("gone")),
        _ => forgotten(),
    })
    .await;
    let error = node.client().command(PATH, "").await.unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error}");
}

#[tokio::test]
async fn the_outcome_stays_unknown_after_any_refusal() {
    for (code, reason) in [
        (Code::PermissionDenied, "NOT_ALLOWED"),
        (Code::Unauthenticated, "UNAUTHENTICATED"),
        (Code::Unimplemented, "UNKNOWN_METHOD"),
        (Code::ResourceExhausted, "QUOTA_EXCEEDED"),
    ] {
        let node = FakeNode::start(move |asked| match asked.attempt {
            0 => Err(Status::unavailable("gone")),
            _ => Err(refuse(code, reason, &[])),
        })
        .await;
        let error = node.client().command(PATH, "").await.unwrap_err();
        assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error}");
    }
}

#[tokio::test]
async fn errors_of_a_module_are_not_retried_whatever_their_code() {
    for code in [Code::Unavailable, Code::NotFound, Code::Aborted, Code::DeadlineExceeded] {
        let node = FakeNode::start(move |_| Err(module_error(code, "not today", 12))).await;
        let error = node.client().command(PATH, "").await.unwrap_err();
        let Error::Rejected(rejection) = error else { panic!("{error}") };
        assert_eq!((rejection.code, &*rejection.message), (code, "not today"));
        assert_eq!(node.asked().len(), 1);
    }
}

#[tokio::test]
async fn a_trap_comes_with_its_detail() {
    let node = FakeNode::start(|_| {
        let mut status = refuse(Code::Internal, "TRAP", &[]);
        let detail = MetadataValue::from_bytes("panicked at src/lib.rs:7: oh".as_bytes());
        status.metadata_mut().insert_bin("balsa-trap-detail-bin", detail);
        Err(status)
    })
    .await;
    let Error::Rejected(rejection) = node.client().command(PATH, "").await.unwrap_err() else {
        panic!()
    };
    assert_eq!(rejection.reason.as_deref(), Some("TRAP"));
    assert_eq!(rejection.trap_detail.as_deref(), Some("panicked at src/lib.rs:7: oh"));
    assert!(rejection.details.is_empty());
}

#[tokio::test]
async fn an_invalid_call_is_not_retried() {
    for (code, reason) in
        [(Code::Unimplemented, "UNKNOWN_METHOD"), (Code::InvalidArgument, "KEY_REUSED")]
    {
        let node = FakeNode::start(move |_| Err(refuse(code, reason, &[]))).await;
        let error = node.client().command(PATH, "").await.unwrap_err();
        assert!(
            matches!(&error, Error::Refused(refusal) if refusal.reason.as_deref() == Some(reason)),
            "{error}"
        );
        assert_eq!(node.asked().len(), 1);
    }
}

#[tokio::test]
async fn a_client_waits_for_the_pushback_of_an_overloaded_node() {
    let overloaded = |milliseconds: u64| {
        let mut status = refuse(Code::ResourceExhausted, "OVERLOADED", &[]);
        status.metadata_mut().insert("grpc-retry-pushback-ms", MetadataValue::from(milliseconds));
        status
    };
    let node = FakeNode::start(move |asked| match asked.attempt {
        0 => Err(overloaded(60)),
        _ => reply("", 1),
    })
    .await;
    let begun = Instant::now();
    node.client().command(PATH, "").await.unwrap();
    assert!(begun.elapsed() >= Duration::from_millis(60));

    let node =
        FakeNode::start(|_| Err(refuse_for_long(Code::ResourceExhausted, "OVERLOADED"))).await;
    let error = node.client().command(PATH, "").await.unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error}");
}

#[tokio::test]
async fn first_contact_limits_a_call_while_nothing_listens() {
    let client = short(&[closed_port().await]);
    let options = Options {
        timeout: Duration::from_secs(3600),
        first_contact: Duration::from_millis(100),
        ..(*client.options).clone()
    };
    let error = Client::new(options).command(PATH, "").await.unwrap_err();
    assert!(matches!(error, Error::Unavailable { connected: false, .. }), "{error}");
}

#[tokio::test]
async fn first_contact_does_not_cut_off_a_push_or_a_check() {
    let node = FakeNode::start(|_| Err(Status::permission_denied("no operator"))).await;
    let options = Options {
        timeout: Duration::from_secs(3600),
        first_contact: Duration::from_secs(60),
        ..(*node.client().options).clone()
    };
    let push = admin::ModulePushRequest::default();
    Client::new(options.clone()).module_push(&push, &|_| {}).await.unwrap_err();
    Client::new(options).module_verdict(&push, &|_| ()).await.unwrap_err();

    let asked = node.asked();
    assert_eq!(asked.len(), 2);
    for timeout in asked.iter().map(|call| call.text("grpc-timeout").unwrap()) {
        let ms = timeout.strip_suffix('m').and_then(|ms| ms.parse::<u64>().ok());
        assert!(ms.is_some_and(|ms| ms > 60_000), "{timeout}");
    }
}

#[tokio::test]
async fn a_client_with_a_deadline_ends_by_it() {
    let node = FakeNode::start(|_| Err(refuse(Code::Unavailable, "NO_LEADER", &[]))).await;
    let begun = Instant::now();
    let client = node.client().until(begun + Duration::from_millis(50));
    client.command(PATH, "").await.unwrap_err();
    assert!(begun.elapsed() < Duration::from_secs(5));
}

/// A directory with a CA and the certificate of a node, and the same for the node.
fn certificates() -> (tempfile::TempDir, Identity) {
    let directory = tempfile::tempdir().unwrap();
    let (dir, identity) = (directory.path(), Identity::default());
    let authority = Authority::open_or_create(dir, "test").unwrap();
    authority.issue_node(dir, "test", &["127.0.0.1".into()]).unwrap();
    identity.set(Certificates::load(dir, "test").unwrap().into(), Mode::Required);
    (directory, identity)
}

/// A client of `node` that uses TLS, and trusts the CA in `dir`.
fn with_tls(node: &FakeNode, dir: &Path, timeout: Duration) -> Client {
    let tls = ClientTls { ca: Some(dir.join("ca.crt")), ..ClientTls::default() };
    let client = client_with(&[node.endpoint().with_tls()], timeout);
    Client::new(Options { tls, ..(*client.options).clone() })
}

#[tokio::test]
async fn a_leader_is_reached_with_tls_as_the_node_that_names_it() {
    let (directory, identity) = certificates();
    let leader = FakeNode::start_with_tls(identity.clone(), |_| reply("led", 1)).await;
    let at = leader.endpoint().to_string();
    let follower = FakeNode::start_with_tls(identity, move |_| {
        Err(refuse(Code::Unavailable, "NOT_LEADER", &[("leader", &at)]))
    })
    .await;
    let client = with_tls(&follower, directory.path(), Duration::from_secs(10));
    let got = client.command(PATH, "").await.unwrap();
    assert_eq!(&*got.message, b"led");
}

#[tokio::test]
async fn a_handshake_that_fails_says_why_and_nothing_is_sent() {
    const TIMEOUT: Duration = Duration::from_secs(1);
    let ((directory, identity), (other, _)) = (certificates(), certificates());
    let secure = FakeNode::start_with_tls(identity, |_| reply("", 1)).await;
    let plain = FakeNode::start(|_| reply("", 1)).await;
    for (node, dir, why) in [
        (&secure, other.path(), "issued this certificate"),
        (&plain, directory.path(), "the server does not speak TLS"),
    ] {
        let error = with_tls(node, dir, TIMEOUT).command(PATH, "").await.unwrap_err();
        let Error::Unavailable { connected: true, last, .. } = error else { panic!("{error}") };
        assert!(last.contains(why), "{last}");
        assert!(node.asked().is_empty());
    }
    let client = with_tls(&secure, Path::new("/nowhere"), TIMEOUT);
    let error = client.command(PATH, "").await.unwrap_err();
    assert!(matches!(error, Error::Certificates(_)), "{error}");
}

#[tokio::test]
async fn a_token_is_read_for_each_call_and_never_sent_over_a_network_in_plaintext() {
    let node = FakeNode::start(|_| reply("", 1)).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let token = Some(file.path().to_owned());
    let options = Options { token, ..(*node.client().options).clone() };
    let client = Client::new(options.clone());
    for token in ["one", "two"] {
        std::fs::write(file.path(), format!("{token}\n")).unwrap();
        client.command(PATH, "").await.unwrap();
        let expected = format!("Bearer {token}");
        assert_eq!(node.asked().last().unwrap().text("authorization"), Some(&*expected));
    }
    for bytes in balsa_protocol::text::saved_forms("three\n") {
        std::fs::write(file.path(), bytes).unwrap();
        client.command(PATH, "").await.unwrap();
        assert_eq!(node.asked().last().unwrap().text("authorization"), Some("Bearer three"));
    }
    let endpoints = vec![Endpoint::new("192.0.2.1", 6000)];
    let error = Client::new(Options { endpoints, ..options }).command(PATH, "").await.unwrap_err();
    assert_eq!(error.to_string(), "tokens are only sent with TLS: use https://192.0.2.1:6000");
}

#[tokio::test]
async fn a_leader_that_must_not_get_the_token_is_not_asked() {
    let node = FakeNode::start(|asked| match asked.attempt {
        0 => Err(refuse(Code::Unavailable, "NOT_LEADER", &[("leader", "192.0.2.1:6000")])),
        _ => reply("", 1),
    })
    .await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "secret").unwrap();
    let token = Some(file.path().to_owned());
    let client = Client::new(Options { token, ..(*node.client().options).clone() });
    client.command(PATH, "").await.unwrap();
}

/// Never run: it compiles if a client's futures may go from thread to thread, as those of a
/// multi-threaded runtime do.
#[allow(dead_code)]
fn futures_of_a_client_are_send(
    client: &Client,
    call: &Call,
    retry: &admin::ModuleRetryRequest,
    push: &admin::ModulePushRequest,
) {
    fn is_send(_: impl Send) {}
    is_send(client.call(call));
    is_send(client.command(PATH, Vec::new()));
    is_send(client.query(PATH, Vec::new(), Read::Linearizable));
    is_send(client.query_stream(PATH, Vec::new(), Read::Linearizable));
    is_send(client.stream(call, futures::stream::pending()));
    is_send(client.status());
    is_send(client.deep_check(0));
    is_send(hash_states(&[], 0, Instant::now()));
    is_send(client.services());
    is_send(client.describe(""));
    is_send(client.module_history(""));
    is_send(client.module_retry(retry));
    is_send(client.module_drop(""));
    is_send(client.module_push(push, &|_| ()));
    is_send(client.backup(&mut |_| std::ops::ControlFlow::Continue(())));
    is_send(client.audit(0, 0, &mut |_| std::ops::ControlFlow::Continue(())));
}
