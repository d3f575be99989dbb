//! A read sees every write that was acknowledged before it began, on any node, while leaders die.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use balsa_client::{Client, Error, RawCodec, Read};
use bytes::Bytes;
use prost::Message;
use tonic::client::Grpc;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status};

use crate::fixtures::hostile::{ADD, Number, TOTAL, number, total, total_in};
use crate::fixtures::load::pause;
use crate::fixtures::operator::connect;
use crate::harness::{Cluster, Setup, TIMEOUT, until};

const SPIN: &str = "/hostile.v1.Hostile/Spin";

/// The greatest total that was acknowledged, and when to stop.
#[derive(Default)]
struct Shared {
    acknowledged: AtomicU64,
    reads: AtomicU64,
    stop: AtomicBool,
}

/// A test that failed does not go on.
struct StopAtEnd(Arc<Shared>);

impl Drop for StopAtEnd {
    fn drop(&mut self) {
        self.0.stop.store(true, Ordering::SeqCst);
    }
}

async fn write(client: Client, shared: Arc<Shared>) {
    while !shared.stop.load(Ordering::SeqCst) {
        // A command with an unknown outcome may still be applied, so only acknowledged ones count.
        if let Ok(reply) = client.command(ADD, number(1)).await {
            shared.acknowledged.fetch_max(total_in(&reply), Ordering::SeqCst);
        }
        pause().await;
    }
}

async fn read(client: Client, shared: Arc<Shared>) {
    let mut last = 0;
    while !shared.stop.load(Ordering::SeqCst) {
        let floor = shared.acknowledged.load(Ordering::SeqCst).max(last);
        match total(&client, Read::Linearizable).await {
            Ok(seen) => {
                assert!(seen >= floor, "a read saw {seen}, and {floor} was known before it began");
                last = seen;
                shared.reads.fetch_add(1, Ordering::SeqCst);
            }
            Err(Error::Unavailable { .. }) => {}
            Err(other) => panic!("a read ended in {other}"),
        }
        pause().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_see_every_acknowledged_write_while_leaders_die() {
    let mut cluster = Cluster::start(Setup { hostile: true, ..Setup::default() }).await;
    a_stale_read_with_an_index_sees_the_write_of_that_index(&cluster).await;
    let shared = Arc::new(Shared::default());
    let stop = StopAtEnd(Arc::clone(&shared));
    let writers = [cluster.client(), cluster.client()];
    let writers = writers.map(|client| (client, Arc::clone(&shared)));
    let mut tasks: Vec<_> =
        writers.map(|(client, shared)| tokio::spawn(write(client, shared))).into();
    let one_node = cluster.nodes.iter().map(|node| node.client_within(Duration::from_secs(1)));
    let readers: Vec<_> = one_node.chain([cluster.client()]).collect();
    let readers = readers.into_iter().map(|client| (client, Arc::clone(&shared)));
    tasks.extend(readers.map(|(client, shared)| tokio::spawn(read(client, shared))));
    for dies in [true, false] {
        let (writes, reads) =
            (shared.acknowledged.load(Ordering::SeqCst), shared.reads.load(Ordering::SeqCst));
        until("clients write and read", async || {
            let went_on = shared.acknowledged.load(Ordering::SeqCst) > writes + 50
                && shared.reads.load(Ordering::SeqCst) > reads + 100;
            (went_on || tasks.iter().any(|task| task.is_finished())).then_some(())
        })
        .await;
        let leader = cluster.leader().await;
        // A leader that dies, and one that was replaced while it was frozen.
        if dies {
            cluster.nodes[leader].kill().await;
            cluster.leader().await;
            cluster.nodes[leader].start();
        } else {
            cluster.nodes[leader].freeze();
            cluster.leader().await;
            cluster.nodes[leader].thaw();
        }
        cluster.ready().await;
    }
    drop(stop);
    for task in tasks {
        task.await.unwrap();
    }
    cluster.assert_same_state().await;
}

/// One attempt, without the client library's retries. It names an index that does not come, which
/// only a stale read waits for.
async fn total_once(uri: String, consistency: &'static str) -> Result<u64, Status> {
    let mut grpc = Grpc::new(connect(uri).await?);
    grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let mut request = Request::new(Bytes::new());
    request.set_timeout(TIMEOUT);
    let metadata = request.metadata_mut();
    metadata.insert("balsa-consistency", MetadataValue::from_static(consistency));
    metadata.insert("balsa-min-index", MetadataValue::from_static("1000000"));
    let reply = grpc.unary(request, TOTAL.parse().unwrap(), RawCodec).await?;
    let node = reply.metadata().get("balsa-node").expect("a reply names its node");
    assert_eq!(node.to_str().unwrap(), "balsa-0");
    Ok(Number::decode(reply.into_inner()).unwrap().number)
}

/// A command that spins until its fuel is spent.
async fn spin(client: Client) {
    let ended = client.command(SPIN, Vec::new()).await;
    assert!(matches!(ended, Err(Error::Rejected(_))), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_waits_for_slow_commands_until_its_deadline() {
    let limits = "command_fuel = 1000000000";
    let cluster =
        Cluster::start(Setup { hostile: true, replicas: 1, limits, ..Setup::default() }).await;
    let node = &cluster.nodes[0];
    let client = node.client_within(2 * TIMEOUT);
    client.command(ADD, number(42)).await.unwrap();
    // This read gives up before its deadline.
    let future = tokio::spawn(total_once(node.uri(), "stale"));
    let mut one = Duration::MAX;
    for _ in 0..3 {
        let begun = Instant::now();
        spin(client.clone()).await;
        one = one.min(begun.elapsed());
    }
    // Enough for the node to be behind for longer than the two seconds that one attempt of a read
    // waits.
    let count = Duration::from_secs(4).div_duration_f64(one).ceil().min(200.0) as u64;
    let spins = until("the node is far behind", async || {
        // The leader logs a burst only if it expects light commands, such as undecodable ones.
        for _ in 0..80 {
            client.command(SPIN, vec![0xff]).await.unwrap_err();
        }
        let spins: Vec<_> = (0..count).map(|_| tokio::spawn(spin(client.clone()))).collect();
        while spins.iter().any(|spin| !spin.is_finished()) {
            let status = node.own_status().await?;
            if status.committed_index >= status.applied_index + count * 3 / 4 {
                return Some(spins);
            }
        }
        None
    })
    .await;
    assert_eq!(total_once(node.uri(), "linearizable").await.unwrap(), 42);
    for spin in spins {
        spin.await.unwrap();
    }
    assert_eq!(future.await.unwrap().unwrap_err().code(), Code::Unavailable);
}

async fn a_stale_read_with_an_index_sees_the_write_of_that_index(cluster: &Cluster) {
    let client = cluster.client();
    for expected in 1..=20 {
        let index = client.command(ADD, number(1)).await.unwrap().index.unwrap();
        for node in &cluster.nodes {
            let read = Read::Stale { min_index: index };
            let reply = node.client().query(TOTAL, Vec::new(), read).await.unwrap();
            assert_eq!(total_in(&reply), expected);
            assert!(reply.index.unwrap() >= index);
        }
    }
    let impatient = cluster.nodes[2].client_within(Duration::from_secs(1));
    let future = total(&impatient, Read::Stale { min_index: 1_000_000 }).await;
    assert!(matches!(future, Err(Error::Unavailable { .. })), "{future:?}");
}
