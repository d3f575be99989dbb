//! What a node does between a request to stop and the end of its service.

use std::sync::Arc;
use std::time::Duration;
use std::{process, thread};

use balsa_consensus::start::blocking;
use balsa_replica::{Replica, Turn};
use balsa_telemetry::diagnostics::{self, EXIT_TIMEOUT};
use futures::FutureExt;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::kubernetes::StatefulSet;

/// How long a pod's stop may take, apart from the waits for the majority and for load balancers.
const STOP_LIMIT: Duration = Duration::from_secs(50);

/// A request to stop a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// After `drain_wait`, since load balancers still send clients. A node in a StatefulSet first
    /// waits until the majority can do without it.
    Soon,
    /// At once.
    Now,
}

/// Waits until the node is told to stop, and may. Returns the time that load balancers get:
/// `drain_wait` or none.
pub(crate) async fn is_due(
    node: &Replica,
    stateful_set: Option<Arc<StatefulSet>>,
    drain_wait: Duration,
    stops: &mut mpsc::Receiver<Stop>,
) -> Duration {
    if stops.recv().await != Some(Stop::Soon) {
        return Duration::ZERO;
    }
    let Some(set) = stateful_set else { return drain_wait };

    let turn = async {
        // The StatefulSet's latest change is most likely the reason for this stop.
        let refreshed = Arc::clone(&set);
        blocking(move || refreshed.refresh()).await;
        node.wait_for_turn(|| set.replicas()).await
    };
    // A kubelet that restarts may repeat its signal.
    let insists = async { while stops.recv().await == Some(Stop::Soon) {} };
    let wait = tokio::select! {
        turn = turn => if turn == Turn::Alone { drain_wait } else { Duration::ZERO },
        () = insists => Duration::ZERO,
    };
    exit_after(wait + STOP_LIMIT);
    wait
}

/// Kubernetes does not probe a deleted pod's liveness. So a stop that hangs, for example on a disk,
/// would hold up a rolling update for the pod's whole grace period of seven days.
fn exit_after(limit: Duration) {
    thread::spawn(move || {
        thread::sleep(limit);
        tracing::error!("this node has not stopped within {limit:?}, and exits as in a crash");
        diagnostics::flush(EXIT_TIMEOUT);
        process::exit(1);
    });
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
