//! The options `login` and `token_metadata`. The tests of the module `etcd` use real clients.

use std::sync::LazyLock;

use balsa_engine::testing::{COMMAND, MethodRow, QUERY};
use balsa_engine::wasm::Module;
use balsa_protocol::command::Policy;
use tonic::Code;

use super::Server;
use super::access::rule;
use super::fake::{Fake, descriptors, load_reading};
use crate::api::problems_of_options;
use crate::password::PasswordHash;

const ANN: &[u8] = b"\x12\x03ann\x0a\x05right";

/// It asks for the metadata that has its tokens.
pub(super) static DOOR: LazyLock<Module> = LazyLock::new(|| {
    let proto = r#"syntax = "proto3"; package door;
        import "balsa/v1/options.proto";
        message M { string password = 1; string name = 2; string token = 3; }
        message Raw { bytes token = 1; }
        service Front {
          option (balsa_v1.service).token_metadata = "pass";
          rpc Enter(M) returns (M) { LOGIN option idempotency_level = NO_SIDE_EFFECTS; }
          rpc Unfit(M) returns (Raw) { LOGIN option idempotency_level = NO_SIDE_EFFECTS; }
          rpc Logged(M) returns (M) { LOGIN }
          rpc Put(M) returns (M);
        }
        service Back { rpc Put(M) returns (M); }"#;
    let proto = proto.replace("LOGIN", "option (balsa_v1.method).login = true;");
    let queries = ["Front/Enter", "Front/Unfit"].map(|name| (name, QUERY));
    let commands = ["Front/Logged", "Front/Put", "Back/Put"].map(|name| (name, COMMAND));
    let rows = queries.into_iter().chain(commands);
    let rows = rows.map(|(name, kind)| MethodRow { path: format!("/door.{name}"), kind });
    load_reading("door", descriptors("door", &proto), rows.collect(), vec!["pass".into()])
});

#[tokio::test]
async fn the_module_gets_neither_password_nor_token() {
    let server = Server::start(Fake::serving(&[&DOOR])).await;
    let client = server.client().await;
    assert_eq!(client.call("/door.Front/Enter", &[], ANN).await.failure().1, "LOGIN_OFF");
    let tokens = vec![PasswordHash::new("right").entry("ann".into())];
    let rules = vec![rule("user:ann", "*", "")];
    server.fake.refresh_brings_policy(Policy { tokens, rules, ..Default::default() });
    let answer = client.call("/door.Front/Enter", &[], ANN).await;
    let token = str::from_utf8(answer.message().strip_prefix(b"\x1a\x46").unwrap()).unwrap();

    let bearer = format!("Bearer {token}");
    for (path, other) in [("/door.Front/Put", "Basic of a proxy"), ("/door.Back/Put", &bearer)] {
        client.call(path, &[("pass", token), ("authorization", other)], b"").await.message();
    }
    let seen = server.fake.commands().into_iter().map(|it| [it.caller, it.metadata]);
    assert_eq!(seen.collect::<Vec<_>>(), [["user:ann", "pass"]; 2]);
    assert!(server.fake.queries().is_empty());

    for (path, pass, reason) in [
        ("/door.Front/Put", "", "LOGIN_REQUIRED"),
        ("/door.Back/Put", token, "NOT_ALLOWED"),
        ("/door.Front/Enter", "", "INVALID_MESSAGE"),
    ] {
        assert_eq!(client.call(path, &[("pass", pass)], &ANN[..4]).await.failure().1, reason);
    }
}

#[tokio::test]
async fn a_login_that_cannot_work_is_reported_and_refused() {
    let server = Server::start(Fake::serving(&[&DOOR])).await;
    for path in ["/door.Front/Logged", "/door.Front/Unfit"] {
        assert_eq!(server.client().await.call(path, &[], ANN).await.code(), Code::Unimplemented);
    }
    let problems = Vec::from_iter(problems_of_options(&DOOR)).join("\n");
    for cause in ["only a query", "door.Raw has no plain string token", "pass has tokens"] {
        assert!(problems.contains(cause), "{problems}");
    }
}
