//! What `google.api.http` can express beyond fields in a path, and rules that cannot work.

use std::sync::LazyLock;
use std::time::Instant;

use balsa_engine::testing::{COMMAND, MethodRow, QUERY};
use balsa_engine::wasm::Module;
use http_body_util::Full;
use serde_json::json;

use super::fake::{Fake, compiled};
use super::plain::{succeed, until_it_has};
use super::web::{JSON, Reply, curl, failure, send};
use super::{Server, TIMEOUT};
use crate::api::RestPaths;

/// Its package is that of `HttpBody`, so that one file is enough.
const SHOP_PROTO: &str = r#"
    syntax = "proto3";
    package google.api;
    import "google/api/annotations.proto";
    import "google/protobuf/timestamp.proto";
    import "google/protobuf/wrappers.proto";
    message HttpBody { string content_type = 1; bytes data = 2; }
    enum State { UNKNOWN = 0; OPEN = 1; }
    message Item { string id = 1; int32 count = 2; }
    // What a customer
    // has asked for.
    message Order {
      // Unique in its shop.
      string name = 1;
      State state = 2; google.protobuf.BoolValue paid = 3; google.protobuf.Int64Value cents = 4;
      Item first_item = 5; repeated string tags = 6; bytes code = 7; HttpBody bill = 8;
      google.protobuf.Timestamp at = 9; map<string, string> labels = 10;
    }
    // Sells things.
    service Shop {
      // Finds an order.
      rpc Get(Order) returns (Order) {
        option idempotency_level = NO_SIDE_EFFECTS;
        option (google.api.http) = {
          get: "/v1/{name=shops/*}"
          additional_bindings { get: "/v1/{name=shops/*/orders/*}" }
          additional_bindings { get: "/v1/files/{name}" }
          additional_bindings { get: "/v1/files/{name=**}" }
          additional_bindings { get: "/v1/item" response_body: "first_item" }
          additional_bindings { get: "/v1/tags" response_body: "tags" }
          additional_bindings { get: "/v1/state" response_body: "state" }
          additional_bindings { custom { kind: "HEAD" path: "/v1/head" } }
        };
      }
      rpc Put(Order) returns (Order) {
        option (google.api.http) = {
          patch: "/v1/files/{first_item.id}" body: "first_item"
          additional_bindings { put: "/v1/bills/{name}" body: "bill" response_body: "bill" }
          additional_bindings { custom { kind: "PURGE" path: "/v1/item" } }
          additional_bindings { custom { kind: "*" path: "/v1/any" } }
        };
      }
      rpc Upload(HttpBody) returns (HttpBody) {
        option (google.api.http) = { post: "/v1/raw" body: "*" };
      }
      rpc Watch(Order) returns (stream Order) {
        option idempotency_level = NO_SIDE_EFFECTS;
        option (google.api.http) = { get: "/v1/{name=shops/*}:watch" response_body: "name" };
      }
    }"#;

pub(super) static SHOP: LazyLock<Module> = LazyLock::new(|| {
    let methods = [("Get", QUERY), ("Put", COMMAND), ("Upload", COMMAND), ("Watch", QUERY)];
    let row = |(name, kind)| MethodRow { path: format!("/google.api.Shop/{name}"), kind };
    compiled("shop", SHOP_PROTO, methods.map(row).into())
});

async fn server() -> Server {
    Server::start(Fake::serving(&[&SHOP])).await
}

#[tokio::test]
async fn a_url_sets_fields_of_all_types() {
    let server = server().await;
    for (path, expected) in [
        ("/v1/files/a%2Fb", json!({"name": "a/b"})),
        ("/v1/files/a%2Fb/c%2fd%20e%25", json!({"name": "a%2Fb/c%2fd e%"})),
        ("/v1/shops/a%2Forders%2F2", json!({"name": "shops/a%2Forders%2F2"})),
        ("/v1/files/a?state=1&paid=true", json!({"name": "a", "state": "OPEN", "paid": true})),
        ("/v1/files/a?state=7&cents=0", json!({"name": "a", "state": 7, "cents": "0"})),
        (
            "/v1/files/a?paid.value=False&code=++8",
            json!({"name": "a", "paid": false, "code": "++8="}),
        ),
        ("/v1/files/a?%24alt=json%3Benum-encoding%3Dint", json!({"name": "a"})),
        (
            "/google.api.Shop/Get?name=a&tags=x&tags=y&firstItem.count=2&at=2020-01-02T03:04:05Z",
            json!({
                "name": "a", "tags": ["x", "y"], "firstItem": {"count": 2},
                "at": "2020-01-02T03:04:05Z",
            }),
        ),
        ("/google.api.Shop/Get?name=a&_=1700000000&t=1", json!({"name": "a"})),
        ("/google.api.Shop/Get?message=%7B%7D&other=1", json!({})),
    ] {
        let reply = curl(&server, "GET", path, &[], "").await;
        assert_eq!((reply.code, reply.json()), (200, expected), "{path}");
    }
    let proto = curl(&server, "GET", "/google.api.Shop/Get?name=a&encoding=proto", &[], "").await;
    assert_eq!(proto.text(), "\n\x01a");
}

#[tokio::test]
async fn a_stream_refuses_any_parameter_that_may_be_meant_as_its_cursor() {
    use super::fake::{STREAM, WATCH};
    let server = Server::start(Fake::serving(&[&STREAM])).await;
    let reply = curl(&server, "GET", &format!("{WATCH}?after=44"), &[], "").await;
    assert!(reply.text().contains("has no field after"), "{}", reply.text());
}

#[tokio::test]
async fn no_field_of_a_url_is_ignored() {
    let server = server().await;
    for (path, why) in [
        ("/google.api.Shop/Get?nmae=a", "google.api.Order has no field nmae"),
        ("/google.api.Shop/Get?name=a&message=%7B%7D", "both `message` and the field name"),
        ("/v1/files/a?paid=perhaps", "expected a boolean"),
        ("/v1/files/a?name.first=b", "name has no fields"),
        ("/v1/files/a?%24alt=proto", "has no field $alt"),
    ] {
        let refused = curl(&server, "GET", path, &[], "").await;
        assert_eq!(refused.failure(), failure(400, "invalid_argument", "INVALID_MESSAGE"));
        assert!(refused.text().contains(why), "{path}: {}", refused.text());
    }
    assert!(server.fake.queries().is_empty());
}

#[tokio::test]
async fn a_response_can_be_one_field() {
    let server = server().await;
    for (path, expected) in [
        ("/v1/item?name=%22firstItem%22:&firstItem.id=a&tags=x", r#"{"id":"a"}"#),
        ("/v1/item?name=a", "{}"),
        ("/v1/tags?state=7&paid=true&tags=x&tags=y", r#"["x","y"]"#),
        ("/v1/tags", "[]"),
        ("/v1/state?state=7", "7"),
        ("/v1/state", r#""UNKNOWN""#),
    ] {
        assert_eq!(curl(&server, "GET", path, &[], "").await.text(), expected, "{path}");
    }
}

#[tokio::test]
async fn a_stream_has_rest_paths() {
    let server = server().await;
    let watch = send(&server, "GET", "/v1/shops/a:watch?state=OPEN", &[], "");
    let (response, sender) = tokio::join!(watch, async {
        let sender = server.fake.next_stream().await;
        let request = server.fake.queries()[0].request.clone();
        assert_eq!(request, "\n\x07shops/a\x10\x01");
        sender.send(request, Instant::now() + TIMEOUT).unwrap();
        sender
    });
    succeed(&sender);
    let lines = until_it_has(&mut response.into_body(), "{}\n").await;
    assert_eq!(lines, "{\"result\":\"shops/a\"}\n{}\n");
}

#[tokio::test]
async fn a_rule_can_have_another_verb_but_no_safe_one_calls_a_command() {
    let server = server().await;
    for (verb, path, code, allow) in [
        ("HEAD", "/v1/head", 200, ""),
        ("PURGE", "/v1/item", 200, ""),
        ("DELETE", "/v1/any", 200, ""),
        ("GET", "/v1/any", 405, "POST"),
        ("HEAD", "/v1/any", 405, "POST"),
        ("GET", "/v1/head", 405, "HEAD"),
        ("POST", "/v1/item", 405, "GET, PURGE"),
        ("POST", "/v1/nothing", 404, ""),
        ("PUT", "/google.api.Shop/Get", 405, "GET, POST"),
    ] {
        let reply = curl(&server, verb, path, &[], "").await;
        assert_eq!((reply.code, reply.header("allow")), (code, allow), "{verb} {path}");
    }
    assert_eq!((server.fake.queries().len(), server.fake.commands().len()), (1, 2));
    let head = http::Request::head("http://balsa/v1/head").body(Full::default()).unwrap();
    let head = server.client().await.request(head).await.unwrap();
    assert_eq!(Reply::read(head).await.text(), "", "also over HTTP/2");
}

#[tokio::test]
async fn an_http_body_has_any_content_type() {
    let server = server().await;
    let page = [("content-type", "text/html; charset=latin1")];
    for (verb, path) in [("POST", "/v1/raw"), ("PUT", "/v1/bills/a")] {
        let reply = curl(&server, verb, path, &page, &b"<p>\xff"[..]).await;
        assert_eq!((reply.code, &reply.body[..]), (200, &b"<p>\xff"[..]));
        assert_eq!(reply.header("content-type"), page[0].1);
        assert_eq!(reply.header("content-security-policy"), "sandbox");
    }
    let large = curl(&server, "POST", "/v1/raw", &[], vec![7; 1024 * 1024]).await;
    assert_eq!(large.header("content-type"), "application/octet-stream");
    assert_eq!(large.body.len(), 1024 * 1024);
    let json = curl(&server, "POST", "/google.api.Shop/Upload", JSON, r#"{"data":"YQ=="}"#).await;
    assert_eq!(json.json(), json!({"data": "YQ=="}));
}

#[test]
fn each_rule_that_cannot_work_is_reported() {
    assert_eq!(RestPaths::of(&SHOP).problems, [""; 0]);
    let rules = [
        (r#"get: "/a""#, "any web page can send GET, so it cannot call a command"),
        (r#"custom { kind: "head" path: "/b" }"#, "any web page can send head"),
        (r#"custom { kind: "A B" path: "/c" }"#, "\"A B\" is not a method of HTTP"),
        (r#"post: "d""#, "a path begins with `/`"),
        (r#"post: "/e/{name""#, "a `}` is missing"),
        (r#"post: "/f/{name}.json""#, "only `/` or `:action` can follow a field"),
        (r#"post: "/g/**/g""#, "`**` can only be the last segment"),
        (r#"post: "/h?name={name}""#, "a path cannot have '?' there"),
        (r#"post: "/i/{nmae}""#, "bad.M has no field nmae"),
        (r#"post: "/j/{next}""#, "next is a message or a map"),
        (r#"post: "/k" body: "itme""#, "`body`: bad.M has no field itme"),
        (r#"post: "/l" response_body: "x""#, "`response_body`: bad.M has no field x"),
        (r#"post: "/ok/{next.name}""#, "`POST /ok/{name}` of bad.S/Ok gets all of its requests"),
        (r#"post: "/balsa.v1/m""#, "the node itself answers this path"),
        (r#"body: "*""#, "it has no path"),
    ];
    let rpc = |name: &str, input: &str, rule: &str| {
        format!(
            "rpc {name}({input}) returns ({input}) {{ option (google.api.http) = {{ {rule} }}; }}"
        )
    };
    let mut names = vec!["Ok".to_owned(), "Load".to_owned()];
    let mut rpcs =
        rpc("Ok", "M", r#"post: "/ok/{name}""#) + &rpc("Load", "stream M", r#"put: "/n""#);
    for (letter, (rule, _)) in ('a'..).zip(rules) {
        names.push(format!("A{letter}"));
        rpcs += &rpc(&format!("A{letter}"), "M", rule);
    }
    let proto = format!(
        r#"syntax = "proto3"; package bad; import "google/api/annotations.proto";
        message M {{ string name = 1; M next = 2; }} service S {{ {rpcs} }}"#
    );
    let rows = names.iter().map(|name| MethodRow { path: format!("/bad.S/{name}"), kind: COMMAND });
    let RestPaths { served, problems } = RestPaths::of(&compiled("bad", &proto, rows.collect()));
    assert_eq!(served, ["POST /ok/{name}  bad.S/Ok"]);
    assert_eq!(problems.len(), rules.len() + 1, "{problems:#?}");
    let causes = rules.iter().map(|(_, why)| *why).chain(["only gRPC clients can send a stream"]);
    for (problem, why) in problems.iter().zip(causes) {
        assert!(problem.contains(why), "{problem}");
    }
}
