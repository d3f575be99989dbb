//! A node with 16 GiB of address space and 32 threads, whose state is beyond its memory.

use balsa_client::Read;
use balsa_protocol::limits::STREAMS_MAX;
use futures::future::join_all;
use prost::Message;

use crate::fixtures::hostile::{
    GET, GetRequest, PUT_MANY, PutManyRequest, STREAM, StreamRequest, number,
};
use crate::fixtures::load::Load;
use crate::harness::{Cluster, DEFAULT_TIMINGS, Node, Setup, balsa, until};

const ROWS: u32 = 4000;
const WAITS: &str = "balsa_storage_read_waits_total";
const UNPOOLED: &str = "for lack of address space";

/// Reads rows from all over the state, many at once. A node with spare threads then reads ahead.
async fn read_rows(node: &Node) {
    let client = node.client();
    for round in 0..8 {
        let reads = (0..64).map(|at| {
            let key = format!("many/{:08}", (round * 64 + at) * 1009 % ROWS).into();
            client.query(GET, GetRequest { key }.encode_to_vec(), Read::Linearizable)
        });
        for reply in join_all(reads).await {
            assert!(reply.unwrap().message.len() > 2000);
        }
    }
}

/// The lines of `/metrics` with the fuel that each command has used since the start.
async fn fuel_of_commands(node: &Node) -> Vec<String> {
    let metrics = node.tells("/metrics").await;
    let sums = metrics.lines().filter(|line| line.starts_with("balsa_run_fuel_sum"));
    let sums = sums.filter(|line| !line.contains("Get\"") && !line.contains("Stream\""));
    let mut sums: Vec<_> = sums.map(str::to_owned).collect();
    sums.sort();
    sums
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_confined_node_does_all_work_with_the_digests_and_fuel_of_the_others() {
    let raft = format!("{DEFAULT_TIMINGS}snapshot_log_bytes = \"1 MiB\"\nkeep_log_bytes = 0\n");
    let limits = "memory_bytes = \"64 MiB\"";
    let setup = Setup { hostile: true, raft: Some(&raft), limits, ..Setup::default() };
    let Some(mut cluster) = Cluster::with_faults(setup).await else { return };
    cluster.nodes[0].environment.extend([
        ("SHIM_ADDRESS_GIB", "16".into()),
        ("SHIM_THREADS", "32".into()),
        ("SHIM_SLOW_READS", "1".into()),
        ("BALSA_STORAGE__CACHE_BYTES", "1 MiB".into()),
    ]);
    cluster.start_all();
    cluster.ready().await;
    cluster.lead(0).await;
    cluster.nodes[2].kill().await;
    let confined = &cluster.nodes[0];
    let missed = confined.tells_own_status().await.last_index + 1;
    assert!(confined.log().contains(UNPOOLED));

    // Commands that write, move their memory, and trap.
    let client = confined.client();
    for first in (0..ROWS).step_by(200) {
        let request = PutManyRequest { count: 200, value_bytes: 2000, first };
        client.command(PUT_MANY, request.encode_to_vec()).await.unwrap();
    }
    client.command("/hostile.v1.Hostile/Grow", number(800)).await.unwrap();
    for method in ["Allocate", "OutOfBounds", "Recurse", "Spin"] {
        client.command(&format!("/hostile.v1.Hostile/{method}"), Vec::new()).await.unwrap_err();
    }

    read_rows(confined).await;
    assert!(confined.metric(WAITS).await.unwrap() >= 200);

    // Streams and a backup get their threads meanwhile. One client may have half of the streams.
    let request = StreamRequest { count: 20, bytes: 500_000, ending: 0 }.encode_to_vec();
    let streams = (0..STREAMS_MAX / 2).map(async |_| {
        let stream = client.query_stream(STREAM, request.clone(), Read::Linearizable).await;
        let mut stream = stream.unwrap();
        while stream.next().await.unwrap().is_some() {}
    });
    let socket = confined.socket();
    let backup = ["backup", "confined.backup", "--socket", socket.to_str().unwrap()];
    let (backup, ..) =
        tokio::join!(balsa(cluster.dir(), &backup), join_all(streams), read_rows(confined));
    backup.ends(0);

    // So does a snapshot.
    let load = Load::patient(&cluster, 4, 128 * 1024);
    until("the logs are trimmed", async || cluster.has_purged(missed).await.then_some(())).await;
    load.stop().await;
    cluster.nodes[2].start();
    cluster.nodes[2].says(0, "receiving a snapshot").await;
    cluster.ready().await;

    cluster.assert_same_state().await;
    let fuel = fuel_of_commands(&cluster.nodes[0]).await;
    assert!(fuel.iter().any(|line| line.contains("OutOfBounds")), "{fuel:?}");
    assert_eq!(fuel, fuel_of_commands(&cluster.nodes[1]).await);
}
