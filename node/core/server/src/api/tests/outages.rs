//! Calls at a node that has had no leader for seconds.

use std::sync::LazyLock;

use balsa_engine::wasm::Module;
use balsa_replica::service::ServiceError;
use tokio::task::JoinHandle;

use super::fake::Fake;
use super::options::desk;
use super::web::Headers;
use super::{Answer, Server, reason_of, soon, until};

static DESK: LazyLock<Module> = LazyLock::new(|| {
    desk(
        r#"
    service Desk {
      rpc Put(M) returns (M) {}
      rpc Get(M) returns (M) { READS }
      rpc Take(M) returns (M) { option (balsa_v1.method) = { wait: "Await" undo: "Put" }; }
      rpc Await(M) returns (stream M) { READS }
    }"#,
    )
});

const KEY: (&str, &str) = ("idempotency-key", "k");
const AN_HOUR: (&str, &str) = ("grpc-timeout", "1H");
const LAST_ATTEMPT: (&str, &str) = ("grpc-previous-rpc-attempts", "4");

/// Makes a call, and returns once the backend has rejected it for lack of a leader.
async fn rejected_call(method: &str, headers: Headers<'static>) -> (Server, JoinHandle<Answer>) {
    let server = Server::start(Fake::serving(&[&DESK])).await;
    server.fake.lose_leader();
    server.fake.answer(Err(ServiceError::CutOff));

    let client = server.client().await;
    let path = format!("/desk.Desk/{method}");
    let call = tokio::spawn(async move { soon(client.call(&path, headers, b"")).await });
    until(|| attempts(&server) > 0).await;
    (server, call)
}

/// How often the backend was called.
fn attempts(server: &Server) -> usize {
    server.fake.commands().len() + server.fake.queries().len()
}

#[tokio::test]
async fn a_first_attempt_is_rejected_without_a_wait() {
    for method in ["Put", "Get", "Take", "Await"] {
        let (server, call) = rejected_call(method, &[KEY, AN_HOUR]).await;
        assert_eq!(reason_of(&call.await.unwrap().status()).unwrap().0, "NOT_READY");
        assert_eq!(attempts(&server), 1, "{method}");
    }
}

#[tokio::test]
async fn a_command_of_a_sequence_is_rejected_without_a_wait_although_it_has_no_deadline() {
    let key = &[("idempotency-key", "sequence 0123456789abcdef0123456789abcdef 7 0 0")];
    let (server, call) = rejected_call("Put", key).await;
    assert_eq!(reason_of(&call.await.unwrap().status()).unwrap().0, "NOT_READY");
    assert_eq!(attempts(&server), 1);
}

#[tokio::test]
async fn a_call_that_its_client_cannot_repeat_goes_on_when_a_leader_is_back() {
    let calls: [(&str, Headers<'static>); 7] = [
        ("Put", &[KEY, AN_HOUR, LAST_ATTEMPT]),
        ("Get", &[AN_HOUR, LAST_ATTEMPT]),
        ("Take", &[KEY, AN_HOUR, LAST_ATTEMPT]),
        ("Await", &[AN_HOUR, LAST_ATTEMPT]),
        ("Put", &[AN_HOUR]),
        ("Put", &[KEY]),
        ("Get", &[]),
    ];
    for (method, headers) in calls {
        let (server, call) = rejected_call(method, headers).await;
        server.fake.answer(Err(ServiceError::NoModule));
        server.fake.find_leader();

        let (reason, _) = reason_of(&call.await.unwrap().status()).unwrap();
        assert_eq!(reason, "NO_MODULE", "{method} with {headers:?} gets its second answer");
        assert!(server.fake.commands().iter().all(|command| command.waiting_since.is_some()));
    }
}
