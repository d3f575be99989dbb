//! Tests with one node, and with two nodes that call each other.

#![allow(clippy::unwrap_used)]

mod desired_modules;
mod layers;
mod takeovers;

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_consensus::cluster::Leader;
use balsa_consensus::config::{Cluster, Config, Raft as Timeouts, Storage};
use balsa_consensus::fatal::Fatal;
use balsa_consensus::origin::Origin;
use balsa_consensus::raft::codec::ToPb;
use balsa_consensus::raft::types::{Member, Vote};
use balsa_engine::command::APPLY_VERSION;
use balsa_engine::testing::{PUT, Text, board, install, tape};
use balsa_protocol::admin::ModulePushRequest;
use balsa_protocol::admin::module_push_response::Event;
use balsa_protocol::command::Policy;
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::ids::{ClusterId, NodeId};
use balsa_protocol::peer::AppendRequest;
use balsa_protocol::peer::peer_client::PeerClient;
use balsa_protocol::peer::peer_server::PeerServer;
use balsa_tls::Identity;
use futures::{StreamExt, stream};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use prost::Message;
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::body::Body;
use tower::{Service, service_fn};

use crate::Replica;
use crate::base::{Base, Opened, start};
use crate::desired::FileState;
use crate::health::Health;
use crate::read::{Live, Reads};
use crate::service::{AdminBackend, Backend, Execute, Result};
use crate::write::Writes;

pub(crate) fn config(data_dir: PathBuf) -> Config {
    let own = Member { name: "balsa-0".into(), ..Member::default() };
    Config {
        name: own.name.clone(),
        ordinal: 0,
        origin: Origin::unknown(&data_dir),
        archived_index: 0,
        data_dir,
        query_threads: 1,
        large_message_bytes: 0,
        held_apply_version: None,
        cluster: Cluster {
            name: "test".into(),
            members: vec![own.clone()],
            beyond: Vec::new(),
            names: vec![own.name.clone()],
            own,
            bootstrap_hash: [0; 32],
        },
        raft: Timeouts {
            heartbeat_interval_ms: 125,
            election_timeout_min_ms: 500,
            election_timeout_max_ms: 1000,
            snapshot_log_bytes: 1 << 20,
            keep_log_bytes: 1 << 20,
        },
        storage: Storage {
            cache_bytes: 1 << 20,
            checkpoint_bytes: 1 << 20,
            checkpoint_interval_ms: 5000,
            reserve_bytes: 0,
            adapted: Default::default(),
            log: Default::default(),
            always_compile: false,
            row_cache_bytes_min: 0,
        },
        otlp: None,
        tls: Identity::default(),
    }
}

/// A node, and its data directory.
pub(crate) async fn open(fatal: &Fatal) -> (Replica, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let (_, files) = watch::channel(Arc::new(FileState::new(tracing::Level::INFO)));
    (Replica::open(config(dir.path().into()), files, fatal).await.unwrap(), dir)
}

/// Nodes that accept each other's calls.
pub(crate) async fn two_nodes() -> ((Replica, TempDir), (Replica, TempDir)) {
    let open = async || {
        let (node, dir) = open(&Fatal::default()).await;
        node.peers().set_cluster(ClusterId([7; 16]));
        (node, dir)
    };
    (open().await, open().await)
}

/// A node that leads a cluster of its own.
pub(crate) async fn leader() -> (Replica, TempDir) {
    let (node, dir) = open(&Fatal::default()).await;
    node.start_background(|place, _| balsa_archive::store::Store::open(place), String::new());
    let (cluster, lifecycle) = (&node.0.base.cluster, &node.0.base.lifecycle);
    let is_settled = || cluster.is_leader() && cluster.settled_membership().is_some();
    until(|| is_settled() && lifecycle.accepting().is_ok()).await;
    (node, dir)
}

/// A node that leads, and serves the module `board`.
pub(crate) async fn with_module() -> (Replica, TempDir) {
    let (node, dir) = leader().await;
    let deadline = Instant::now() + Duration::from_secs(20);
    for kind in install("board", &board(), 0) {
        node.0.writes.propose(None, kind, deadline).await.unwrap();
    }
    let served = async {
        while !node.0.base.applied.has_module()
            || node.0.base.applied.apply_version() < APPLY_VERSION
        {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), served).await.expect("the module is served");
    (node, dir)
}

pub(crate) fn put(text: &str) -> Execute {
    let request = Text { text: text.into() }.encode_to_vec().into();
    Execute { method: PUT.into(), request, ..Execute::default() }
}

pub(crate) async fn until(is_done: impl Fn() -> bool) {
    let done = async {
        while !is_done() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(Duration::from_secs(60), done).await.expect("the condition comes true");
}

/// The parts for commands and queries, without a leader's work, operators or peers.
pub(crate) struct Rig {
    pub(crate) base: Base,
    pub(crate) health: Health,
    pub(crate) writes: Arc<Writes>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) files: watch::Sender<Arc<FileState>>,
    _dir: TempDir,
}

impl Rig {
    pub(crate) async fn open() -> Self {
        let (dir, fatal) = (tempfile::tempdir().unwrap(), Fatal::default());
        let files = watch::Sender::new(Arc::new(FileState::new(tracing::Level::INFO)));
        let mut opened = Opened::open(config(dir.path().into()), &fatal).await.unwrap();
        let lag = opened.meters.live_lag.clone();
        let live = opened.listen(|view| Live::start(view, 1, lag, &fatal));
        let base = opened.start(files.subscribe()).await.unwrap();
        let health = Health::new(&base);
        let (writes, reads) = (Writes::new(&base, &health), Reads::new(&base, &health, live));
        Self { base, health, writes, reads, files, _dir: dir }
    }

    /// The only voter of its cluster, with the modules `board` and `tape`. It logs nothing
    /// by itself.
    pub(crate) async fn leading() -> Self {
        let rig = Self::open().await;
        lead_alone(&rig.base, &rig.writes).await;
        rig
    }
}

/// Makes a node the only voter, with the modules `board` and `tape`, and starts what queries need.
pub(crate) async fn lead_alone(base: &Base, writes: &Arc<Writes>) {
    let Base { cluster, applied, lifecycle, quorum, fatal, .. } = base;
    cluster.bootstrap().await.unwrap();
    quorum.start(fatal);
    start!(fatal, keep, *writes => renew_time);
    until(|| lifecycle.accepting().is_ok()).await;
    quorum.read_index().await.unwrap();
    let deadline = Instant::now() + Duration::from_secs(20);
    let (board, tape) = (board(), tape("Tape", ""));
    for kind in install("board", &board, 0).chain(install("tape", &tape, 0)) {
        let index = writes.propose(None, kind, deadline).await.unwrap().index;
        applied.wait_published(index, deadline).await.unwrap();
    }
}

/// Serves a node; returns its address.
pub(crate) async fn serve(node: Replica) -> String {
    serve_as(move |request| PeerServer::new(node.peer_service()).call(request)).await
}

/// Answers requests; returns the address.
pub(crate) async fn serve_as<Answering>(
    answer: impl Fn(Request<Incoming>) -> Answering + Clone + Send + 'static,
) -> String
where
    Answering: Future<Output = Result<Response<Body>, Infallible>> + Send + 'static,
{
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let service = TowerToHyperService::new(service_fn(answer.clone()));
            tokio::spawn(async move {
                let server = auto::Builder::new(TokioExecutor::new()).http2_only();
                let _ = server.serve_connection(TokioIo::new(stream), service).await;
            });
        }
    });
    addr
}

#[tokio::test]
async fn single_and_streamed_commands_count_as_answered() {
    let (node, _dir) = with_module().await;
    let index = node.execute(put("a=1")).await.unwrap().index;
    assert_eq!(node.0.base.applied.answered().0, index);
    let streamed = node.execute_many(stream::iter([put("a=2")]).boxed()).next().await;
    assert_eq!(node.0.base.applied.answered().0, streamed.unwrap().unwrap().index);
}

#[tokio::test]
async fn only_other_nodes_are_told_the_rules() {
    let (dir, mut files) = (tempfile::tempdir().unwrap(), FileState::new(tracing::Level::INFO));
    files.desired.hash = vec![7_u8; 32].into();
    files.desired.policy = Some(Policy::default());
    let (_, files) = watch::channel(Arc::new(files));
    let config = config(dir.path().into());
    let node = Replica::open(config, files, &Fatal::default()).await.unwrap();
    assert!(node.0.report.own_status().desired.unwrap().policy.is_some());
    let told = node
        .0
        .report
        .cluster_status(crate::service::Audience::Operators)
        .nodes
        .remove(0)
        .desired
        .unwrap();
    assert_eq!((told.hash.len(), told.policy), (32, None));
}

#[tokio::test]
async fn a_wait_for_another_leader_ends_at_once_if_it_has_already_changed() {
    let (node, _dir) = leader().await;
    let (short, long) = (Duration::from_millis(20), Duration::from_secs(60));
    let begun = Instant::now();
    node.0.base.cluster.leader_change(&Leader::This, short).await;
    assert!(begun.elapsed() >= short);
    node.0.base.cluster.leader_change(&Leader::Unknown, long).await;
    assert!(begun.elapsed() < long);
}

#[tokio::test]
async fn a_member_that_gives_a_wrong_address_is_asked_at_the_one_in_the_membership() {
    let ((node, _dir), (peer, _peer_dir)) = two_nodes().await;
    let id = peer.peers().own();
    let member = Member { peer_addr: serve(peer).await, ..Member::default() };
    node.0.health.peers.note_addr(id, "127.0.0.1:1".into());
    node.0.health.peers.exchange_with(id, &member).await;
    assert!(node.0.health.peers.is_fresh(id));
}

#[tokio::test]
async fn an_append_with_a_vote_for_a_third_node_ends_its_stream() {
    let ((node, _dir), (peer, _peer_dir)) = two_nodes().await;
    let appends = [node.peers().own(), NodeId(1)].map(|leader| AppendRequest {
        vote: Some(Vote::new_committed(1, leader).pb()),
        ..AppendRequest::default()
    });
    let (id, addr, limit) = (peer.peers().own(), serve(peer).await, Duration::from_secs(20));
    let appends = stream::iter(appends).chain(stream::pending());
    let answers = node.peers().call(id, &addr, limit, appends, PeerClient::append).await.unwrap();
    assert_eq!(timeout(limit, answers.count()).await, Ok(1));
}

#[tokio::test]
async fn a_module_is_checked_without_being_activated() {
    let (node, _dir) = leader().await;
    let wasm = tape("Tape", "").into();
    let push = ModulePushRequest { wasm, ..ModulePushRequest::default() };
    let events = node.module_check(push, node.push_permit().unwrap(), true);
    let mut events: Vec<_> = events.map(|event| event.unwrap().event).collect().await;
    let Some(Some(Event::Done(checked))) = events.pop() else { panic!("{events:?}") };
    assert_eq!((&*checked.name, &*checked.version), ("tape", "0.1.0"));
    assert!(matches!(checked.outcome, Some(Outcome::Activated(_))), "{checked:?}");
    assert!(node.0.base.applied.reader().registry().is_empty());
}

#[tokio::test]
async fn a_node_ends_when_a_background_task_ends() {
    let (node, _dir) = leader().await;
    // Without a module, no entry follows that of the version, so Raft notices nothing.
    let upgraded = |_: &u64| node.0.base.applied.apply_version() == APPLY_VERSION;
    node.0.base.applied.indexes().wait_for(upgraded).await.unwrap();
    // The next checkpoint is refused, which ends the task that asks for it.
    node.0.base.volume.applier().stop().await.unwrap();
    let why = timeout(Duration::from_secs(20), node.0.base.fatal.raised()).await.unwrap();
    assert_eq!(why, "the task `maintain_storage` has ended");
}
