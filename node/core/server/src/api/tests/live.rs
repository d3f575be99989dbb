//! What the node gets for live queries. The tests of clusters run them.

use balsa_protocol::LIVE_WATCH;
use balsa_protocol::live::{Query, WatchRequest};
use balsa_replica::service::{Backend, ServiceError, Watch};
use prost::Message;

use super::Server;
use super::fake::{Fake, GET, TEST};
use super::logins::DOOR;
use super::webhooks::DESK;

async fn watch(fake: &Fake, method: &str) -> Box<Watch> {
    let server = Server::start(fake.clone()).await;
    let queries = vec![Query { method: method.into(), ..Query::default() }];
    let request = WatchRequest { queries }.encode_to_vec();
    fake.answer(Err(ServiceError::NoLeader));
    let answer = server.client().await.call(LIVE_WATCH, &[("pass", "secret")], &request).await;
    assert_eq!(answer.failure().1, "NO_LEADER");
    fake.queries().pop().unwrap().watch.unwrap()
}

#[tokio::test]
async fn logins_and_webhooks_are_not_live_and_no_module_gets_a_token() {
    let fake = Fake::serving(&[&DOOR, &DESK, &TEST]);
    let watch = watch(&fake, "/door.Front/Enter").await;
    assert_eq!(watch.queries[0].0.metadata, "pass", "without its value");
    let refusal = |path| format!("{:?}", watch.updates.refusal(&fake.catalog(), path));
    let signed = DESK.methods().iter().find(|it| it.path.ends_with("/Get")).unwrap();
    assert!(refusal("/door.Front/Enter").contains("is a login"));
    assert!(refusal(&signed.path).contains("is for a webhook"));
    assert_eq!(refusal(GET), "None");
}

#[tokio::test]
async fn an_error_keeps_its_digest_in_any_order_of_its_details() {
    let watch = watch(&Fake::serving(&[&TEST]), GET).await;
    let digest = |error| watch.updates.of(GET, Err(error)).digest;
    let error = || ServiceError::NotLeader { leader: Some("other".into()) };
    assert!((0..20).all(|_| digest(error()) == digest(error())));
    assert_ne!(digest(error()), digest(ServiceError::NoLeader));
}
