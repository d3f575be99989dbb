//! A client of the key/value store that records its calls in a [`History`].
//!
//! Each call is one attempt at one node. A client that retries would hide wrong errors.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use balsa_client::{RawCodec, Read};
use balsa_protocol::kvstore::put_request::Condition;
use balsa_protocol::kvstore::{
    GetRequest, GetResponse, KeepHistoryRequest, PutRequest, WatchRequest, WatchResponse,
};
use bytes::Bytes;
use futures::future::{join_all, select_all};
use futures::stream::{FuturesUnordered, StreamExt};
use http::uri::PathAndQuery;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use parking_lot::Mutex;
use prost::Message;
use tokio::time::{interval, timeout};
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::{Request, Response, Status, Streaming};
use tonic_types::StatusExt;

use crate::harness::{Cluster, TIMEOUT, until};
use crate::history::{Change, Get, History, Outcome, Put};
use crate::load::pause;

/// While a majority of healthy nodes can reach each other, the cluster serves within this time.
pub(crate) const SERVES_WITHIN: Duration = Duration::from_secs(10);
/// The keys of the history.
pub(crate) const KEYS: [&str; 3] = ["h/x", "h/y", "h/z"];
/// The last key that is put.
const END: &str = "h/end";
const PUTS_SHOWN: usize = 15;
/// For [`until_one_succeeds`].
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(400);

/// Clones share the history.
#[derive(Clone)]
pub(crate) struct Witness(Arc<Inner>);

struct Inner {
    nodes: Vec<Connection>,
    begun: Instant,
    /// The log index after which the store keeps its changes.
    begun_index: u64,
    last_value: AtomicU64,
    history: Mutex<History>,
}

/// Not tonic's channel, which ends a call at its deadline, before the node's error arrives.
type Connection = Grpc<Client<HttpConnector, Body>>;

/// A put of a value that no other command has.
pub(crate) struct Command {
    key: &'static str,
    value: u64,
    /// Without one, it must be sent only once.
    idempotency_key: Option<String>,
}

impl Command {
    pub(crate) fn keyed(self) -> Self {
        Self { idempotency_key: Some(uuid::Uuid::now_v7().to_string()), ..self }
    }

    fn message(&self) -> Bytes {
        let (key, value) = (self.key.into(), self.value.to_string().into());
        PutRequest { key, value, ..PutRequest::default() }.encode_to_vec().into()
    }
}

impl Witness {
    /// Starts the nodes, and begins the history when they are ready.
    pub(crate) async fn start(cluster: &mut Cluster) -> Self {
        cluster.start_all();
        cluster.ready().await;
        let keep = KeepHistoryRequest { changes: 1_000_000, max_bytes: 0 }.encode_to_vec();
        let kept = cluster.client().command("/kvstore.v1.KvStore/KeepHistory", keep).await.unwrap();
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        let http = Client::builder(TokioExecutor::new()).http2_only(true).build(connector);
        let uris = cluster.nodes.iter().map(|node| node.uri().parse().unwrap());
        Self(Arc::new(Inner {
            nodes: uris.map(|uri| Grpc::with_origin(http.clone(), uri)).collect(),
            begun: Instant::now(),
            begun_index: kept.index.unwrap(),
            last_value: AtomicU64::new(0),
            history: Mutex::default(),
        }))
    }

    /// The time in the history.
    pub(crate) fn now(&self) -> Duration {
        self.0.begun.elapsed()
    }

    /// The number of nodes.
    pub(crate) fn nodes(&self) -> usize {
        self.0.nodes.len()
    }

    /// A new command without an idempotency key.
    pub(crate) fn command(&self, key: &'static str) -> Command {
        let value = self.0.last_value.fetch_add(1, Ordering::Relaxed) + 1;
        Command { key, value, idempotency_key: None }
    }

    /// Sends `command`. Returns its log index.
    pub(crate) async fn put(
        &self,
        node: usize,
        command: &Command,
        within: Duration,
    ) -> Result<u64, Status> {
        let attempt = self.begin(node, command);
        let mut request = Request::new(command.message());
        if let Some(key) = &command.idempotency_key {
            request.metadata_mut().insert("idempotency-key", key.parse().unwrap());
        }
        let result = self.call(node, "Put", request, within).await.map(|reply| index(&reply));
        self.end(attempt, result.as_ref().map_or_else(outcome, |index| Outcome::Applied(*index)));
        result
    }

    /// Records an attempt before it is sent, because its future may be dropped.
    fn begin(&self, node: usize, command: &Command) -> usize {
        let (key, value, span) = (command.key.into(), command.value, self.now()..Duration::MAX);
        let puts = &mut self.0.history.lock().puts;
        puts.push(Put { node, span, key, value, outcome: Outcome::Unknown });
        puts.len() - 1
    }

    fn end(&self, attempt: usize, outcome: Outcome) {
        let put = &mut self.0.history.lock().puts[attempt];
        (put.span.end, put.outcome) = (self.now(), outcome);
    }

    /// Reads `key`. Returns the log index of the state.
    pub(crate) async fn get(
        &self,
        node: usize,
        key: &'static str,
        read: Read,
        within: Duration,
    ) -> Result<u64, Status> {
        let mut request = Request::new(GetRequest { key: key.into() }.encode_to_vec().into());
        if let Read::Stale { min_index } = read {
            request.metadata_mut().insert("balsa-consistency", "stale".parse().unwrap());
            request.metadata_mut().insert("balsa-min-index", min_index.into());
        }
        let begun = self.now();
        let reply = self.call(node, "Get", request, within).await?;
        let (span, index) = (begun..self.now(), index(&reply));
        let value = GetResponse::decode(reply.into_inner()).unwrap().kv.map(|kv| number(&kv.value));
        self.0.history.lock().gets.push(Get { node, span, key: key.into(), read, index, value });
        Ok(index)
    }

    /// Sends a command of this size that changes nothing, to fill the log. Returns its index.
    pub(crate) async fn fill(&self, node: usize, bytes: usize, within: Duration) -> Option<u64> {
        let (key, value) = ("absent".into(), vec![0; bytes].into());
        let condition = Some(Condition::IfAbsent(false));
        let put = PutRequest { key, value, condition, ..PutRequest::default() };
        let reply = self.call(node, "Put", Request::new(put.encode_to_vec().into()), within).await;
        reply.ok().as_ref().map(index)
    }

    async fn call(
        &self,
        node: usize,
        method: &str,
        mut request: Request<Bytes>,
        within: Duration,
    ) -> Result<Response<Bytes>, Status> {
        // The node's deadline is earlier, so that its own error arrives.
        request.set_timeout(within.mul_f64(0.9));
        let call = async { self.grpc(node).await?.unary(request, path(method), RawCodec).await };
        timeout(within, call).await.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer")))
    }

    async fn grpc(&self, node: usize) -> Result<Connection, Status> {
        let mut grpc = self.0.nodes[node].clone();
        grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
        Ok(grpc)
    }

    /// A put and then a linearizable get at this node.
    pub(crate) async fn put_and_get(&self, node: usize) -> Result<u64, Status> {
        self.put(node, &self.command(KEYS[0]), SERVES_WITHIN).await?;
        self.get(node, KEYS[0], Read::Linearizable, SERVES_WITHIN).await
    }

    /// Returns once this node has served a new put and get.
    pub(crate) async fn served_by(&self, node: usize) {
        until_one_succeeds(|| self.put_and_get(node)).await;
    }

    /// Whether some node serves within [`SERVES_WITHIN`]. If not, prints the last answers.
    pub(crate) async fn is_served(&self) -> bool {
        let nodes = (0..self.nodes()).map(|node| Box::pin(self.served_by(node)));
        let first = self.0.history.lock().puts.len();
        let is_served = timeout(SERVES_WITHIN, select_all(nodes)).await.is_ok();
        if !is_served {
            let history = self.0.history.lock();
            let ended = history.puts[first..].iter().filter(|put| put.span.end < Duration::MAX);
            ended.rev().take(PUTS_SHOWN).for_each(|put| println!("    {put:?}"));
        }
        is_served
    }

    /// Opens a watch of the changes after this index.
    pub(crate) async fn watch(
        &self,
        node: usize,
        after_index: u64,
    ) -> Result<Streaming<Bytes>, Status> {
        let request =
            WatchRequest { prefix: "h/".into(), after_index, history_id: 0 }.encode_to_vec();
        let (mut grpc, request) = (self.grpc(node).await?, Request::new(request.into()));
        Ok(grpc.server_streaming(request, path("Watch"), RawCodec).await?.into_inner())
    }

    /// Follows all changes up to [`END`]. After an error, it continues at the next node.
    async fn follow(&self, mut node: usize) -> Vec<Change> {
        let (mut watched, mut after_index) = (Vec::new(), self.0.begun_index);
        loop {
            if let Ok(mut stream) = self.watch(node, after_index).await {
                while let Ok(Some(message)) = stream.message().await {
                    let response = WatchResponse::decode(message).unwrap();
                    after_index = response.index;
                    for event in response.events {
                        let key = String::from_utf8(event.key.to_vec()).unwrap();
                        let (value, is_last) = (number(&event.value.unwrap()), key == END);
                        let (index, version) = (event.index, event.version);
                        watched.push(Change { index, key, value, version });
                        if is_last {
                            return watched;
                        }
                    }
                }
            }
            node = (node + 1) % self.nodes();
            pause().await;
        }
    }

    /// Ends the history, and checks it and the nodes. All faults and calls must have ended.
    pub(crate) async fn verify(&self, cluster: &Cluster) {
        for (at, node) in cluster.nodes.iter().enumerate().filter(|(_, node)| node.runs()) {
            let fenced = until("it has metrics", async || node.metric("balsa_fenced").await).await;
            assert_eq!(fenced, 0, "{} is fenced", node.name);
            for key in KEYS {
                let get = async || self.get(at, key, Read::Linearizable, SERVES_WITHIN).await.ok();
                until(&format!("{} serves again", node.name), get).await;
            }
        }
        let (end, leader) = (self.command(END).keyed(), cluster.leader().await);
        until("the end is put", async || self.put(leader, &end, SERVES_WITHIN).await.ok()).await;
        let changes = timeout(TIMEOUT, self.follow(leader)).await.expect("a watcher gets the end");
        let history = self.0.history.lock().clone();
        let unknown = history.puts.iter().filter(|put| put.outcome == Outcome::Unknown).count();
        let (puts, applied, gets) = (history.puts.len(), changes.len(), history.gets.len());
        println!("{puts} puts ({unknown} with an unknown outcome), {applied} changes, {gets} gets");
        history.check(&changes).unwrap_or_else(|violation| panic!("{violation}"));
        cluster.assert_same_state().await;
    }
}

/// Begins attempts until one has succeeded. One that hangs delays no other.
pub(crate) async fn until_one_succeeds<Attempt>(attempt: impl Fn() -> Attempt)
where
    Attempt: Future<Output = Result<u64, Status>>,
{
    let (mut attempts, mut ticks) = (FuturesUnordered::new(), interval(ATTEMPT_INTERVAL));
    loop {
        tokio::select! {
            _ = ticks.tick() => attempts.push(attempt()),
            Some(Ok(_)) = attempts.next() => return,
        }
    }
}

/// The first of these nodes that says that it leads. Unlike its status, that needs no peers.
pub(crate) async fn leader_among(cluster: &Cluster, nodes: &[usize]) -> Option<usize> {
    let role = "balsa_raft_role{role=\"leader\"}";
    let roles = join_all(nodes.iter().map(|at| cluster.nodes[*at].metric(role))).await;
    roles.iter().position(|leads| *leads == Some(1)).map(|at| nodes[at])
}

/// All nodes but one.
pub(crate) fn others(cluster: &Cluster, node: usize) -> Vec<usize> {
    (0..cluster.nodes.len()).filter(|other| *other != node).collect()
}

fn path(method: &str) -> PathAndQuery {
    format!("/kvstore.v1.KvStore/{method}").parse().unwrap()
}

fn index(reply: &Response<Bytes>) -> u64 {
    number(reply.metadata().get("balsa-index").expect("replies have an index").as_bytes())
}

fn number(text: &[u8]) -> u64 {
    std::str::from_utf8(text).unwrap().parse().unwrap()
}

/// What an error says about its command, according to docs/reference/errors.md.
fn outcome(status: &Status) -> Outcome {
    let Some(info) = status.get_details_error_info() else { return Outcome::Unknown };
    match info.metadata["retry"].as_str() {
        "safe" => Outcome::Refused(format!("{}: {}", info.reason, status.message())),
        "same-key" => Outcome::Unknown,
        _ => panic!("a valid command was refused for good: {status:?}"),
    }
}
