//! `balsa serve`: runs a node until SIGTERM or SIGINT.
//!
//! The configuration is checked before anything is opened or written. Modules' files are checked
//! only if the node is empty and finds no cluster; a member runs what its log says, and reports
//! problems with its files in `balsa status`.

use std::fmt::Debug;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use balsa_consensus::{heal, start};
use balsa_engine::platform;
use balsa_server::config;
use balsa_server::run::{self, Stop};
use balsa_server::transport::descriptors;
use balsa_telemetry::diagnostics::{self, EXIT_TIMEOUT, Queued};
use balsa_telemetry::effects;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tracing::field::Field;
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, reload};

use crate::common::log::lines;
use crate::common::{Error, Exit, keep_private, local, node};
use crate::memory;

/// Ends the process itself, once the node has ended.
pub(super) async fn run(args: &node::Args) -> Result<Exit, Error> {
    local::die_with_parent();
    keep_private();
    reload_on_hangups();
    let config = args.configuration()?;
    let writer = diagnostics::start(io::stderr(), |dropped| tracing::error!("{dropped}"))?;
    let level = start_log(&config.log);
    for warning in config.warnings() {
        tracing::warn!("{warning}");
    }
    balsa_telemetry::panics::count_panics();
    descriptors::raise_limit();
    memory::manage(config.storage.cache_bytes, heal::state_file(&config.node.data_dir));
    let set_level = move |level_of_file| {
        if let Err(error) = level.reload(targets(level_of_file)) {
            tracing::warn!(%error, "the log level cannot be changed");
        }
    };
    let mut stops = stops();
    let code = match run::serve(config, set_level, &mut stops).await {
        Ok(()) => 0,
        Err(run::Error::Node(start::Error::Damaged(damage))) if stops.is_empty() => {
            tracing::error!("{damage}; this node starts over, to heal itself");
            diagnostics::flush(EXIT_TIMEOUT);
            tracing::error!("cannot start over: {}; start this node again", start_over());
            1
        }
        Err(run::Error::Node(start::Error::StartsOver(_))) if !stops.is_empty() => 0,
        Err(run::Error::Node(start::Error::StartsOver(why))) => {
            tracing::warn!("{why}; this node starts over");
            diagnostics::flush(EXIT_TIMEOUT);
            tracing::error!("cannot start over: {}; start this node again", start_over());
            1
        }
        Err(error) => {
            tracing::error!("{error}");
            match error {
                run::Error::Node(start::Error::Retired(_)) => start::EXIT_RETIRED.into(),
                run::Error::Unfit(_) | run::Error::Certificates(_) => config::EXIT_CODE.into(),
                _ => 1,
            }
        }
    };
    drop(writer);
    // Threads that still apply or write are not waited for: as after a crash, nothing is lost.
    std::process::exit(code)
}

/// Replaces this process with a new run of the same command, under the same process id. For the
/// files that is like a crash. Returns only if it fails.
fn start_over() -> io::Error {
    // The link also works after an upgrade has replaced the file, but would rename the process.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    let Some(program) = program.or_else(|| platform::current().proc_path("self/exe")) else {
        return io::Error::new(io::ErrorKind::NotFound, "the file of this program is gone");
    };
    let mut command = Command::new(program);
    let mut arguments = std::env::args_os();
    command.arg0(arguments.next().unwrap_or_default()).args(arguments).exec()
}

/// Logs to standard error. The handle changes the level.
fn start_log(log: &config::Log) -> reload::Handle<Targets, Registry> {
    let (filter, level) = reload::Layer::new(targets(log.level));
    let http2 = Targets::new().with_target("h2::server", LevelFilter::DEBUG);
    tracing_subscriber::registry()
        .with(lines(log.format, || Queued).with_filter(filter))
        .with(RefusedAuthority::default().with_filter(http2))
        .init();
    level
}

/// Logs the first call that the HTTP/2 library refuses for its `:authority`. The library reports
/// such calls only in its own log, at DEBUG.
#[derive(Default)]
struct RefusedAuthority(AtomicBool);

impl<S: Subscriber> Layer<S> for RefusedAuthority {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut why = String::new();
        event.record(&mut |_: &Field, value: &dyn Debug| why = format!("{value:?}"));
        if why.contains("malformed authority") && !self.0.swap(true, Ordering::Relaxed) {
            // A layer cannot log while it handles an event.
            tokio::spawn(async move {
                tracing::warn!(
                    "a call was refused: {why}; gRPC clients with a list of addresses or a Unix \
                     socket need the option grpc.default_authority; later calls are not logged"
                );
            });
        }
    }
}

/// The most that openraft logs, unless the level is DEBUG or TRACE. It logs each of its steps at
/// INFO, and each attempt to reach a lost peer; the node itself logs once when a peer is lost and
/// once when it returns. `openraft::raft` logs every call to a fenced node with its contents.
const OPENRAFT: [(&str, LevelFilter); 6] = [
    ("openraft", LevelFilter::WARN),
    ("openraft::core::heartbeat", LevelFilter::ERROR),
    ("openraft::core::raft_core", LevelFilter::ERROR),
    ("openraft::engine::handler::replication_handler", LevelFilter::ERROR),
    ("openraft::replication", LevelFilter::ERROR),
    ("openraft::raft", LevelFilter::OFF),
];

fn targets(level: tracing::Level) -> Targets {
    let is_dev = std::env::var_os(local::SHOWS_EFFECTS).is_some();
    let contents = if is_dev { LevelFilter::DEBUG } else { LevelFilter::OFF };
    let targets = Targets::new().with_default(level).with_target(effects::CONTENTS, contents);
    if level > tracing::Level::INFO {
        return targets;
    }
    targets.with_targets(OPENRAFT.map(|(target, most)| (target, most.min(level.into()))))
}

/// Hooks for renewed certificates and rotated logs send SIGHUP.
fn reload_on_hangups() {
    let mut hangups = signal(SignalKind::hangup()).expect("a process may handle its signals");
    tokio::spawn(async move {
        while hangups.recv().await.is_some() {
            tracing::info!("SIGHUP received");
            balsa_server::files::reload();
        }
    });
}

/// SIGTERM stops the node after the drain wait, SIGINT at once.
fn stops() -> mpsc::Receiver<Stop> {
    let (sender, stops) = mpsc::channel(1);
    let mut terminate = signal(SignalKind::terminate()).expect("a process may handle its signals");
    let mut interrupt = signal(SignalKind::interrupt()).expect("a process may handle its signals");
    tokio::spawn(async move {
        loop {
            let (name, stop) = tokio::select! {
                _ = terminate.recv() => ("SIGTERM", Stop::Soon),
                _ = interrupt.recv() => ("SIGINT", Stop::Now),
            };
            tracing::info!("{name} received");
            // A third one changes nothing.
            let _ = sender.try_send(stop);
        }
    });
    stops
}
