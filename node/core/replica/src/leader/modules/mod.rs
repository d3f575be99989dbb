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
mod fetch;
mod notes;
mod operate;
mod preflight;
mod reconcile;
mod review;
mod settled;
mod takeover;

use std::sync::Arc;
use std::time::Duration;

use balsa_consensus::cluster::Cluster;
use balsa_consensus::fatal::Fatal;
use balsa_protocol::ids::short;
use balsa_protocol::{admin, command as pb};

pub(super) use self::notes::Notes;
use self::reconcile::is_undecided;
use self::takeover::Kept;
use crate::base::{Applied, Base, Files, Lifecycle, Quorum};
use crate::checks::Checks;
use crate::health::{Agreement, Health, Rules};
use crate::leader::Term;
use crate::service::why_refused;
use crate::write::Writes;

/// How long a module may take from one node to another: 32 MiB at 5 Mbit/s.
pub(crate) const SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// Changes modules, limits and rules during one term.
pub(crate) struct Modules {
    cluster: Arc<Cluster>,
    applied: Arc<Applied>,
    lifecycle: Arc<Lifecycle>,
    quorum: Arc<Quorum>,
    files: Files,
    fatal: Fatal,
    agreement: Arc<Agreement>,
    rules: Arc<Rules>,
    writes: Arc<Writes>,
    checks: Arc<Checks>,
    term: Arc<Term>,
    notes: Arc<Notes>,
    /// Held from reading the policy until the next one is logged.
    policy_lock: tokio::sync::Mutex<()>,
}

impl Modules {
    pub(super) fn new(
        base: &Base,
        health: &Health,
        writes: &Arc<Writes>,
        checks: &Arc<Checks>,
        term: &Arc<Term>,
        notes: Arc<Notes>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cluster: base.cluster.clone(),
            applied: base.applied.clone(),
            lifecycle: base.lifecycle.clone(),
            quorum: base.quorum.clone(),
            files: base.files.clone(),
            fatal: base.fatal.clone(),
            agreement: health.agreement.clone(),
            rules: health.rules.clone(),
            writes: writes.clone(),
            checks: checks.clone(),
            term: term.clone(),
            notes,
            policy_lock: tokio::sync::Mutex::default(),
        })
    }

    /// Why changes for the files cannot go on, for `status`.
    pub(crate) fn problems(&self) -> Vec<String> {
        let mut failures = self.notes.failures.lock().clone();
        let mut problems = Vec::new();
        for change in self.notes.running.lock().values() {
            failures.remove(&change.status.name);
            problems.extend(change.problem.clone());
        }

        let specs = self.agreement.agreed_state().map(|state| state.modules).unwrap_or_default();
        let decided = self.applied.view().decisions().unwrap_or_default();
        for spec in specs.iter().filter(|spec| is_undecided(spec, &decided)) {
            let say =
                |why| format!("module {}: its change has failed, and is retried: {why}", spec.name);
            problems.extend(failures.remove(&spec.name).map(say));
        }

        let registry = self.applied.reader().registry();
        let serves = |kept: &&Kept| registry.get(&kept.name).is_some();
        problems.extend(self.notes.kept.lock().iter().filter(serves).map(Kept::in_words));
        problems
    }

    /// The changes under way, for `status`.
    pub(crate) fn running(&self) -> Vec<admin::Change> {
        self.notes.running.lock().values().map(|change| change.status.clone()).collect()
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
            if let Some(warning) = &done.warning {
                tracing::warn!(module, index, "{warning}");
            }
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
