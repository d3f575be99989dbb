//! Streams and sessions end when their credential is not valid any more.

use std::fs;

use balsa_client::RawCodec;
use balsa_protocol::admin::admin_client::AdminClient;
use balsa_protocol::admin::operator_client::OperatorClient;
use balsa_protocol::admin::{ConsoleSessionRequest, ConsoleTokenRequest, RowsRequest};
use balsa_protocol::command::{People, Policy, Token};
use balsa_tls::create::Authority;
use balsa_tls::{Certificates, ClientTls, Identity, Mode};
use bytes::Bytes;
use http::uri::PathAndQuery;
use serde_json::json;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, Streaming};

use super::access::{peers_port, rule};
use super::fake::{Fake, LOAD, MANY, PUT, STREAM, TALK, TEST, WATCH};
use super::issuer_names::configure;
use super::issuers::{claims, issuers, jwt, now_s};
use super::{Options, Server, soon};
use crate::api::auth::issuers::SavedKeys;

/// All callers may do everything, and these are the tokens of `token:ci`.
fn policy(tokens: &[&str]) -> Policy {
    let hash = |token: &str| blake3::hash(token.as_bytes()).as_bytes().to_vec().into();
    let tokens = tokens.iter().map(|token| Token { name: "ci".into(), hash: hash(token) });
    Policy { tokens: tokens.collect(), rules: vec![rule("*", "*", "*")], ..Default::default() }
}

async fn server(change: impl FnOnce(&mut Options)) -> Server {
    let fake = Fake::serving(&[&TEST, &STREAM, &MANY]);
    fake.set_policy(policy(&["old", "new"]));
    Server::with(fake, change).await
}

fn with<T>(token: Option<&str>, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(token) = token {
        request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    }
    request
}

/// A stream of each kind, which has had a message.
struct Streams {
    requests: Vec<mpsc::Sender<Bytes>>,
    responses: Vec<Streaming<Bytes>>,
    _senders: Vec<std::sync::Arc<balsa_replica::stream::Sender>>,
}

impl Streams {
    async fn open(server: &Server, channel: &Channel, token: Option<&str>) -> Self {
        let mut all = Self { requests: Vec::new(), responses: Vec::new(), _senders: Vec::new() };
        for path in [LOAD, TALK, WATCH] {
            let (sender, requests) = mpsc::channel(1);
            sender.send(Bytes::from("first")).await.unwrap();
            all.requests.extend(Some(sender).filter(|_| path != WATCH));
            let mut grpc = Grpc::new(channel.clone());
            grpc.ready().await.unwrap();
            let request = with(token, ReceiverStream::new(requests));
            let opened = grpc.streaming(request, PathAndQuery::from_static(path), RawCodec);
            let answer = async {
                if path != LOAD {
                    let sender = server.fake.next_stream().await;
                    sender.send("first".into(), std::time::Instant::now()).unwrap();
                    all._senders.push(sender);
                }
            };
            let mut responses =
                soon(async { tokio::join!(opened, answer).0 }).await.unwrap().into_inner();
            assert_eq!(soon(responses.message()).await.unwrap().unwrap(), "first");
            all.responses.push(responses);
        }
        all
    }

    /// Sends another request on each stream that takes some.
    async fn send(&self) {
        for sender in &self.requests {
            let _ = sender.send("more".into()).await;
        }
    }

    /// All end like this, without another message.
    async fn end(self, code: Code, why: &str) {
        for mut responses in self.responses {
            let status = soon(responses.message()).await.unwrap_err();
            assert!(status.code() == code && status.message().contains(why), "{status:?}");
        }
    }
}

#[tokio::test]
async fn streams_end_with_their_token_while_another_one_has_its_name() {
    let server = server(|_| {}).await;
    let channel = server.channel().await;
    let old = Streams::open(&server, &channel, Some("old")).await;
    let mut new = Streams::open(&server, &channel, Some("new")).await;
    server.fake.set_policy(policy(&["new"]));
    old.send().await;
    old.end(Code::Unauthenticated, "was removed from balsa.toml").await;
    assert_eq!(server.fake.commands().len(), 2, "only the first ones");
    new.send().await;
    assert_eq!(soon(new.responses[0].message()).await.unwrap().unwrap(), "more");
    assert!(server.fake.commands().iter().all(|command| command.caller == "token:ci"));
}

#[tokio::test]
async fn quiet_streams_end_when_their_jwt_expires_or_its_issuer_is_removed() {
    let issuers = issuers();
    let server = server(|options| options.access.issuers = issuers.clone()).await;
    let channel = server.channel().await;
    let header = json!({"alg": "EdDSA"});
    let lasting = Streams::open(&server, &channel, Some(&jwt(&header, &claims()))).await;
    let mut brief = claims();
    // Within the leeway for clocks.
    brief["exp"] = json!(now_s() - 55);
    let brief = Streams::open(&server, &channel, Some(&jwt(&header, &brief))).await;
    brief.end(Code::Unauthenticated, "it has expired").await;
    issuers.set(&[], &SavedKeys::new());
    lasting.end(Code::Unauthenticated, "is not an [[issuer]]").await;
}

#[tokio::test]
async fn streams_are_renewed_when_their_issuer_gets_a_name() {
    let (issuers, claims) = (issuers(), claims());
    let server = server(|options| options.access.issuers = issuers.clone()).await;
    let token = jwt(&json!({"alg": "EdDSA"}), &claims);
    let streams = Streams::open(&server, &server.channel().await, Some(&token)).await;
    configure(&issuers, &[(claims["iss"].as_str().unwrap(), "staff")], "");
    streams.end(Code::Unavailable, "has another `name` now").await;
}

#[tokio::test]
async fn streams_are_renewed_when_the_rules_name_another_claim_of_their_jwt() {
    let server = server(|options| options.access.issuers = issuers()).await;
    let mut claims = claims();
    claims["groups"] = json!(["staff"]);
    let token = jwt(&json!({"alg": "EdDSA"}), &claims);
    let streams = Streams::open(&server, &server.channel().await, Some(&token)).await;
    let mut for_staff = rule("*", "*", "*");
    for_staff.people = Some(People {
        issuer: claims["iss"].as_str().unwrap().into(),
        claim: "groups".into(),
        values: vec!["staff".into()],
        ..People::default()
    });
    let mut policy = policy(&[]);
    policy.rules.push(for_staff);
    server.fake.set_policy(policy);
    streams.end(Code::Unavailable, "names other claims").await;
}

#[tokio::test]
async fn streams_end_when_their_ca_is_removed_and_not_when_another_one_is_added() {
    let [own, other] = [(); 2].map(|()| {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::open_or_create(dir.path(), "test").unwrap();
        authority.issue_node(dir.path(), "shop", &["127.0.0.1".into()]).unwrap();
        authority.issue_client(dir.path(), "ann").unwrap();
        dir
    });
    let [own_ca, other_ca] = [&own, &other].map(|dir| fs::read(dir.path().join("ca.crt")).unwrap());
    let tls = Identity::default();
    let trust = |cas: &[&[u8]]| {
        fs::write(own.path().join("ca.crt"), cas.concat()).unwrap();
        tls.set(Certificates::load(own.path(), "shop").unwrap().into(), Mode::Required);
    };
    trust(&[&own_ca, &other_ca]);
    let server = server(|it| (it.port.tls, it.access.tls) = (tls.clone(), tls.clone())).await;
    let open = async |dir: &tempfile::TempDir| {
        let [cert, key] = ["ann.crt", "ann.key"].map(|name| Some(dir.path().join(name)));
        let files = ClientTls { ca: Some(own.path().join("ca.crt")), cert, key };
        let endpoint = Endpoint::from_shared(format!("http://{}", server.addr)).unwrap();
        Streams::open(&server, &endpoint.connect_with_connector(files).await.unwrap(), None).await
    };
    let (mut stays, mut goes) = (open(&own).await, open(&other).await);
    trust(&[&other_ca, &own_ca]);
    goes.send().await;
    for responses in &mut goes.responses[..2] {
        assert_eq!(soon(responses.message()).await.unwrap().unwrap(), "more");
    }
    trust(&[&own_ca]);
    goes.send().await;
    goes.end(Code::Unavailable, "can be opened again").await;
    assert_eq!(server.fake.commands().len(), 3);
    stays.send().await;
    assert_eq!(soon(stays.responses[1].message()).await.unwrap().unwrap(), "more");
}

#[tokio::test]
async fn a_stream_in_plaintext_ends_when_tls_is_required() {
    let tls = Identity::default();
    let server = server(|options| options.access.tls = tls.clone()).await;
    let mut streams = Streams::open(&server, &server.channel().await, None).await;
    tls.set_without_certificates(Mode::Required);
    streams.send().await;
    streams.responses.truncate(2);
    streams.end(Code::Unauthenticated, "requires TLS").await;
    let refused = server.client().await.call(PUT, &[], b"").await;
    assert_eq!(refused.failure().1, "TLS_REQUIRED");
}

#[tokio::test]
async fn a_session_of_the_console_ends_with_the_token_that_began_it() {
    let access = crate::api::Access::default();
    let server = server(|options| options.access = access.clone()).await;
    let (addr, _) = peers_port(policy(&["old"]), access).await;
    let mut operator = OperatorClient::connect(format!("http://{addr}")).await.unwrap();
    let link = operator.console_token(with(Some("old"), ConsoleTokenRequest {})).await.unwrap();
    let request = ConsoleSessionRequest { token: link.into_inner().token };
    let begun = AdminClient::new(server.channel().await).console_session(request).await;
    let session = begun.unwrap().into_inner().session;
    let rows = async || -> Result<(), Status> {
        let request = with(Some(&session), RowsRequest::default());
        OperatorClient::new(server.channel().await).rows(request).await.map(drop)
    };
    rows().await.unwrap();
    server.fake.set_policy(policy(&["new"]));
    assert_eq!(rows().await.unwrap_err().code(), Code::Unauthenticated);
}
