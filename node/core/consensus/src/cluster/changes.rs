//! Wakes those that wait for another leader or other members.

use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use tokio::sync::watch;

use crate::raft::types::TypeConfig;

pub(super) type ServerMetrics = WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>;

/// Signals the changes of `server` until Raft stops, except those of the leader's last contact.
/// That changes with each append, which must not wake every call that waits.
pub(super) fn changes_of(mut server: ServerMetrics) -> watch::Receiver<()> {
    let (signal, changes) = watch::channel(());
    tokio::spawn(async move {
        let mut known = None;
        while server.changed().await.is_ok() {
            let mut metrics = server.borrow_watched().clone();
            metrics.last_leader_contact = None;
            if known.as_ref() != Some(&metrics) {
                known = Some(metrics);
                signal.send_replace(());
            }
        }
    });
    changes
}
