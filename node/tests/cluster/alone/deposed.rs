//! A leader that was replaced without knowing it answers no linearizable query.

use std::time::Duration;

use balsa_client::Read;
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use crate::fixtures::witness::{
    KEYS, SERVES_WITHIN, Witness, leader_among, others, until_one_succeeds,
};
use crate::harness::{Cluster, DEFAULT_TIMINGS, Setup, until};

/// Time for a message to be handled and answered.
const STEP: Duration = Duration::from_millis(200);
/// Queries wait this long for the old answers. Each attempt to confirm the leader takes a second,
/// so the first one that begins after a query is most likely running then.
const QUERIES_WAIT: Duration = Duration::from_millis(900);

/// Lets answers from before an election reach the old leader while it confirms queries. The history
/// shows whether it takes them for a confirmation. No other client may write meanwhile: the answers
/// must cover the leader's whole log. The links stay held.
pub(super) async fn read_at_a_deposed_leader(cluster: &Cluster, witness: &Witness, old: usize) {
    let (network, followers, key) = (cluster.network(), others(cluster, old), KEYS[0]);
    // The first round waits for followers that are behind. After the second one, the leader logs no
    // tick for a second.
    let mut index = 0;
    for _ in 0..2 {
        index = witness.put(old, &witness.command(key), SERVES_WITHIN).await.unwrap_or(index);
        let read = Read::Stale { min_index: index };
        join_all(followers.iter().map(|node| witness.get(*node, key, read, SERVES_WITHIN))).await;
    }
    // The followers get one more entry, and their answers are held.
    network.hold(|way| way.to == old);
    let has_entry = async |node: &usize| {
        let last = async || cluster.nodes[*node].metric("balsa_raft_last_index").await;
        until("it has the entry", async || last().await.filter(|last| *last > index)).await
    };
    let (command, logged) = (witness.command(KEYS[1]), join_all(followers.iter().map(has_entry)));
    let _ = tokio::join!(witness.put(old, &command, STEP), timeout(4 * STEP, logged));
    network.hold(|way| way.from == old);
    until("a new leader overwrites the key", async || {
        let new = leader_among(cluster, &followers).await?;
        witness.put(new, &witness.command(key), SERVES_WITHIN).await.ok()
    })
    .await;
    let release = async {
        sleep(QUERIES_WAIT).await;
        // The first answers commit the entry, which the leader tells the other followers in a new
        // request. Their old answers arrive after that.
        let (first, last) = followers.split_at(followers.len() / 2);
        network.release(|way| way.is_answer && first.contains(&way.from));
        let applied = witness.get(old, key, Read::Stale { min_index: index + 1 }, 3 * STEP).await;
        network.release(|way| way.is_answer && last.contains(&way.from));
        println!("    the old answers arrive; their entry is applied: {}", applied.is_ok());
        sleep(2 * STEP).await;
    };
    let queries = until_one_succeeds(|| witness.get(old, key, Read::Linearizable, SERVES_WITHIN));
    tokio::select! {
        () = queries => println!("    the old leader has answered a query"),
        () = release => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_answers_do_not_confirm_a_query_at_a_deposed_leader() {
    let setup = Setup { raft: Some(DEFAULT_TIMINGS), ..Setup::default() };
    let Some(mut cluster) = Cluster::with_faults(setup).await else { return };
    let witness = Witness::start(&mut cluster).await;
    // The answers may arrive between two confirmations.
    for _ in 0..3 {
        read_at_a_deposed_leader(&cluster, &witness, cluster.leader().await).await;
        cluster.network().heal();
    }
    witness.verify(&cluster).await;
}
