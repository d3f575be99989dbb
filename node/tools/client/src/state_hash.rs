//! Hashes the states of several nodes after the same log entry, while clients write.
//!
//! A node can hash only its current state, so the entry should be one that no node has applied yet.
//! If a node has passed it, the next attempt is further ahead, by twice the distance. If no node
//! reaches it within seconds, since writes have stopped, the next one is nearer. A node that lags
//! is asked again for the same entry, and the others keep their hashes.

use balsa_protocol::admin::DeepCheckResponse;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::Instant;

use super::{Client, Error};

/// Has each of `nodes` (a client of one node each) hash its state after the same entry, `since` or
/// a later one. If that fails until `deadline`, some of the responses have no hash.
pub async fn hash_states(
    nodes: &[Client],
    since: u64,
    deadline: Instant,
) -> Result<Vec<DeepCheckResponse>, Error> {
    let nodes: Vec<_> = nodes.iter().map(|node| node.until(deadline)).collect();
    let mut states = vec![DeepCheckResponse::default(); nodes.len()];
    let (mut at, mut ahead, mut newest) = (since.max(1), 0, 0);
    loop {
        let before = newest;
        match hash_missing(&nodes, at, &mut states).await {
            Err((node, error)) if states[node].index == 0 => return Err(error),
            Ok(()) if !states.iter().all(has_hash) && Instant::now() < deadline => {}
            _ => return Ok(states),
        }
        newest = states.iter().map(|state| state.index).max().unwrap_or(0).max(newest);
        if newest > at {
            // At first by one: without writes, one entry a second is logged.
            ahead = if ahead == 0 { 1 } else { 2 * ahead.max(newest - at) };
        } else if !states.iter().any(has_hash) {
            ahead = ((newest - before) / 2).max(1);
        } else {
            continue;
        }
        at = newest + ahead;
        states.iter_mut().for_each(|state| state.hash.clear());
    }
}

/// Without a hash, a node is at `index`, before the entry or past it.
fn has_hash(state: &DeepCheckResponse) -> bool {
    !state.hash.is_empty()
}

/// Has the nodes without a hash take one after entry `at`. Returns early if one has passed it, so
/// that the others do not read all their state for nothing.
async fn hash_missing(
    nodes: &[Client],
    at: u64,
    states: &mut [DeepCheckResponse],
) -> Result<(), (usize, Error)> {
    let missing = (0..nodes.len()).filter(|node| !has_hash(&states[*node]));
    let ask = async |node: usize| (node, nodes[node].deep_check(at).await);
    let mut asked: FuturesUnordered<_> = missing.map(ask).collect();
    while let Some((node, state)) = asked.next().await {
        let before = std::mem::replace(&mut states[node], state.map_err(|error| (node, error))?);
        // The node may have repaired it meanwhile.
        if !before.log_damage.is_empty() {
            states[node].log_damage = before.log_damage;
        }
        if states[node].index > at {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use balsa_protocol::admin::DeepCheckRequest;
    use prost::Message;

    use super::*;
    use crate::fake::{Answer, Asked, FakeNode, reply};

    /// A node at `index`, which has `pace` more entries at each request, and waits for an entry at
    /// most `reach` ahead.
    fn node(index: Arc<AtomicU64>, pace: u64, reach: u64) -> impl Fn(&Asked) -> Answer {
        move |asked| {
            let wanted = DeepCheckRequest::decode(&*asked.message).unwrap().index;
            let now = index.fetch_add(pace, Ordering::SeqCst) + pace;
            let (index, hash) = match wanted {
                wanted if wanted < now => (now, String::new()),
                wanted if wanted > now + reach => {
                    (index.fetch_add(reach, Ordering::SeqCst) + reach, String::new())
                }
                wanted => {
                    index.fetch_max(wanted, Ordering::SeqCst);
                    (wanted, format!("state {wanted}"))
                }
            };
            reply(
                DeepCheckResponse { index, hash: hash.into(), ..Default::default() }
                    .encode_to_vec(),
                index,
            )
        }
    }

    /// The index of each state, and whether all have a hash.
    async fn hash(nodes: &[FakeNode], since: u64, timeout: Duration) -> (Vec<u64>, bool) {
        let clients: Vec<_> = nodes.iter().map(FakeNode::client).collect();
        let states = hash_states(&clients, since, Instant::now() + timeout).await.unwrap();
        (states.iter().map(|state| state.index).collect(), states.iter().all(has_hash))
    }

    const LONG: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn nodes_without_writes_are_hashed_at_their_last_entry() {
        let nodes = [
            FakeNode::start(node(Arc::new(7.into()), 0, 9)).await,
            FakeNode::start(node(Arc::new(3.into()), 0, 9)).await,
        ];
        assert_eq!(hash(&nodes, 7, LONG).await, (vec![7, 7], true));
        assert!(nodes.iter().all(|node| node.asked().len() == 1));
    }

    #[tokio::test]
    async fn nodes_with_writes_are_hashed_at_a_later_entry() {
        let nodes = [
            FakeNode::start(node(Arc::new(100.into()), 50, 5000)).await,
            FakeNode::start(node(Arc::new(90.into()), 50, 5000)).await,
        ];
        let (at, hashed) = hash(&nodes, 100, LONG).await;
        assert!(hashed && at[0] == at[1] && at[0] > 150, "{at:?}");
        assert!(nodes.iter().all(|node| node.asked().len() < 8), "it does not take long");
    }

    #[tokio::test]
    async fn a_node_that_lags_is_asked_again_for_the_same_entry() {
        let slow = FakeNode::start(node(Arc::new(2.into()), 9, 1)).await;
        let nodes = [FakeNode::start(node(Arc::new(40.into()), 0, 9)).await, slow];
        assert_eq!(hash(&nodes, 42, LONG).await, (vec![42, 42], true));
        assert_eq!((nodes[0].asked().len(), nodes[1].asked().len()), (1, 4));
    }

    #[tokio::test]
    async fn an_entry_that_no_node_reaches_is_replaced_by_a_nearer_one() {
        let nodes = [FakeNode::start(node(Arc::new(5.into()), 0, 2)).await];
        assert_eq!(hash(&nodes, 1000, LONG).await, (vec![10], true));
    }

    #[tokio::test]
    async fn after_the_deadline_hashes_are_missing() {
        let nodes = [
            FakeNode::start(node(Arc::new(9.into()), 0, 9)).await,
            FakeNode::start(node(Arc::new(4.into()), 0, 0)).await,
        ];
        assert_eq!(hash(&nodes, 9, Duration::from_secs(2)).await, (vec![9, 4], false));
    }
}
