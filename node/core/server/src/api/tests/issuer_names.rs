//! The names of issuers, from `balsa.toml` to the callers that modules get.

use std::fs;

use balsa_engine::policy::Policy;
use serde_json::json;
use tonic::Status;

use super::Server;
use super::fake::{Fake, PUT, TEST};
use super::issuers::{claims, jwt, key_set};
use crate::api::auth::issuers::{Issuers, SavedKeys};
use crate::config::Source;

/// Sets an `[[issuer]]` for each URL and name, which may be empty. Returns the policy of a file
/// with those and the `rules`.
pub(super) fn configure(issuers: &Issuers, all: &[(&str, &str)], rules: &str) -> Policy {
    let keys = tempfile::NamedTempFile::new().unwrap();
    fs::write(&keys, key_set().to_string()).unwrap();
    let section = |(url, name): &(&str, &str)| {
        let name = if name.is_empty() { String::new() } else { format!("name = {name:?}\n") };
        format!("[[issuer]]\n{name}url = {url:?}\naudience = 'balsa'\njwks = {:?}\n", keys.path())
    };
    let text = all.iter().map(section).collect::<String>() + rules;
    let config = Source::default().parse(&text).unwrap();
    assert_eq!(issuers.set(&config.issuers, &SavedKeys::new()), [""; 0]);
    config.policy
}

async fn server(all: &[(&str, &str)], rules: &str) -> (Server, Issuers) {
    let (issuers, fake) = (Issuers::default(), Fake::serving(&[&TEST]));
    fake.set_policy(configure(&issuers, all, rules).pb().clone());
    (Server::with(fake, |options| options.access.issuers = issuers.clone()).await, issuers)
}

/// The caller of a command with a token for this subject.
async fn caller(server: &Server, url: &str, subject: &str) -> Result<String, Status> {
    let mut claims = claims();
    (claims["iss"], claims["sub"]) = (url.into(), subject.into());
    let token = format!("Bearer {}", jwt(&json!({"alg": "EdDSA"}), &claims));
    let answer = server.client().await.call(PUT, &[("authorization", token.as_str())], b"").await;
    match answer.code() {
        tonic::Code::Ok => Ok(server.fake.commands().pop().unwrap().caller),
        _ => Err(answer.status().clone()),
    }
}

#[tokio::test]
async fn no_subject_of_another_issuer_has_the_name_of_a_named_issuers_caller() {
    let (server, _) = server(&[("a", ""), ("a", "staff"), ("b", "token"), ("c", "")], "").await;
    for (url, subject, name) in [
        ("a", "42", "jwt://staff/42"),
        ("b", "42", "jwt://token/42"),
        ("b", "//staff/42", "jwt://token///staff/42"),
        ("c", "42", "jwt:42"),
        ("c", "staff:42", "jwt:staff:42"),
        ("c", "//other/42", "jwt://other/42"),
    ] {
        assert_eq!(caller(&server, url, subject).await.unwrap(), name);
    }
    let refused = caller(&server, "c", "//staff/42").await.unwrap_err();
    assert!(refused.message().contains("its subject begins with //staff/"), "{refused:?}");
}

#[tokio::test]
async fn subjects_ignore_the_name_of_their_issuer_and_who_takes_the_whole_name() {
    let rules = "[[allow]]\nissuer = 'a'\nsubjects = ['ann', 'shop:*']\ncall = ['*']\n\
                 [[allow]]\nwho = ['jwt://staff/bob', 'jwt:eve']\ncall = ['*']\n";
    let (server, _) = server(&[("a", "staff"), ("b", "")], rules).await;
    let subjects = ["ann", "anna", "shop:cart", "bob", "eve"];
    for (url, admitted) in [("a", &["ann", "shop:cart", "bob"][..]), ("b", &["eve"])] {
        for subject in subjects {
            let answer = caller(&server, url, subject).await;
            assert_eq!(answer.is_ok(), admitted.contains(&subject), "{url} {subject}: {answer:?}");
        }
    }
}

#[tokio::test]
async fn a_name_that_reaches_a_node_before_its_rules_admits_nobody_new() {
    let rules = "[[allow]]\nissuer = 'a'\nsubjects = ['admin*']\ncall = ['*']\n";
    let (server, issuers) = server(&[("a", "")], rules).await;
    configure(&issuers, &[("a", "admins")], rules);
    let refused = caller(&server, "a", "eve").await.unwrap_err();
    assert!(refused.message().starts_with("jwt://admins/eve may not call"), "{refused:?}");
}
