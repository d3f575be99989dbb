//! Operators' requests for modules. The leader logs each one, and the operator waits for its fate.

use std::sync::Arc;
use std::time::Duration;

use balsa_engine::command::Refusal;
use balsa_engine::state_machine::Registry;
use balsa_engine::wasm::{Inspection, on_a_deep_stack};
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::command::command::Kind;
use balsa_protocol::{admin, command as pb};
use balsa_review::compare;
use bytes::Bytes;
use prost::Message;
use tokio::sync::broadcast;

use super::notes::Event;
use super::reconcile::facts;
use super::rows::{Ruling, logs_requests};
use super::{Modules, Undecided};
use crate::checks::{blocking, rollback};
use crate::deploy::plan::Subject;
use crate::deploy::{self, Fate, FileState, Options, Request, stored};
use crate::desired::Held;
use crate::leader::Stages;
use crate::service::{Result, ServiceError};

/// How soon an operator learns that a newer request has cancelled a push.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

const CANCELLED: &str = "its operator has cancelled the push";
const UPGRADING: &str = "files wait until the upgrade of Balsa is finished; to deploy a version \
    before that, use `balsa module push`";

/// If another entry has come first, the caller can send the same request again.
fn as_transient(why: Undecided) -> ServiceError {
    match why {
        Undecided::Refused(Refusal::GenerationMismatch, _) => ServiceError::OutcomeUnknown,
        other => other.into(),
    }
}

impl Modules {
    /// Logs a push or a rollback, and waits for the decision. The change goes on if `stages`
    /// closes.
    pub(crate) async fn push_module(
        self: &Arc<Self>,
        mut push: admin::ModulePushRequest,
        stages: &Stages,
    ) -> Result<pb::Activation> {
        if push.cancel {
            return self.cancel_push(push.request_id, stages).await;
        }
        if push.request_id == 0 {
            push.request_id = rand::random_range(1..=u64::MAX);
        }

        let (name, hash, code) = match &push.rollback {
            Some(rollback) => (rollback.name.clone(), rollback::target(rollback)?, None),
            None => {
                let (name, code) = identify(std::mem::take(&mut push.wasm)).await?;
                (name, code.hash, Some(code))
            }
        };
        let hash = Bytes::copy_from_slice(&hash.0);
        let (events, stage) = self.notes.follow(&name, &hash);
        stage.into_iter().for_each(|stage| drop(stages.try_send(stage)));

        self.log_push(&name, &hash, code, &push, stages).await.map_err(as_transient)?;
        self.await_fate(&name, &hash, push.request_id, events, stages).await
    }

    async fn log_push(
        self: &Arc<Self>,
        name: &str,
        hash: &Bytes,
        code: Option<Held>,
        push: &admin::ModulePushRequest,
        stages: &Stages,
    ) -> Result<(), Undecided> {
        self.quorum.read_index().await?;
        let writer = self.writer().await;
        // A file that has come before the push must not be logged after it.
        let agreed = self.log_files(&writer).await?;

        let kind = if code.is_some() { deploy::Kind::Push } else { deploy::Kind::Rollback };
        let options = Options {
            allow: push.allow.clone(),
            allow_breaking: push.allow_breaking,
            skip_trial: push.skip_trial,
        };
        let request = Request {
            id: push.request_id,
            options,
            without: push.without.clone(),
            ..Request::of(kind, hash.clone(), &push.pushed_by)
        };

        let view = self.applied.view();
        if self.read(&view, name)?.row.fate(request.id).is_none() {
            // The operator may have cancelled the push before there was anything to cancel.
            if stages.is_closed() {
                return Err(Undecided::Cancelled);
            }
            push.rollback.iter().try_for_each(|it| rollback::code(&view, it).map(drop))?;
            let mut listed = agreed.iter().flat_map(|agreed| &agreed.state.modules);
            if let Some(spec) = listed.find(|spec| spec.name == name) {
                writer.refuse_waiting_file(spec).await?;
            }

            let read = self.read(&self.applied.view(), name)?;
            writer.store(name, &read, read.row.with_request(request)).await?;
        }

        let row = self.read(&self.applied.view(), name)?.row;
        if let Some(code) = code.filter(|_| row.fate(push.request_id) == Some(Fate::Pending)) {
            self.notes.set_pushed(name, code);
        }
        self.start_change(name)
    }

    /// Passes on the stages of the request `id` for this code, until it is decided or cancelled.
    async fn await_fate(
        &self,
        name: &str,
        hash: &[u8],
        id: u64,
        mut events: broadcast::Receiver<Event>,
        stages: &Stages,
    ) -> Result<pb::Activation> {
        // A slow reader misses a stage, not the result.
        let pass_on = |event: Event| {
            let stage = event.stage.filter(|_| event.name == name);
            stage.into_iter().for_each(|stage| drop(stages.try_send(stage)));
        };
        loop {
            // Only a removal deletes the requests of a module.
            let fate = self.read(&self.applied.view(), name)?.row.fate(id);
            match fate.unwrap_or(Fate::Cancelled(deploy::Kind::Removal)) {
                Fate::Cancelled(by) => {
                    let why = format!("the push was cancelled by {}", by.in_words());
                    return Err(ServiceError::Module(why));
                }
                Fate::Decided(verdict) if !self.notes.is_finishing(name, hash, verdict.index) => {
                    std::iter::from_fn(|| events.try_recv().ok()).for_each(pass_on);
                    let outcome = self.notes.outcome(name, verdict.index);
                    return outcome.map_or_else(|| self.recorded(name, verdict.index), Ok);
                }
                Fate::Decided(_) => {}
                Fate::Pending => {
                    self.lifecycle.accepting()?;
                    self.expect_term()?;
                }
            }

            if stages.is_closed() {
                return Err(ServiceError::OutcomeUnknown);
            }
            if let Ok(Ok(event)) = tokio::time::timeout(LOOK_INTERVAL, events.recv()).await {
                pass_on(event);
            }
        }
    }

    /// Refuses the push with this id, unless it is decided. Returns the decision.
    async fn cancel_push(&self, id: u64, stages: &Stages) -> Result<pb::Activation> {
        self.quorum.read_index().await?;
        let writer = self.writer().await;
        let view = self.applied.view();
        let mut names = stored::names(&view)?;
        names.extend(self.notes.names());

        for name in names.iter().filter(|_| id != 0) {
            let read = self.read(&view, name)?;
            let Some(request) = read.row.request(id) else { continue };
            if read.row.pending() == Some(request) {
                let refuse = pb::Refuse {
                    name: name.clone(),
                    expected_generation: view.registry().row(name).map_or(0, |row| row.generation),
                    hash: request.code.clone(),
                    reason: CANCELLED.into(),
                    proposed_by: request.wanted_by.clone(),
                    source: pb::Source::Push.into(),
                    ..pb::Refuse::default()
                };
                let subject = Subject::Request { code: request.code.clone() };
                let logged = writer.decide(&read, &subject, Ruling::from(refuse)).await;
                return Ok(logged.map_err(as_transient)?.recorded);
            }

            drop((writer, view));
            let (events, _) = self.notes.follow(name, &request.code);
            return self.await_fate(name, &request.code, id, events, stages).await;
        }
        Err(ServiceError::Module("the push was cancelled before the leader had logged it".into()))
    }

    /// Asks again for the file of this module, or for all files that are rejected or undecided.
    /// Returns the names of the modules.
    pub(crate) async fn retry_modules(
        self: &Arc<Self>,
        request: &admin::ModuleRetryRequest,
    ) -> Result<Vec<String>> {
        self.quorum.read_index().await?;
        if !logs_requests(&self.applied.view()) {
            return Err(ServiceError::Module(UPGRADING.into()));
        }
        let writer = self.writer().await;
        let agreed = self.log_files(&writer).await.map_err(as_transient)?;

        let view = self.applied.view();
        let is_named = !request.name.is_empty();
        let mut retried = Vec::new();
        for name in stored::names(&view)?.into_iter().filter(|it| !is_named || *it == request.name)
        {
            let read = self.read(&view, &name)?;
            let facts = facts(&name, &view, agreed.as_ref(), &[]);
            if let Some(row) = read.row.with_retry(&facts, is_named, &request.without) {
                retried.push((name, read, row));
            }
        }
        // An operator's version is replaced only if no other module can be meant.
        if retried.len() > 1 {
            retried
                .retain(|(_, it, _)| !matches!(it.row.file_state(), Some(FileState::Replaced(_))));
        }

        let mut names = Vec::new();
        for (name, read, row) in retried {
            writer.store(&name, &read, row).await.map_err(as_transient)?;
            self.start_change(&name)?;
            names.push(name);
        }
        Ok(names)
    }

    /// Stops a module that is not in the files, and deletes its state. Succeeds again for a retry.
    pub(crate) async fn drop_module(&self, request: &admin::ModuleDropRequest) -> Result<()> {
        let name = &*request.name;
        self.quorum.read_index().await?;
        let view = self.applied.view();
        let Some(row) = view.registry().row(name) else {
            let last = view.history(Some(name))?.into_iter().max_by_key(|row| row.index);
            let last = last.and_then(|row| row.outcome);
            if matches!(last, Some(Outcome::Dropped(_))) {
                return Ok(());
            }
            let names: Vec<_> = view.registry().rows().map(|row| row.name.as_str()).collect();
            let names = names.join(", ");
            return Err(ServiceError::Module(format!(
                "no module is called {name:?}; there are: {names}"
            )));
        };
        let was_listed = self.read(&view, name)?.row.entry.is_some();
        if was_listed && !self.checks.removed(&view)?.contains(name) {
            return Err(ServiceError::Module(format!(
                "module {name} is in the desired state: remove its [[module]] from balsa.toml \
                 first (without any [[module]], the built-in module is active)"
            )));
        }
        let callers = view.registry().get(name).map(|it| compare::callers(&view, &it.module));
        if let Some(callers) = callers.filter(|callers| !callers.is_empty()) {
            return Err(ServiceError::Module(format!(
                "module {name} is called by {}: first drop each caller, or push a version of it \
                 without these calls",
                callers.join(", ")
            )));
        }
        let by = if request.dropped_by.is_empty() { "an operator" } else { &request.dropped_by };
        let by = format!("{by}, through {}", self.cluster.own_name());
        if row.serving() == pb::Serving::Serving {
            self.writer().await.stop(name, pb::Source::Push, &by).await?;
        }
        // While it is held, deleted rows leave no room in the state's file.
        drop(view);
        loop {
            let drop = pb::Drop { name: name.to_owned(), proposed_by: by.clone() };
            let dropped = match self.log_change(Kind::Drop(drop)).await {
                // An attempt whose answer was lost has dropped the last rows.
                Err(Undecided::Refused(Refusal::UnknownModule, _)) => return Ok(()),
                dropped => dropped?.1,
            };
            if !pb::Dropped::decode(dropped).unwrap_or_default().more {
                return Ok(());
            }
        }
    }
}

/// The name and the hash of a pushed module. Compiling the module can take a minute, and the push
/// must be logged before that.
async fn identify(wasm: Bytes) -> Result<(String, Held)> {
    let read = move || {
        let name = Inspection::of(&wasm).map(|module| module.metadata.name);
        name.map(|name| (name, Held::of(wasm)))
    };
    let read = blocking(|| on_a_deep_stack(read)).await?;
    let (name, code) = read.map_err(|why| ServiceError::Module(why.to_string()))?;
    Registry::bad_name(&name).map_or(Ok((name, code)), |why| Err(ServiceError::Module(why)))
}
