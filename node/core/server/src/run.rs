//! Runs a node: starts its servers, and stops them in order.

pub use crate::stopping::Stop;

use std::io;
use std::os::fd::AsFd;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use balsa_consensus::fatal::Fatal;
use balsa_consensus::origin::Origin;
use balsa_consensus::{heal, start};
use balsa_engine::storage::{Files, needs_conversion};
use balsa_protocol::limits::UNSENT_BYTES_MAX;
use balsa_replica::Replica;
use balsa_telemetry::metrics::Metrics;
use balsa_tls::Identity;
use futures::FutureExt;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::api::{self, Access, AdminApi, ClientApi, DRAIN_TIMEOUT, Sessions};
use crate::config::Config;
use crate::http::{Probes, Stages};
use crate::kubernetes::StatefulSet;
use crate::listeners::Bound;
use crate::socket::Socket;
use crate::transport::{self, Listener, Port, Service, Threads};
use crate::{beginning, files, home, http, origin, stopping};

/// Why a node is not ready before it is open.
const OPENING: &str = "it is opening its log and its state";
const CONVERTING: &str = "it is checking its state, and converting it to a new format";
/// How long calls may take to get their errors after damage was found.
const ABANDON_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a node could not start, or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The node itself.
    #[error(transparent)]
    Node(#[from] start::Error),
    /// A port or a socket cannot be listened on.
    #[error("cannot listen on {addr} ({key} in [node]): {error}; is another node running?")]
    Listen {
        /// Its address or path.
        addr: String,
        /// The key that sets it.
        key: &'static str,
        /// What the system said.
        error: io::Error,
    },
    /// The configuration is not fit for a new node or cluster.
    #[error("{0}")]
    Unfit(String),
    /// A port requires TLS, and there are no valid certificates.
    #[error("[tls] requires certificates: {0}")]
    Certificates(#[from] balsa_tls::Error),
}

/// Runs a node until `stops` has a request, which a second one hurries. `on_level` is called with
/// each new log level of its file.
///
/// After [`start::Error::Damaged`] and [`start::Error::StartsOver`], a new process must go on. This
/// one has threads that still use the data directory.
pub async fn serve(
    mut config: Config,
    on_level: impl FnMut(tracing::Level) + Send + 'static,
    stops: &mut mpsc::Receiver<Stop>,
) -> Result<(), Error> {
    // Before probes are answered: the kubelet mounts a new Secret when the first probe succeeds.
    let first = beginning::attempt(&mut config).await?;
    let client_port = Bound::new(config.node.client_addr, "client_addr")?;
    let peer_port = Bound::new(config.node.peer_addr, "peer_addr")?;
    let http_port = Bound::new(config.node.http_addr, "http_addr")?.listen()?;
    let fatal = Fatal::default();
    let (mut clients, mut others) = (Servers::new(&fatal), Servers::new(&fatal));
    let (doing, metrics) = (watch::Sender::new(OPENING.into()), Arc::new(Metrics::opening()));
    let (opening, open) =
        (Probes::opening(doing.subscribe(), Arc::clone(&metrics)), Arc::new(OnceLock::new()));
    // They outlive the clients' port, since commands go on after their connections.
    let threads = Threads::start(config.node.client_threads, &fatal);
    let stages = Stages { opening, open: Arc::clone(&open), clients: threads.clone() };
    others.start(http_port, http::port(), stages);
    // Already now, because a node that waits may be the only one that can help a rolling update.
    let stateful_set = StatefulSet::follow(&config.node.name, &fatal);
    let security = tokio::select! {
        biased;
        security = beginning::finish(first, &mut config, &doing) => security?,
        _ = stops.recv() => return Ok(()),
    };

    doing.send_replace(OPENING.into());
    let files =
        files::watch(config.clone(), security.clone(), stateful_set.clone(), &fatal, on_level);
    let data_dir = &config.node.data_dir;
    let opened = async {
        let consensus = origin::examine(&config, config.consensus(security.peers.clone())).await?;
        let origin = consensus.origin.clone();
        // A restored node changes nothing until an operator has seen what it has.
        if origin.waits().is_none() {
            if let Some(damage) = heal::damage(data_dir) {
                metrics.state_damaged.set(1);
                heal::heal(&consensus, damage, &doing).await?;
                metrics.state_damaged.set(0);
            }
            heal::entries::copy_wanted_state(&consensus).await?;
        }
        let converts = needs_conversion(&Files, data_dir).unwrap_or(false);
        doing.send_replace(if converts { CONVERTING } else { OPENING }.into());
        let peer_port = peer_port.listen()?;
        let node = Replica::open(consensus, files, &fatal).await;
        // A thread that has failed meanwhile knows the cause better than Raft.
        let node = node.map_err(|error| match (error, fatal.raised().now_or_never()) {
            (start::Error::Raft(_), Some(why)) => start::Error::Fault(why),
            (error, _) => error,
        });
        let error = match node {
            Ok(node) => return Ok::<_, Error>((node, origin, peer_port)),
            Err(error) => heal::damage(&origin.dir_to_open()).map_or(error, start::Error::Damaged),
        };
        Err(origin::after_failed_start(&origin, error).await.into())
    };
    let (node, origin, peer_port) = tokio::select! {
        opened = opened => opened?,
        // Every step of a start survives a crash, so none needs to be finished.
        _ = stops.recv() => {
            tracing::info!("stopped");
            return Ok(());
        }
    };
    // The directory is locked by this process now.
    let (remembering, dir) = (security.clone(), data_dir.clone());
    // If this fails, the watcher of the files tries again, and reports it.
    let _ = tokio::task::spawn_blocking(move || remembering.remember_in(dir)).await;
    let path = &config.node.socket;
    let addr = path.display().to_string();
    let socket =
        Socket::bind(path).map_err(|error| Error::Listen { addr, key: "socket", error })?;

    let metrics = Arc::new(Metrics::with(node.meters()));
    let client_addr = config.node.member.client_addr.clone();
    let sessions = Sessions::new(client_addr, security.clients.clone());
    let access = |tls: &Identity| Access {
        tls: tls.clone(),
        issuers: security.issuers.clone(),
        senders: security.senders.clone(),
        sessions: sessions.clone(),
        origins: security.origins.clone(),
        made_up: api::MadeUpUsers::of(&config.settings.source),
        outsiders: security.outsiders.clone(),
    };
    let home = home::settle(&config, &origin).await;
    origin::note(&origin, Origin::note_start).await;
    let (tls, access_of_clients) = (security.clients.clone(), access(&security.clients));
    let (age, spares_streams) = (config.node.connection_age, !config.sets_connection_age());
    let port = api::client_port_with(config.node.client_memory_bytes);
    let trusted = security.proxies.clone();
    let port = Port { age, spares_streams, tls, trusted, threads: threads.clone(), ..port };
    let (traces, stopping) = (node.traces().clone(), port.stopping.clone());
    let (counters, compression) = (Arc::clone(&metrics), config.node.compression);
    let service =
        ClientApi::new(node.clone(), traces, counters, stopping, access_of_clients, compression);
    {
        let _accepts_there = threads.enter();
        let listener = client_port.listen()?;
        balsa_engine::platform::current().limit_unsent(listener.as_fd(), UNSENT_BYTES_MAX);
        clients.start(listener, port, service);
    }
    let port = Port { tls: security.peers.clone(), ..api::peer_port() };
    others.start(peer_port, port, AdminApi::with_peers(node.clone(), access(&security.peers)));
    let operators = AdminApi::new(node.clone(), access(&Identity::default()));
    others.start(socket, api::operator_port(), operators);
    let (live, ready, measured) = (node.clone(), node.clone(), node.clone());
    open.get_or_init(|| Probes {
        liveness: Box::new(move || live.check_liveness()),
        readiness: Box::new(move || ready.check_readiness()),
        gauges: Box::new(move |metrics: &Metrics| measured.set_gauges(metrics)),
        metrics,
    });
    node.start_background(config.open_store, beginning::flags(&config));
    node.start_archiving(config.open_store, home);

    let starts_over = async {
        tokio::select! {
            why = node.starts_over() => why,
            why = origin.await_late_claim(config.read_claim) => why,
        }
    };
    let ended = tokio::select! {
        wait = stopping::is_due(&node, stateful_set, config.node.drain_wait, stops) => {
            stopping::leave(&node, wait, stops).await;
            clients.stop().await;
            node.drain(DRAIN_TIMEOUT).await;
            others.stop().await;
            node.close().await
        }
        why = fatal.raised() => {
            if let Some(damage) = heal::damage(data_dir).or_else(|| node.log_damage()) {
                node.abandon().await;
                let stopped = async { tokio::join!(clients.stop(), others.stop()) };
                let _ = timeout(ABANDON_TIMEOUT, stopped).await;
                if heal::damage(data_dir).is_none() {
                    node.save_state().await;
                }
                // A new process would not know that it is to stop.
                let error =
                    if node.is_told_to_stop() { start::Error::Fault } else { start::Error::Damaged };
                return Err(error(damage).into());
            }
            tokio::join!(clients.stop(), others.stop());
            node.traces().stop().await;
            Err(start::Error::Fault(why))
        }
        never = security.follow_members(&node) => match never {},
        why = node.retires() => {
            tokio::join!(clients.stop(), others.stop());
            node.close().await.and(Err(start::Error::Retired(why)))
        }
        why = starts_over => {
            tokio::join!(clients.stop(), others.stop());
            let next = if node.is_told_to_stop() { Ok(()) } else { Err(why) };
            node.close().await.and(next.map_err(start::Error::StartsOver))
        }
    };
    // Also after a fault: an operator may now move the directory off a full or failing disk.
    origin::note(&origin, Origin::note_stop).await;
    Ok(ended?)
}

/// Servers that stop together.
struct Servers {
    fatal: Fatal,
    tasks: JoinSet<()>,
    stopping: CancellationToken,
}

impl Servers {
    fn new(fatal: &Fatal) -> Self {
        Self { fatal: fatal.clone(), tasks: JoinSet::new(), stopping: CancellationToken::new() }
    }

    fn start(&mut self, listener: impl Listener, port: Port, service: impl Service) {
        let stopping = self.stopping.clone().cancelled_owned();
        let guard = self.fatal.guard(port.name);
        self.tasks.spawn(async move {
            let _guard = guard;
            transport::serve(listener, port, service, stopping).await;
        });
    }

    /// Accepts no new connections, sends GOAWAY on the existing ones, and waits until their calls
    /// have ended or are cut off.
    async fn stop(&mut self) {
        self.stopping.cancel();
        let ended = async { while self.tasks.join_next().await.is_some() {} };
        let _ = timeout(2 * DRAIN_TIMEOUT, ended).await;
    }
}
