//! Small commands that together would write more than the disks have room for.

use std::fs;

use futures::future::join_all;
use prost::Message;

use crate::fixtures::hostile::{PUT_MANY, PutManyRequest};
use crate::harness::{Cluster, Setup, turn_alone};

const MIB: u64 = 1024 * 1024;
/// What each command writes: a little less than the limit of this test.
const VALUE_BYTES: u32 = 1_000_000;
const LIMITS: &str = "command_write_bytes = \"1 MiB\"\n";
/// Simultaneous commands. Together they would write 2 GB on each node.
const COMMANDS: u32 = 2_000;
/// How much space there is above the reserve, for all nodes together.
const ROOM: u64 = 300 * MIB;
/// What the nodes set aside for their starts.
const BALLAST: u64 = 3 * 128 * MIB;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_commands_that_write_much_do_not_use_up_the_reserve() {
    let setup = Setup { hostile: true, limits: LIMITS, ..Setup::default() };
    let mut cluster = Cluster::stopped_in(turn_alone().await, setup);
    let disk = rustix::fs::statvfs(cluster.dir()).unwrap();
    let reserve = (disk.f_bavail * disk.f_frsize).saturating_sub(ROOM + BALLAST);
    for node in &mut cluster.nodes {
        node.environment.push(("BALSA_STORAGE__RESERVE_BYTES", format!("{reserve} B")));
    }
    cluster.start_all();
    cluster.ready().await;

    let client = &cluster.nodes[cluster.leader().await].client();
    let results = join_all((0..COMMANDS).map(async |first| {
        let many = PutManyRequest { count: 1, value_bytes: VALUE_BYTES, first };
        client.command(PUT_MANY, many.encode_to_vec()).await
    }));
    let refused = results.await.into_iter().filter_map(Result::err).map(|error| error.to_string());
    let refused: Vec<_> = refused.filter(|error| error.contains("DISK_FULL")).collect();
    assert!(!refused.is_empty(), "the disks were never full");
    cluster.assert_same_state().await;
    for node in &cluster.nodes {
        let state = fs::metadata(node.data_dir.join("state/state.redb")).unwrap().len();
        assert!(state < 2 * ROOM, "{} has {} MiB", node.name, state / MIB);
    }
}
