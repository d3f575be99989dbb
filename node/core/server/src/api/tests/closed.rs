//! What a closed cluster admits, and whom an open one would lose.

use std::fs;

use balsa_engine::policy::Policy;
use balsa_protocol::command as pb;
use http::HeaderMap;
use serde_json::json;
use tonic::Code;

use super::access::rule;
use super::fake::{Fake, PUT, TEST};
use super::issuers::{claims, jwt, key_set};
use super::{Access, Server, reason_of};
use crate::api::auth::issuers::{Issuers, SavedKeys};
use crate::config::Issuer;
use crate::transport::Usage;

const KUBERNETES: &str = "https://kubernetes.test";

/// The issuer of a node in the namespace `shop`.
fn accounts() -> Issuers {
    let keys = tempfile::NamedTempFile::new().unwrap();
    fs::write(&keys, key_set().to_string()).unwrap();
    let issuer = Issuer {
        url: KUBERNETES.into(),
        audience: vec!["balsa".into()],
        jwks: Some(keys.path().into()),
        namespace: Some("shop".into()),
        ..Issuer::default()
    };
    let issuers = Issuers::default();
    assert_eq!(issuers.set(&[issuer], &SavedKeys::new()), [""; 0]);
    issuers
}

fn bearer(namespace: &str, audience: &str) -> String {
    let mut claims = claims();
    claims["iss"] = KUBERNETES.into();
    claims["sub"] = format!("system:serviceaccount:{namespace}:cart").into();
    claims["aud"] = audience.into();
    format!("Bearer {}", jwt(&json!({"alg": "EdDSA"}), &claims))
}

async fn server(policy: pb::Policy) -> (Server, Access) {
    let access = Access { issuers: accounts(), ..Access::default() };
    let fake = Fake::serving(&[&TEST]);
    fake.set_policy(policy);
    (Server::with(fake, |options| options.access = access.clone()).await, access)
}

fn closed(rules: Vec<pb::Rule>) -> pb::Policy {
    pb::Policy { closed: true, rules, ..pb::Policy::default() }
}

#[tokio::test]
async fn only_accounts_of_the_own_namespace_need_no_rule() {
    let (server, _) = server(closed(Vec::new())).await;
    let client = server.client().await;
    let put = async |token: String| client.call(PUT, &[("authorization", &token)], b"").await;

    assert_eq!(client.call(PUT, &[], b"").await.code(), Code::PermissionDenied);
    assert_eq!(put(bearer("shop", "api")).await.code(), Code::Unauthenticated);
    for other in ["shop-test", "default"] {
        assert_eq!(put(bearer(other, "balsa")).await.code(), Code::PermissionDenied, "{other}");
    }
    assert_eq!(put(bearer("shop", "balsa")).await.code(), Code::Ok);

    server.fake.set_policy(closed(vec![rule("serviceaccount:default/cart", "*", "")]));
    for namespace in ["default", "shop"] {
        assert_eq!(put(bearer(namespace, "balsa")).await.code(), Code::Ok, "{namespace}");
    }
    let callers = Vec::from_iter(server.fake.commands().into_iter().map(|it| it.caller));
    let own = "serviceaccount:cart";
    assert_eq!(callers, [own, "serviceaccount:default/cart", own]);
}

#[tokio::test]
async fn an_open_cluster_ignores_accounts_and_notes_who_would_lose_access() {
    let (server, access) = server(pb::Policy::default()).await;
    let insider = bearer("shop", "balsa");
    server.client().await.call(PUT, &[("authorization", &insider)], b"").await.message();
    assert_eq!(server.fake.commands()[0].caller, "");
    assert_eq!(access.outsiders.list(), [""; 0]);

    server.neighbour().await.call(PUT, &[], b"").await.message();
    server.client().await.call(PUT, &[("authorization", "Bearer other")], b"").await.message();
    let expected = [
        "127.0.0.1 calls modules with a token that is unknown, or sent without TLS",
        "127.0.0.2 calls modules without a credential",
    ];
    assert_eq!(access.outsiders.list(), expected);
}

#[tokio::test]
async fn a_token_from_another_machine_needs_tls_in_a_closed_cluster() {
    let access = Access { issuers: accounts(), ..Access::default() };
    let dir = tempfile::tempdir().unwrap();
    let authority = balsa_tls::create::Authority::open_or_create(dir.path(), "ca").unwrap();
    authority.issue_node(dir.path(), "balsa", &[]).unwrap();
    let certificates = balsa_tls::Certificates::load(dir.path(), "balsa").unwrap();
    access.tls.set(certificates.into(), balsa_tls::Mode::Optional);

    let token = bearer("shop", "balsa").parse().unwrap();
    let headers = HeaderMap::from_iter([(http::header::AUTHORIZATION, token)]);
    let (remote, policy) = (Usage::for_test(), Policy::from(closed(Vec::new())));
    let refusal = access.identify(&headers, &remote, &policy).unwrap_err();
    assert_eq!(reason_of(&refusal).unwrap().0, "TLS_REQUIRED");
    assert!(access.identify(&HeaderMap::new(), &remote, &policy).is_ok(), "for public methods");

    let open = pb::Policy { rules: vec![rule("*", "*", "")], ..pb::Policy::default() };
    assert!(access.identify(&headers, &remote, &open.into()).is_ok());
}
