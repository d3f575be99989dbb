//! Sessions of the console, and what only the console calls.

use std::time::Instant;

use balsa_protocol::admin::admin_client::AdminClient;
use balsa_protocol::admin::operator_client::OperatorClient;
use balsa_protocol::admin::{
    ConsoleSessionRequest, ConsoleTokenRequest, EndConsoleSessionRequest, MethodsRequest,
    ModuleRetryRequest, RowsRequest, StatusRequest,
};
use balsa_protocol::command::{Policy, Rule};
use balsa_tls::Identity;
use tonic::{Code, Request};

use super::super::Sessions;
use super::fake::{Fake, MANY, STREAM, TEST};
use super::{Access, AdminSocket, Server, reason_of};

fn sessions() -> Sessions {
    Sessions::new("balsa-0:6000".into(), Identity::default())
}

/// A server for clients with these sessions.
async fn server(sessions: &Sessions) -> Server {
    let sessions = sessions.clone();
    let fake = Fake::serving(&[&TEST, &STREAM, &MANY]);
    Server::with(fake, |options| options.access.sessions = sessions).await
}

/// Allows only these operations, and only to `cert:ann`.
fn policy(operate: &[&str]) -> Policy {
    let operate = operate.iter().map(|right| (*right).to_owned()).collect();
    let rule = Rule { who: vec!["cert:ann".into()], operate, ..Rule::default() };
    Policy { rules: vec![rule], ..Policy::default() }
}

fn with_session<T>(message: T, session: &str) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {session}").parse().unwrap());
    request
}

#[tokio::test]
async fn a_session_has_the_current_rights_of_its_operator_at_the_client_port() {
    let sessions = sessions();
    let server = server(&sessions).await;
    let channel = server.channel().await;
    let (mut admin, mut operator) =
        (AdminClient::new(channel.clone()), OperatorClient::new(channel));
    server.fake.set_policy(policy(&["backup"]));
    let token = sessions.token(&"cert:ann".into(), Instant::now());
    let request = || ConsoleSessionRequest { token: token.clone() };
    let begun = admin.console_session(request()).await.unwrap().into_inner();
    assert_eq!((&*begun.operator, &begun.operate[..]), ("cert:ann", &["backup".to_owned()][..]));
    let again = admin.console_session(request()).await.unwrap_err();
    assert_eq!(reason_of(&again).unwrap().0, "UNAUTHENTICATED");

    let rows = || RowsRequest { module: "test".into(), ..RowsRequest::default() };
    let page = operator.rows(with_session(rows(), &begun.session)).await.unwrap().into_inner();
    assert_eq!(page.rows[0].key, "test");
    let retry = with_session(ModuleRetryRequest::default(), &begun.session);
    assert_eq!(operator.module_retry(retry).await.unwrap_err().code(), Code::PermissionDenied);
    for unknown in [Request::new(rows()), with_session(rows(), &token)] {
        let refused = operator.rows(unknown).await.unwrap_err();
        assert_eq!(reason_of(&refused).unwrap().0, "UNKNOWN_METHOD");
    }
    let token = operator.console_token(with_session(ConsoleTokenRequest {}, &begun.session)).await;
    assert_eq!(reason_of(&token.unwrap_err()).unwrap().0, "UNKNOWN_METHOD", "it ends in an hour");
    server.fake.set_policy(policy(&[]));
    let revoked = operator.rows(with_session(rows(), &begun.session)).await.unwrap_err();
    assert_eq!(revoked.code(), Code::PermissionDenied);
}

#[tokio::test]
async fn an_ended_session_is_useless_also_for_its_open_streams() {
    let sessions = sessions();
    let server = server(&sessions).await;
    let token = sessions.token(&"operator".into(), Instant::now());
    let (session, in_stream) = sessions.begin(&token, Instant::now()).unwrap();
    let mut operator = OperatorClient::new(server.channel().await);
    let rows = || with_session(RowsRequest { module: "test".into(), ..<_>::default() }, &session);
    operator.rows(rows()).await.unwrap();
    let mut admin = AdminClient::new(server.channel().await);
    let status = admin.status(with_session(StatusRequest {}, &session)).await.unwrap();
    assert!(!status.metadata().contains_key("balsa-session"));

    let end = EndConsoleSessionRequest { session: session.clone() };
    admin.end_console_session(end).await.unwrap();
    let status = admin.status(with_session(StatusRequest {}, &session)).await.unwrap();
    assert_eq!(status.metadata().get("balsa-session").unwrap(), "none");
    let refused = operator.rows(rows()).await.unwrap_err();
    assert_eq!(reason_of(&refused).unwrap().0, "UNKNOWN_METHOD");
    let lapsed = Access::default().check_again(&in_stream, Default::default).unwrap_err();
    assert_eq!(lapsed.code(), Code::Unauthenticated);
}

#[tokio::test]
async fn a_token_of_the_socket_is_for_an_operator_with_all_rights() {
    let sessions = sessions();
    let access = Access { sessions: sessions.clone(), ..Access::default() };
    let socket = AdminSocket::open(Fake::serving(&[&TEST]), access);
    let mut operator = OperatorClient::new(socket.channel().await);
    let given = operator.console_token(ConsoleTokenRequest {}).await.unwrap().into_inner();
    assert_eq!((&*given.client_addr, given.tls), ("balsa-0:6000", false));
    let mut admin = AdminClient::new(server(&sessions).await.channel().await);
    let request = ConsoleSessionRequest { token: given.token };
    let begun = admin.console_session(request).await.unwrap().into_inner();
    assert_eq!((&*begun.operator, begun.operate.len()), ("operator", 5));
}

#[tokio::test]
async fn a_session_from_an_open_port_cannot_edit_rows() {
    let sessions = sessions();
    let server = server(&sessions).await;
    let mut operator = OperatorClient::new(server.channel().await);
    for (name, refusal) in [("", Some(Code::PermissionDenied)), ("operator", None)] {
        let token = sessions.token(&name.into(), Instant::now());
        let (session, _) = sessions.begin(&token, Instant::now()).unwrap();
        let edited = operator
            .edit_rows(with_session(balsa_protocol::admin::EditRowsRequest::default(), &session))
            .await;
        assert_eq!(edited.err().map(|status| status.code()), refusal, "{name:?}");
    }
}

#[tokio::test]
async fn methods_are_listed_with_examples() {
    let mut admin = AdminClient::new(server(&sessions()).await.channel().await);
    let methods = admin.methods(MethodsRequest {}).await.unwrap().into_inner().methods;
    let told = methods
        .iter()
        .map(|it| (&*it.name, &*it.module, [it.query, it.streaming, it.client_streaming]));
    let expected = [
        ("many.v1.Test/Load", "many", [false, false, true]),
        ("many.v1.Test/Talk", "many", [true, true, true]),
        ("stream.v1.Test/Watch", "stream", [true, true, false]),
        ("test.v1.Test/Put", "test", [false, false, false]),
        ("test.v1.Test/Get", "test", [true, false, false]),
    ];
    assert_eq!(told.collect::<Vec<_>>(), expected);
    assert!(methods.iter().all(|method| method.example == r#"{"text":""}"#));
}

#[tokio::test]
async fn with_rules_the_status_has_keys_only_for_those_who_may_read_rows() {
    let sessions = sessions();
    let server = server(&sessions).await;
    let admin = AdminClient::new(server.channel().await);
    let token = sessions.token(&"cert:ann".into(), Instant::now());
    let (session, _) = sessions.begin(&token, Instant::now()).unwrap();
    let detail = async |mut admin: AdminClient<_>, request: Request<StatusRequest>| {
        admin.status(request).await.unwrap().into_inner().tasks.remove(0).detail
    };
    let anonymous = || Request::new(StatusRequest {});
    assert_eq!(detail(admin.clone(), anonymous()).await, "a key");
    for (right, shown) in [("backup", "a key"), ("modules", "")] {
        server.fake.set_policy(policy(&[right]));
        assert_eq!(detail(admin.clone(), anonymous()).await, "");
        assert_eq!(detail(admin.clone(), with_session(StatusRequest {}, "other")).await, "");
        assert_eq!(detail(admin.clone(), with_session(StatusRequest {}, &session)).await, shown);
    }
    let socket = AdminSocket::open(server.fake.clone(), Access::default());
    assert_eq!(detail(AdminClient::new(socket.channel().await), anonymous()).await, "a key");
}
