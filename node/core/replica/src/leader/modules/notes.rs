//! What a leader knows of changes besides the log. No decision about a version depends on it.

use std::collections::BTreeMap;

use balsa_protocol::{Stage, admin, command as pb};
use balsa_review::compare::Services;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::broadcast;

use crate::deploy::plan::Job;
use crate::desired::Held;

/// Events that a slow operator has not read yet. Beyond this, the operator misses stages.
const EVENTS_MAX: usize = 1024;

pub(super) struct Notes {
    inner: Mutex<Inner>,
    events: broadcast::Sender<Event>,
}

/// A change of the module `name` has reached a stage. `None`: the change has ended.
#[derive(Debug, Clone)]
pub(super) struct Event {
    pub(super) name: String,
    pub(super) stage: Option<Stage>,
}

#[derive(Default)]
struct Inner {
    /// By their numbers. A cancelled change can take a moment to end, so a module can have two.
    running: BTreeMap<u64, Running>,
    last_number: u64,
    modules: BTreeMap<String, OfModule>,
    /// For each removed module that keeps serving, why it does.
    kept: Vec<String>,
}

struct Running {
    job: Job,
    /// The log index that was applied when the change began.
    begun_at: u64,
    status: admin::Change,
    /// Why its file cannot be fetched, or does not fit other modules.
    problem: Option<String>,
}

#[derive(Default)]
struct OfModule {
    /// The code of the newest push, which is not in the log until it has passed its review.
    pushed: Option<Held>,
    /// Why the last attempt of a change has failed.
    failure: Option<String>,
    /// The log index of the last decision, and its row with the warnings that are not stored.
    outcome: Option<(u64, pb::Activation)>,
    /// The hash in the entry of the files, and the services of its code. `None`: it is no module.
    claims: Option<(Bytes, Option<Services>)>,
}

impl Default for Notes {
    fn default() -> Self {
        Self { inner: Mutex::default(), events: broadcast::Sender::new(EVENTS_MAX) }
    }
}

impl Notes {
    fn with<T>(&self, name: &str, act: impl FnOnce(&mut OfModule) -> T) -> T {
        act(self.inner.lock().modules.entry(name.into()).or_default())
    }

    fn of<T>(&self, name: &str, read: impl FnOnce(&OfModule) -> Option<T>) -> Option<T> {
        self.inner.lock().modules.get(name).and_then(read)
    }

    /// The modules that there are notes about.
    pub(super) fn names(&self) -> Vec<String> {
        self.inner.lock().modules.keys().cloned().collect()
    }

    /// Shows a change in `status` until it ends, and returns its number. `None`: a change for the
    /// same job is running.
    pub(super) fn begin(&self, job: &Job, begun_at: u64, status: admin::Change) -> Option<u64> {
        let mut inner = self.inner.lock();
        if inner.running.values().any(|it| it.status.name == status.name && it.job == *job) {
            return None;
        }
        inner.last_number += 1;
        let number = inner.last_number;
        inner.running.insert(number, Running { job: job.clone(), begun_at, status, problem: None });
        Some(number)
    }

    pub(super) fn end(&self, number: u64) {
        let ended = self.inner.lock().running.remove(&number).expect("a change ends once");
        let _ = self.events.send(Event { name: ended.status.name, stage: None });
    }

    fn update<T>(&self, number: u64, act: impl FnOnce(&mut Running) -> T) -> T {
        act(self.inner.lock().running.get_mut(&number).expect("the change is running"))
    }

    /// Returns whether this is a new stage of the change.
    pub(super) fn set_stage(&self, number: u64, stage: Stage) -> bool {
        let name = self.update(number, |Running { status, .. }| {
            status.set_stage_kind(stage.kind);
            let old = std::mem::replace(&mut status.stage, stage.text.clone());
            (old != stage.text).then(|| status.name.clone())
        });
        name.map(|name| drop(self.events.send(Event { name, stage: Some(stage) }))).is_some()
    }

    pub(super) fn set_problem(&self, number: u64, problem: Option<String>) {
        self.update(number, |change| change.problem = problem);
    }

    /// Notes that the change has found its code.
    pub(super) fn set_code(&self, number: u64, hash: Bytes) {
        self.update(number, |change| {
            change.problem = None;
            change.status.hash = hash;
        });
    }

    /// The later events of all modules, and the present stage of a change of `name` to this code.
    pub(super) fn follow(
        &self,
        name: &str,
        hash: &[u8],
    ) -> (broadcast::Receiver<Event>, Option<Stage>) {
        let inner = self.inner.lock();
        let mut changes = inner.running.values().map(|change| &change.status);
        let change = changes.find(|it| it.name == name && it.hash == hash);
        let stage = change.map(|it| Stage { kind: it.stage_kind(), text: it.stage.clone() });
        (self.events.subscribe(), stage)
    }

    /// Whether the change that has decided about this code at `index` is still adding warnings.
    pub(super) fn is_finishing(&self, name: &str, hash: &[u8], index: u64) -> bool {
        let is_it =
            |it: &Running| it.status.name == name && it.status.hash == hash && it.begun_at < index;
        self.inner.lock().running.values().any(is_it)
    }

    pub(super) fn set_outcome(&self, name: &str, index: u64, recorded: pb::Activation) {
        self.with(name, |notes| {
            notes.failure = None;
            notes.outcome = Some((index, recorded));
        });
    }

    /// The result of the decision at `index`, if this leader has made it.
    pub(super) fn outcome(&self, name: &str, index: u64) -> Option<pb::Activation> {
        self.of(name, |notes| notes.outcome.clone().filter(|(at, _)| *at == index)).map(|it| it.1)
    }

    pub(super) fn set_pushed(&self, name: &str, code: Held) {
        self.with(name, |notes| notes.pushed = Some(code));
    }

    pub(super) fn pushed(&self, name: &str) -> Option<Held> {
        self.of(name, |notes| notes.pushed.clone())
    }

    pub(super) fn set_claims(&self, name: &str, entry: &Bytes, services: Option<Services>) {
        self.with(name, |notes| notes.claims = Some((entry.clone(), services)));
    }

    /// The services of the file that has the hash `entry` in its entry, if they are known.
    pub(super) fn claims(&self, name: &str, entry: &Bytes) -> Option<Option<Services>> {
        self.of(name, |notes| notes.claims.clone().filter(|(of, _)| of == entry)).map(|it| it.1)
    }

    pub(super) fn set_kept(&self, kept: Vec<String>) {
        self.inner.lock().kept = kept;
    }

    /// Logs each new reason why a change has failed.
    pub(super) fn fail(&self, name: &str, why: String) {
        if self.with(name, |notes| notes.failure.replace(why.clone())).as_ref() != Some(&why) {
            tracing::warn!(module = name, "the change failed, and is retried: {why}");
        }
    }

    pub(super) fn has_failed(&self, name: &str) -> bool {
        self.of(name, |notes| notes.failure.clone()).is_some()
    }

    /// Notes that nothing is pending for the module.
    pub(super) fn forget(&self, name: &str) {
        if let Some(notes) = self.inner.lock().modules.get_mut(name) {
            notes.pushed = None;
            notes.failure = None;
        }
    }

    pub(super) fn running(&self) -> Vec<admin::Change> {
        self.inner.lock().running.values().map(|change| change.status.clone()).collect()
    }

    pub(super) fn problems(&self) -> Vec<String> {
        let inner = self.inner.lock();
        let is_running = |name: &String| inner.running.values().any(|it| it.status.name == *name);
        let failures = inner.modules.iter().filter(|(name, _)| !is_running(name));
        let failures = failures.filter_map(|(name, notes)| {
            let why = notes.failure.as_ref()?;
            Some(format!("module {name}: its change has failed, and is retried: {why}"))
        });
        let of_running = inner.running.values().filter_map(|change| change.problem.clone());
        of_running.chain(failures).chain(inner.kept.iter().cloned()).collect()
    }
}
