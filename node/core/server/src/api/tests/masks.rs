//! Field masks at REST paths.

use std::sync::LazyLock;

use balsa_engine::command::Outcome;
use balsa_engine::testing::{COMMAND, MethodRow};
use balsa_engine::wasm::Module;
use bytes::Bytes;
use prost::Message;
use prost_types::FieldMask;

use super::Server;
use super::fake::{Fake, compiled};
use super::web::{JSON, curl};

const PROTO: &str = r#"syntax = "proto3";
    package people;
    import "balsa/v1/options.proto";
    import "google/api/annotations.proto";
    import "google/protobuf/field_mask.proto";
    import "google/protobuf/struct.proto";
    message Person {
      string id = 1;
      string full_name = 2;
      string line_1 = 3;
      Person boss = 4;
      repeated Person staff = 5;
      map<string, string> labels = 6;
      google.protobuf.Struct extra = 7;
    }
    message Change { google.protobuf.FieldMask update_mask = 1; Person person = 2; }
    service Plain {
      option (balsa_v1.service).gateway = true;
      rpc Update(Change) returns (Person) {
        option (google.api.http) = { patch: "/plain" body: "person" };
      }
    }
    service Masked {
      option (balsa_v1.service) = { gateway: true patch_masks: true };
      rpc Update(Change) returns (Person) {
        option (google.api.http) = {
          patch: "/people/{person.id}" body: "person"
          additional_bindings { put: "/people/{person.id}" body: "person" }
          additional_bindings { patch: "/whole" body: "*" }
        };
      }
    }"#;

static PEOPLE: LazyLock<Module> = LazyLock::new(|| {
    let row = |service| MethodRow { path: format!("/people.{service}/Update"), kind: COMMAND };
    compiled("people", PROTO, vec![row("Plain"), row("Masked")])
});

#[derive(Message)]
struct Change {
    #[prost(message, optional, tag = "1")]
    update_mask: Option<FieldMask>,
}

/// The paths that the module gets.
async fn paths(server: &Server, verb: &str, path: &str, body: &str) -> String {
    server.fake.outcome(Outcome::Ok(Bytes::new()));
    let reply = curl(server, verb, path, JSON, body.to_owned()).await;
    assert_eq!(reply.code, 200, "{reply:?}");
    let change = Change::decode(server.fake.commands().pop().unwrap().request).unwrap();
    change.update_mask.unwrap_or_default().paths.join(" ")
}

#[tokio::test]
async fn a_mask_is_in_snake_case_or_camel_case() {
    let server = Server::start(Fake::serving(&[&PEOPLE])).await;
    for (path, body) in [
        ("/plain?update_mask=boss.full_name,line_1", "{}"),
        ("/plain?updateMask=boss.fullName,line_1", "{}"),
        ("/plain?update_mask.paths=boss.full_name&update_mask.paths=line_1", "{}"),
        ("/whole", r#"{"update_mask": "boss.full_name,line_1"}"#),
    ] {
        assert_eq!(paths(&server, "PATCH", path, body).await, "boss.full_name line_1", "{path}");
    }
}

#[tokio::test]
async fn a_patch_gets_the_mask_of_its_body() {
    let server = Server::start(Fake::serving(&[&PEOPLE])).await;
    for (body, expected) in [
        (r#"{"line1": "", "fullName": null}"#, "full_name line_1"),
        (r#"{"boss": {"id": "b", "boss": {}}}"#, "boss.boss boss.id"),
        (r#"{"staff": [{"id": "b"}], "labels": {"a": "b"}}"#, "labels staff"),
        (r#"{"extra": {"aB": {"c": 1}, "d": [], "e": {}}}"#, "extra.aB.c extra.d"),
    ] {
        assert_eq!(paths(&server, "PATCH", "/people/a", body).await, expected);
    }
    for (verb, path, expected) in [
        ("PATCH", "/people/a?update_mask=", "full_name"),
        ("PATCH", "/people/a?update_mask=*", "*"),
        ("PUT", "/people/a", ""),
        ("PATCH", "/plain", ""),
        ("PATCH", "/whole", ""),
    ] {
        assert_eq!(paths(&server, verb, path, r#"{"fullName": "A"}"#).await, expected, "{path}");
    }
}

#[tokio::test]
async fn a_body_that_gives_no_mask_needs_one_in_the_url() {
    let server = Server::start(Fake::serving(&[&PEOPLE])).await;
    let long = format!(r#"{{"extra": {{"{}": {{"a": 1, "b": 2}}}}}}"#, "k".repeat(40_000));
    for body in ["", "{}", r#"{"boss": {"ful_name": "A"}}"#, &long] {
        assert_eq!(curl(&server, "PATCH", "/people/a", JSON, body.to_owned()).await.code, 400);
        assert_eq!(paths(&server, "PATCH", "/people/a?update_mask=boss", body).await, "boss");
    }
}
