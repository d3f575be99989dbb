//! Modules: the desired ones, and how the leader activates them.
//!
//! ```text
//! files of each node ─▶ desired state, exchanged every second ─▶ the same on a majority of voters?
//!                                                                   │ yes, and not decided yet
//!                                                                   ▼ ([`reconcile`])
//! an operator's push ([`operate`]) ──────────▶ a change, conducted by the leader ([`change`])
//!                                                                   │ asks every voter
//!                                                                   ▼ ([`preflight`])
//!                                                Activate or Refuse in the log, and in the history
//! ```
//!
//! Nothing is remembered outside the log: a new leader sees the same files and the same decisions,
//! and goes on. Two leaders may conduct the same change; the log takes one of them.

mod change;
mod operate;
mod preflight;
mod reconcile;
mod rollback;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use balsa_engine::state_machine::Reader;
use balsa_engine::wasm::{Engine, HostFault, Module, Rejection};
use balsa_protocol::ids::{ModuleHash, short};
use balsa_protocol::limits::PUSHES_MAX;
use balsa_protocol::{admin, command as pb};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use super::Node;
use crate::desired::FileState;
use crate::service::why_refused;

/// How long a module may take from one node to another: 32 MiB at 5 Mbit/s.
pub(super) const SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// The changes that this node conducts, and what they need.
pub(super) struct Modules {
    engine: Engine,
    /// Held while a module is compiled.
    compiling: Arc<tokio::sync::Mutex<()>>,
    /// This node's files.
    files: watch::Receiver<Arc<FileState>>,
    /// For modules that operators push. Each is held in memory until it is decided.
    pub(super) pushes: Arc<Semaphore>,
    /// Held while one of them is sent to the leader.
    pub(super) sending: tokio::sync::Mutex<()>,
    running: Mutex<BTreeMap<u64, admin::Change>>,
    /// Why changes for the files failed at the last attempt, by name of the module.
    failures: Mutex<BTreeMap<String, String>>,
    /// By name of a module: the entry of the files whose change does not wait for these nodes.
    excused: Mutex<BTreeMap<String, (Bytes, Vec<String>)>>,
    pub(super) due: Mutex<super::tasks::Due>,
}

impl Modules {
    pub(super) fn new(engine: Engine, files: watch::Receiver<Arc<FileState>>) -> Self {
        Self {
            engine,
            compiling: Arc::default(),
            files,
            pushes: Arc::new(Semaphore::new(PUSHES_MAX)),
            sending: tokio::sync::Mutex::default(),
            running: Mutex::default(),
            failures: Mutex::default(),
            excused: Mutex::default(),
            due: Mutex::default(),
        }
    }

    /// This node's files.
    pub(super) fn files(&self) -> Arc<FileState> {
        self.files.borrow().clone()
    }

    /// The changes under way, for `status`.
    pub(super) fn running(&self) -> Vec<admin::Change> {
        self.running.lock().values().cloned().collect()
    }

    /// Compiles a module on a thread of its own, since that takes up to a minute. Only one is
    /// compiled at a time, even if the caller has given up. The code stays in the engine's memory,
    /// where the activation finds it.
    async fn compile<T: Send + 'static>(
        &self,
        load: impl FnOnce(&Engine) -> Result<T, Rejection> + Send + 'static,
    ) -> Result<T, Rejection> {
        let (engine, turn) = (self.engine.clone(), self.compiling.clone().lock_owned().await);
        let compiled = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            load(&engine)
        });
        let failed = |_| HostFault("the compiler failed; this node's log says how".into());
        compiled.await.map_err(failed)?
    }

    /// Compiles a module whose bytes are in the state, if they are. They are read when it is their
    /// turn, so that no more than one module waits in memory.
    async fn load_stored(&self, hash: &[u8], reader: &Reader) -> Result<Option<Module>, Rejection> {
        let Ok(hash) = ModuleHash::try_from(hash) else { return Ok(None) };
        let reader = reader.clone();
        self.compile(move |engine| match reader.view().wasm(hash)? {
            Some(wasm) => Module::load(engine, &wasm).map(Some),
            None => Ok(None),
        })
        .await
    }

    /// Shows a change in `status`, until it is dropped; returns its number there.
    fn show(&self, hash: ModuleHash, name: &str, wanted_by: &str) -> u64 {
        let change = admin::Change {
            name: name.to_owned(),
            hash: hash.0.to_vec().into(),
            wanted_by: wanted_by.to_owned(),
            stage: "beginning".to_owned(),
            since_ms: balsa_engine::clock::wall_clock_ms(),
        };
        let mut running = self.running.lock();
        let number = running.last_key_value().map_or(0, |(last, _)| last + 1);
        running.insert(number, change);
        number
    }

    /// Whether this is a new stage of the change.
    fn set_stage(&self, number: u64, stage: &str) -> bool {
        let mut running = self.running.lock();
        let Some(change) = running.get_mut(&number) else { return false };
        let is_new = change.stage != stage;
        change.stage = stage.to_owned();
        is_new
    }

    /// Logs each new reason why a change for the files failed.
    fn log_failure(&self, name: &str, why: String) {
        let mut failures = self.failures.lock();
        if failures.get(name) != Some(&why) {
            tracing::warn!(module = name, "the change failed, and is retried: {why}");
            failures.insert(name.to_owned(), why);
        }
    }

    /// Removes the notes about a change that was decided.
    fn forget(&self, name: &str) {
        self.failures.lock().remove(name);
        self.excused.lock().remove(name);
    }

    /// Lets the change to this entry of the files go on without these nodes.
    fn excuse(&self, spec: &admin::ModuleSpec, nodes: &[String]) {
        self.excused.lock().insert(spec.name.clone(), (spec.spec_hash.clone(), nodes.to_vec()));
    }

    fn excused(&self, spec: &admin::ModuleSpec) -> Vec<String> {
        let excused = self.excused.lock();
        let nodes = excused.get(&spec.name).filter(|(spec_hash, _)| *spec_hash == spec.spec_hash);
        nodes.map(|(_, nodes)| nodes.clone()).unwrap_or_default()
    }
}

/// Logs what was decided.
fn log_decision(row: &pb::Activation) {
    let (module, version, index) = (&row.name, &row.version, row.index);
    let hash = short(&row.hash);
    match &row.outcome {
        Some(pb::activation::Outcome::Activated(done)) => {
            let (from, fuel) = (&done.from_version, done.fuel);
            tracing::info!(module, version, hash, index, from, fuel, "activated");
        }
        Some(pb::activation::Outcome::Refused(refused)) => {
            let why = why_refused(refused);
            tracing::error!(
                module,
                version,
                hash,
                index,
                "refused; the active module stays: {why}"
            );
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn modules() -> Modules {
        let (_, files) = watch::channel(Arc::new(FileState::new(tracing::Level::INFO)));
        Modules::new(balsa_engine::testing::engine(), files)
    }

    fn spec(spec_hash: &'static str) -> admin::ModuleSpec {
        let spec_hash = spec_hash.as_bytes().into();
        admin::ModuleSpec { name: "ledger".into(), spec_hash, ..admin::ModuleSpec::default() }
    }

    #[test]
    fn a_node_is_excused_for_one_change_to_one_entry_of_the_files() {
        let (modules, nodes) = (modules(), ["balsa-2".to_owned()]);
        modules.excuse(&spec("v1"), &nodes);
        assert_eq!(modules.excused(&spec("v1")), nodes);
        assert!(modules.excused(&spec("v2")).is_empty());
        modules.log_failure("ledger", "no node has the module's file".into());
        modules.forget("ledger");
        assert!(modules.excused(&spec("v1")).is_empty(), "the files may list it again");
        assert!(modules.failures.lock().is_empty(), "the next failure is logged");
    }

    #[tokio::test]
    async fn one_module_is_compiled_at_a_time_though_its_caller_gave_up() {
        let (modules, (end, ends)) = (modules(), mpsc::channel::<()>());
        let mut given_up = Box::pin(modules.compile(move |_| Ok(ends.recv())));
        assert!(futures::poll!(&mut given_up).is_pending());
        drop(given_up);
        let mut next = Box::pin(modules.compile(|_| Ok(7)));
        assert!(futures::poll!(&mut next).is_pending());
        assert!(modules.compiling.try_lock().is_err(), "nothing else may begin");
        drop(end);
        assert_eq!(next.await.unwrap(), 7);
    }

    #[tokio::test]
    async fn a_compiler_that_panics_makes_room_for_the_next_module() {
        let modules = modules();
        assert!(modules.compile::<()>(|_| panic!("on purpose")).await.is_err());
        assert_eq!(modules.compile(|_| Ok(7)).await.unwrap(), 7);
    }
}
