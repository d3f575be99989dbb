//! Reads and writes the [row](Deployment) of each module, and logs decisions.
//!
//! While an upgrade is unfinished, nodes of the previous release could not apply such a row. A push
//! and a rollback must still work then. So the leader keeps its rows in memory, and logs decisions
//! about files in [their old form](stored::old_decision). Changed files wait meanwhile.

use std::collections::BTreeMap;

use balsa_engine::command::Refusal;
use balsa_engine::state_machine::View;
use balsa_engine::wasm::HostFault;
use balsa_protocol::admin::ModuleSpec;
use balsa_protocol::command as pb;
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::command::command::Kind;
use balsa_protocol::ids::short;
use balsa_protocol::limits::REASON_BYTES_MAX;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::MutexGuard;

use super::{Modules, Undecided};
use crate::deploy::Deployment;
use crate::deploy::plan::Subject;
use crate::deploy::stored::{self, REQUESTS_APPLY_VERSION};
use crate::service::{ServiceError, why_refused};

#[derive(Default)]
pub(super) struct Rows {
    writing: tokio::sync::Mutex<()>,
    /// The rows that the log cannot have until the upgrade is finished.
    unlogged: Mutex<BTreeMap<String, Deployment>>,
}

/// The right to change rows, from reading one until the next one is logged. A task that also holds
/// commands back must do that first.
pub(super) struct Writer<'a> {
    modules: &'a Modules,
    _turn: MutexGuard<'a, ()>,
}

/// A row, and the log index that an entry must name in order to replace that row.
pub(super) struct Read {
    pub(super) row: Deployment,
    index: u64,
}

/// An entry that decides.
pub(super) enum Ruling {
    Activate(Box<pb::Activate>),
    Refuse(Box<pb::Refuse>),
}

/// A decision that the log has.
pub(super) struct Logged {
    pub(super) index: u64,
    /// Its row of the history. If the same version was active already, the row of that activation.
    pub(super) recorded: pb::Activation,
}

/// Whether the upgrade is finished far enough for the log to have requests.
pub(super) fn logs_requests(view: &View) -> bool {
    view.progress().apply_version() >= REQUESTS_APPLY_VERSION
}

impl Modules {
    pub(super) fn read(&self, view: &View, name: &str) -> Result<Read, HostFault> {
        let unlogged = self.rows.unlogged.lock().get(name).cloned();
        let row = unlogged.map_or_else(|| stored::load(view, name), Ok)?;
        Ok(Read { row, index: view.decision(name)?.index })
    }

    pub(super) async fn writer(&self) -> Writer<'_> {
        Writer { modules: self, _turn: self.rows.writing.lock().await }
    }

    /// The row of the history that was written at `index`, or the last activation, if the entry
    /// changed nothing.
    pub(super) fn recorded(&self, name: &str, index: u64) -> Result<pb::Activation, ServiceError> {
        let is_activation =
            |row: &pb::Activation| matches!(row.outcome, Some(Outcome::Activated(_)));
        let row = (self.applied.view().history(Some(name))?.into_iter())
            .rfind(|row| row.index == index || row.index < index && is_activation(row));
        row.ok_or_else(|| ServiceError::Module("the history has no row of it".into()))
    }
}

impl Writer<'_> {
    /// Replaces the row that was `read`.
    pub(super) async fn store(
        &self,
        name: &str,
        read: &Read,
        row: Deployment,
    ) -> Result<(), Undecided> {
        let view = self.modules.applied.view();
        if !logs_requests(&view) {
            self.keep_unlogged(name, Some(row.stamp(view.index())));
            return Ok(());
        }

        let deployment = row.encode_to_vec().into();
        let want = pb::Want { name: name.into(), expected_index: read.index, deployment };
        self.modules.log_change(Kind::Want(want)).await?;
        self.keep_unlogged(name, None);
        Ok(())
    }

    /// Logs the decision about a part of the row that was `read`.
    pub(super) async fn decide(
        &self,
        read: &Read,
        subject: &Subject,
        ruling: Ruling,
    ) -> Result<Logged, Undecided> {
        let view = self.modules.applied.view();
        let name = ruling.name().to_owned();
        let module = view.registry().row(&name);
        let [if_accepted, if_refused] =
            [true, false].map(|is_accepted| read.row.with_verdict(subject, is_accepted, module));
        let decision = logs_requests(&view).then(|| pb::Decision {
            expected_index: read.index,
            if_accepted: if_accepted.encode_to_vec().into(),
            if_refused: if_refused.encode_to_vec().into(),
        });
        let is_unlogged = decision.is_none();
        drop(view);

        let is_of_file = read.row.pending().is_some_and(|it| it.kind().is_of_file());
        let decides = match (subject, &read.row.entry) {
            (Subject::Request { code }, Some(entry)) if is_unlogged && is_of_file => {
                stored::old_decision(entry, code)
            }
            _ => Bytes::new(),
        };
        let logged = self.log_ruling(ruling, decision, decides).await?;

        let is_refused = matches!(logged.recorded.outcome, Some(Outcome::Refused(_)));
        let row = if is_refused { if_refused } else { if_accepted };
        self.keep_unlogged(&name, is_unlogged.then(|| row.stamp(logged.index)));
        Ok(logged)
    }

    /// Before a push or a rollback during an upgrade: refuses a file that waits. Otherwise the file
    /// would replace the operator's version once the upgrade is finished.
    pub(super) async fn refuse_waiting_file(&self, spec: &ModuleSpec) -> Result<(), Undecided> {
        let (view, name) = (self.modules.applied.view(), &spec.name);
        let row = stored::load(&view, name)?;
        if logs_requests(&view) || !row.is_new_code(spec) {
            return Ok(());
        }

        let code = row.code_of(spec).unwrap_or_else(|| spec.sha256.clone());
        let refuse = pb::Refuse {
            name: name.clone(),
            expected_generation: view.registry().row(name).map_or(0, |row| row.generation),
            hash: code.clone(),
            reason: format!(
                "a push or a rollback has cancelled this file; after the upgrade, `balsa module \
                 retry {name}` deploys it"
            ),
            source: pb::Source::Files.into(),
            // So that no leader of the previous release tries the file again by itself.
            by_rehearsal: true,
            ..pb::Refuse::default()
        };
        let decides =
            stored::old_decision(&ModuleSpec { sha256: Bytes::new(), ..spec.clone() }, &code);
        self.log_ruling(Ruling::Refuse(Box::new(refuse)), None, decides).await?;
        self.keep_unlogged(name, None);
        Ok(())
    }

    /// Stops a module. If the files are the `source`, its row then says that they do not list it.
    pub(super) async fn stop(
        &self,
        name: &str,
        source: pb::Source,
        proposed_by: &str,
    ) -> Result<(), Undecided> {
        let registry = self.modules.applied.reader().registry();
        let stop = pb::Deactivate {
            name: name.to_owned(),
            expected_generation: registry.row(name).map_or(0, |row| row.generation),
            proposed_by: proposed_by.into(),
            source: source.into(),
        };
        let (index, _) = self.modules.log_change(Kind::Deactivate(stop)).await?;
        self.keep_unlogged(name, None);
        if source == pb::Source::Files {
            let text = "stopped, since it is not in the files any more; its state is kept";
            tracing::info!(module = name, index, "{text}");
        }
        Ok(())
    }

    async fn log_ruling(
        &self,
        ruling: Ruling,
        decision: Option<pb::Decision>,
        decides: Bytes,
    ) -> Result<Logged, Undecided> {
        let name = ruling.name().to_owned();
        let kind = match ruling {
            Ruling::Activate(entry) => Kind::Activate(pb::Activate { decision, decides, ..*entry }),
            Ruling::Refuse(mut entry) => {
                entry.reason.truncate(entry.reason.floor_char_boundary(REASON_BYTES_MAX));
                Kind::Refuse(pb::Refuse { decision, decides, ..*entry })
            }
        };

        let index = match self.modules.log_change(kind).await {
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
        let recorded = self.modules.recorded(&name, index)?;
        if recorded.index == index {
            log_decision(&recorded);
        }
        Ok(Logged { index, recorded })
    }

    fn keep_unlogged(&self, name: &str, row: Option<Deployment>) {
        let mut unlogged = self.modules.rows.unlogged.lock();
        match row {
            Some(row) => unlogged.insert(name.into(), row),
            None => unlogged.remove(name),
        };
    }
}

impl Ruling {
    /// The refusal of a version that `activate` would make active. Its `version` may be unknown.
    pub(super) fn refusal(activate: &pb::Activate, version: &str, reason: String) -> pb::Refuse {
        pb::Refuse {
            name: activate.name.clone(),
            expected_generation: activate.expected_generation,
            hash: activate.hash.clone(),
            version: version.into(),
            reason,
            proposed_by: activate.proposed_by.clone(),
            source: activate.source,
            ..pb::Refuse::default()
        }
    }

    fn name(&self) -> &str {
        match self {
            Self::Activate(entry) => &entry.name,
            Self::Refuse(entry) => &entry.name,
        }
    }
}

impl From<pb::Activate> for Ruling {
    fn from(entry: pb::Activate) -> Self {
        Self::Activate(Box::new(entry))
    }
}

impl From<pb::Refuse> for Ruling {
    fn from(entry: pb::Refuse) -> Self {
        Self::Refuse(Box::new(entry))
    }
}

fn log_decision(row: &pb::Activation) {
    let (module, version, index) = (&row.name, &row.version, row.index);
    let hash = short(&row.hash);
    match &row.outcome {
        Some(Outcome::Activated(done)) => {
            let (from, fuel) = (&done.from_version, done.fuel);
            tracing::info!(module, version, hash, index, from, fuel, "activated");
        }
        Some(Outcome::Refused(refused)) => {
            let text = format!("refused; the active module stays: {}", why_refused(refused));
            tracing::error!(module, version, hash, index, "{text}");
        }
        _ => {}
    }
}
