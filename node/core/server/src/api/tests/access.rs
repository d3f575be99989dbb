//! Access control: names of callers, rules, and TLS.

use std::net::SocketAddr;

use balsa_engine::command::{Executed, Outcome, TrapClass};
use balsa_protocol::admin::{ModulePushRequest, ModuleTrialResponse};
use balsa_protocol::command::{Policy, Rule, Token};
use balsa_tls::create::Authority;
use balsa_tls::{Certificates, ClientTls, Identity, Mode};
use http::Uri;
use hyper_util::rt::TokioIo;
use prost::Message;
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};
use tonic::Code;
use tonic::codegen::Service;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;

use super::fake::{Fake, GET, PUT, TEST};
use super::issuers::{RS256_TOKEN, issuers};
use super::{Client, Options, Server, reason_of, soon};
use crate::api::{Access, AdminApi, peer_port};
use crate::transport::{self, Port};

const AUDIT: &str = "/balsa.admin.v1.Operator/Audit";
const HEALTH: &str = "/grpc.health.v1.Health/Check";
const IDENTIFY: &str = "/balsa.peer.v1.Peer/Identify";
const REFLECTION: &str = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
const RETRY: &str = "/balsa.admin.v1.Operator/ModuleRetry";
const STATUS: &str = "/balsa.admin.v1.Admin/Status";

/// Metadata of a call.
type Metadata = &'static [(&'static str, &'static str)];

const NO_TOKEN: Metadata = &[];
const SECRET: Metadata = &[("authorization", "Bearer secret")];

/// These rules, and the token `secret` of `token:ci`.
fn policy(rules: Vec<Rule>) -> Policy {
    let hash = blake3::hash(b"secret").as_bytes().to_vec().into();
    Policy { tokens: vec![Token { name: "ci".into(), hash }], rules, ..Default::default() }
}

pub(super) fn rule(who: &str, call: &str, operate: &str) -> Rule {
    let [who, call, operate] = [who, call, operate].map(|entry| vec![entry.to_owned()]);
    Rule { who, call, operate, ..Rule::default() }
}

async fn server(policy: Policy) -> Server {
    let fake = Fake::serving(&[&TEST]);
    fake.set_policy(policy);
    Server::start(fake).await
}

fn failure(code: Code, reason: &str) -> (Code, String) {
    (code, reason.to_owned())
}

#[tokio::test]
async fn a_token_names_the_caller_and_a_wrong_one_is_refused() {
    let server = server(policy(vec![])).await;
    let client = server.client().await;
    for path in [PUT, GET] {
        client.call(path, SECRET, b"").await.message();
        client.call(path, &[("authorization", "bearer secret")], b"").await.message();
        client.call(path, &[], b"").await.message();
    }
    let names = ["token:ci", "token:ci", ""];
    let callers = server.fake.commands().into_iter().map(|command| command.caller);
    assert_eq!(callers.collect::<Vec<_>>(), names);
    let callers = server.fake.queries().into_iter().map(|query| query.caller);
    assert_eq!(callers.collect::<Vec<_>>(), names);
    for wrong in ["Bearer Secret", "Bearer ", "Basic secret", "secret", ""] {
        let answer = client.call(PUT, &[("authorization", wrong)], b"").await;
        assert_eq!(answer.failure(), failure(Code::Unauthenticated, "UNAUTHENTICATED"), "{wrong}");
    }
    assert_eq!(server.fake.commands().len(), names.len());
}

#[tokio::test]
async fn a_caller_with_a_name_above_the_limit_is_refused() {
    for (length, code) in [(1024, Code::Ok), (1025, Code::Unauthenticated)] {
        let mut policy = policy(vec![]);
        policy.tokens[0].name = "c".repeat(length - "token:".len());
        let server = server(policy).await;
        assert_eq!(server.client().await.call(PUT, SECRET, b"").await.code(), code, "{length}");
    }
}

#[tokio::test]
async fn a_jwt_names_the_caller() {
    let with_issuers = |options: &mut Options| options.access.issuers = issuers();
    let server = Server::with(Fake::serving(&[&TEST]), with_issuers).await;
    let token = format!("Bearer {RS256_TOKEN}");
    let client = server.client().await;
    client.call(PUT, &[("authorization", token.as_str())], b"").await.message();
    assert_eq!(server.fake.commands()[0].caller, "jwt:ci");
    let answer = client.call(PUT, &[("authorization", &token[..token.len() - 9])], b"").await;
    assert_eq!(answer.status().message(), "the bearer token is not valid: its signature is wrong");
}

#[tokio::test]
async fn tokens_are_ignored_until_callers_are_configured() {
    let server = server(Policy::default()).await;
    server.client().await.call(PUT, SECRET, b"").await.message();
    assert_eq!(server.fake.commands()[0].caller, "");
}

#[tokio::test]
async fn a_call_that_no_rule_allows_is_refused() {
    let server = server(policy(vec![rule("token:ci", "test.v1.Test/Put", "")])).await;
    let client = server.client().await;
    client.call(PUT, SECRET, b"").await.message();
    for (path, metadata, message) in [
        (PUT, NO_TOKEN, "an anonymous caller may not call test.v1.Test/Put: "),
        (GET, SECRET, "token:ci may not call test.v1.Test/Get: "),
    ] {
        let answer = client.call(path, metadata, b"").await;
        assert_eq!(answer.failure(), failure(Code::PermissionDenied, "NOT_ALLOWED"));
        assert!(answer.status().message().starts_with(message), "{answer:?}");
    }
    assert_eq!((server.fake.commands().len(), server.fake.queries().len()), (1, 0));
}

#[tokio::test]
async fn health_status_and_reflection_need_no_rule() {
    let server = server(policy(vec![rule("token:ci", "*", "")])).await;
    let client = server.client().await;
    let services = Some(MessageRequest::ListServices(String::new()));
    let services = ServerReflectionRequest { message_request: services, ..Default::default() };
    client.call(HEALTH, NO_TOKEN, b"").await.message();
    client.call(STATUS, NO_TOKEN, b"").await.message();
    client.call(REFLECTION, NO_TOKEN, &services.encode_to_vec()).await.message();
}

#[tokio::test]
async fn a_rule_that_another_node_has_already_applied_holds_here() {
    let server = server(policy(vec![rule("cert:ann", "*", "")])).await;
    server.fake.refresh_brings_policy(policy(vec![rule("token:ci", "*", "")]));
    server.client().await.call(PUT, SECRET, b"").await.message();
}

/// A directory with a CA, a certificate for the nodes of `shop`, and one for the client `ann`.
struct Files {
    dir: TempDir,
    /// Of a port that requires TLS.
    required: Identity,
}

impl Files {
    fn new() -> Self {
        let (dir, required) = (tempfile::tempdir().unwrap(), Identity::default());
        let authority = Authority::open_or_create(dir.path(), "test").unwrap();
        authority.issue_node(dir.path(), "shop", &["127.0.0.1".into()]).unwrap();
        authority.issue_client(dir.path(), "ann").unwrap();
        required.set(Certificates::load(dir.path(), "shop").unwrap().into(), Mode::Required);
        Self { dir, required }
    }

    fn access(&self) -> Access {
        Access { tls: self.required.clone(), ..Access::default() }
    }

    /// A client over TLS, with the certificate `name`, if any.
    async fn client(&self, addr: SocketAddr, name: Option<&str>) -> Client {
        let file = |kind| name.map(|name| self.dir.path().join(format!("{name}.{kind}")));
        let ca = Some(self.dir.path().join("ca.crt"));
        let mut files = ClientTls { ca, cert: file("crt"), key: file("key") };
        let uri: Uri = format!("http://{addr}").parse().unwrap();
        Client::over(files.call(uri).await.unwrap()).await
    }
}

/// A client in plaintext.
async fn plaintext(addr: SocketAddr) -> Client {
    Client::over(TokioIo::new(TcpStream::connect(addr).await.unwrap())).await
}

#[tokio::test]
async fn a_certificate_names_the_caller_but_a_token_counts_more() {
    let files = Files::new();
    let fake = Fake::serving(&[&TEST]);
    fake.set_policy(policy(vec![]));
    let server = Server::with(fake, |options| options.port.tls = files.required.clone()).await;
    files.client(server.addr, None).await.call(PUT, &[], b"").await.message();
    let ann = files.client(server.addr, Some("ann")).await;
    ann.call(PUT, &[], b"").await.message();
    ann.call(PUT, SECRET, b"").await.message();
    let callers = server.fake.commands().into_iter().map(|command| command.caller);
    assert_eq!(callers.collect::<Vec<_>>(), ["", "cert:ann", "token:ci"]);
    let wrong = ann.call(PUT, &[("authorization", "Bearer wrong")], b"").await;
    assert_eq!(wrong.failure().0, Code::Unauthenticated);
}

#[tokio::test]
async fn plaintext_gets_an_explanation_if_tls_is_required() {
    let files = Files::new();
    let required = |options: &mut Options| {
        options.port.tls = files.required.clone();
        options.access.tls = files.required.clone();
    };
    let server = Server::with(Fake::serving(&[&TEST]), required).await;
    let client = server.client().await;
    for path in [PUT, HEALTH, "/test.v1.Test/Nothing"] {
        let answer = client.call(path, &[], b"").await;
        assert_eq!(answer.failure(), failure(Code::Unauthenticated, "TLS_REQUIRED"), "{path}");
        assert!(answer.status().message().contains("https://HOST:PORT"));
    }
    assert!(server.fake.commands().is_empty());
    files.client(server.addr, None).await.call(PUT, &[], b"").await.message();
}

/// A port for peers without the peer service: a call to it that is admitted is not found.
pub(super) async fn peers_port(policy: Policy, access: Access) -> (SocketAddr, Fake) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let (fake, port) = (Fake::serving(&[]), Port { tls: access.tls.clone(), ..peer_port() });
    fake.set_policy(policy);
    let service = AdminApi::new(fake.clone(), access);
    tokio::spawn(transport::serve(listener, port, service, std::future::pending()));
    (addr, fake)
}

#[tokio::test]
async fn only_nodes_are_peers_if_tls_is_required() {
    let files = Files::new();
    let (addr, _) = peers_port(Policy::default(), files.access()).await;
    let (not_allowed, not_found) = (
        failure(Code::PermissionDenied, "NOT_ALLOWED"),
        failure(Code::Unimplemented, "UNKNOWN_METHOD"),
    );
    for (client, identified) in [
        (plaintext(addr).await, failure(Code::Unauthenticated, "TLS_REQUIRED")),
        (files.client(addr, None).await, not_allowed.clone()),
        (files.client(addr, Some("ann")).await, not_allowed),
        (files.client(addr, Some("tls")).await, not_found),
    ] {
        assert_eq!(client.call(IDENTIFY, &[], b"").await.failure(), identified);
    }
    let (addr, _) = peers_port(Policy::default(), Access::default()).await;
    let identified = plaintext(addr).await.call(IDENTIFY, &[], b"").await;
    assert_eq!(identified.failure().0, Code::Unimplemented);
}

#[tokio::test]
async fn operators_at_the_port_for_peers_need_a_rule_or_the_certificate_of_a_node() {
    let files = Files::new();
    let rules = |operate| vec![rule("cert:ann", "", operate)];
    for (rules, ann) in [
        (vec![], Code::PermissionDenied),
        (rules("modules"), Code::Ok),
        (rules("members"), Code::PermissionDenied),
    ] {
        let policy = Policy { tokens: Vec::new(), rules, ..Default::default() };
        let (addr, _) = peers_port(policy, files.access()).await;
        for (name, code) in
            [(None, Code::PermissionDenied), (Some("ann"), ann), (Some("tls"), Code::Ok)]
        {
            let client = files.client(addr, name).await;
            assert_eq!(client.call(RETRY, &[], b"").await.code(), code, "{name:?}");
            client.call(STATUS, &[], b"").await.message();
        }
    }
}

#[tokio::test]
async fn the_details_of_a_trial_need_the_right_to_take_a_backup() {
    const TRIAL: &str = "/balsa.admin.v1.Operator/ModuleTrial";
    let call = async |right| {
        let rules = vec![rule("token:ci", "", right)];
        let (addr, _fake) = peers_port(policy(rules), Access::default()).await;
        plaintext(addr).await.call(TRIAL, SECRET, b"").await
    };
    let report = async |right| ModuleTrialResponse::decode(call(right).await.message()).unwrap();

    assert_eq!(call("members").await.code(), Code::PermissionDenied);
    assert_eq!(report("backup").await.details[0].message, "secret");

    let withheld = report("modules").await;
    assert_eq!(withheld.details, []);
    assert!(withheld.details_missing.contains("\"backup\""), "{withheld:?}");
}

#[tokio::test]
async fn a_trial_shows_the_value_of_a_setting_only_to_those_who_see_it_in_the_history() {
    const TRIAL: &str = "/balsa.admin.v1.Operator/ModuleTrial";
    let with_rules = policy(vec![rule("token:ci", "", "modules")]);
    for (policy, token, is_shown) in
        [(Policy::default(), NO_TOKEN, false), (with_rules, SECRET, true)]
    {
        let (addr, _fake) = peers_port(policy, Access::default()).await;
        let answer = plaintext(addr).await.call(TRIAL, token, b"").await;
        let report = ModuleTrialResponse::decode(answer.message()).unwrap();
        assert_eq!(format!("{report:?}").contains("hunter2"), is_shown, "{report:?}");
    }
}

#[tokio::test]
async fn each_method_for_operators_needs_one_right() {
    let rights = [
        ("backup", &["Audit", "Backup", "FollowLog", "Logs", "Rows"][..]),
        ("modules", &["ModuleCheck", "ModuleDrop", "ModulePush", "ModuleRetry"]),
        ("members", &["ChangeMember"]),
        ("effects", &["ChangeEffects", "Effects"]),
        ("rows", &["EditRows"]),
    ];
    for (right, allowed) in rights {
        let rules = vec![rule("token:ci", "", right)];
        let (addr, fake) = peers_port(policy(rules), Access::default()).await;
        fake.open();
        let client = plaintext(addr).await;
        for method in rights.iter().flat_map(|(_, methods)| *methods) {
            let path = format!("/balsa.admin.v1.Operator/{method}");
            let is_refused = client.call(&path, SECRET, b"").await.code() == Code::PermissionDenied;
            assert_eq!(is_refused, !allowed.contains(method), "{method} with {right}");
        }
        let recovery = client.call("/balsa.admin.v1.Operator/Recover", SECRET, b"").await;
        assert_eq!(recovery.code(), Code::PermissionDenied, "only \"*\" may, not {right}");
    }
}

#[tokio::test]
async fn without_tls_anyone_may_operate_until_there_are_rules() {
    for (rules, code) in
        [(vec![], Code::Ok), (vec![rule("token:ci", "*", "")], Code::PermissionDenied)]
    {
        let (addr, _) = peers_port(policy(rules), Access::default()).await;
        assert_eq!(plaintext(addr).await.call(RETRY, &[], b"").await.code(), code);
    }
}

#[tokio::test]
async fn no_wildcard_call_rule_or_open_port_lets_anyone_edit_rows() {
    let path = "/balsa.admin.v1.Operator/EditRows";
    for rules in [
        vec![],
        vec![rule("*", "*", "*")],
        vec![rule("token:ci", "*", "*")],
        vec![rule("token:ci", &path[1..], "")],
        vec![rule("token:ci", "balsa.admin.v1.Operator/*", "")],
    ] {
        let clients = server(policy(rules.clone())).await;
        let (peers, _) = peers_port(policy(rules.clone()), Access::default()).await;
        for (client, refusal) in [
            (clients.client().await, failure(Code::Unimplemented, "UNKNOWN_METHOD")),
            (plaintext(peers).await, failure(Code::PermissionDenied, "NOT_ALLOWED")),
        ] {
            for metadata in [NO_TOKEN, SECRET] {
                assert_eq!(client.call(path, metadata, b"").await.failure(), refusal, "{rules:?}");
            }
        }
    }
}

#[tokio::test]
async fn an_audit_ends_when_the_right_to_it_is_gone() {
    let rules = |operate| policy(vec![rule("token:ci", "", operate)]);
    let (addr, fake) = peers_port(rules("backup"), Access::default()).await;
    let client = plaintext(addr).await;
    let audit = tokio::spawn(async move { client.call(AUDIT, SECRET, b"").await });
    fake.until_waiting(1).await;
    fake.set_policy(rules("modules"));
    fake.open();
    let answer = soon(audit).await.unwrap();
    assert!(!answer.body.is_empty(), "it has begun");
    assert_eq!(reason_of(&answer.status()).unwrap().0, "NOT_ALLOWED");
}

#[tokio::test]
async fn where_there_are_rules_only_known_callers_can_have_the_state_hashed() {
    let path = "/balsa.admin.v1.Admin/DeepCheck";
    for (rules, anonymous, known) in [
        (vec![], true, true),
        (vec![rule("token:ci", "test.v1.Test/Put", "")], false, true),
        (vec![rule("*", "queries", "")], false, false),
        (vec![rule("*", "*", "")], true, true),
    ] {
        let clients = server(policy(rules.clone())).await;
        let (peers, _) = peers_port(policy(rules.clone()), Access::default()).await;
        for client in [clients.client().await, plaintext(peers).await] {
            for (metadata, may) in [(NO_TOKEN, anonymous), (SECRET, known)] {
                let code = client.call(path, metadata, b"").await.code();
                assert_eq!(code != Code::PermissionDenied, may, "{rules:?} {metadata:?}");
            }
        }
    }
}

#[tokio::test]
async fn where_there_are_rules_only_those_who_may_change_modules_get_the_text_of_a_trap() {
    let for_all = || vec![rule("*", "*", ""), rule("token:ci", "", "modules")];
    for (rules, metadata, shown) in
        [(vec![], NO_TOKEN, true), (for_all(), NO_TOKEN, false), (for_all(), SECRET, true)]
    {
        let server = server(policy(rules)).await;
        for class in [TrapClass::Unreachable, TrapClass::OutOfFuel] {
            let limit = if class.is_limit() { "the limit is 7\n" } else { "" };
            let (outcome, trap_detail) = (Outcome::Trap(class), Some(format!("{limit}secret")));
            server.fake.answer(Ok(Executed { trap_detail, ..Executed::new(7, outcome) }));
            let status = server.client().await.call(PUT, metadata, b"").await.status();
            let detail = status.metadata().get_bin("balsa-trap-detail-bin");
            let detail = detail.map(|it| it.to_bytes().unwrap()).unwrap_or_default();
            assert_eq!(detail.ends_with(b"secret"), shown, "{class:?} {metadata:?}");
            assert!(
                status.message().ends_with(limit.trim()) && !status.message().contains("secret")
            );
        }
    }
}

#[tokio::test]
async fn the_history_names_the_caller_before_what_it_says() {
    let (addr, fake) = peers_port(policy(vec![rule("*", "", "modules")]), Access::default()).await;
    let wasm = balsa_engine::testing::tape("Tape", "").into();
    let push = ModulePushRequest { pushed_by: "ann\n".into(), wasm, ..Default::default() };
    fake.open();
    for metadata in [SECRET, NO_TOKEN] {
        let path = "/balsa.admin.v1.Operator/ModulePush";
        plaintext(addr).await.call(path, metadata, &push.encode_to_vec()).await;
    }
    let named: Vec<_> = fake.pushes().into_iter().map(|push| push.pushed_by).collect();
    assert_eq!(named, [r#"token:ci (says "ann\n")"#, r#"an anonymous caller (says "ann\n")"#]);
}
