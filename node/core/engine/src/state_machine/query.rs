//! Reading beside the writer.
//!
//! After each batch the state machine publishes a [`View`]: the rows together with the index, log
//! time, limits and modules of exactly that state. A query takes all of them from one view, so that
//! an activation can never pair new code with old data. Views are shared and immutable; queries
//! never wait for apply, nor apply for queries.
//!
//! Callers wait for an index themselves: `Options::on_publish` gets each published state. Batches
//! end at different entries on each node; [`Reader::snapshot_at`] makes one end after a given
//! entry.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use arc_swap::ArcSwap;
use balsa_protocol::ids::{Digest, ModuleHash};
use balsa_protocol::limits::{PAGE_BYTES_MAX, Replicated, SCAN_ITEMS_MAX};
use balsa_protocol::raft::StoredMembership;
use balsa_protocol::{admin, command as pb};
use bytes::Bytes;
use parking_lot::Mutex;

use super::alarms::Alarms;
use super::calls::Calls;
use super::digest::{Recent, StateHash};
use super::effects::Outboxes;
use super::scouts::Scouts;
use super::snapshot_at::{Requests, SnapshotAt};
use super::tap::Taps;
use super::versions::Feature;
use super::{Progress, Registry, Snapshot, history, sessions, tasks, uploads};
use crate::command::{Executed, Outcome, Refusal};
use crate::guest_log::{self, GuestLog};
use crate::inspect::typed_keys;
use crate::policy::{Caller, Policy};
use crate::storage::{ModuleState, ReadView, Reads, Txn, keys};
use crate::wasm::{
    Access, Call, CallResult, Context, HostFault, Interrupted, KeyRange, MethodKind, Resumed, Sink,
    Situation, Surroundings, Waits,
};

/// The state right after one batch, unchanged by later ones. It keeps the changes of its time in
/// memory, and its pages in the file: hold it for one query or one snapshot, not longer.
#[derive(Clone)]
pub struct View {
    pub(super) state: ReadView,
    pub(super) progress: Progress,
    pub(super) membership: Arc<StoredMembership>,
    pub(super) limits: Replicated,
    pub(super) policy: Arc<Policy>,
    pub(super) registry: Arc<Registry>,
    pub(super) alarms: Arc<Alarms>,
    pub(super) outboxes: Arc<Outboxes>,
    pub(super) gaps: Arc<[std::ops::Range<u64>]>,
    /// See [`View::for_reads`].
    pub(super) is_stale: bool,
    pub(super) guest_log: Arc<GuestLog>,
    /// All views of a state machine share it.
    pub(super) surroundings: Arc<OnceLock<Weak<dyn Surroundings>>>,
}

/// Access to the published state, from any thread.
#[derive(Clone)]
pub struct Reader {
    pub(super) shared: Arc<Shared>,
}

/// What the state machine's thread publishes.
pub(super) struct Shared {
    pub(super) view: ArcSwap<View>,
    pub(super) recent: Mutex<Recent>,
    pub(super) on_publish: Arc<dyn Fn(&View) + Send + Sync>,
    pub(super) requests: Requests,
    pub(super) scouts: Scouts,
    pub(super) taps: Mutex<Taps>,
}

/// Why a query has no outcome.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// The genesis entry is not applied yet.
    #[error("no module is active yet")]
    NoModule,
    /// No active module serves the method at this view's index.
    #[error("no active module serves this method")]
    UnknownMethod,
    /// The method is a command.
    #[error("this method is a command; a command is not a query")]
    NotAQuery,
    /// The method answers with a stream and was asked for one message, or the other way.
    #[error("this method answers in another way than it was asked")]
    OtherAnswer,
    /// The policy of this state does not allow the call.
    #[error("the caller may not call this method")]
    NotAllowed,
    /// It was not brought to its end.
    #[error(transparent)]
    Interrupted(#[from] Interrupted),
    /// The host failed.
    #[error(transparent)]
    Fault(#[from] HostFault),
}

/// What the result of a query depends on, besides modules, rights and limits.
#[derive(Debug, Default)]
pub struct ReadSet {
    /// Stored keys, also those of its callees.
    pub ranges: Vec<KeyRange>,
    /// Whether it has read the time, or something else that changes without a write.
    pub has_clock: bool,
    /// Whether it or a callee has read its caller, origin, claims or metadata.
    pub has_caller: bool,
}

impl View {
    /// Runs a query of `caller` in this state. Its `random` is the digest at this index:
    /// unpredictable before the entry, and no secret.
    pub fn query<'a>(
        &self,
        method: &str,
        caller: impl Into<Caller<'a>>,
        request: Bytes,
        deadline: Option<Instant>,
    ) -> Result<Executed, QueryError> {
        self.run(method, caller.into(), request, deadline, None, None).map(|(executed, _)| executed)
    }

    /// The same, and tells what it has read.
    pub fn query_live(
        &self,
        method: &str,
        caller: Caller<'_>,
        request: Bytes,
        deadline: Instant,
    ) -> Result<(Executed, ReadSet), QueryError> {
        let mut read = ReadSet::default();
        let (executed, _) =
            self.run(method, caller, request, Some(deadline), None, Some(&mut read))?;
        Ok((executed, read))
    }

    /// Whether `caller` has the right and the metadata for the method at `path`.
    pub fn would_run(&self, path: &str, caller: Caller<'_>) -> bool {
        self.registry.resolve(path).is_some_and(|(_, active, method)| {
            self.admits(caller, method) && !active.module.misses_any(caller.metadata)
        })
    }

    /// Runs a query that answers with a stream; `sink` gets its messages, and the outcome has none.
    /// All of them are of this one state. If the stream goes on, also returns what it waits for, in
    /// ranges of stored keys; it is `resumed` then.
    pub fn query_stream<'a>(
        &self,
        method: &str,
        caller: impl Into<Caller<'a>>,
        request: Bytes,
        deadline: Option<Instant>,
        sink: Sink,
        resumed: Option<Resumed>,
    ) -> Result<(Executed, Option<Waits>), QueryError> {
        self.run(method, caller.into(), request, deadline, Some((sink, resumed)), None)
    }

    fn run(
        &self,
        path: &str,
        caller: Caller<'_>,
        request: Bytes,
        deadline: Option<Instant>,
        stream: Option<(Sink, Option<Resumed>)>,
        read: Option<&mut ReadSet>,
    ) -> Result<(Executed, Option<Waits>), QueryError> {
        if self.registry.is_empty() {
            return Err(QueryError::NoModule);
        }
        let (name, active, method) =
            self.registry.resolve(path).ok_or(QueryError::UnknownMethod)?;
        if method.kind == MethodKind::Command {
            return Err(QueryError::NotAQuery);
        }
        if method.streaming != stream.is_some() {
            return Err(QueryError::OtherAnswer);
        }
        if !self.admits(caller, method) && !method.is_probe() {
            return Err(QueryError::NotAllowed);
        }
        let index = self.index();
        if self.is_backfilling(name) {
            let outcome = Outcome::Refused(Refusal::Backfilling);
            return Ok((Executed::new(index, outcome), None));
        }
        if active.module.misses_any(caller.metadata) {
            return Ok((Executed::new(index, Outcome::Refused(Refusal::LacksMetadata)), None));
        }
        let (sink, resumed) = stream.unzip();
        let context = self.context(index, self.progress.digest().0);
        let mut call = Call {
            caller: self.policy.caller(caller),
            claims: caller.claims.to_owned(),
            metadata: caller.metadata.to_owned(),
            config: active.config.clone(),
            surroundings: self.surroundings(),
            access: Access::Read { deadline },
            situation: self.query_situation(),
            sink,
            resumed: resumed.flatten(),
            is_live: read.is_some(),
            ..Call::new(method, request, context, &self.limits_of(active))
        };
        let calls = self.connect(name, active, &mut call, false);
        let mut state = Txn::new(self.state.clone()).give(name);
        if read.is_some() {
            state.reads = Some(Reads::default());
            calls.iter().for_each(|calls| calls.note_reads());
        }
        let mut result = active.module.call(call, state)?;
        let (nested, mut reads) = calls.map(Calls::finish).map(|it| (it.nested, it.reads)).unzip();
        if let Some(read) = read {
            let own = ModuleState::of(&mut *result.state).reads.take().map(|it| (name.into(), it));
            for (module, reads) in reads.take().into_iter().flatten().chain(own) {
                read.has_clock |= reads.has_clock;
                read.has_caller |= reads.has_caller;
                read.ranges.extend(reads.into_ranges(&module));
            }
        }
        let nested = nested.unwrap_or_default();
        let (time_ms, is_replicated) = (context.time_ms, false);
        let call = guest_log::Call { module: name, method: path, index, time_ms, is_replicated };
        self.guest_log.finished(call, &result);
        let CallResult { outcome, interrupted, trap_detail, waits, metadata, .. } = result;
        let executed = match tasks::waits_for_index(&outcome) {
            Some(why) => Executed {
                trap_detail: Some(why),
                ..Executed::new(index, Outcome::Refused(Refusal::Backfilling))
            },
            None => Executed { index, outcome, replayed: false, trap_detail, metadata, nested },
        };
        match interrupted {
            Some(why) => Err(why.into()),
            None => Ok((executed, waits.map(|it| stored(it, name, reads.unwrap_or_default())))),
        }
    }

    pub(super) fn query_situation(&self) -> Situation {
        Situation { is_stale: self.is_stale, gaps: self.gaps.clone(), ..Situation::default() }
    }

    /// What a call at `index` is told about this state.
    pub fn context(&self, index: u64, random: [u8; 32]) -> Context {
        Context {
            index,
            time_ms: self.progress.time_ms,
            running_ms: self.progress.running_ms(),
            elected_ms: self.progress.elected_ms(),
            restored_at: self.gaps.last().map_or(0, |gap| gap.end),
            random,
            has_seeds: self.progress.has(Feature::Seeds),
            has_own_stack: self.progress.has(Feature::OwnStack),
        }
    }

    /// The node that runs its queries, if there is one.
    pub fn surroundings(&self) -> Option<Arc<dyn Surroundings>> {
        self.surroundings.get().and_then(Weak::upgrade)
    }

    /// The same state, for queries that are told whether their read is stale.
    pub fn for_reads(self: Arc<Self>, is_stale: bool) -> Arc<Self> {
        if is_stale { Arc::new(Self { is_stale, ..(*self).clone() }) } else { self }
    }

    /// Hashes everything in this state. Takes as long as reading it.
    pub fn state_hash(&self) -> Result<StateHash, HostFault> {
        Ok(StateHash::of(&self.state)?)
    }

    /// When the oldest outcome in the table of the window was made, milliseconds of log time.
    pub fn oldest_session_ms(&self) -> Result<Option<u64>, HostFault> {
        sessions::oldest_ms(&self.state, &self.progress)
    }

    /// Index of the last applied entry.
    pub fn index(&self) -> u64 {
        self.progress.index()
    }

    /// The recent lines of modules on this node, up to this state.
    pub fn logs(&self, request: &admin::LogsRequest, cluster_id: String) -> admin::LogsResponse {
        let mut response = self.guest_log.read(request, cluster_id, self.index());
        response.knows_module |= self.registry.row(&request.module).is_some();
        response
    }

    /// How far this state has come.
    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// The last applied membership.
    pub fn membership(&self) -> &StoredMembership {
        &self.membership
    }

    /// The replicated limits in force.
    pub fn limits(&self) -> &Replicated {
        &self.limits
    }

    /// Who may do what.
    pub fn policy(&self) -> &Arc<Policy> {
        &self.policy
    }

    /// The modules that serve, by name.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// The history of `module`, or of one module after the other; each in order of time.
    pub fn history(&self, module: Option<&str>) -> Result<Vec<pb::Activation>, HostFault> {
        history::activations(&self.state, module)
    }

    /// Whether the bytes of the module with this hash are here: uploaded whole and waiting for an
    /// activation, or with a row.
    pub fn has_wasm(&self, hash: ModuleHash) -> Result<bool, HostFault> {
        Ok(self.wasm_size(hash)?.is_some())
    }

    fn wasm_size(&self, hash: ModuleHash) -> Result<Option<u64>, HostFault> {
        Ok(uploads::whole_size(&self.state, hash)?.or_else(|| self.registry.size_of(hash)))
    }

    /// Those bytes.
    pub fn wasm(&self, hash: ModuleHash) -> Result<Option<Bytes>, HostFault> {
        match self.wasm_size(hash)? {
            Some(size) => Ok(uploads::assemble(hash, size, |key| self.state.get(key))?),
            None => Ok(None),
        }
    }

    /// A page of the rows of a module, whether it serves or not.
    pub fn rows(&self, request: &admin::RowsRequest) -> Result<admin::RowsResponse, HostFault> {
        let mut page = admin::RowsResponse {
            index: self.index(),
            reversed: request.reverse,
            ..Default::default()
        };
        if self.registry.row(&request.module).is_none() {
            return Ok(page);
        }
        let prefix = keys::state_prefix(&request.module);
        let start = [&prefix, &request.start[..]].concat();
        let end = match request.end.is_empty() {
            true => keys::after_prefix(&prefix),
            false => Some([&prefix, &request.end[..]].concat()),
        };
        let rows_max = match request.limit as usize {
            0 => SCAN_ITEMS_MAX,
            limit => limit.min(SCAN_ITEMS_MAX),
        };
        let mut bytes = 0;
        self.state.each_in_order(&start, end.as_deref(), request.reverse, |key, value| {
            if bytes >= PAGE_BYTES_MAX || page.rows.len() >= rows_max {
                page.more = true;
                return ControlFlow::Break(());
            }
            bytes += key.len() + value.len();
            let (key, value) = (key[prefix.len()..].to_vec().into(), value.to_vec().into());
            page.rows.push(admin::Row { key, value, ..Default::default() });
            ControlFlow::Continue(())
        })?;
        if request.with_entries {
            self.add_entries(&request.module, &mut page)?;
        }
        Ok(page)
    }

    /// Adds the rows that those of an index stand for. The page ends early if they are large.
    fn add_entries(&self, module: &str, page: &mut admin::RowsResponse) -> Result<(), HostFault> {
        let declaration = self.registry.get(module).and_then(|it| it.module.declaration());
        let mut bytes = 0;
        for row in &page.rows {
            if bytes >= PAGE_BYTES_MAX {
                page.more = true;
                break;
            }
            let mut entry = admin::Row::default();
            if let Some(key) = declaration.and_then(|it| typed_keys::entry_key(it, &row.key))
                && let Some(value) =
                    self.state.get(&keys::Key::State { module, key: &key }.encode())?
            {
                entry.key = key.into();
                entry.value = Bytes::copy_from_slice(&value);
            }
            bytes += entry.key.len() + entry.value.len();
            page.entries.push(entry);
        }
        page.rows.truncate(page.entries.len());
        Ok(())
    }

    /// The raw rows.
    pub fn state(&self) -> &ReadView {
        &self.state
    }
}

/// Replaces the keys of the module called `name` with those under which they are stored, and adds
/// what its callees have read.
fn stored(mut waits: Waits, name: &str, reads: BTreeMap<String, Reads>) -> Waits {
    let prefix = keys::state_prefix(name);
    let stored = |key: &[u8]| [&prefix, key].concat();
    for range in &mut waits.ranges {
        range.start = stored(&range.start);
        let end = range.end.as_deref().map(stored);
        range.end = end.or_else(|| keys::after_prefix(&prefix));
    }
    waits.ranges.extend(reads.into_iter().flat_map(|(callee, reads)| reads.into_ranges(&callee)));
    waits
}

impl Reader {
    /// Tells all later queries which node runs them. Only the first call counts.
    pub fn set_surroundings(&self, surroundings: Weak<dyn Surroundings>) {
        let _ = self.view().surroundings.set(surroundings);
    }

    /// The newest published state.
    pub fn view(&self) -> Arc<View> {
        self.shared.view.load_full()
    }

    /// Calls `callback` with the state right after entry `index` (above 0) once it is published, on
    /// the state machine's thread; or with the index of a later one that is published already.
    pub fn snapshot_at(
        &self,
        index: u64,
        callback: impl FnOnce(Result<Arc<View>, u64>) + Send + 'static,
    ) -> SnapshotAt {
        SnapshotAt::new(&self.shared, index, Box::new(callback))
    }

    /// The modules that serve. The same one until they change.
    pub fn registry(&self) -> Arc<Registry> {
        self.shared.view.load().registry.clone()
    }

    /// The newest policy.
    pub fn policy(&self) -> Arc<Policy> {
        self.shared.view.load().policy.clone()
    }

    /// The digest after entry `index`, if that is among the last few thousand.
    pub fn digest_at(&self, index: u64) -> Option<Digest> {
        self.shared.recent.lock().at(index)
    }

    /// About `count` recent digests, ascending by index, with the newest.
    pub fn recent_digests(&self, count: usize) -> Vec<(u64, Digest)> {
        self.shared.recent.lock().sample(count)
    }

    /// The newest published state, to be sent as a snapshot; `None` if nothing was applied yet.
    pub fn snapshot(&self) -> Option<Snapshot> {
        Snapshot::of(&self.view())
    }
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("View").field("progress", &self.progress).finish_non_exhaustive()
    }
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").field("view", &self.shared.view.load()).finish()
    }
}
