//! The options `probe` and `in_status`.

use balsa_protocol::command::Policy;

use super::Server;
use super::access::rule;
use super::fake::Fake;
use super::options::desk;
use super::web::{JSON, send};
use crate::api::problems_of_options;

const SERVICE: &str = r#"service Desk {
    rpc Up(M) returns (M) { READS
      option (google.api.http).get = "/**";
      option (balsa_v1.method) = { probe: true in_status: true };
    }
    rpc Again(M) returns (M) { READS option (balsa_v1.method) = { probe: true in_status: true }; }
    rpc Get(M) returns (M) { READS option (balsa_v1.method).probe = false; }
    rpc Put(M) returns (M) { option (balsa_v1.method).probe = true; }
    rpc List(M) returns (stream M) { READS option (balsa_v1.method).probe = true; }
}"#;

#[tokio::test]
async fn only_a_probe_needs_neither_a_known_host_nor_a_rule() {
    let server = Server::start(Fake::serving(&[&desk(SERVICE)])).await;
    let host = ("host", "desk.example.com");
    for path in ["/desk.Desk/Get", "/", "/openapi.json", "/balsa.admin.v1.Admin/Status"] {
        assert_eq!(send(&server, "GET", path, &[host], "").await.status(), 403, "{path}");
    }
    server.fake.set_policy(Policy { rules: vec![rule("token:ci", "*", "")], ..Policy::default() });
    assert_eq!(send(&server, "GET", "/up", &[host], "").await.status(), 200);
    let page = [host, ("origin", "https://other.example.com")];
    assert_eq!(send(&server, "GET", "/up", &page, "").await.status(), 403);
    for path in ["/desk.Desk/Get", "/desk.Desk/Put", "/desk.Desk/List"] {
        assert_eq!(send(&server, "POST", path, JSON, "{}").await.status(), 403, "{path}");
    }
}

#[test]
fn a_check_finds_probes_that_cannot_work() {
    let expected = [
        "desk.Desk/Again: an option cannot work: `in_status` is for one probe of a module",
        "desk.Desk/List: an option cannot work: only a query without streams can be a probe",
        "desk.Desk/Put: an option cannot work: only a query without streams can be a probe",
    ];
    assert_eq!(Vec::from_iter(problems_of_options(&desk(SERVICE))), expected);
}
