//! Tests with one node, and with two nodes that call each other.

#![allow(clippy::unwrap_used)]

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use balsa_engine::testing::tape;
use balsa_protocol::admin::member_change::Kind;
use balsa_protocol::admin::module_push_response::Event;
use balsa_protocol::admin::{MemberChange, ModulePushRequest};
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::command::{Policy, Tick, command};
use balsa_protocol::ids::{ClusterId, NodeId};
use balsa_protocol::limits::PENDING_COMMANDS_MAX;
use balsa_protocol::peer::AppendRequest;
use balsa_protocol::peer::peer_client::PeerClient;
use balsa_protocol::peer::peer_server::PeerServer;
use balsa_tls::Identity;
use futures::{FutureExt, StreamExt, stream};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::body::Body;
use tower::{Service, service_fn};

use super::Node;
use super::cluster::Leader;
use super::storage::log_bytes_at_start;
use crate::config::{Cluster, Config, Raft as Timeouts, Storage};
use crate::desired::FileState;
use crate::fatal::Fatal;
use crate::raft::Raft;
use crate::raft::codec::ToPb;
use crate::raft::types::{Member, Vote};
use crate::service::{AdminBackend, Consistency, ServiceError};
use crate::stream::channel;

fn config(data_dir: PathBuf) -> Config {
    let own = Member { name: "balsa-0".into(), ..Member::default() };
    Config {
        name: own.name.clone(),
        ordinal: 0,
        data_dir,
        query_threads: 1,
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
        },
        otlp: None,
        tls: Identity::default(),
    }
}

/// A node, and its data directory.
pub(super) async fn open(fatal: &Fatal) -> (Node, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let (_, files) = watch::channel(Arc::new(FileState::new(tracing::Level::INFO)));
    (Node::open(config(dir.path().into()), files, fatal).await.unwrap(), dir)
}

/// Nodes that accept each other's calls.
async fn two_nodes() -> ((Node, TempDir), (Node, TempDir)) {
    let open = async || {
        let (node, dir) = open(&Fatal::default()).await;
        node.peers().set_cluster(ClusterId([7; 16]));
        (node, dir)
    };
    (open().await, open().await)
}

/// A node that leads a cluster of its own.
pub(super) async fn leader() -> (Node, TempDir) {
    let (node, dir) = open(&Fatal::default()).await;
    node.start_background();
    let (cluster, lifecycle) = (&node.0.cluster, &node.0.lifecycle);
    let is_settled = || cluster.is_leader() && cluster.settled_membership().is_some();
    while !is_settled() || lifecycle.accepting().is_err() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    (node, dir)
}

/// Serves a node; returns its address.
pub(super) async fn serve(node: Node) -> String {
    serve_as(move |request| PeerServer::new(node.clone()).call(request)).await
}

/// Answers requests; returns the address.
pub(super) async fn serve_as<Answering>(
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

/// Why a node ends, if it does, after `stop` was applied to its Raft.
async fn ends(stop: impl AsyncFnOnce(&Raft)) -> Option<String> {
    let fatal = Fatal::default();
    let (node, _dir) = open(&fatal).await;
    stop(&node.0.cluster.raft).await;
    node.follow_leaders().await;
    fatal.raised().now_or_never()
}

#[tokio::test]
async fn only_other_nodes_are_told_the_rules() {
    let (dir, mut files) = (tempfile::tempdir().unwrap(), FileState::new(tracing::Level::INFO));
    files.desired.hash = vec![7_u8; 32].into();
    files.desired.policy = Some(Policy::default());
    let (_, files) = watch::channel(Arc::new(files));
    let config = config(dir.path().into());
    let node = Node::open(config, files, &Fatal::default()).await.unwrap();
    assert!(node.own_status().desired.unwrap().policy.is_some());
    let told = node.cluster_status().nodes.remove(0).desired.unwrap();
    assert_eq!((told.hash.len(), told.policy), (32, None));
}

#[test]
fn a_node_starts_with_a_short_log_if_space_is_scarce() {
    let mut config = config(".".into());
    (config.storage.reserve_bytes, config.raft.keep_log_bytes) = (1 << 50, 1 << 51);
    assert_eq!(log_bytes_at_start(&config), Some(1 << 49));
    config.storage.reserve_bytes = 0;
    assert_eq!(log_bytes_at_start(&config), None);
}

#[tokio::test]
async fn a_node_ends_when_its_raft_stops_by_itself() {
    let failed =
        ends(async |raft| raft.external_request(|_| panic!("on purpose")).await.unwrap()).await;
    assert_eq!(failed.unwrap(), "Raft stopped: panicked");
    assert_eq!(
        ends(async |raft| raft.shutdown().await.unwrap()).await,
        None,
        "the node itself stopped it"
    );
}

#[tokio::test]
async fn clients_do_not_delay_entries_of_the_node_itself() {
    let (node, _dir) = leader().await;
    let accept = |_| node.0.proposals.admission.accept(1).unwrap();
    let _pending: Vec<_> = (0..PENDING_COMMANDS_MAX).map(accept).collect();
    let deadline = Instant::now() + Duration::from_secs(20);
    node.propose(None, command::Kind::Tick(Tick {}), deadline).await.unwrap();
}

#[tokio::test]
async fn a_follower_lets_the_commit_index_wait_unless_it_has_readers() {
    let ((node, _dir), (follower, _follower_dir)) = two_nodes().await;
    let (id, addr) = (follower.peers().own(), serve(follower.clone()).await);
    let vote = Some(Vote::new_committed(1, node.peers().own()).pb());
    let commit_may_wait = async || {
        let append = stream::iter([AppendRequest { vote, ..AppendRequest::default() }]);
        let call =
            node.peers().call(id, &addr, Duration::from_secs(20), append, PeerClient::append);
        call.await.unwrap().message().await.unwrap().unwrap().commit_may_wait
    };
    assert!(commit_may_wait().await);

    let reads = &follower.0.reads;
    let (sender, _messages) = channel(Box::new(()), reads.queries.deliver.clone());
    let live_stream = reads.live.client(sender, None, Arc::new(|_| None), None, Arc::default());
    assert!(!commit_may_wait().await);
    drop(live_stream);
    assert!(commit_may_wait().await);

    follower.wait_consistent(Consistency::Stale { min_index: 0 }, Instant::now()).await.unwrap();
    assert!(reads.has_readers(), "after a query");
}

#[tokio::test]
async fn alarms_leave_clients_half_of_the_memory_for_changes() {
    let (node, _dir) = open(&Fatal::default()).await;
    let storage = &node.0.storage;
    let max = storage.config.storage.changes_bytes_max() as u64;
    // The checkpoint that is being written has as much as fits.
    let is_behind = |since_then: u64| {
        let dirty = &storage.applier.meter().dirty_bytes;
        dirty.store(max + since_then, Ordering::Relaxed);
        storage.is_behind()
    };
    assert_eq!([0, max / 2, max / 2 + 1].map(is_behind), [false, false, true]);
}

#[tokio::test]
async fn a_wait_for_another_leader_ends_at_once_if_it_has_already_changed() {
    let (node, _dir) = leader().await;
    let (short, long) = (Duration::from_millis(20), Duration::from_secs(60));
    let begun = Instant::now();
    node.0.cluster.leader_change(&Leader::This, short).await;
    assert!(begun.elapsed() >= short);
    node.0.cluster.leader_change(&Leader::Unknown, long).await;
    assert!(begun.elapsed() < long);
}

#[tokio::test]
async fn a_member_that_gives_a_wrong_address_is_asked_at_the_one_in_the_membership() {
    let ((node, _dir), (peer, _peer_dir)) = two_nodes().await;
    let id = peer.peers().own();
    let member = Member { peer_addr: serve(peer).await, ..Member::default() };
    node.0.peer_status.addrs.lock().insert(id, "127.0.0.1:1".into());
    node.exchange_with(id, &member).await;
    assert!(node.0.peer_status.is_fresh(id));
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
async fn a_repeated_transfer_of_leadership_does_not_go_on_to_a_third_node() {
    let (node, _dir) = leader().await;
    let own = node.peers().own().0;
    let no_successor = "no other voter answers and has caught up".to_owned();
    for (from, expected) in [
        (own, Err(ServiceError::Member(no_successor))),
        (own ^ 1, Ok("balsa-0 leads now".to_owned())),
    ] {
        let kind = Kind::TransferLeader.into();
        let change = MemberChange { kind, id: from, ..MemberChange::default() };
        assert_eq!(node.change_members(&change).await, expected);
    }
}

#[tokio::test]
async fn a_new_leader_gives_nodes_time_to_ask_it() {
    let (node, _dir) = leader().await;
    let (kind, name) = (Kind::Add.into(), "balsa-7".to_owned());
    let change = MemberChange { kind, name, ..MemberChange::default() };
    // Once the node has noted itself that it leads.
    while node.0.cluster.leader_changes() == 0 {
        tokio::task::yield_now().await;
    }
    for (seconds, is_refused) in [(0, false), (5, true)] {
        *node.0.cluster.leader_since.lock() = Instant::now() - Duration::from_secs(seconds);
        let error = node.change_members(&change).await.unwrap_err();
        assert_eq!(matches!(error, ServiceError::Member(_)), is_refused, "{error}");
    }
}

#[tokio::test]
async fn random_digits_are_not_taken_for_a_uuid_from_the_future() {
    let (node, _dir) = open(&Fatal::default()).await;
    let is_valid = |key| node.0.proposals.check_key(Some(key)).is_ok();
    assert!(!is_valid("ffffffff-ffff-7fff-bfff-ffffffffffff"));
    assert!(is_valid("ffffffffffff7fffbfffffffffffffff"));
    assert!(is_valid("ffffffff-ffff-7fff-ffff-ffffffffffff"), "another variant");
}

#[tokio::test]
async fn a_module_is_checked_without_being_activated() {
    let (node, _dir) = leader().await;
    let wasm = tape("Tape", "").into();
    let push = ModulePushRequest { wasm, ..ModulePushRequest::default() };
    let events = node.module_check(push, node.push_permit().unwrap());
    let mut events: Vec<_> = events.map(|event| event.unwrap().event).collect().await;
    let Some(Some(Event::Done(checked))) = events.pop() else { panic!("{events:?}") };
    assert_eq!((&*checked.name, &*checked.version), ("tape", "0.1.0"));
    assert!(matches!(checked.outcome, Some(Outcome::Activated(_))), "{checked:?}");
    assert!(node.0.reads.reader.registry().is_empty());
}

#[tokio::test]
async fn a_panic_of_a_thread_or_task_of_the_node_ends_it() {
    let fatal = Fatal::default();
    let (node, _dir) = open(&fatal).await;
    let deadline = Instant::now() + Duration::from_secs(20);
    let _ = node.0.reads.queries.run::<()>(0, deadline, || panic!("on purpose")).await;
    assert!(timeout(Duration::from_secs(20), fatal.raised()).await.unwrap().contains("`query`"));

    let fatal = Fatal::default();
    let (node, _dir) = open(&fatal).await;
    node.0.reads.queries.deliver.send(|| panic!("on purpose"));
    assert!(timeout(Duration::from_secs(20), fatal.raised()).await.unwrap().contains("`deliver`"));
}

#[tokio::test]
async fn a_node_ends_when_a_background_task_ends() {
    let (node, _dir) = leader().await;
    // Without a module, no entry follows that of the version, so Raft notices nothing.
    let upgraded = |_: &u64| node.apply_version() == balsa_engine::command::APPLY_VERSION;
    node.0.reads.published.clone().wait_for(upgraded).await.unwrap();
    // The next checkpoint is refused, which ends the task that asks for it.
    node.0.storage.applier.stop().await.unwrap();
    let why = timeout(Duration::from_secs(20), node.0.fatal.raised()).await.unwrap();
    assert_eq!(why, "the task `maintain_storage` has ended");
}
