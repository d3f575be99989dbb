//! A scout runs a waiting command or query on the published state, only to [read ahead] for it.
//!
//! Its writes, outcome and log lines are dropped, and no metric counts it. It has instances of its
//! own, and small limits. It does not see the commands before it in the same batch, so it may read
//! other rows than the real call does.
//!
//! [read ahead]: crate::read_ahead

use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::raft::{Entry, entry::Payload};
use bytes::Bytes;
use prost::Message;

use super::{Reader, View, sessions};
use crate::policy::Caller;
use crate::read_ahead::{Job, ReadAhead};
use crate::storage::Txn;
use crate::wasm::{Call, Context, HostFault, MethodKind};

/// Commands have threads of their own, so that queries never delay them.
#[derive(Default)]
pub(super) struct Scouts {
    pub(super) commands: ReadAhead,
    queries: ReadAhead,
}

impl Reader {
    /// Notes how long the queries of this thread have waited for the disk.
    pub fn note_query_waits(&self) {
        self.shared.scouts.queries.note_waits();
    }

    /// Whether queries have lately waited for the disk, so that a scout is worth its cost.
    pub fn do_queries_wait(&self) -> bool {
        self.shared.scouts.queries.is_useful()
    }

    /// Starts a scout for a query that waits for a thread. Drop the job when the query begins.
    pub fn scout_query(&self, method: &str, caller: Caller<'_>, request: Bytes) -> Job {
        let query = pb::Call {
            method: method.into(),
            request,
            caller: caller.name.into(),
            claims: caller.claims.into(),
            metadata: caller.metadata.into(),
            ..pb::Call::default()
        };
        let reader = self.clone();
        self.shared.scouts.queries.start(Job::new(move || {
            let view = reader.view();
            view.scout(&query, view.context(view.index(), view.progress.digest().0))
        }))
    }

    pub(super) fn scout_of(&self, entry: &Entry) -> Job {
        let reader = self.clone();
        let entry = entry.clone();
        Job::new(move || reader.view().scout_entry(&entry))
    }
}

impl View {
    fn scout_entry(&self, entry: &Entry) -> Result<(), HostFault> {
        let Some(Payload::Command(command)) = &entry.payload else { return Ok(()) };
        // Applying it reports what is malformed.
        let command = pb::Command::decode(command.clone()).unwrap_or_default();
        let Some(Kind::Call(call) | Kind::BoundedCall(call)) = command.kind else { return Ok(()) };
        let random = command.random[..].try_into().unwrap_or_default();
        let mut context = self.context(entry.index, random);
        context.time_ms = context.time_ms.max(command.time_ms);
        self.scout(&call, context)
    }

    fn scout(&self, asked: &pb::Call, context: Context) -> Result<(), HostFault> {
        let Some((name, active, method)) = self.registry.resolve(&asked.method) else {
            return Ok(());
        };
        let caller = Caller { name: &asked.caller, claims: &asked.claims, metadata: "" };
        if !self.admits(caller, method) || self.is_backfilling(name) {
            return Ok(());
        }
        sessions::read_ahead(self, name, asked)?;
        let mut txn = Txn::new(self.state.clone());
        let mut call = Call {
            caller: self.policy.caller(caller),
            claims: asked.claims.clone(),
            metadata: asked.metadata.clone(),
            config: active.config.clone(),
            situation: self.query_situation(),
            is_scout: true,
            ..Call::new(method, asked.request.clone(), context, &self.limits_of(active))
        };
        if method.kind == MethodKind::Command && active.module.takes_alarms() {
            call.situation.alarm_ms = Some(self.alarm_ms(&txn, name)?);
        }
        self.connect(name, active, &mut call, true);
        let mut result = active.module.call(call, txn.lend(name))?;
        // A quota needs the rows that are overwritten.
        if active.limits.max_bytes.is_some() {
            txn.take_back(&mut *result.state);
            txn.growth(&[], None, 0)?;
        }
        Ok(())
    }
}
