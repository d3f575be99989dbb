//! One change of a module: the leader's work on a pending request.
//!
//! ```text
//! code ─▶ review ─▶ upload ─▶ voters compile ─▶ late rows ─▶ Activate
//!           └───────────────────────────────────────┴─▶ Refuse
//! ```
//!
//! Everything before `Activate` can be repeated, by this leader or the next one: parts that are
//! there already change nothing, and a voter that has compiled answers at once. The review is made
//! against one generation of the module; if other settings come first, the log refuses the
//! activation, and the change begins anew. The same holds for new effects, callers and callees.
//!
//! A change ends as soon as the module's row asks for another [`Job`].

use std::sync::Arc;
use std::time::Duration;

use balsa_engine::command::Refusal;
use balsa_engine::state_machine::{View, upload_parts};
use balsa_engine::wasm::{Engine, Module};
use balsa_protocol::admin::StageKind;
use balsa_protocol::command::activation::Outcome as Recorded;
use balsa_protocol::command::command::Kind;
use balsa_protocol::{Stage, admin, command as pb};
use balsa_review::compare::{self, Allowed, add_warning, add_warnings};
use balsa_review::{Candidate, Review, Urgency};
use bytes::Bytes;

use super::review::Memo;
use super::rows::{Logged, Read, Ruling, Writer, logs_requests};
use super::{Modules, Undecided};
use crate::checks::{blocking, foresee_repetition};
use crate::deploy::plan::{self, Code, Job, Origin, Subject};
use crate::deploy::{self, Deployment, Request, stored};
use crate::desired::Held;
use crate::service::ServiceError;

/// How often a waiting change checks whether it is still wanted.
pub(super) const INTERVAL: Duration = Duration::from_millis(250);
/// Until other uploads may have been activated or have expired, or a disk has room.
const UPLOADS_FULL_DELAY: Duration = Duration::from_secs(5);

pub(super) const UNREAD_CONFIG: &str =
    "its [[module]] has a `config`, but the module reads no settings";

/// A version that is to become active, for as long as the leader works on it.
pub(super) struct Change {
    pub(super) modules: Arc<Modules>,
    /// In the notes.
    pub(super) number: u64,
    pub(super) name: String,
    pub(super) job: Job,
}

impl Drop for Change {
    fn drop(&mut self) {
        self.modules.notes.end(self.number);
    }
}

impl Change {
    /// `None` if a change for this job is running.
    pub(super) fn begin(
        modules: &Arc<Modules>,
        name: &str,
        row: &Deployment,
        job: Job,
    ) -> Option<Self> {
        let request = row.pending().expect("a job has a request");
        let status = admin::Change {
            name: name.to_owned(),
            hash: match &job.code {
                Code::Download(sha256) if request.code.is_empty() => sha256.clone(),
                _ => request.code.clone(),
            },
            wanted_by: request.wanted_by.clone(),
            source: modules.source_of(request).into(),
            stage: "beginning".to_owned(),
            stage_kind: StageKind::Other.into(),
            since_ms: balsa_engine::clock::wall_clock_ms(),
        };
        let number = modules.notes.begin(&job, modules.applied.published(), status)?;
        Some(Self { modules: modules.clone(), number, name: name.to_owned(), job })
    }

    /// Conducts the change. If that fails, the leader's next round begins another one.
    pub(super) async fn run(self) {
        let notes = &self.modules.notes;
        let name = &self.name;
        let ended =
            match self.conduct().await {
                // A file is tried until it is decided, but an operator waits for an answer.
                Err(
                    why @ (Undecided::Service(ServiceError::Module(_)) | Undecided::Refused(..)),
                ) if !self.is_of_file() => self.give_up(why.to_string()).await,
                ended => ended,
            };

        match ended {
            Ok(Logged { index, recorded }) => {
                if let Some(Recorded::Activated(done)) = &recorded.outcome {
                    done.warning.iter().for_each(|it| tracing::warn!(module = name, index, "{it}"));
                }
                notes.set_outcome(name, index, recorded);
            }
            Err(Undecided::Cancelled) => {
                tracing::info!(module = name, "the desired state has changed");
            }
            Err(error) => {
                self.stage(&format!("failed, and is retried: {error}"));
                notes.fail(name, error.to_string());
            }
        }
    }

    async fn conduct(&self) -> Result<Logged, Undecided> {
        let code = self.find_code().await?;
        self.expect_new_code(&code).await?;

        let mut memo = Memo::default();
        loop {
            match self.attempt(&code, &mut memo).await {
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
                decided => return decided,
            }
            self.expect_wanted()?;
        }
    }

    /// Refuses a push or a rollback that cannot go on.
    async fn give_up(&self, why: String) -> Result<Logged, Undecided> {
        let activate = self.activation(self.request()?.code, &self.modules.applied.view())?;
        self.refuse(Ruling::refusal(&activate, "", why)).await
    }

    /// Ends the request for a file at a URL that turns out to have the file's earlier code.
    async fn expect_new_code(&self, code: &Held) -> Result<(), Undecided> {
        let hash = code.hash_bytes();
        self.modules.notes.set_code(self.number, hash.clone());
        if !matches!(self.job.code, Code::Download(_)) {
            return Ok(());
        }

        let writer = self.modules.writer().await;
        let read = self.expect_wanted()?;
        let Some(row) = read.row.with_unchanged_download(&hash) else { return Ok(()) };
        writer.store(&self.name, &read, row).await?;
        Err(Undecided::Cancelled)
    }

    /// Reports what is being done.
    pub(super) fn stage(&self, text: &str) {
        self.stage_of_kind(StageKind::Other, text);
    }

    /// Reports a stage on which clients act.
    pub(super) fn stage_of_kind(&self, kind: StageKind, text: &str) {
        let is_new = self.modules.notes.set_stage(self.number, Stage { kind, text: text.into() });
        if is_new && self.is_of_file() {
            tracing::info!(module = self.name, "{text}");
        }
    }

    /// Checks that this node still leads, and that the module's row still asks for this change.
    pub(super) fn expect_wanted(&self) -> Result<Read, Undecided> {
        self.modules.lifecycle.accepting()?;
        self.modules.expect_term()?;

        let view = self.modules.applied.view();
        let read = self.modules.read(&view, &self.name)?;
        let is_wanted =
            plan::job(&read.row, stored::last_restore(&view)).as_ref() == Some(&self.job);
        if is_wanted { Ok(read) } else { Err(Undecided::Cancelled) }
    }

    /// The newest request for this change.
    pub(super) fn request(&self) -> Result<Request, Undecided> {
        Ok(self.expect_wanted()?.row.pending().expect("a job has a request").clone())
    }

    pub(super) fn is_of_file(&self) -> bool {
        matches!(self.job.origin, Origin::File(_))
    }

    pub(super) fn allowed(&self) -> Allowed {
        Allowed { all: self.job.options.allow_breaking, ids: self.job.options.allow.clone() }
    }

    async fn attempt(&self, code: &Held, memo: &mut Memo) -> Result<Logged, Undecided> {
        self.stage("checking");
        // Code that has served must load again, even if this release would not admit it anew.
        let is_rollback = self.job.origin == Origin::Rollback;
        let wasm = code.wasm.clone();
        let load = move |engine: &Engine| match is_rollback {
            true => Module::load(engine, &wasm),
            false => Module::load_new(engine, &wasm),
        };
        let loaded = self.modules.checks.compiler().compile(load).await;

        let view = self.modules.applied.view();
        let mut activate = self.activation(code.hash_bytes(), &view)?;
        let module = match loaded {
            Ok(module) => module,
            // A fault of this node says nothing about the version.
            Err(why) if why.is_of_this_node() => {
                return Err(ServiceError::Module(why.to_string()).into());
            }
            Err(why) => return self.refuse(Ruling::refusal(&activate, "", why.to_string())).await,
        };
        if let Some(config) = view.rollback_config(&module).filter(|_| is_rollback) {
            config.clone_into(&mut activate.config);
        }

        let candidate = Arc::new(Candidate {
            module,
            activate,
            allowed: self.allowed(),
            urgency: Urgency::of(is_rollback, self.job.options.skip_trial),
            is_asked_for: self.request()?.kind() != deploy::Kind::File,
            shows_data: true,
        });
        self.decide(code, candidate, view, memo).await
    }

    /// The entry that would activate this code in `view`.
    fn activation(&self, hash: Bytes, view: &View) -> Result<pb::Activate, Undecided> {
        let request = self.request()?;
        let row = view.registry().row(&self.name).cloned().unwrap_or_default();
        let (config, limits) = match &self.job.origin {
            Origin::File(settings) => (settings.config.clone(), settings.limits),
            Origin::Push | Origin::Rollback => (row.config, row.limits),
        };
        Ok(pb::Activate {
            name: self.name.clone(),
            expected_generation: row.generation,
            hash,
            source: self.modules.source_of(&request).into(),
            proposed_by: request.wanted_by,
            limits,
            config,
            ..pb::Activate::default()
        })
    }

    /// Reviews a version that has loaded, brings its code to the voters, and logs the decision.
    async fn decide(
        &self,
        code: &Held,
        candidate: Arc<Candidate>,
        view: Arc<View>,
        memo: &mut Memo,
    ) -> Result<Logged, Undecided> {
        let active = view.registry().get(&self.name).map(|active| active.module.clone());
        let compared = self.compare(&candidate, &view).await?;
        if let Some(why) = compared.rejection() {
            let is_call = |objection: &compare::Objection| objection.kind == compare::Kind::Call;
            if self.is_of_file() && compared.objections().iter().all(is_call) {
                return Err(self.await_other_modules(view, &why).await);
            }
            return self.reject(&candidate, &compared).await;
        }
        let Candidate { module, activate, .. } = &*candidate;
        if self.is_of_file() && !activate.config.is_empty() && !module.reads_config() {
            let refusal = Ruling::refusal(activate, module.version(), UNREAD_CONFIG.into());
            return self.refuse(refusal).await;
        }
        if let Some(warning) = foresee_repetition(module, &view).await? {
            self.stage(&format!("warning: {warning}"));
        }
        // A review can take long, and an old view costs memory and disk.
        drop(view);

        let checked = compared.checked.clone();
        let depends_on_rows = compared.depends_on_rows;
        let review = self.review(compared, &candidate, memo).await?;
        if review.fails_in_activation && logs_requests(&self.modules.applied.view()) {
            return self.show_failure(code, &candidate, review).await;
        }
        if review.rejection().is_some() {
            return self.reject(&candidate, review).await;
        }

        if active.as_ref().map(Module::hash) != Some(code.hash) {
            let uploaded_at = self.upload(code).await?;
            self.await_voters(uploaded_at, &candidate, memo).await?;
        }
        // Commands have run during the review, and while the voters compiled.
        if depends_on_rows {
            self.expect_accepted(&candidate).await?;
        }

        let (review, mut held) = self.finish_review(&candidate, memo).await?;
        if review.rejection().is_some() {
            drop(held);
            return self.reject(&candidate, &review).await;
        }
        // An edit may have switched something off. No command may run while a rollback lacks it.
        let lacks_edits =
            self.job.origin == Origin::Rollback && self.expect_wanted()?.row.has_later_edits();
        if lacks_edits && held.is_none() {
            held = Some(self.hold_commands().await?);
        }
        let writer = self.stop_predecessors(&candidate, &mut held).await?;
        let logged = self.activate(&writer, &candidate, checked, &review).await?;
        if lacks_edits && let Err(error) = self.modules.configure(&writer, &self.name).await {
            tracing::warn!(module = self.name, %error, "later edits of its settings are delayed");
        }
        drop((writer, held));

        match active.filter(|_| depends_on_rows) {
            Some(old) => self.add_late_losses(old, candidate, logged).await,
            None => Ok(logged),
        }
    }

    async fn add_late_losses(
        &self,
        old: Module,
        candidate: Arc<Candidate>,
        mut logged: Logged,
    ) -> Result<Logged, Undecided> {
        let view = self.modules.applied.view();
        let recount = move || {
            let between = compare::Change::between(&old, &candidate.module);
            let change =
                compare::Change { view: Some(&view), allowed: &candidate.allowed, ..between };
            compare::add_late_losses(&change, &mut logged.recorded).map(|()| logged)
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
            if let Err(ended) = self.expect_wanted() {
                return ended;
            }
            tokio::time::sleep(INTERVAL).await;
        }

        notes.set_problem(self.number, None);
        Undecided::Outdated
    }

    /// The first step of the review, in the state that the candidate would find.
    pub(super) async fn compare(
        &self,
        candidate: &Arc<Candidate>,
        view: &View,
    ) -> Result<Review, Undecided> {
        let view = self.after_takeover(&candidate.module, view)?;
        Ok(self.modules.checks.compare(candidate, &view).await?)
    }

    /// Brings the bytes into the log, unless they are there; returns an index at which all are.
    async fn upload(&self, code: &Held) -> Result<u64, Undecided> {
        let view = self.modules.applied.view();
        if view.has_wasm(code.hash)? {
            return Ok(view.index());
        }
        let mut index = 0;
        for part in upload_parts(code.hash, code.wasm.clone()) {
            let text = format!("uploading: {} of {} bytes", part.offset, part.size);
            self.stage_of_kind(StageKind::Uploading, &text);
            index = self.modules.log_change(Kind::Upload(part)).await?.0;
            self.expect_wanted()?;
        }
        Ok(index)
    }

    async fn activate(
        &self,
        writer: &Writer<'_>,
        candidate: &Candidate,
        checked: pb::Checked,
        review: &Review,
    ) -> Result<Logged, Undecided> {
        let read = self.expect_wanted()?;
        let trial = self.record(candidate, review);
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

        self.stage_of_kind(StageKind::Activating, "activating");
        let subject = Subject::Request { code: activate.hash.clone() };
        let mut logged = writer.decide(&read, &subject, activate.into()).await?;

        let recorded = &mut logged.recorded;
        if let Some(Recorded::Activated(done)) = &mut recorded.outcome {
            review.warnings().into_iter().for_each(|warning| add_warning(done, warning));
        }
        add_warnings(&self.modules.applied.view(), recorded)?;
        // The result is then that of the earlier activation, and would read like a new one.
        if !self.is_of_file() && recorded.index < logged.index {
            self.stage("this code was already active");
        }
        Ok(logged)
    }

    /// Logs an activation that has failed in the review, so that the history and the log of the
    /// module have the module's own error. The rows may have changed since, but the rest of the
    /// review has not run, so the version is rejected either way.
    async fn show_failure(
        &self,
        code: &Held,
        candidate: &Candidate,
        review: &Review,
    ) -> Result<Logged, Undecided> {
        let uploaded_at = self.upload(code).await?;
        self.preflight(code.hash, uploaded_at).await?;

        let writer = self.modules.writer().await;
        let read = self.expect_wanted()?;
        let activate = pb::Activate { must_fail: true, ..candidate.activate.clone() };
        let subject = Subject::Request { code: code.hash_bytes() };
        self.stage_of_kind(StageKind::Activating, "activating");
        let logged = writer.decide(&read, &subject, activate.into()).await;
        drop(writer);

        match logged {
            Err(Undecided::Refused(Refusal::GenerationMismatch, _)) => {
                self.reject(candidate, review).await
            }
            logged => logged,
        }
    }

    /// Records why the review rejects the version.
    async fn reject(&self, candidate: &Candidate, review: &Review) -> Result<Logged, Undecided> {
        if review.repeats_rejection {
            self.stage("no new trial: this code has already failed one");
        }
        let why = review.rejection().unwrap_or_default();
        let refuse = pb::Refuse {
            by_rehearsal: review.is_rehearsed,
            trial: self.record(candidate, review),
            ..Ruling::refusal(&candidate.activate, candidate.module.version(), why)
        };
        self.refuse(refuse).await
    }

    async fn refuse(&self, refuse: pb::Refuse) -> Result<Logged, Undecided> {
        let writer = self.modules.writer().await;
        let subject = Subject::Request { code: refuse.hash.clone() };
        writer.decide(&self.expect_wanted()?, &subject, refuse.into()).await
    }

    /// The report of a review for the history. Its users' data stays in this node's memory.
    fn record(&self, candidate: &Candidate, review: &Review) -> Option<pb::Trial> {
        let trial = review.record()?;
        if review.repeats_rejection {
            return Some(trial);
        }

        let undecided = pb::Activation {
            name: self.name.clone(),
            hash: candidate.activate.hash.clone(),
            trial: Some(trial.clone()),
            ..pb::Activation::default()
        };
        let registry = self.modules.applied.reader().registry();
        self.modules.checks.last_trials().keep(undecided, review.details(), &registry);
        Some(trial)
    }
}

impl Modules {
    fn source_of(&self, request: &Request) -> pb::Source {
        match request.kind().is_of_file() {
            true if self.applied.has_module() => pb::Source::Files,
            true => pb::Source::Genesis,
            false => pb::Source::Push,
        }
    }
}
