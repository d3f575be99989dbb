//! Each way to a method with the option `webhook`. The tests of clusters cover the schemes.

use std::sync::LazyLock;

use balsa_engine::wasm::Module;
use balsa_protocol::ids::hex;
use balsa_protocol::limits::REQUEST_TEXT_BYTES_MAX;
use ring::hmac;
use tonic::Code;

use super::Server;
use super::fake::Fake;
use super::options::desk;
use super::web::curl;
use crate::api::{RestPaths, Sender, problems_of_options};
use crate::config::{Scheme, Source};

const SECRET: &str = "sixteen letters!";

pub(super) static DESK: LazyLock<Module> = LazyLock::new(|| {
    let service = r#"service Desk {
      rpc Hook(M) returns (M) { SIGNED
        option (google.api.http) = {
          post: "/hook" body: "*"
          additional_bindings { post: "/hook/{is_set}" body: "*" }
        };
      }
      rpc Raw(google.api.HttpBody) returns (M) { SIGNED }
      rpc Get(M) returns (M) { READS SIGNED }
      rpc Load(stream M) returns (stream M) { SIGNED }
      rpc Take(M) returns (M) { option (balsa_v1.method) = { wait: "Await" undo: "Hook" }; }
      rpc Await(M) returns (stream M) { READS }
    }"#;
    desk(&service.replace("SIGNED", r#"option (balsa_v1.method).webhook = "hub";"#))
});

async fn server() -> Server {
    let sender = Sender::new("hub", Scheme::GitHub, &[SECRET.into()]).unwrap();
    Server::with(Fake::serving(&[&DESK]), |options| options.access.senders.set(vec![sender])).await
}

fn signature(body: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes());
    format!("sha256={}", hex(hmac::sign(&key, body.as_bytes()).as_ref()))
}

#[test]
fn methods_that_accept_the_same_secret_have_a_warning() {
    let warnings = |second: &str, file: &str| {
        let rpc = |method: &str, name: &str| {
            let option = format!("option (balsa_v1.method).webhook = {name:?};");
            format!("rpc {method}(M) returns (M) {{ {option} }}")
        };
        let module =
            desk(&format!("service Desk {{ {} {} }}", rpc("Pay", "a"), rpc("Undo", second)));
        let section = |name: &str, file: &str| {
            format!("[[webhook]]\nname = {name:?}\nscheme = 'github'\nsecret_file = {file:?}\n")
        };
        let config = Source::default().parse(&(section("a", "a.key") + &section("b", file)));
        config.unwrap().unknown_methods(module.methods()).concat()
    };
    let both = "desk.Desk/Pay and desk.Desk/Undo accept the same secret, of webhook:a";
    assert!(warnings("a", "b.key").contains(&format!("{both}, so")));
    assert!(warnings("b", "a.key").contains(&format!("{both} and webhook:b, so")));
    assert_eq!(warnings("b", "b.key"), "");
}

#[tokio::test]
async fn a_command_has_only_what_is_signed() {
    let server = server().await;
    let large = format!(r#"{{"isSet": true, "more": "{}"}}"#, "x".repeat(1 << 20));
    for (path, body, request) in [
        ("/hook?is_set=true&%ff", "{}", &b""[..]),
        ("/desk.Desk/Hook?is_set=true", "{}", &b""[..]),
        ("/hook", r#"{"isSet": false, "isSet": true, "is_set": null}"#, &b"\x08\x01"[..]),
        ("/hook", r#"{"isSet": false, "is_set": true}"#, &b"\x08\x01"[..]),
        ("/hook", large.as_str(), &b"\x08\x01"[..]),
        ("/desk.Desk/Raw", "a=1", &b"\x0a\x03a/b\x12\x03a=1"[..]),
    ] {
        let signature = signature(body);
        let headers = [("x-hub-signature-256", &*signature), ("content-type", "a/b")];
        let reply = curl(&server, "POST", path, &headers, body.to_owned()).await;
        let command = server.fake.commands().pop().unwrap_or_else(|| panic!("{reply:?}"));
        assert_eq!((&*command.caller, &*command.request), ("webhook:hub", request), "{reply:?}");
    }
}

#[tokio::test]
async fn no_path_or_protocol_avoids_the_signature() {
    let server = server().await;
    for path in ["/hook", "/desk.Desk/Hook"] {
        for kind in ["json", "proto", "grpc-web", "grpc-web-text", "x-www-form-urlencoded"] {
            let kind = format!("application/{kind}");
            let reply = curl(&server, "POST", path, &[("content-type", &kind)], "").await;
            assert!(format!("{reply:?}").contains("webhook"), "{path} {kind}: {reply:?}");
        }
    }
    assert_eq!(curl(&server, "GET", "/desk.Desk/Get", &[], "").await.code, 401);
    let large = vec![b' '; REQUEST_TEXT_BYTES_MAX + 6];
    assert_eq!(curl(&server, "POST", "/hook", &[], large).await.failure().2, "REQUEST_TOO_LARGE");
    let (client, signature) = (server.client().await, signature(""));
    for method in ["Hook", "Raw", "Get", "Load"] {
        let headers = [("x-hub-signature-256", &*signature)];
        let answer = client.call(&format!("/desk.Desk/{method}"), &headers, b"").await;
        assert_eq!(answer.code(), Code::Unauthenticated, "{method}");
    }
    assert_eq!(client.call("/desk.Desk/Take", &[], b"").await.code(), Code::Unimplemented);
    assert!(server.fake.commands().is_empty());
}

#[test]
fn what_cannot_be_signed_is_reported() {
    let paths = RestPaths::of(&DESK);
    assert_eq!(paths.served, ["POST /hook  desk.Desk/Hook"]);
    assert!(paths.problems[0].contains("signs only its body"));
    let problems = Vec::from_iter(problems_of_options(&DESK));
    assert!(problems[0].contains("no streams") && problems[1].contains("`undo`"), "{problems:?}");
}
