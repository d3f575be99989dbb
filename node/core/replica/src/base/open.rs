//! Opens a data directory.

use std::ops::Range;
use std::sync::Arc;

use balsa_consensus::cluster::Cluster;
use balsa_consensus::config::Config;
use balsa_consensus::fatal::Fatal;
use balsa_consensus::heal;
use balsa_consensus::log_store::{LogHandle, LogStore};
use balsa_consensus::meta::Meta;
use balsa_consensus::older;
use balsa_consensus::raft::apply::Applier;
use balsa_consensus::raft::codec::{ToPb, ToRaft};
use balsa_consensus::start::{Error, blocking, open_log};
use balsa_engine::guest_log::GuestLog;
use balsa_engine::marks::{Event, Stored};
use balsa_engine::state_machine;
use balsa_engine::state_machine::{Listener, StateMachine, View};
use balsa_engine::storage::SCRUB_BYTES_PER_SECOND;
use balsa_engine::wasm::{Engine, HostFault};
use balsa_telemetry::metrics::Meters;
use balsa_telemetry::traces::Traces;
use tokio::sync::watch;

use super::applied::Announced;
use super::volume::{checkpoint_bytes, code_cache, log_bytes_at_start};
use super::waiting::Waiting;
use crate::base::{Applied, Base, Disks, Files, Lifecycle, Quorum, Restored, Traffic, Volume};
use crate::desired::FileState;

/// The state machine, and what it announces.
fn open_state(
    config: &Config,
    engine: Engine,
    disks: &Disks,
    log: &LogHandle,
    fatal: &Fatal,
) -> Result<(StateMachine, Announced), HostFault> {
    let (publish, published) = watch::channel(0);
    let (alarm, next_alarm) = watch::channel(0);
    let (entered, effects) = watch::channel(0);
    let publish = Arc::new(publish);
    let on_publish = Arc::clone(&publish);
    let (Range { start: first, end }, fatal) = (log.range(), fatal.clone());
    let raise = Arc::new(move |why: &str| fatal.raise(why));
    let options = state_machine::Options {
        expects_state: first > 0,
        on_damage: raise.clone(),
        on_fault: raise,
        scrub_bytes_per_second: SCRUB_BYTES_PER_SECOND,
        cache_bytes: config.storage.page_cache_bytes(),
        row_cache_bytes: config.storage.row_cache_bytes(),
        checkpoint_bytes: config.storage.changes_bytes_max(),
        on_publish: Arc::new(move |view: &View| {
            let alarm_ms = view.next_alarm().map_or(0, |(_, time_ms)| time_ms);
            for (sender, now) in [
                (&*on_publish, view.index()),
                (&alarm, alarm_ms),
                (&entered, view.effects_entered()),
            ] {
                sender.send_if_modified(|at| std::mem::replace(at, now) != now);
            }
        }),
        disk: Arc::new(disks.state.clone()),
        guest_log: Arc::new(GuestLog::new(&config.name)),
        ..state_machine::Options::new(&config.data_dir)
    };
    let file = heal::state_file(&config.data_dir);
    let is_lost = end > 0 && !file.exists();
    let mut machine = StateMachine::open(engine, options)?;
    machine.resize_checkpoints(checkpoint_bytes(config));
    if is_lost {
        tracing::warn!(
            "{} is missing; computing it from the log, which is complete",
            file.display()
        );
    }
    let next = machine.last_applied().map_or(0, |id| id.index + 1);
    if next < first {
        let damage = format!(
            "{} is damaged: it is older than the log, which begins with entry {first} instead of \
             {next}",
            file.display()
        );
        heal::mark(&config.data_dir, &damage).map_err(|error| HostFault(error.to_string()))?;
        return Err(HostFault(damage));
    }
    if log.lost().is_some() && next > end {
        // The state is about to replace entries, so all of it has to be readable.
        machine.reader().view().state_hash()?;
    }
    publish.send_replace(machine.progress().index());
    Ok((machine, Announced { published, next_alarm, effects }))
}

/// The contents of a data directory.
pub(crate) struct Opened {
    config: Config,
    fatal: Fatal,
    meta: Meta,
    disks: Disks,
    log_store: LogStore,
    engine: Engine,
    machine: StateMachine,
    announced: Announced,
    traffic: Arc<Traffic>,
    /// Those that exist before Raft starts.
    pub(crate) meters: Meters,
}

impl Opened {
    /// Reads the whole log and compiles the modules, which can take minutes. A node that was
    /// removed from its cluster opens nothing but its identity.
    pub(crate) async fn open(config: Config, fatal: &Fatal) -> Result<Self, Error> {
        older::expect_none_before_conversion(&config).await?;

        let fatal = fatal.clone();
        blocking(move || Self::read(&config, &fatal)).await
    }

    pub(crate) fn engine(&self) -> Engine {
        self.engine.clone()
    }

    /// Tells a listener, which `make` creates from the present state, of all changes.
    pub(crate) fn listen<L: Listener + 'static>(
        &mut self,
        make: impl FnOnce(Arc<View>) -> Arc<L>,
    ) -> Arc<L> {
        let listener = make(self.machine.reader().view());
        self.machine.set_listener(listener.clone());
        listener
    }

    /// Starts the apply thread and Raft.
    pub(crate) async fn start(self, files: watch::Receiver<Arc<FileState>>) -> Result<Base, Error> {
        let Self {
            config,
            fatal,
            meta,
            disks,
            mut log_store,
            machine,
            announced,
            traffic,
            meters,
            ..
        } = self;
        let applied = machine.last_applied().map(ToRaft::raft);
        if let Some(applied) = applied {
            let prepared = heal::log::prepare(&mut log_store, meta.node_id, applied).await;
            prepared.map_err(|error| Error::Fault(error.to_string()))?;
        }
        let log = log_store.handle();
        let or_damage = |error| log.damage().map_or(error, Error::Damaged);
        let taken = log_store.take_back(applied).await;
        taken.map_err(|error| or_damage(Error::Fault(error.to_string())))?;
        if let Some(lost) = log_store.handle().lost().filter(|lost| Some(lost.last) > applied) {
            tracing::error!("{}", lost.advice());
        }
        if let Some(bytes) = log_bytes_at_start(&config) {
            log_store.shorten(applied, bytes)?;
        }
        let fenced = machine.fence().reason().map_err(HostFault::from)?;
        let (reader, receiver) = (machine.reader(), machine.receiver());
        let scratch_files = machine.scratch_files();
        let last = log.flushed().map_or(0, |id| id.index);
        tracing::info!(applied = machine.progress().index(), last, "opened the log and the state");
        let stored = Stored {
            node: meta.node_id,
            term: log.vote().map_or(0, |vote| vote.pb().term),
            applied: machine.last_applied(),
            last: log.flushed().map(|id| id.pb()),
            lost: log.lost().map(|lost| lost.last.pb()),
        };
        Event::Opened(stored).note();

        let traces = match &config.otlp {
            Some(otlp) => Traces::start(&otlp.endpoint, otlp.sample_ratio, &config.name)
                .map_err(Error::Traces)?,
            None => Traces::off(),
        };
        let scrubbed = machine.scrubbed();
        let applier = Applier::start(machine, log.clone(), traces.clone(), fatal.clone());
        fatal.spawn("watch_log", {
            let (log, fatal) = (log.clone(), fatal.clone());
            async move {
                tokio::select! {
                    fault = log.failed() => fatal.raise(format!("the log: {fault}")),
                    damage = log.damaged() => fatal.raise(damage),
                }
            }
        });
        let cluster =
            Cluster::start(&config, meta, log_store, applier.clone(), fenced.is_some(), &fatal);
        let cluster = Arc::new(cluster.await.map_err(or_damage)?);
        let meters = Meters {
            replication: cluster.peers().meter().clone(),
            apply: applier.meter().clone(),
            log: log.metrics().clone(),
            scrubbed,
            ..meters
        };
        let applied = Applied::new(reader, announced);
        let lifecycle = Arc::new(Lifecycle::default());
        if let Some(why) = fenced {
            lifecycle.fence(why);
        }
        let restored = Restored::new(config.origin.clone(), &cluster, &lifecycle);
        let quorum = Quorum::new(&cluster, &applied, &lifecycle);
        let volume = Volume::new(config, disks, log, applier, receiver, scratch_files);
        let waiting = Waiting::new(&applied, &lifecycle);
        fatal.spawn("refill_traffic", traffic.clone().refill());
        Ok(Base {
            cluster,
            applied,
            lifecycle,
            quorum,
            restored,
            volume,
            traffic,
            waiting,
            files: Files(files),
            fatal,
            meters,
            traces,
        })
    }

    fn read(config: &Config, fatal: &Fatal) -> Result<Self, Error> {
        let disks = Disks::default();
        let (mut meta, log_store) = open_log(config, Arc::new(disks.log.clone()))?;
        let query_slots = u32::try_from(config.query_threads).unwrap_or(u32::MAX);
        let engine = Engine::with_cache(query_slots, code_cache(config))?;
        meta.raise_version()?;
        let (mut machine, announced) =
            open_state(config, engine.clone(), &disks, &log_store.handle(), fatal)?;
        let traffic = Traffic::of(&mut machine, log_store.handle());
        let (config, fatal) = (config.clone(), fatal.clone());
        Ok(Self {
            config,
            fatal,
            meta,
            disks,
            log_store,
            engine,
            machine,
            announced,
            traffic,
            meters: Meters::default(),
        })
    }
}
