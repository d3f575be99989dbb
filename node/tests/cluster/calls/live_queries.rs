//! Live queries. [`relay`] explains the scripts.

use std::process::Stdio;

use balsa_client::{Client, Code, Error, Read, Stream};
use balsa_engine::testing::{module_wasm, relay};
use balsa_protocol::LIVE_WATCH;
use balsa_protocol::kvstore::{GetRequest, PutRequest};
use balsa_protocol::limits::LIVE_QUERIES_MAX;
use balsa_protocol::live::{Query, WatchRequest, WatchResponse, update};
use prost::Message;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::timeout;

use crate::access::rules::{allow, token};
use crate::harness::{Access, Cluster, Setup, TIMEOUT, program, until};
use crate::modules::side_by_side::{file, serve};

/// The client of one stream.
struct Page {
    stream: Stream,
    /// With the digests of their results.
    queries: Vec<Query>,
    index: u64,
}

impl Page {
    async fn open(client: &Client, queries: Vec<Query>) -> Result<Self, Error> {
        let request = WatchRequest { queries: queries.clone() }.encode_to_vec();
        let stream = client.query_stream(LIVE_WATCH, request, Read::Linearizable).await?;
        Ok(Self { stream, queries, index: 0 })
    }

    async fn of(client: &Client, scripts: &[&str]) -> Self {
        Self::open(client, scripts.iter().copied().map(query).collect()).await.unwrap()
    }

    /// The updates of the next response, such as `0=text 2=NotFound`.
    async fn next(&mut self) -> String {
        let response = WatchResponse::decode(self.stream.next().await.unwrap().unwrap()).unwrap();
        assert!(response.index > self.index);
        self.index = response.index;
        let shown = response.updates.into_iter().map(|update| {
            self.queries[update.query as usize].digest = update.digest;
            let result = match update.result.unwrap() {
                update::Result::Response(it) if it.len() > 1000 => "large".into(),
                update::Result::Response(it) if it.is_empty() => String::new(),
                update::Result::Response(it) => relay::said(&it),
                update::Result::Error(it) => format!("{:?}", Code::from(it.code.cast_signed())),
            };
            format!("{}={result}", update.query)
        });
        shown.collect::<Vec<_>>().join(" ")
    }
}

fn query(script: &str) -> Query {
    let (method, request) = relay::request(script);
    Query { method, request, ..Query::default() }
}

/// Runs a command, and returns its index.
async fn run(client: &Client, script: &str) -> u64 {
    let (path, request) = relay::request(script);
    client.command(&path, request).await.unwrap().index.unwrap()
}

/// Gives the nodes a module for each service, and `more` lines after the last one.
fn configure(cluster: &Cluster, services: &[&str], more: &str) {
    let names = [("a", ""), ("b", ""), ("c", relay::GREETS)].into_iter().zip(services);
    let wasm: Vec<_> =
        names.map(|((name, more), it)| (name, relay::wasm(name, it, more))).collect();
    let modules: Vec<_> = wasm.iter().map(|(name, wasm)| file(name, wasm)).collect();
    wasm.iter().for_each(|(name, wasm)| cluster.put_all(&format!("{name}.wasm"), wasm));
    let replicas = cluster.nodes.len().try_into().unwrap();
    let toml = cluster.toml(Setup { replicas, modules: Some(&modules), ..Setup::default() });
    cluster.put_all("balsa.toml", format!("{toml}{more}").as_bytes());
}

/// A cluster with the services `A` and `B`.
async fn start(replicas: u16) -> Cluster {
    let [a, b] = [("a", "A"), ("b", "B")].map(|(name, service)| relay::wasm(name, service, ""));
    let modules = [file("a", &a), file("b", &b)];
    let setup = Setup { replicas, modules: Some(&modules), ..Setup::default() };
    let cluster = Cluster::start(setup).await;
    until("both modules are active", async || {
        (cluster.nodes[0].own_status().await?.modules.len() == 2).then_some(())
    })
    .await;
    cluster
}

/// How often the first node has run a method.
async fn runs_of(cluster: &Cluster, method: &str) -> u64 {
    let metrics = cluster.nodes[0].tells("/metrics").await;
    let is_it = |it: &&str| it.starts_with("balsa_run_fuel_count") && it.contains(method);
    metrics.lines().find(is_it).unwrap().rsplit(' ').next().unwrap().parse().unwrap()
}

#[tokio::test]
async fn a_page_gets_the_changed_results_of_one_state() {
    let cluster = start(1).await;
    let client = cluster.client();
    run(&client, "AC+k1(BC+k1)").await;
    let mut page = Page::of(&client, &["AQ?k", "AQ*", "AQ(BQ?k)"]).await;
    assert_eq!(page.next().await, "0=1 1=1 2=1");
    let index = run(&client, "AC+k2(BC+k2)").await;
    assert_eq!(page.next().await, "0=2 2=2");
    assert!(page.index >= index);

    let runs = runs_of(&cluster, "B/Q").await;
    for script in ["AC+k2", "BC+j1", "AC+j1"] {
        run(&client, script).await;
    }
    assert_eq!(page.next().await, "1=2");
    assert_eq!(runs_of(&cluster, "B/Q").await, runs, "nothing that it has read was written");
    run(&client, "BC-k").await;
    assert_eq!(page.next().await, "2=");

    // A new stream tells that the page is as new as a command, and sends nothing twice.
    let index = run(&client, "BC+j2").await;
    let mut page = Page::open(&client, page.queries).await.unwrap();
    assert_eq!(page.next().await, "");
    assert!(page.index >= index);

    let writes = async {
        for value in ('a'..='y').cycle().take(100).chain(['z']) {
            run(&client, &format!("AC+k{value}(BC+k{value})")).await;
        }
    };
    let reads = async {
        let mut shown = String::new();
        while !shown.ends_with('z') {
            shown = page.next().await;
            assert_eq!(shown, format!("0={0} 2={0}", &shown[2..3]));
        }
    };
    tokio::join!(writes, reads);

    // Only time passes, and a callee reads it.
    let mut page = Page::of(&client, &["AQ?k", "AQ(BQx)"]).await;
    page.next().await;
    assert!(page.next().await.starts_with("1="));
}

#[tokio::test]
async fn time_alone_does_not_run_a_list_of_the_store_again() {
    let (clock, store) = (relay::wasm("a", "A", ""), module_wasm("kvstore-wasm"));
    let modules = [file("a", &clock), file("kvstore-wasm", &store)];
    let setup = Setup { replicas: 1, modules: Some(&modules), ..Setup::default() };
    let cluster = Cluster::start(setup).await;
    serve(&cluster, &["a", "kvstore-wasm"]).await;
    let list = Query { method: "/kvstore.v1.KvStore/List".into(), ..Query::default() };
    let mut page = Page::open(&cluster.client(), vec![list, query("AQx")]).await.unwrap();
    assert!(page.next().await.starts_with("0= 1="));
    assert!(page.next().await.starts_with("1="));
    assert_eq!(runs_of(&cluster, "KvStore/List").await, 1);
}

#[tokio::test]
async fn each_query_has_its_own_error_and_follows_modules_and_settings() {
    let cluster = start(1).await;
    let client = cluster.client();
    let mut page = Page::of(&client, &["AQ!", "AQ#", "AC+k1", "AS", "CQs", "AQ*"]).await;
    let errors = "0=FailedPrecondition 1=Internal 2=InvalidArgument 3=InvalidArgument";
    assert_eq!(page.next().await, format!("{errors} 4=Unimplemented 5=0"));
    configure(&cluster, &["A", "B", "C"], "");
    assert!(page.next().await.starts_with("4="));
    configure(&cluster, &["A", "B", "C"], "config = { colour = 1 }");
    assert!(page.next().await.contains("colour"));

    for (queries, why) in [
        (vec![], "not 0"),
        (vec![query("AQ"); LIVE_QUERIES_MAX + 1], "from 1 to 256"),
        (vec![query("AQ"), Query::default()], "query 1: its method"),
        (vec![Query { digest: "x".into(), ..query("AQ") }], "query 0: its digest"),
    ] {
        let error = Page::open(&client, queries).await.err().unwrap();
        assert!(matches!(&error, Error::Refused(it) if it.message.contains(why)), "{error}");
    }
}

#[tokio::test]
async fn queries_have_the_present_rights_of_their_caller() {
    let cluster = start(1).await;
    let (file, lines) = token(&cluster, "ann").await;
    let rules = |lines: &str, who, call| {
        configure(&cluster, &["A", "B"], &format!("{lines}{}", allow(&[who], call)));
    };
    let mut stranger = Page::of(&cluster.client(), &["AQ*"]).await;
    assert_eq!(stranger.next().await, "0=0");
    rules(&lines, "token:ann", "relay.v1.A/*");
    assert_eq!(stranger.next().await, "0=PermissionDenied");
    let refused = Page::open(&cluster.client(), stranger.queries).await.err().unwrap();
    assert!(refused.to_string().contains("NOT_ALLOWED"), "{refused}");

    let ann = cluster.nodes[0].client_with(&Access { token: Some(file), tls: None });
    let mut page = Page::of(&ann, &["AQc", "BQc"]).await;
    assert_eq!(page.next().await, "0=token:ann 1=PermissionDenied");
    rules(&lines, "token:ann", "relay.v1.B/*");
    assert_eq!(page.next().await, "0=PermissionDenied 1=token:ann");
    rules(&token(&cluster, "ann").await.1, "token:ann", "relay.v1.B/*");
    let ended = page.stream.next().await.unwrap_err();
    assert!(ended.to_string().contains("UNAUTHENTICATED"), "{ended}");
}

#[tokio::test]
async fn users_share_a_run_until_it_or_its_callee_asks_who_calls() {
    let cluster = start(1).await;
    let (mut users, mut lines) = (Vec::new(), String::new());
    for name in ["ann", "bob", "eve"] {
        let (file, own) = token(&cluster, name).await;
        users.push(cluster.nodes[0].client_with(&Access { token: Some(file), tls: None }));
        lines += &own;
    }
    lines += &allow(&["token:ann", "token:bob", "module:a"], "*");
    lines += &allow(&["token:eve"], "relay.v1.A/*");
    configure(&cluster, &["A", "B", "C"], &lines);
    let [ann, bob, eve] = &users[..] else { panic!("there are three") };
    let (path, request) = relay::request("CC+k1");
    until("ann can write", async || ann.command(&path, request.clone()).await.ok()).await;

    let mut pages = Vec::new();
    for (name, user) in [("ann", ann), ("bob", bob)] {
        let mut page = Page::of(user, &["CQ?k", "AQc", "AQ(BQo)"]).await;
        assert_eq!(page.next().await, format!("0=1 1=token:{name} 2=token:{name}"));
        pages.push((name, page));
    }
    let refused = Page::of(eve, &["CQ?k", "AQ*"]).await.next().await;
    assert_eq!(refused, "0=PermissionDenied 1=0");
    assert_eq!(runs_of(&cluster, "C/Q").await, 1);

    for (script, shown, runs) in [
        ("CC+k2", "0=2", 1..=1),
        ("CC+f1", "0=token:NAME2", 2..=2),
        ("CC+k3", "0=token:NAME3", 2..=2),
        // Neither has waited for the run of the other.
        ("CC-f", "0=3", 1..=2),
        ("CC+k4", "0=4", 1..=1),
    ] {
        let before = runs_of(&cluster, "C/Q").await;
        run(ann, script).await;
        for (name, page) in &mut pages {
            assert_eq!(page.next().await, shown.replace("NAME", name));
        }
        assert!(runs.contains(&(runs_of(&cluster, "C/Q").await - before)), "{script}");
    }

    let before = runs_of(&cluster, "C/Q").await;
    let request = WatchRequest { queries: vec![query("CQ?k")] }.encode_to_vec();
    let stale = ann.query_stream(LIVE_WATCH, request, Read::Stale { min_index: 0 }).await;
    stale.unwrap().next().await.unwrap();
    assert_eq!(runs_of(&cluster, "C/Q").await, before + 1, "a stale read has its own run");
}

#[tokio::test]
async fn pages_outlast_a_result_that_they_could_not_hold_once_each() {
    let cluster = Cluster::start(Setup { replicas: 1, ..Setup::default() }).await;
    let client = cluster.client();
    let get = Query {
        method: "/kvstore.v1.KvStore/Get".into(),
        request: GetRequest { key: "k".into() }.encode_to_vec().into(),
        ..Query::default()
    };
    let mut pages = Vec::new();
    for _ in 0..100 {
        pages.push(Page::open(&cluster.client(), vec![get.clone()]).await.unwrap());
    }
    let put = PutRequest { key: "k".into(), value: vec![0; 900_000].into(), ..<_>::default() };
    client.command("/kvstore.v1.KvStore/Put", put.encode_to_vec()).await.unwrap();
    for page in &mut pages {
        page.next().await;
        assert_eq!(page.next().await, "0=large");
    }
}

#[tokio::test]
async fn a_result_without_room_comes_when_others_have_shrunk() {
    let cluster = Cluster::start(Setup { replicas: 1, ..Setup::default() }).await;
    let client = cluster.client();
    let put = async |key: &'static str, bytes| {
        let put = PutRequest { key: key.into(), value: vec![0; bytes].into(), ..<_>::default() };
        client.command("/kvstore.v1.KvStore/Put", put.encode_to_vec()).await.unwrap();
    };
    let queries = ["a", "b", "b", "b", "b"].map(|key| Query {
        method: "/kvstore.v1.KvStore/Get".into(),
        request: GetRequest { key: key.into() }.encode_to_vec().into(),
        ..Query::default()
    });
    tokio::join!(put("a", 900_000), put("b", 900_000));
    let mut page = Page::open(&client, queries.into()).await.unwrap();
    assert_eq!(page.next().await, "0=large 1=large 2=large 3=large 4=ResourceExhausted");
    put("a", 2000).await;
    assert_eq!(page.next().await, "0=large 4=large");

    // A client that does not read skips states, and then gets the newest one.
    for turn in 0..12 {
        put("b", 800_000 + turn).await;
    }
    put("a", 3000).await;
    let mut earlier = 0;
    while !page.next().await.starts_with("0=") {
        earlier += 1;
    }
    assert!(earlier < 8, "{earlier} responses have waited");
}

#[tokio::test]
async fn a_watch_goes_on_at_another_node_and_ends_at_one_that_is_cut_off() {
    let mut cluster = start(3).await;
    let client = cluster.client();
    let refused = cluster.balsa(&["call", "--watch", "A/C"]).await;
    assert!(refused.code != 0 && refused.err.contains("is a command"), "{refused:?}");
    run(&client, "AC+k1").await;
    let mut command = program();
    command.args(["call", "--watch", "A/Q", r#"{"text":"?k"}"#, "--endpoints"]);
    command.arg(cluster.endpoints()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut watch = command.kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut prints = async |text: &str| {
        let line = timeout(TIMEOUT, lines.next_line()).await.unwrap().unwrap();
        assert_eq!(line, Some(json!({ "text": text }).to_string()));
    };
    prints("1").await;
    let used = serving(&cluster).await;
    cluster.nodes[used].kill().await;
    let next = serving(&cluster).await;
    run(&client, "AC+k2").await;
    prints("2").await;

    let mut page = Page::of(&cluster.nodes[next].client(), &["AQ?k"]).await;
    assert_eq!(page.next().await, "0=2");
    cluster.nodes[3 - used - next].kill().await;
    let ended = page.stream.next().await.unwrap_err();
    assert!(ended.to_string().contains("NOT_READY"), "{ended}");
}

/// The node that has a live stream.
async fn serving(cluster: &Cluster) -> usize {
    until("a node has the stream", async || {
        for (at, node) in cluster.nodes.iter().enumerate() {
            if node.metric("balsa_live_streams").await == Some(1) {
                return Some(at);
            }
        }
        None
    })
    .await
}
