//! A large module over slow links between the nodes holds up neither Raft nor clients.

use std::time::{Duration, Instant};

use balsa_protocol::admin::ModulePushRequest;

use crate::fixtures::abacus::{Abacus, Migrate};
use crate::fixtures::operator::{Push, activated};
use crate::harness::{Cluster, DEFAULT_TIMINGS, Setup, calm};

const LINK_BYTES_PER_SECOND: u32 = 10_000_000;
/// At this rate, sending a pushed module to the leader takes longer than another call may.
const SLOWER: u32 = 2_500_000;
const MODULE_BYTES: usize = 8 << 20;
/// A third of what the module takes to one follower if nothing comes between its bytes.
const PUT_MAX: Duration = Duration::from_millis(280);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_module_on_slow_links_causes_no_election_and_delays_no_put() {
    let setup = Setup { raft: Some(DEFAULT_TIMINGS), ..Setup::default() };
    let Some(mut cluster) = Cluster::with_faults(setup).await else { return };
    cluster.network().limit(LINK_BYTES_PER_SECOND, |_| true);
    cluster.start_all();
    cluster.ready().await;
    let client = cluster.client();
    let (mut minor, mut worst) = (0, Vec::new());
    calm("the term stays, and puts are quick", async || {
        let before = cluster.term().await;
        minor += 1;
        let version = format!("0.{minor}.0");
        let wasm =
            Abacus { migrate: Migrate::Well, padding: MODULE_BYTES, ..Abacus::version(&version) }
                .wasm();
        let leader = &cluster.nodes[cluster.leader().await];
        let mut push = Push::begin(leader, &wasm, ModulePushRequest::default()).await.unwrap();
        let mut slowest = Duration::ZERO;
        let put = async {
            loop {
                let start = Instant::now();
                client.command("/kvstore.v1.KvStore/Put", b"\x0a\x01k".to_vec()).await.unwrap();
                slowest = slowest.max(start.elapsed());
            }
        };
        tokio::select! {
            () = put => unreachable!("it puts for ever"),
            sent = push.reaches("activating") => assert!(sent.unwrap().is_none(), "it has a stage"),
        }
        activated(&push.done().await.unwrap());
        worst.push(slowest);
        let late = u64::from(slowest > PUT_MAX);
        (before, cluster.term().await + late)
    })
    .await;
    println!("slowest put of each push: {worst:?}");

    // Through a follower, the whole module crosses a link before the leader accepts it.
    let wasm =
        Abacus { migrate: Migrate::Well, padding: 2 * MODULE_BYTES, ..Abacus::version("1.0.0") }
            .wasm();
    let follower = &cluster.nodes[cluster.follower().await];
    cluster.network().limit(SLOWER, |_| true);
    let mut push = Push::begin(follower, &wasm, ModulePushRequest::default()).await.unwrap();
    assert!(push.reaches("uploading").await.unwrap().is_none(), "it has a stage");
    cluster.network().limit(10 * SLOWER, |_| true);
    activated(&push.done().await.unwrap());
}
