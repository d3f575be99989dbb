//! What a node does between a request to stop and the end of its service.

use std::sync::Arc;
use std::time::Duration;

use balsa_consensus::start::blocking;
use balsa_replica::{Replica, Turn};
use futures::FutureExt;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::kubernetes::StatefulSet;

/// A request to stop a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// After `drain_wait`, since load balancers still send clients. A node in a StatefulSet first
    /// waits until the majority can do without it.
    Soon,
    /// At once.
    Now,
}

/// Waits until the node is told to stop, and may. Returns whether load balancers need time.
pub(crate) async fn is_due(
    node: &Replica,
    stateful_set: Option<Arc<StatefulSet>>,
    stops: &mut mpsc::Receiver<Stop>,
) -> bool {
    let is_soon = stops.recv().await == Some(Stop::Soon);
    let Some(set) = stateful_set.filter(|_| is_soon) else { return is_soon };

    let turn = async {
        // The StatefulSet's latest change is most likely the reason for this stop.
        let refreshed = Arc::clone(&set);
        blocking(move || refreshed.refresh()).await;
        node.wait_for_turn(|| set.replicas()).await
    };
    // A kubelet that restarts may repeat its signal.
    let insists = async { while stops.recv().await == Some(Stop::Soon) {} };
    tokio::select! {
        turn = turn => turn == Turn::Alone,
        () = insists => false,
    }
}

/// The node is unready at once and transfers leadership. Clients are served for `wait`, in which
/// load balancers notice.
pub(crate) async fn leave(node: &Replica, wait: Duration, stops: &mut mpsc::Receiver<Stop>) {
    tracing::info!("stopping: not ready any more, transferring leadership");
    let noticed = Instant::now() + wait;
    let hurry = stops.recv().shared();
    // A node that has never been ready was sent no clients.
    if node.leave(hurry.clone()).await && !wait.is_zero() {
        tracing::info!(
            "clients are served for another {wait:?} at most, until load balancers have noticed"
        );
        let _ = timeout_at(noticed, hurry).await;
    }
    tracing::info!("no new calls");
}
