//! A running node, made of parts.
//!
//! Each part has private state, and gets the parts that it needs when it is made. Only [`Replica`]
//! has all of them. Servers use it through the traits of [`service`], other nodes through
//! [`PeerService`].
//!
//! A layer uses only those in earlier rows:
//!
//! | layer | |
//! |---|---|
//! | `desired`, `deploy` | what the files ask for; which version of a module is wanted |
//! | `base` | Raft, the applied state, the volume, read indexes, whether the node serves |
//! | `health`, `maintenance` | peers, clocks, digests, stalls, readiness; checkpoints, trimming |
//! | `write`, `read`, `checks`, `join`, `rejoin` | commands; queries; modules; own membership |
//! | `leader` | exists for one term: members, modules, alarms, effects, ticks |
//! | `admin` | operators' calls, status, gauges, archiving |
//! | `peer_service` | calls of other nodes |
//!
//! Background tasks have names, and [`Fatal`] supervises them.

mod admin;
mod backend;
mod base;
mod checks;
mod deploy;
pub mod desired;
mod health;
mod join;
mod leader;
mod maintenance;
mod peer_service;
mod read;
pub mod readiness;
mod rejoin;
pub mod service;
pub mod stream;
pub mod target;
#[cfg(test)]
mod tests;
mod write;

pub use self::leader::queues as effect_queues;
pub use crate::desired::OpenStore;
pub use crate::health::{MembersTls, Turn};
pub use crate::peer_service::PeerService;

use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_archive::follow::Home;
use balsa_consensus::config::Config;
use balsa_consensus::fatal::Fatal;
use balsa_consensus::raft::peers::Peers;
use balsa_consensus::start::Error;
use balsa_telemetry::metrics::{Meters, Metrics};
use balsa_telemetry::traces::Traces;
use futures::FutureExt;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::admin::{Admin, Archiving, Report};
use crate::base::{Base, Opened};
use crate::checks::Checks;
use crate::desired::FileState;
use crate::health::Health;
use crate::join::{FreshStart, Join};
use crate::leader::Seat;
use crate::maintenance::Maintenance;
use crate::peer_service::Services;
use crate::read::{Live, Reads};
use crate::readiness::Readiness;
use crate::rejoin::Rejoin;
use crate::write::Writes;

/// A running node. Clones are the same one.
#[derive(Clone)]
pub struct Replica(Arc<Parts>);

struct Parts {
    base: Base,
    health: Health,
    writes: Arc<Writes>,
    reads: Arc<Reads>,
    seat: Arc<Seat>,
    report: Arc<Report>,
    admin: Arc<Admin>,
    archiving: Arc<Archiving>,
    peer_service: PeerService,
}

impl std::fmt::Debug for Replica {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Replica").field(&self.0.base.cluster).finish()
    }
}

/// Timeout for closing, after the node has stopped serving. Without effects, a stop takes under 30 s
/// (docs/operating/hosts.md#running-nodes): 7 s for load balancers, 5 s for calls, 5 s for commands
/// forwarded by other nodes, 2 s for the last spans, and a few for leadership. Closing only
/// completes the archive, and makes the next start faster.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a damaged leader tries to hand over. An election takes about as long.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(1);

impl Replica {
    /// Opens the data directory and starts Raft. A node that was removed from its cluster opens
    /// nothing but its identity.
    pub async fn open(
        config: Config,
        files: watch::Receiver<Arc<FileState>>,
        fatal: &Fatal,
    ) -> Result<Self, Error> {
        let threads = config.query_threads;
        let mut opened = Opened::open(config, fatal).await?;
        let engine = opened.engine();
        let lag = opened.meters.live_lag.clone();
        let live = opened.listen(|view| Live::start(view, threads, lag, fatal));
        let base = opened.start(files).await?;
        let health = Health::new(&base);
        let (writes, reads) = (Writes::new(&base, &health), Reads::new(&base, &health, live));
        let checks = Checks::new(&base, &health, engine);
        let seat = Seat::new(&base, &health, &writes, &checks);
        let report = Report::new(&base, &health, &writes, &reads, &seat);
        let admin = Admin::new(&base, &health, &reads, &checks, &seat, &report);
        let services = Services {
            writes: &writes,
            reads: &reads,
            checks: &checks,
            seat: &seat,
            report: &report,
            admin: &admin,
        };
        let peer_service = PeerService::new(&base, &health, services);
        let archiving = Archiving::new(&base, &admin);
        let parts =
            Parts { base, health, writes, reads, seat, report, admin, archiving, peer_service };
        Ok(Self(Arc::new(parts)))
    }

    /// Starts everything that runs until the node stops. With `flags`, a command finds the node's
    /// configuration.
    pub fn start_background(&self, open: OpenStore, flags: String) {
        let Parts { base, health, writes, reads, seat, .. } = &*self.0;
        base.quorum.start(&base.fatal);
        Join::new(base, health, FreshStart::new(base, open, flags)).start(&base.fatal);
        Rejoin::new(base, health).start(&base.fatal);
        health.start(base);
        Maintenance::new(base).start(&base.fatal);
        writes.start(&base.fatal);
        reads.start(&base.fatal);
        seat.start(&base.fatal);
    }

    /// Archives whenever this node leads and its file has `[archive]`, until it closes.
    pub fn start_archiving(&self, open: OpenStore, home: Home) {
        self.0.archiving.start(open, home);
    }

    /// What the node measures while it works.
    pub fn meters(&self) -> &Meters {
        &self.0.base.meters
    }

    /// Traces of calls.
    pub fn traces(&self) -> &Traces {
        &self.0.base.traces
    }

    /// The other nodes.
    pub fn peers(&self) -> &Peers {
        self.0.base.cluster.peers()
    }

    /// Whether their peer ports require TLS.
    pub fn members_tls(&self) -> MembersTls {
        self.0.health.peers.members_tls()
    }

    /// Whether the cluster is closed. `None` until this node has a state that tells.
    pub fn is_closed(&self) -> Option<bool> {
        let view = self.0.base.applied.view();
        let is_closed = view.policy().is_closed();
        (is_closed || view.registry().rows().next().is_some()).then_some(is_closed)
    }

    /// What it does for the other nodes.
    pub fn peer_service(&self) -> PeerService {
        self.0.peer_service.clone()
    }

    /// Whether this process should go on running; if not, why.
    pub fn check_liveness(&self) -> Result<(), String> {
        self.0.base.volume.disks().check_liveness()
    }

    /// Whether clients should be sent here, check by check, for probes.
    pub fn check_readiness(&self) -> Readiness {
        self.0.health.fitness.check_readiness()
    }

    /// Sets every gauge to its present value.
    pub fn set_gauges(&self, metrics: &Metrics) {
        self.0.report.set_gauges(metrics);
    }

    /// Waits until this node was removed from its cluster; returns why it must end.
    pub async fn retires(&self) -> String {
        self.0.base.lifecycle.retirement().await
    }

    /// Waits until a new process must go on with a restored data directory; returns why.
    pub async fn starts_over(&self) -> String {
        self.0.base.lifecycle.starts_over().await
    }

    /// Returns once this node can stop without taking the majority away. It serves meanwhile.
    /// `replicas` tells how many nodes are to go on, if any are known to.
    pub async fn wait_for_turn(&self, replicas: impl Fn() -> Option<u32>) -> Turn {
        self.0.health.departure.wait_for_turn(replicas).await
    }

    /// Whether [`Self::wait_for_turn`] was called.
    pub fn is_told_to_stop(&self) -> bool {
        self.0.health.departure.is_asked()
    }

    /// Makes the node unready, and transfers leadership. Returns whether clients may have been sent
    /// here. `hurry` ends the wait for effects.
    pub async fn leave(&self, hurry: impl Future) -> bool {
        let Parts { base, health, seat, .. } = &*self.0;
        // Clients may come to a node that is ready without a probe.
        health.fitness.check_readiness();
        health.elections.linger();
        base.lifecycle.stop();
        if let Some(leading) = seat.leading() {
            tokio::select! {
                biased;
                () = leading.effects().settle() => {}
                _ = hurry => {}
            }
        }
        health.elections.give_up_leadership().await;
        health.fitness.was_ready()
    }

    /// Accepts no more calls, and waits until those that were accepted are answered.
    pub async fn drain(&self, timeout: Duration) {
        // It may have been elected once more.
        self.0.health.elections.give_up_leadership().await;
        self.0.base.lifecycle.drain();
        let deadline = Instant::now() + timeout;
        while self.0.writes.pending() > 0 && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Stops Raft and makes the state durable, within a few seconds. The next start then has no log
    /// entries to apply.
    pub async fn close(&self) -> Result<(), Error> {
        let Base { cluster, applied, volume, fatal, traces, .. } = &self.0.base;
        fatal.close();
        let close = async {
            self.0.archiving.finish().await;
            cluster.stop().await?;
            match volume.applier().stop().await {
                Ok(()) => Ok(()),
                // Only a fault ends the thread otherwise, and it may be raised a moment later.
                Err(_) => Err(Error::Fault(fatal.raised().await)),
            }
        };
        let closed = timeout(CLOSE_TIMEOUT, close).await;
        traces.stop().await;
        if let Ok(closed) = closed {
            // A fault since the signal is the cause.
            closed.map_err(|error| fatal.raised().now_or_never().map_or(error, Error::Fault))?;
        } else {
            tracing::info!(
                "there is no time left for a last checkpoint; nothing is lost, but the next start \
                 takes longer"
            );
        }
        let left = cluster.last_index().saturating_sub(applied.published());
        if left > 0 {
            tracing::info!("{left} entries of the log are left to apply at the next start");
        }
        tracing::info!("stopped");
        Ok(())
    }

    /// Why the log needs a new start, which repairs it.
    pub fn log_damage(&self) -> Option<String> {
        self.0.base.volume.log().damage()
    }

    /// Makes the state durable after [`Self::abandon`], however long that takes: it may have the
    /// last copy of a damaged entry.
    pub async fn save_state(&self) {
        if let Err(error) = self.0.base.volume.applier().stop().await {
            tracing::warn!(%error, "no checkpoint was made before the repair of the log");
        }
    }

    /// Ends serving at once, and then Raft, because the state or the log is damaged.
    pub async fn abandon(&self) {
        let Base { cluster, lifecycle, .. } = &self.0.base;
        lifecycle.stop();
        lifecycle.drain();
        let _ = timeout(HAND_OVER_TIMEOUT, self.0.health.elections.give_up_leadership()).await;
        // It may have stopped by itself.
        let _ = timeout(HAND_OVER_TIMEOUT, cluster.stop()).await;
    }
}
