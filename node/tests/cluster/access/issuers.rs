//! Users of identity providers: keys that rotate, outages, and rules for people.

use std::fs;
use std::time::Instant;

use balsa_client::Read;
use balsa_engine::testing::{Tape, Text};
use balsa_protocol::kvstore::PutRequest;
use prost::Message;
use serde_json::{Value, json};

use crate::access::listeners::LIST;
use crate::fixtures::provider::Provider;
use crate::harness::{Access, Ca, Cluster, File, Node, Setup, until};

fn one(security: &str) -> Setup<'_> {
    Setup { replicas: 1, security, ..Setup::default() }
}

async fn start(cluster: &mut Cluster, setup: Setup<'_>) {
    cluster.configure(setup);
    cluster.start_all();
    cluster.ready().await;
}

async fn list(node: &Node, user: &Access) -> Result<(), String> {
    let listed = node.client_with(user).query(LIST, Vec::new(), Read::Linearizable).await;
    listed.map(drop).map_err(|error| error.to_string())
}

async fn is_refused(node: &Node, user: &Access, why: &str) {
    until(why, async || list(node, user).await.err().filter(|error| error.contains(why))).await;
}

/// The problem that the status has about this provider.
async fn problem(node: &Node, provider: &Provider, why: &str) -> String {
    until(why, async || {
        let mut nodes = node.operators_status().await?.nodes.into_iter();
        let mut problems = nodes.find(|it| it.name == node.name)?.problems.into_iter();
        problems.find(|problem| problem.contains(&provider.url) && problem.contains(why))
    })
    .await
}

async fn is_failing(node: &Node, provider: &Provider, failing: u64) {
    let name = format!("balsa_issuer_failing{{issuer={:?}}}", provider.url);
    until(&name, async || node.metric(&name).await.filter(|it| *it == failing)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_key_works_at_once_and_tokens_cannot_make_a_node_ask_often_or_elsewhere() {
    let mut cluster = Cluster::stopped(one("")).await;
    let ca = Ca::create(cluster.dir(), "ca");
    // As in Kubernetes.
    let provider = Provider::start(cluster.dir(), Some(&ca)).await;
    fs::write(cluster.dir().join("bearer"), "first\n").unwrap();
    provider.state().bearer = Some("first".into());
    let lines = "discovery = true\nca = \"ca/ca.crt\"\nbearer_file = \"bearer\"";
    start(&mut cluster, one(&provider.for_all(lines))).await;
    let node = &cluster.nodes[0];
    until("it has the keys", async || {
        let expire = format!("balsa_issuer_keys_expire_seconds{{issuer={:?}}}", provider.url);
        node.metric(&expire).await.filter(|seconds| *seconds > 0)
    })
    .await;
    let old = provider.user(1);
    list(node, &old).await.unwrap();

    fs::write(cluster.dir().join("bearer"), "second").unwrap();
    provider.state().bearer = Some("second".into());
    provider.state().keys = vec![2];
    let (before, begun) = (provider.state().requests, Instant::now());
    list(node, &provider.user(2)).await.expect("the first call with a new key");
    assert!(list(node, &old).await.unwrap_err().contains("has no key"), "it is withdrawn");

    let elsewhere = Provider::start(cluster.dir(), None).await;
    for key in 10..40 {
        elsewhere.state().keys = vec![key];
        let url = format!("{}keys", elsewhere.url);
        let user = provider.sign(key, json!({"jku": url, "x5u": url}), Value::Null);
        assert!(list(node, &user).await.unwrap_err().contains("has no key"));
    }
    assert!(list(node, &elsewhere.user(39)).await.unwrap_err().contains("is not an [[issuer]]"));
    let allowed = 1 + begun.elapsed().as_secs() as usize / 10;
    assert!(provider.state().requests - before <= allowed);
    assert_eq!(elsewhere.state().requests, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_outlast_an_outage_and_a_restart_for_their_time() {
    let mut cluster = Cluster::stopped(one("")).await;
    let provider = Provider::start(cluster.dir(), None).await;
    let security = |more: &str| {
        provider.for_all(&format!("jwks_url = \"{}keys\"\nrefresh_ms = 1000\n{more}", provider.url))
    };
    provider.state().keys = vec![1, 2];
    start(&mut cluster, one(&security(""))).await;
    let [kept, withdrawn] = [1, 2].map(|key| provider.user(key));
    list(&cluster.nodes[0], &withdrawn).await.unwrap();
    provider.state().keys = vec![1];
    is_refused(&cluster.nodes[0], &withdrawn, "has no key").await;

    provider.state().fault = Some("503 Later".into());
    problem(&cluster.nodes[0], &provider, "the last ones are used for up to 24 h more").await;
    is_failing(&cluster.nodes[0], &provider, 1).await;
    cluster.nodes[0].kill().await;
    start(&mut cluster, one(&security(""))).await;
    let node = &cluster.nodes[0];
    list(node, &kept).await.unwrap();
    assert!(list(node, &withdrawn).await.is_err());

    cluster.configure(one(&security("keep_ms = 2000")));
    is_refused(node, &kept, "has no keys of its issuer").await;
    problem(node, &provider, "its tokens are refused").await;
    provider.state().fault = None;
    is_failing(node, &provider, 0).await;
    until("its tokens are accepted", async || list(node, &kept).await.ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_provider_that_cannot_be_trusted_has_its_reason_and_hinders_no_other() {
    let mut cluster = Cluster::stopped(one("")).await;
    let (dir, ca) = (cluster.dir().to_owned(), Ca::create(cluster.dir(), "ca"));
    let good = Provider::start(&dir, None).await;
    let mut bad = Vec::new();
    for (ca, why) in [
        (Some(&ca), "no trusted CA has issued its certificate"),
        (Some(&ca), "which is not a URL with https"),
        (None, "is for the issuer \"https://other\""),
        (None, "redirects are not followed"),
        (None, "needs a valid token in `bearer_file`"),
        (None, "has no key for RS256"),
    ] {
        bad.push((Provider::start(&dir, ca).await, why));
    }
    bad[1].0.state().document = vec![("jwks_uri", format!("{}keys", good.url))];
    bad[2].0.state().document = vec![("issuer", "https://other".into())];
    bad[3].0.state().fault = Some(format!("302 Found\r\nlocation: {}keys", good.url));
    bad[4].0.state().bearer = Some("secret".into());
    bad[5].0.state().keys.clear();
    // It accepts connections, and never answers.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = format!("http://{}", listener.local_addr().unwrap());
    let mut security =
        format!("[[issuer]]\nurl = {silent:?}\naudience = \"a\"\ndiscovery = true\n");
    for (at, provider) in bad.iter().map(|(provider, _)| provider).chain([&good]).enumerate() {
        let ca = if at == 1 { "ca = \"ca/ca.crt\"" } else { "" };
        security += &provider.for_all(&format!("name = 'p{at}'\ndiscovery = true\n{ca}"));
    }
    start(&mut cluster, one(&security)).await;
    let node = &cluster.nodes[0];
    list(node, &good.user(1)).await.unwrap();
    for (provider, why) in &bad {
        problem(node, provider, why).await;
        is_refused(node, &provider.user(1), "has no keys of its issuer").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_and_modules_see_the_claims_that_the_receiving_node_has_verified() {
    let wasm = Tape { now: "claims", ..Tape::default() }.wasm();
    let files = [File { name: "tape", wasm: &wasm, allow_breaking: false }];
    let setup = Setup { modules: Some(&files), ..Setup::default() };
    let mut cluster = Cluster::stopped(setup).await;
    let provider = Provider::start(cluster.dir(), None).await;
    let other = Provider::start(cluster.dir(), None).await;
    let rule =
        |who: &str| format!("[[allow]]\nissuer = {:?}\n{who}\ncall = [\"*\"]\n", provider.url);
    let rules = rule("subjects = [\"shop:*\"]") + &rule("claim = \"r.g\"\nvalues = [\"it\"]");
    let rules = rules + "[[allow]]\nwho = [\"*\"]\noperate = [\"members\"]\n";
    let issuers = provider.issuer("discovery = true\nclaims = [\"n\"]")
        + &other.issuer("name = 'other'\ndiscovery = true");
    // Only the first node knows the issuers.
    cluster.give_all(Setup { security: &rules, ..setup });
    cluster.give(&cluster.nodes[0], Setup { security: &(issuers + &rules), ..setup });
    cluster.start_all();
    cluster.ready().await;
    cluster.lead(1).await;

    let told = async |provider: &Provider, claims: Value| {
        let client = cluster.nodes[0].client_with(&provider.sign(1, Value::Null, claims));
        let reply =
            client.command("/tape.v1.Tape/Now", Vec::new()).await.map_err(|it| it.to_string())?;
        Ok::<_, String>(Text::decode(reply.message).unwrap().text.trim_end_matches('\0').to_owned())
    };
    let iss = format!("iss\t{}", provider.url);
    let claims = json!({"sub": "shop:cart", "n": 7, "email": "secret"});
    assert_eq!(told(&provider, claims.clone()).await, Ok(format!("{iss}\nn\t7")));
    let member = json!({"r": {"g": ["hr", "it"]}});
    assert_eq!(told(&provider, member.clone()).await, Ok(format!("{iss}\nr.g\thr\tit")));
    for (provider, claims, why) in [
        (&provider, json!({"r": {"g": ["hr"]}}), "jwt:ann may not call"),
        (&provider, json!({"sub": "shop:cart", "n": "7".repeat(9000)}), "the limit is 8192"),
        (&other, claims, "jwt://other/shop:cart may not call"),
        (&other, member, "jwt://other/ann may not call"),
    ] {
        let refused = told(provider, claims).await.unwrap_err();
        assert!(refused.contains(why), "{refused}");
    }
    // The log has all that it takes.
    cluster.connect_with(&provider.sign(1, Value::Null, json!({"sub": "shop:check"})));
    cluster.give_all(Setup { security: &(provider.issuer("discovery = true") + &rules), ..setup });
    for node in &cluster.nodes {
        until("it knows the issuer", async || node.client().deep_check(0).await.ok()).await;
    }
    cluster.assert_same_state().await;
}

/// Runs a command and a query with these claims. Both must fail with `why`, unless it is empty.
async fn expect(node: &Node, provider: &Provider, claims: Value, why: &str) {
    let user = provider.sign(1, Value::Null, claims.clone());
    let request = PutRequest { key: "a".into(), ..PutRequest::default() }.encode_to_vec();
    let put = node.client_with(&user).command("/kvstore.v1.KvStore/Put", request).await;
    for result in [put.map(drop).map_err(|it| it.to_string()), list(node, &user).await] {
        let said = result.err().unwrap_or_default();
        assert!(said.contains(why) && said.is_empty() == why.is_empty(), "{claims}: {said}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_asks_for_one_of_the_scopes() {
    let mut cluster = Cluster::stopped(one("")).await;
    let provider = Provider::start(cluster.dir(), None).await;
    let rule = |who: &str| format!("[[allow]]\nissuer = {:?}\n{who}\ncall = ['*']\n", provider.url);
    let security = provider.issuer("discovery = true") + &rule("scopes = ['write', 'all']");
    start(&mut cluster, one(&(security + &rule("claim = 'scope'\nvalues = ['whole']")))).await;
    let (node, user) = (&cluster.nodes[0], provider.sign(1, Value::Null, json!({"scope": "all"})));
    until("the rule is in force", async || list(node, &user).await.ok()).await;
    for (claims, why) in [
        (json!({"scope": "openid write"}), ""),
        (json!({"scp": "write openid"}), ""),
        (json!({"scp": ["openid", "all"]}), ""),
        (json!({"scope": "writer Write read:all"}), "may not call"),
        (json!({"groups": "write"}), "may not call"),
        (json!({"scope": "whole"}), ""),
        (json!({"scope": "openid whole"}), "may not call"),
    ] {
        expect(node, &provider, claims, why).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_issuer_can_accept_tokens_without_an_audience_and_with_many_groups() {
    let mut cluster = Cluster::stopped(one("")).await;
    let provider = Provider::start(cluster.dir(), None).await;
    let group = |at| format!("CN=department-{at},OU=Teams,OU=Americas,DC=office,DC=example,DC=org");
    let (url, groups) = (&provider.url, Vec::from_iter((0..150).map(group)));
    let security = |lines: &str| {
        format!(
            "[[issuer]]\nurl = {url:?}\ndiscovery = true\n{lines}\n[[allow]]\nissuer = {url:?}\n\
             claim = 'groups'\nvalues = [{:?}]\nroles_from = 'groups'\ncall = ['*']\n",
            groups[149]
        )
    };
    start(&mut cluster, one(&security("client_ids = ['app']\nmax_claims_bytes = '16 KiB'"))).await;
    let node = &cluster.nodes[0];
    let valid = json!({"aud": null, "client_id": "app", "groups": groups});
    for (claims, why) in [
        (valid.clone(), ""),
        (json!({"aud": null, "client_id": "app", "groups": groups[..149]}), "may not call"),
        (json!({"aud": null, "client_id": "other"}), "(\"other\") is not in `client_ids`"),
        (json!({"aud": null}), "has no `aud`"),
        (json!({"aud": "app"}), "has no `audience`"),
        (json!({"aud": "elsewhere", "client_id": "app"}), "has no `audience`"),
    ] {
        expect(node, &provider, claims, why).await;
    }
    let user = provider.sign(1, Value::Null, valid);
    cluster.configure(one(&security("client_ids = ['app']")));
    is_refused(node, &user, "the limit is 8192 (`max_claims_bytes`").await;
    cluster.configure(one(&security("audience = 'app'")));
    is_refused(node, &user, "is not in `client_ids`").await;
}
