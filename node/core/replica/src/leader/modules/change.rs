//! One change of a module, conducted by the leader.
//!
//! ```text
//! bytes ─▶ review ─▶ upload ─▶ voters compile ─▶ late rows ─▶ Activate ─▶ recorded outcome
//!            └───────────────────────────────────────┴─▶ Refuse
//! ```
//!
//! Everything before `Activate` can be repeated, by this leader or the next one: parts that are
//! there already change nothing, and a voter that has compiled answers at once. The review is made
//! against one generation of the module; if another change comes first, the log refuses the
//! activation, and the change begins anew. The same holds for new effects, callers and callees.
//!
//! If the review rejects the version, the log records the refusal. If a voter does not answer,
//! is behind, lacks memory, or needs an upgrade, the change waits for it, and `status` says so. An
//! operator can skip that voter if a majority is ready.

use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_engine::command::{Outcome, Refusal};
use balsa_engine::state_machine::{View, upload_parts};
use balsa_engine::wasm::{Engine, Module};
use balsa_protocol::admin::StageKind;
use balsa_protocol::command::activation::Outcome as Recorded;
use balsa_protocol::command::command::Kind;
use balsa_protocol::ids::ModuleHash;
use balsa_protocol::limits::REASON_BYTES_MAX;
use balsa_protocol::{Stage, admin, command as pb};
use balsa_review::compare::{self, Allowed, add_warning, add_warnings};
use balsa_review::{Candidate, Review, Urgency};
use bytes::Bytes;

use super::reconcile::is_undecided;
use super::review::Memo;
use super::{Modules, log_decision, settled};
use crate::checks::{blocking, foresee_repetition};
use crate::leader::Stages;
use crate::service::{Result, ServiceError};
use crate::write::decode;

/// The first apply version with [`pb::Trial::accepted`].
const ACCEPTED_IDS_VERSION: u32 = 14;
/// How long one proposal may take.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a waiting change checks whether it is still requested.
pub(super) const INTERVAL: Duration = Duration::from_millis(500);
/// How long a push waits for the refusal of a file that it has overtaken, and how often it looks.
const OVERTAKEN_TIME: Duration = Duration::from_secs(3);
const OVERTAKEN_INTERVAL: Duration = Duration::from_millis(20);
/// Until other uploads may have been activated or have expired, or a disk has room.
const UPLOADS_FULL_DELAY: Duration = Duration::from_secs(5);

/// A module that is to become active, for as long as the leader works on it.
pub(super) struct Change {
    pub(super) modules: Arc<Modules>,
    /// In `status`.
    pub(super) number: u64,
    /// The entry of the files. That of a pushed module has no name and no hash.
    pub(super) spec: admin::ModuleSpec,
    /// What the log records of that entry.
    pub(super) decides: Bytes,
    pub(super) hash: ModuleHash,
    pub(super) wasm: Bytes,
    /// Only settings change: `hash` is that of the active code, and `wasm` is not needed.
    pub(super) keeps_code: bool,
    /// For the history.
    pub(super) source: pb::Source,
    pub(super) wanted_by: String,
    /// The operator that pushed the module, unless it is from the files.
    pub(super) operator: Option<Operator>,
    /// The file's code was rejected, and an operator has pushed or rolled back since.
    pub(super) is_overruled: bool,
}

/// An operator that waits for the change.
pub(super) struct Operator {
    pub(super) stages: Stages,
    /// Nodes that need not be ready.
    pub(super) without: Vec<String>,
    /// The code that the state has kept, if the operator has not sent any.
    pub(super) rollback: Option<admin::Rollback>,
    /// `None`: the review takes as long as it needs.
    pub(super) review_time: Option<Duration>,
    /// The entries of the files when the push came, if they were known.
    pub(super) files: Option<Vec<admin::ModuleSpec>>,
}

/// Why a change was not decided.
#[derive(Debug, Clone, thiserror::Error)]
pub(in crate::leader) enum Undecided {
    /// It may be tried again, or the bytes are no module.
    #[error(transparent)]
    Service(#[from] ServiceError),
    /// The desired state has changed, or the operator has disconnected.
    #[error("the change was withdrawn")]
    Withdrawn,
    /// A later push or file has other code.
    #[error("the push was cancelled, because {0} has brought another version")]
    Cancelled(&'static str),
    /// The upload has expired, or there are other voters or modules: the change begins anew.
    #[error("the cluster has changed meanwhile")]
    Outdated,
    /// By the log, at this index.
    #[error("{0}")]
    Refused(Refusal, u64),
}

impl From<Undecided> for ServiceError {
    fn from(why: Undecided) -> Self {
        match why {
            Undecided::Service(error) => error,
            other => Self::Module(other.to_string()),
        }
    }
}

/// The row of a module to begin from, with its new version if that is known.
fn row(view: &View, name: &str, version: &str) -> pb::ActiveModule {
    let row = view.registry().row(name).cloned().unwrap_or_default();
    pb::ActiveModule { name: name.to_owned(), version: version.to_owned(), ..row }
}

/// If only the activation itself would fail, the leader logs it anyway. The history and the log of
/// the module then have the module's own error.
fn is_rejected(review: &Review) -> bool {
    review.rejection().is_some() && !review.fails_in_activation
}

impl Drop for Change {
    fn drop(&mut self) {
        self.modules.notes.running.lock().remove(&self.number);
    }
}

impl Change {
    /// Conducts the change to its end: a row of the history, of an activation or a refusal.
    pub(super) async fn conduct(&self) -> Result<pb::Activation, Undecided> {
        let mut memo = Memo::default();
        loop {
            match self.attempt(&mut memo).await {
                Err(Undecided::Outdated) => {}
                // Another change came first, the upload has expired, or an older version began it
                // with parts of another size.
                Err(Undecided::Refused(
                    Refusal::GenerationMismatch | Refusal::NotUploaded | Refusal::UploadOutOfPlace,
                    _,
                )) => {}
                Err(Undecided::Refused(Refusal::UploadsFull, _)) => {
                    self.stage("waiting until other uploads are activated or have expired");
                    tokio::time::sleep(UPLOADS_FULL_DELAY).await;
                }
                Err(Undecided::Refused(Refusal::DiskFull, _)) => {
                    self.stage("waiting for room: a member's disk is full");
                    tokio::time::sleep(UPLOADS_FULL_DELAY).await;
                }
                decided => {
                    decided.iter().for_each(log_decision);
                    return decided;
                }
            }
            self.expect_requested()?;
        }
    }

    /// Reports what is being done.
    pub(super) fn stage(&self, text: &str) {
        self.stage_of_kind(StageKind::Other, text);
    }

    /// Reports a stage on which clients act.
    pub(super) fn stage_of_kind(&self, kind: StageKind, text: &str) {
        let stage = Stage { kind, text: text.into() };
        if !self.modules.notes.set_stage(self.number, &stage) {
            return;
        }
        match &self.operator {
            None => tracing::info!(module = self.spec.name, "{text}"),
            // A slow reader misses a stage, not the result.
            Some(operator) => drop(operator.stages.try_send(stage)),
        }
    }

    /// Nodes that need not be ready.
    pub(super) fn excused(&self) -> Vec<String> {
        match &self.operator {
            None => self.modules.notes.excused(&self.spec),
            Some(operator) => operator.without.clone(),
        }
    }

    /// Checks that this node still leads, and that the change is still requested.
    pub(super) fn expect_requested(&self) -> Result<(), Undecided> {
        self.modules.lifecycle.accepting()?;
        if !self.modules.term.holds() {
            return Err(ServiceError::NotLeader { leader: None }.into());
        }

        let requested = match &self.operator {
            None => self
                .modules
                .agreement
                .agreed_state()
                .is_some_and(|state| state.modules.contains(&self.spec)),
            Some(operator) => !operator.stages.is_closed(),
        };
        if !requested {
            return Err(Undecided::Withdrawn);
        }

        if self.modules.notes.is_superseded(self.number) {
            return Err(Undecided::Cancelled("a later push"));
        }
        if self.has_newer_file() { Err(Undecided::Cancelled("a later file")) } else { Ok(()) }
    }

    /// For a push: whether the module's file has got other code since the push came.
    fn has_newer_file(&self) -> bool {
        let known = self.operator.as_ref().filter(|_| !self.is_rollback());
        let Some(known) = known.and_then(|operator| operator.files.as_ref()) else { return false };
        let Some(name) = self.modules.notes.name_of(self.number) else { return false };
        let is_other_code = |spec: &admin::ModuleSpec| {
            spec.name == name
                && spec.hash != self.hash.0[..]
                && !known.iter().any(|old| old.name == name && old.hash == spec.hash)
        };
        self.modules
            .agreement
            .agreed_state()
            .is_some_and(|now| now.modules.iter().any(is_other_code))
    }

    async fn attempt(&self, memo: &mut Memo) -> Result<pb::Activation, Undecided> {
        self.stage("checking");
        if let Some(rollback) =
            self.operator.as_ref().and_then(|operator| operator.rollback.as_ref())
        {
            let (module, view) = self.modules.checks.load_previous(rollback).await?;
            let mut row = row(&view, &rollback.name, module.version());
            if let Some(config) = view.rollback_config(&module) {
                config.clone_into(&mut row.config);
            }
            return self.decide(row, module, view, memo).await;
        }

        let view = self.modules.applied.view();
        if self.keeps_code {
            // If a push has come first, the next round begins with its code.
            let active = view.registry().get(&self.spec.name).map(|active| active.module.clone());
            let unchanged = active.filter(|module| module.hash() == self.hash);
            let module = unchanged.ok_or(Undecided::Withdrawn)?;
            let row = row(&view, &self.spec.name, module.version());
            return self.decide(row, module, view, memo).await;
        }

        let name = Some(&*self.spec.name).filter(|name| !name.is_empty());
        let wasm = self.wasm.clone();
        let load = move |engine: &Engine| Module::load_new(engine, &wasm);
        let module = match self.modules.checks.compiler().compile(load).await {
            Ok(module) => module,
            Err(why) => {
                // Without a name from the files, bytes that are no module have none. A fault of
                // this node is not recorded.
                let name = name.filter(|_| !why.is_of_this_node());
                let name = name.ok_or_else(|| ServiceError::Module(why.to_string()))?;
                return self.refuse(&row(&view, name, ""), why.to_string()).await;
            }
        };

        let row = row(&view, name.unwrap_or(module.name()), module.version());
        self.modules.notes.set_name(self.number, &row.name);
        self.decide(row, module, view, memo).await
    }

    /// Reviews a version that has loaded, brings its code to every voter, and logs the decision.
    async fn decide(
        &self,
        row: pb::ActiveModule,
        module: Module,
        view: Arc<View>,
        memo: &mut Memo,
    ) -> Result<pb::Activation, Undecided> {
        let candidate = self.candidate(&row, module);
        let active = view.registry().get(&row.name).map(|active| active.module.clone());
        let is_active = active.as_ref().map(Module::hash) == Some(self.hash);
        if !is_active && self.is_overruled(&view) {
            return self.refuse_as_overruled(&row).await;
        }

        let compared = self.compare(&candidate, &view).await?;
        if let Some(why) = compared.rejection() {
            let is_call = |objection: &compare::Objection| objection.kind == compare::Kind::Call;
            if self.operator.is_none() && compared.objections().iter().all(is_call) {
                return Err(self.await_other_modules(view, &why).await);
            }
            return self.reject(&row, &compared).await;
        }
        if self.has_unread_config(&candidate.module) {
            let why = "its [[module]] has a `config`, but the module reads no settings";
            return self.refuse(&row, why.into()).await;
        }
        if let Some(warning) = foresee_repetition(&candidate.module, &view).await? {
            self.stage(&format!("warning: {warning}"));
        }
        // A review can take long, and an old view costs memory and disk.
        drop(view);

        let checked = compared.checked.clone();
        let depends_on_rows = compared.depends_on_rows;
        let review = self.review(compared, &candidate, memo).await?;
        if is_rejected(review) {
            return self.reject(&row, review).await;
        }

        if !is_active {
            let uploaded_at = self.upload().await?;
            self.await_voters(uploaded_at, &candidate, memo).await?;
        }
        // Commands have run during the review, and while the voters compiled.
        if depends_on_rows {
            self.expect_accepted(&candidate).await?;
        }

        let (review, mut held) = self.finish_review(&candidate, memo).await?;
        if is_rejected(&review) {
            drop(held);
            return self.reject(&row, &review).await;
        }
        self.stop_predecessors(&candidate, &mut held).await?;
        let recorded = self.activate(&candidate, checked, &review).await?;
        drop(held);
        if self.operator.is_some() && matches!(recorded.outcome, Some(Recorded::Activated(_))) {
            self.await_overtaken_file(&row.name).await;
        }

        match active.filter(|_| depends_on_rows) {
            Some(old) => self.add_late_losses(old, candidate, recorded).await,
            None => Ok(recorded),
        }
    }

    fn candidate(&self, row: &pb::ActiveModule, module: Module) -> Arc<Candidate> {
        Arc::new(Candidate {
            module,
            activate: self.activation(row),
            allowed: self.allowed(),
            urgency: Urgency::of(self.is_rollback(), self.spec.skip_trial),
            is_asked_for: self.operator.is_some() || self.modules.notes.is_retried(&self.spec),
            shows_data: true,
        })
    }

    /// Whether an operator has replaced the active version since the file got this code. Only
    /// `balsa module retry` lets such a file replace the operator's version.
    pub(super) fn is_overruled(&self, view: &View) -> bool {
        let notes = &self.modules.notes;
        let is_new_file = self.operator.is_none() && !self.keeps_code;
        is_new_file
            && (self.is_overruled && !notes.is_retried(&self.spec)
                || notes.is_overtaken(&self.spec, view))
    }

    async fn add_late_losses(
        &self,
        old: Module,
        candidate: Arc<Candidate>,
        mut recorded: pb::Activation,
    ) -> Result<pb::Activation, Undecided> {
        let view = self.modules.applied.view();
        let recount = move || {
            let between = compare::Change::between(&old, &candidate.module);
            let change =
                compare::Change { view: Some(&view), allowed: &candidate.allowed, ..between };
            compare::add_late_losses(&change, &mut recorded).map(|()| recorded)
        };
        Ok(blocking(recount).await?)
    }

    /// Waits until the active modules are no longer those of `view`. A refusal would be final, and
    /// the files can bring a caller and its callee in any order.
    async fn await_other_modules(&self, view: Arc<View>, why: &str) -> Undecided {
        let generations = |view: Arc<View>| -> Vec<_> {
            view.registry().iter().map(|(_, active)| active.generation).collect()
        };
        let checked = generations(view);

        let notes = &self.modules.notes;
        self.stage("waiting until its callers and callees fit");
        notes.set_problem(self.number, Some(format!("a change waits, since {why}")));

        while generations(self.modules.applied.view()) == checked {
            if let Err(ended) = self.expect_requested() {
                return ended;
            }
            tokio::time::sleep(INTERVAL).await;
        }

        notes.set_problem(self.number, None);
        Undecided::Outdated
    }

    fn has_unread_config(&self, module: &Module) -> bool {
        !self.spec.config.is_empty() && !module.reads_config()
    }

    /// Whether the check accepts the module, and not just because some rows are absent right now.
    pub(super) async fn fits_any_rows(&self, module: &Module) -> Result<bool, Undecided> {
        let view = self.modules.applied.view();
        let candidate =
            self.candidate(&row(&view, &self.spec.name, module.version()), module.clone());
        let review = self.compare(&candidate, &view).await?;
        Ok(review.rejection().is_none()
            && !review.depends_on_rows
            && !self.has_unread_config(module))
    }

    pub(super) fn is_rollback(&self) -> bool {
        self.operator.as_ref().is_some_and(|it| it.rollback.is_some())
    }

    pub(super) fn allowed(&self) -> Allowed {
        Allowed { all: self.spec.allow_breaking, ids: self.spec.allow.clone() }
    }

    /// The first step of the review, in the state that the candidate would find.
    pub(super) async fn compare(
        &self,
        candidate: &Arc<Candidate>,
        view: &View,
    ) -> Result<Review, Undecided> {
        let view = self.after_takeover(candidate.name(), &candidate.module, view)?;
        Ok(self.modules.checks.compare(candidate, &view).await?)
    }

    /// Brings the bytes into the log, unless they are there; returns an index at which all are.
    async fn upload(&self) -> Result<u64, Undecided> {
        let view = self.modules.applied.view();
        if view.has_wasm(self.hash).map_err(ServiceError::from)? {
            return Ok(view.index());
        }
        let mut index = 0;
        for part in upload_parts(self.hash, self.wasm.clone()) {
            let text = format!("uploading: {} of {} bytes", part.offset, part.size);
            self.stage_of_kind(StageKind::Uploading, &text);
            index = self.modules.log_change(Kind::Upload(part)).await?.0;
            self.expect_requested()?;
        }
        Ok(index)
    }

    fn activation(&self, row: &pb::ActiveModule) -> pb::Activate {
        pb::Activate {
            name: row.name.clone(),
            expected_generation: row.generation,
            proposed_by: self.wanted_by.clone(),
            hash: self.hash.0.to_vec().into(),
            source: self.source.into(),
            decides: self.decides.clone(),
            // An operator sends neither limits nor settings.
            limits: if self.operator.is_some() { row.limits } else { self.spec.limits },
            config: if self.operator.is_some() { &row.config } else { &self.spec.config }.clone(),
            ..pb::Activate::default()
        }
    }

    async fn activate(
        &self,
        candidate: &Candidate,
        checked: pb::Checked,
        review: &Review,
    ) -> Result<pb::Activation, Undecided> {
        let name = candidate.name();
        let checked_index = checked.index;
        let trial = self.record(name, review);
        if trial.is_none() && !review.unchecked().is_empty() {
            self.stage(&format!("unchecked: {}", review.unchecked().join("; ")));
        }
        let activate = pb::Activate {
            checked: Some(checked),
            changed_indexes: review.changed_indexes.clone(),
            unchanged_indexes: review.unchanged_indexes.clone(),
            kept_work: review.kept_work.clone(),
            outdated_builds: review.outdated_builds.clone(),
            pause_ms: review.pause_ms,
            trial,
            ..candidate.activate.clone()
        };

        self.overtake_files(name)?;
        self.stage_of_kind(StageKind::Activating, "activating");
        let index = match self.modules.log_change(Kind::Activate(activate)).await {
            Ok((index, _)) => index,
            // These are recorded in the history.
            Err(Undecided::Refused(
                Refusal::InvalidModule
                | Refusal::ServiceTaken
                | Refusal::MigrationFailed
                | Refusal::QuotaExceeded,
                index,
            )) => index,
            Err(error) => return Err(error),
        };

        let mut recorded = self.recorded(name, index)?;
        if let Some(Recorded::Activated(done)) = &mut recorded.outcome {
            review.warnings().into_iter().for_each(|warning| add_warning(done, warning));
        }
        add_warnings(&self.modules.applied.view(), &mut recorded).map_err(ServiceError::from)?;
        // The result is then that of the earlier activation, and would read like a new one.
        if self.operator.is_some() && recorded.index <= checked_index {
            self.stage("this code was already active");
        }
        Ok(recorded)
    }

    /// For a push: keeps a file that came before the push from replacing the pushed version.
    fn overtake_files(&self, name: &str) -> Result<(), Undecided> {
        if self.operator.is_none() || self.is_rollback() {
            return Ok(());
        }
        let decided = self.modules.applied.view().decisions().map_err(ServiceError::from)?;
        let specs = self.modules.agreement.agreed_state().map(|state| state.modules);
        let spec = specs.into_iter().flatten().find(|spec| spec.name == name);
        if let Some(spec) = spec.filter(|spec| is_undecided(spec, &decided)) {
            self.modules.notes.overtake(&spec, self.hash);
        }
        Ok(())
    }

    /// Waits until the log has the refusal of such a file, so that it holds under any leader.
    async fn await_overtaken_file(&self, name: &str) {
        let is_decided = async {
            while self.modules.notes.is_overtaking(name) {
                tokio::time::sleep(OVERTAKEN_INTERVAL).await;
            }
        };
        // A file that cannot be fetched is not decided, and must not hold up a hotfix.
        let _ = tokio::time::timeout(OVERTAKEN_TIME, is_decided).await;
    }

    /// Records why the leader's check does not let the module become active.
    async fn refuse(
        &self,
        row: &pb::ActiveModule,
        why: String,
    ) -> Result<pb::Activation, Undecided> {
        self.log_refusal(self.refusal(row, why)).await
    }

    /// Records why the review rejects the version.
    async fn reject(
        &self,
        row: &pb::ActiveModule,
        review: &Review,
    ) -> Result<pb::Activation, Undecided> {
        if review.repeats_rejection {
            self.stage("no new trial: this code has already failed one");
        }
        let refuse = pb::Refuse {
            by_rehearsal: review.is_rehearsed,
            trial: self.record(&row.name, review),
            ..self.refusal(row, review.rejection().unwrap_or_default())
        };
        self.log_refusal(refuse).await
    }

    async fn refuse_as_overruled(
        &self,
        row: &pb::ActiveModule,
    ) -> Result<pb::Activation, Undecided> {
        let why = format!(
            "a push or a rollback has replaced the active version since this file came; \
             `balsa module retry {}` deploys the file",
            row.name
        );
        let refuse = pb::Refuse {
            decides: [&self.decides[..], &settled::record_overruled(self.hash)].concat().into(),
            // So that no later leader checks the file again by itself.
            by_rehearsal: true,
            ..self.refusal(row, why)
        };
        self.log_refusal(refuse).await
    }

    /// The report of a review for the history. Its users' data stays in this node's memory.
    fn record(&self, name: &str, review: &Review) -> Option<pb::Trial> {
        let mut trial = review.record()?;
        // Nodes of the previous release would drop this field, and so get another digest.
        if self.modules.applied.apply_version() < ACCEPTED_IDS_VERSION {
            trial.accepted.clear();
        }
        if review.repeats_rejection {
            return Some(trial);
        }

        let undecided = pb::Activation {
            name: name.into(),
            hash: self.hash.0.to_vec().into(),
            trial: Some(trial.clone()),
            ..pb::Activation::default()
        };
        let registry = self.modules.applied.reader().registry();
        self.modules.checks.last_trials().keep(undecided, review.details(), &registry);
        Some(trial)
    }

    fn refusal(&self, row: &pb::ActiveModule, mut why: String) -> pb::Refuse {
        why.truncate(why.floor_char_boundary(REASON_BYTES_MAX));
        pb::Refuse {
            name: row.name.clone(),
            expected_generation: row.generation,
            hash: self.hash.0.to_vec().into(),
            version: row.version.clone(),
            reason: why,
            proposed_by: self.wanted_by.clone(),
            source: self.source.into(),
            decides: self.decides.clone(),
            by_rehearsal: false,
            trial: None,
        }
    }

    async fn log_refusal(&self, refuse: pb::Refuse) -> Result<pb::Activation, Undecided> {
        self.modules.notes.checked.lock().insert(self.spec.spec_hash.clone());
        let name = refuse.name.clone();
        let (index, _) = self.modules.log_change(Kind::Refuse(refuse)).await?;
        self.recorded(&name, index)
    }

    /// The row of the history that was written at `index`, or the last activation, if the entry
    /// changed nothing.
    fn recorded(&self, name: &str, index: u64) -> Result<pb::Activation, Undecided> {
        let history =
            self.modules.applied.view().history(Some(name)).map_err(ServiceError::from)?;
        let is_activation =
            |row: &pb::Activation| matches!(row.outcome, Some(Recorded::Activated(_)));
        let row = history
            .into_iter()
            .rfind(|row| row.index == index || row.index < index && is_activation(row));
        Ok(row.ok_or_else(|| ServiceError::Module("the history has no row of it".into()))?)
    }
}

impl Modules {
    /// Logs an entry about modules; returns its index, as of which the state can be read here, and
    /// its result.
    pub(in crate::leader) async fn log_change(
        &self,
        kind: Kind,
    ) -> Result<(u64, Bytes), Undecided> {
        // This node may lead again, and have decided otherwise since.
        if !self.term.holds() {
            return Err(ServiceError::NotLeader { leader: None }.into());
        }

        let deadline = Instant::now() + PROPOSAL_TIMEOUT;
        let reply = self.writes.propose(None, kind, deadline).await?;
        self.applied.wait_published(reply.index, deadline).await?;
        if let Some(detail) = &reply.trap_detail {
            tracing::warn!(index = reply.index, "a module was refused: {detail}");
        }

        match decode(reply.outcome)? {
            Outcome::Ok(result) => Ok((reply.index, result)),
            Outcome::Refused(refusal) => Err(Undecided::Refused(refusal, reply.index)),
            Outcome::Status(_) | Outcome::Trap(_) => unreachable!("only calls end so"),
        }
    }
}
