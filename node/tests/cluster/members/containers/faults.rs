//! Containers lose the network, and come back with other addresses. Names stay, as DNS has them.

use std::time::Duration;

use super::engine::with_engine;
use super::fleet::Fleet;

/// Longer than any election takes.
const PARTITION: Duration = Duration::from_secs(3);

#[tokio::test]
async fn nodes_are_found_by_name_after_a_partition_and_a_change_of_addresses() {
    with_engine(
        nodes_are_found_by_name_after_a_partition_and_a_change_of_addresses,
        async |engine| {
            let mut fleet = Fleet::start(engine).await;
            a_node_is_partitioned(&mut fleet).await;
            two_nodes_exchange_addresses(&mut fleet).await;
        },
    )
    .await;
}

async fn a_node_is_partitioned(fleet: &mut Fleet) {
    for role in ["leader", "follower"] {
        let leader = fleet.leader().await;
        let at = if role == "leader" { leader } else { (leader + 1) % 3 };
        let title = format!("the {role} is partitioned and returns with another address");
        fleet
            .case(&title, async |fleet, load| {
                fleet.disconnect(at).await;
                load.goes_on_for(PARTITION).await;
                fleet.connect(at).await;
            })
            .await;
    }
}

/// A peer that still has the old address reaches the wrong node, which refuses it.
async fn two_nodes_exchange_addresses(fleet: &mut Fleet) {
    let one = fleet.leader().await;
    let other = (one + 1) % 3;
    fleet
        .case("two nodes start with each other's address", async |fleet, _| {
            let addresses = [fleet.nodes[one].address, fleet.nodes[other].address];
            for at in [one, other] {
                fleet.kill(at).await;
                fleet.disconnect(at).await;
            }
            fleet.connect_as(one, addresses[1]).await;
            fleet.connect_as(other, addresses[0]).await;
            for at in [one, other] {
                fleet.restart(at).await;
            }
        })
        .await;
}
