//! Access control: tokens, JWTs, certificates, and rules that change under load.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use balsa_client::{Client, ClientTls, Error, Read};
use balsa_engine::clock::wall_clock_ms;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use prost::Message;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use tonic::Code;

use crate::access::listeners::{LIST, STATUS, answer};
use crate::access::tls::tls;
use crate::calls::languages::clients_use_tls_and_a_token;
use crate::fixtures::hostile::{ADD, STREAM, StreamRequest, TOTAL, number};
use crate::fixtures::load::{Load, pause};
use crate::fixtures::operator::audit;
use crate::harness::volume::Volume;
use crate::harness::{Access, Ca, Cluster, Setup, balsa, program, run, until};

const VALUE_BYTES: usize = 100;

/// A new token: the file for its client, and the lines for `balsa.toml`.
pub(crate) async fn token(cluster: &Cluster, name: &str) -> (PathBuf, String) {
    let made = balsa(cluster.dir(), &["token", "new", name]).await;
    assert_eq!(made.code, 0, "{made:?}");
    let file = cluster.dir().join(format!("{name}.token"));
    fs::write(&file, made.out).unwrap();
    (file, made.err)
}

/// `[[allow]]`
pub(crate) fn allow(who: &[&str], call: &str) -> String {
    format!("[[allow]]\nwho = {who:?}\ncall = [{call:?}]\n")
}

/// Returns once all nodes have rules that do not let everyone call this method.
async fn rules_apply(cluster: &Cluster, method: &str) {
    for node in &cluster.nodes {
        until(&format!("{} has rules", node.name), async || {
            let refused =
                node.client().query(method, Vec::new(), Read::Linearizable).await.err()?;
            (reason(&refused) == "NOT_ALLOWED").then_some(())
        })
        .await;
    }
}

/// The reason for which the cluster finally refused a call.
#[track_caller]
fn reason(error: &Error) -> &str {
    match error {
        Error::Refused(refusal) => refusal.reason.as_deref().unwrap_or_default(),
        other => panic!("{other:?}"),
    }
}

fn setup(security: &str) -> Setup<'_> {
    // For the stream of a guest.
    let limits = "query_fuel = 2000000000";
    Setup { hostile: true, limits, security, ..Setup::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revocation_ends_the_calls_of_one_caller_at_one_index() {
    let mut cluster = Cluster::stopped(setup("")).await;
    let (member, lines) = token(&cluster, "member").await;
    let (guest, more_lines) = token(&cluster, "guest").await;
    let rules = |who: &[&str]| format!("{lines}{more_lines}{}", allow(who, "hostile.v1.Hostile/*"));
    let (both, one) = (rules(&["token:member", "token:guest"]), rules(&["token:member"]));
    cluster.configure(setup(&both));
    // Only these logs have targets.
    let json = ("BALSA_LOG__FORMAT", "json".to_owned());
    cluster.nodes.iter_mut().for_each(|node| node.environment.push(json.clone()));
    cluster.start_all();
    cluster.ready().await;
    rules_apply(&cluster, TOTAL).await;
    for path in [STATUS, "/grpc.health.v1.Health/Check"] {
        let (code, why) = answer(cluster.nodes[0].uri(), path).await;
        assert_eq!(code, Code::Ok, "{path} needs no rule: {why}");
    }
    cluster.connect_with(&Access { token: Some(member), tls: None });
    let load = Load::patient(&cluster, 4, VALUE_BYTES).with_readers(&cluster);

    // The guest's calls go through a follower, which learns of the new rules later than the leader.
    let follower = &cluster.nodes[cluster.follower().await];
    let guest = follower.client_with(&Access { token: Some(guest), tls: None });
    let revocation = async {
        load.goes_on(100).await;
        cluster.configure(setup(&one));
    };
    let (indexes, (), ()) =
        tokio::join!(add_until_refused(&guest), read_until_refused(&guest), revocation);
    load.goes_on(100).await;

    let revoked = until("the new rules are in the log", async || {
        let mut entries = audit(follower).await.into_iter();
        entries.by_ref().find(|entry| entry.kind == "set_policy")?;
        entries.find(|entry| entry.kind == "set_policy").map(|entry| entry.index)
    })
    .await;
    assert!(indexes.len() > 10 && indexes.iter().all(|index| *index < revoked), "{indexes:?}");
    let log = follower.log();
    for what in ["call refused", "operator's call"] {
        let is_audited = |line: &str| line.contains(r#""balsa::audit""#) && line.contains(what);
        assert!(log.lines().any(is_audited), "{what:?} is in the log of {}", follower.name);
    }
    let mut tally = load.stop().await;
    assert_eq!((tally.refused, tally.unknown), (0, 0), "calls of the other caller");
    // What was refused is not in the total.
    tally.added += indexes.len() as u64;
    tally.assert_kept(&cluster, VALUE_BYTES).await;
    cluster.assert_same_state().await;
}

/// The indexes of the Adds until one is refused.
async fn add_until_refused(client: &Client) -> Vec<u64> {
    let mut indexes = Vec::new();
    loop {
        match client.command(ADD, number(1)).await {
            Ok(reply) => indexes.push(reply.index.unwrap()),
            Err(error) => {
                assert_eq!(reason(&error), "NOT_ALLOWED");
                return indexes;
            }
        }
        pause().await;
    }
}

/// Reads a stream until it is refused.
async fn read_until_refused(client: &Client) {
    let request = StreamRequest { count: 100, bytes: 1_000_000, ending: 0 }.encode_to_vec();
    let mut stream = client.query_stream(STREAM, request, Read::Linearizable).await.unwrap();
    loop {
        match stream.next().await {
            Ok(message) => assert!(message.is_some(), "it ended without an error"),
            Err(error) => return assert_eq!(reason(&error), "NOT_ALLOWED"),
        }
        // This limits the rate, so that the stream lasts longer than the revocation takes.
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_is_known_by_its_certificate_or_its_token() {
    let one = Setup { replicas: 1, ..Setup::default() };
    let mut cluster = Cluster::stopped(one).await;
    let ca = Ca::create(cluster.dir(), "ca");
    ca.renew(&Volume::new(cluster.dir().join("tls")), &[&ca]);
    let issuer = Issuer::create(cluster.dir().to_owned());
    let (token, lines) = token(&cluster, "ci").await;
    let security = [
        tls("required"),
        "[[issuer]]\nurl = \"https://issuer\"\naudience = \"balsa\"\njwks = \"jwks.json\"\n".into(),
        lines,
        allow(&["cert:alice"], "queries"),
        allow(&["token:ci", "jwt:checkout"], "kvstore.v1.KvStore/*"),
    ]
    .concat();
    cluster.configure(Setup { security: &security, ..one });
    cluster.start_all();
    cluster.connect_with(&Access { tls: Some(ca.anonymous()), token: None });
    cluster.ready().await;
    rules_apply(&cluster, LIST).await;

    let now = wall_clock_ms() / 1000;
    let jwt = issuer.token("balsa", now + 3600);
    let expired = issuer.token("balsa", now - 3600);
    let foreign = issuer.token("another", now + 3600);
    let alice = ca.client("alice");
    for (tls, token, put, list) in [
        (ca.anonymous(), None, "an anonymous caller may not call", "may not call"),
        (alice.clone(), None, "cert:alice may not call kvstore.v1.KvStore/Put", ""),
        (ca.anonymous(), Some(token), "", ""),
        (ca.anonymous(), Some(jwt), "", ""),
        // A certificate does not help if the token is wrong.
        (alice.clone(), Some(expired), "it has expired", "it has expired"),
        (alice, Some(foreign), "its audience is not", "its audience is not"),
    ] {
        cluster.connect_with(&Access { tls: Some(tls), token });
        for (arguments, error) in [(&["put", "fruit", "apple"][..], put), (&["list"][..], list)] {
            let ran = cluster.balsa(arguments).await;
            assert!((ran.code == 0) == error.is_empty() && ran.err.contains(error), "{ran:?}");
        }
    }
    clients_use_tls_and_a_token(&cluster, &ca).await;

    // Variables name the same files. The token takes precedence over the certificate.
    let ClientTls { ca, cert, key } = ca.client("alice");
    let token = Some(cluster.dir().join("ci.token"));
    let mut put = program();
    put.args(["put", "fruit", "pear", "--endpoints", &cluster.endpoints()]);
    for (name, file) in [("CA", ca), ("CERT", cert), ("KEY", key), ("TOKEN_FILE", token)] {
        put.env(format!("BALSA_{name}"), file.unwrap());
    }
    run(put).await.ends(0);
}

/// Signs JWTs, and keeps its files in this directory.
struct Issuer(PathBuf, Ed25519KeyPair);

impl Issuer {
    /// Writes the public key to `jwks.json`.
    fn create(dir: PathBuf) -> Self {
        let issuer = Self(dir, Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap());
        let x = URL_SAFE_NO_PAD.encode(issuer.1.public_key());
        let keys = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "kid": "1", "x": x }] });
        issuer.write("jwks.json", &keys.to_string());
        issuer
    }

    /// The file with a token of `checkout`.
    fn token(&self, audience: &str, expires_s: u64) -> PathBuf {
        let part = |json: Value| URL_SAFE_NO_PAD.encode(json.to_string());
        let header = part(json!({ "alg": "EdDSA", "kid": "1" }));
        let (url, subject) = ("https://issuer", "checkout");
        let claims = part(json!({ "iss": url, "sub": subject, "aud": audience, "exp": expires_s }));
        let signed = format!("{header}.{claims}");
        let signature = URL_SAFE_NO_PAD.encode(self.1.sign(signed.as_bytes()));
        self.write(&format!("{audience}-{expires_s}.jwt"), &format!("{signed}.{signature}"))
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.0.join(name);
        fs::write(&path, text).unwrap();
        path
    }
}
