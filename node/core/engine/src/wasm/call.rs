//! What a call gets, and what it ends in.

use std::any::Any;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Instant;

use balsa_protocol::command::{Effect, Metadatum};
use balsa_protocol::ids::ModuleHash;
use balsa_protocol::limits::{MEMORY_BYTES_MAX, RESULT_BYTES_MAX, Replicated};
use balsa_sdk::abi::Answer;
use bytes::Bytes;
use prost::Message;

use super::module::{Method, MethodKind};
use super::nested::{Callees, Nesting};
use super::outcome::{HostFault, Interrupted};
use super::profile::Stacks;
use super::stack;
use crate::command::{Nested, Outcome, Timing};
use crate::measure::{Span, Stopwatch};

/// Fuel of the run that finds out whether a module starts: far more than constructors need.
const START_UP_FUEL: u64 = 10_000_000;
/// Bytes of a trap's text: it travels in a header.
pub(super) const DETAIL_BYTES_MAX: usize = 4 * 1024;

/// A module's state, as one call sees it: an overlay of its writes over what was there before.
///
/// Keys are the module's own; the owner of the state prefixes them. An error is a host fault: a
/// guest can't cause one.
pub trait State: Any + fmt::Debug + Send {
    /// Shows the value at `key` to `read`, and returns whether there is one.
    fn read(&mut self, key: &[u8], read: &mut dyn FnMut(&[u8])) -> Result<bool, HostFault>;
    /// A copy of that value.
    fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, HostFault> {
        let mut found = None;
        self.read(key, &mut |value| found = Some(value.to_vec()))?;
        Ok(found)
    }
    /// Sets the value at `key`.
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), HostFault>;
    /// Removes `key`, and returns how long its value was; `None` if it was not there.
    fn delete(&mut self, key: &[u8]) -> Result<Option<usize>, HostFault>;
    /// Visits what is in `range`, in its order, until `visit` breaks. The call's own writes are
    /// seen.
    fn scan(&mut self, range: &ScanRange, visit: Visit<'_>) -> Result<(), HostFault>;
    /// Notes that the call reads the time, or something else that changes without a write.
    fn note_clock(&mut self) {}

    /// Notes that the call has asked for its caller, origin, claims or metadata.
    fn note_caller(&mut self) {}
}

/// Gets each key and value of a scan, until it breaks.
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

/// Keys from `start`, up to `end` and without it. `start` is always before `end`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanRange {
    /// The first key that may be in it.
    pub start: Vec<u8>,
    /// The first key after it; `None`: to the last key there is.
    pub end: Option<Vec<u8>>,
    /// Descending.
    pub reverse: bool,
}

/// What a call sees beside its input and its state; the same on every replica.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Context {
    /// Log index of the entry, or that a query reads at.
    pub index: u64,
    /// Log time, milliseconds since 1970.
    pub time_ms: u64,
    /// The same without the time in which the cluster did not run.
    pub running_ms: u64,
    /// The running time at which the present leader took over; 0: not known.
    pub elected_ms: u64,
    /// The log index at which the last restore or recovery began anew; 0: there was none.
    pub restored_at: u64,
    /// Seeds everything random. Not secret.
    pub random: [u8; 32],
    /// Whether timers get seeds. Old log entries have none.
    pub has_seeds: bool,
    /// Whether the module gets the stack that it declares. In old log entries, it does not.
    pub has_own_stack: bool,
}

/// What to run, and what it may use.
pub struct Call {
    /// The export that runs.
    pub export: Export,
    /// The name of its handler or timer, as far as that is known.
    pub task: String,
    /// The encoded request message; for a migration, the version of the module before; for a step
    /// of a backfill, its token.
    pub input: Bytes,
    /// Index, time and randomness.
    pub context: Context,
    /// What follows them in the import `context`.
    pub situation: super::Situation,
    /// The caller's name, and each of its roles after a line break. Empty if it is not known, and
    /// for all exports but `balsa_call`.
    pub caller: String,
    /// The claims of the caller's JWT, as in a [`Caller`](crate::policy::Caller).
    pub claims: String,
    /// The metadata of the request that the module declares, in the same form.
    pub metadata: String,
    /// The module's settings, in the same form.
    pub config: String,
    /// Only for a query.
    pub surroundings: Option<Arc<dyn super::Surroundings>>,
    /// The module that runs. `Module::call` sets it.
    pub module: Option<ModuleHash>,
    /// The limit of a message in parts. `Module::call` sets it.
    pub response_bytes: usize,
    /// The limit of its frames, in slots of 8 bytes. `Module::call` sets it.
    pub stack_slots: u32,
    /// Fuel for all of it: instantiation, constructors, the call, and host functions. The first
    /// call of a stream gets the same amount again after each message that it sends.
    pub fuel: u64,
    /// Linear memory it may grow to, bytes.
    pub memory_bytes: u64,
    /// What it may do with the state.
    pub access: Access,
    /// Only for an invariant in a review.
    pub pace: Option<Pace>,
    /// Takes the messages of a method that answers with a stream.
    pub sink: Option<Sink>,
    /// For a stream that has waited: what is known from the calls before.
    pub resumed: Option<Resumed>,
    /// For the import `invoke`.
    pub callees: Option<Box<dyn Callees>>,
    /// It runs on a thread for live streams.
    pub is_live: bool,
    /// It runs only to warm the cache, and leaves no trace.
    pub is_scout: bool,
    /// It converts several rows of a migration. If it fails, it leaves no trace.
    pub is_batch: bool,
    /// If another module has made this call.
    pub nesting: Option<Box<Nesting>>,
    /// In a handler, a timer, a command with an idempotency key, and their callees.
    pub cause: Option<Box<super::Cause>>,
    /// The key of an effect comes from its name, if it has one.
    pub uses_names: bool,
    /// With a cause, the key of an effect without a name depends on no effect with another request.
    pub counts_equal_effects: bool,
    /// Keeps apart the causes of handlers whose effects have the same chosen key.
    pub salt: String,
}

/// What a streaming query gets when it is called again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resumed {
    /// What the module kept of the stream.
    pub kept: Bytes,
    /// The log index up to which the last call saw all changes in the stream's ranges.
    pub seen: u64,
    /// Whether the input is a message that the client has sent since.
    pub has_input: bool,
}

/// What a stream waits for, before its query is called again.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Waits {
    /// The query is called when a key in one of them is written or deleted.
    pub ranges: Vec<KeyRange>,
    /// The same at this log time; 0: at once.
    pub until_ms: Option<u64>,
    /// What the next call gets back.
    pub kept: Bytes,
}

/// Keys from `start`, up to `end` and without it; `None`: to the last key there is.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRange {
    /// The first key that may be in it.
    pub start: Vec<u8>,
    /// The first key after it.
    pub end: Option<Vec<u8>>,
}

impl Waits {
    /// Bytes of the ranges.
    pub fn range_bytes(&self) -> usize {
        let bytes = |range: &KeyRange| range.start.len() + range.end.as_ref().map_or(0, Vec::len);
        self.ranges.iter().map(bytes).sum()
    }
}

/// An export of a module that the host runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Export {
    /// `balsa_call` with a position in the method table.
    Call(u32),
    /// `balsa_init`, before the first call under a new name.
    Init,
    /// `balsa_migrate`, before the first call on the state of another version.
    Migrate,
    /// `balsa_configure`, at the end of each activation.
    Configure,
    /// `balsa_alarm`, at the time that the module has set.
    Alarm,
    /// `balsa_alarm_failed`, after that has failed.
    AlarmFailed,
    /// `balsa_backfill`: one step of a long migration.
    Backfill,
    /// `balsa_answer`, with the answer to an effect.
    Answer,
    /// `balsa_check`, which a node runs only on the copy of a trial.
    Check,
    /// `balsa_check_effects`, with all that a test host has seen the module send.
    CheckEffects,
    /// `balsa_edit`, with an operator's rows.
    Edit,
}

/// What a call may do with the state.
#[derive(Debug, Clone, Copy)]
pub enum Access {
    /// A query: it must not write. It ends at the first host call after the deadline.
    Read {
        /// `None`: it may take as long as its fuel lasts.
        deadline: Option<Instant>,
    },
    /// Everything but queries. Host calls are counted and not rows, so that the outcome does not
    /// depend on what they change.
    Write {
        /// Puts and deletes.
        writes_max: u64,
        /// Bytes of their keys and values.
        bytes_max: u64,
    },
}

/// Takes the messages of a stream, one after the other. It may wait before it takes one, which
/// slows the query down. Break ends the call.
pub type Sink = Box<dyn FnMut(Bytes) -> ControlFlow<()> + Send>;

/// Runs whenever an invariant calls the host, with the fuel that the invariant has used so far. It
/// may wait, which slows the invariant down. Break ends the invariant. Otherwise the invariant gets
/// all of its fuel again.
#[derive(Clone)]
pub struct Pace(pub Arc<dyn Fn(u64) -> ControlFlow<()> + Send + Sync>);

impl std::fmt::Debug for Pace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pace").finish_non_exhaustive()
    }
}

/// How a call went.
#[derive(Debug)]
pub struct CallResult {
    /// The outcome. A query that was interrupted ends in a status, too.
    pub outcome: Outcome,
    /// Why a query did not end by itself. Always absent from a command.
    pub interrupted: Option<Interrupted>,
    /// Fuel it used. After a trap in the guest's own code, what it used up to the call or return
    /// before that.
    pub fuel_used: u64,
    /// Fuel it could have used; 0 if nothing ran.
    pub fuel_limit: u64,
    /// Where its fuel went. Empty unless the engine profiles.
    pub profile: Stacks,
    /// What ran.
    pub export: Export,
    /// Whether another module has made the call.
    pub is_callee: bool,
    /// When it ran on this node. No result may depend on it.
    pub took: Span,
    /// The timer or handler that has run.
    pub task: Option<Arc<super::Task>>,
    /// The same for its callees.
    pub nested: Vec<Nested>,
    /// A callee has used up the log index, so no further task or handler may run in this entry.
    pub ends_entry: bool,
    /// The size of its memory at the end.
    pub memory_bytes: u64,
    /// The text of a refusal, or of a trap for the module's author. That is never replicated.
    pub trap_detail: Option<String>,
    /// What the module itself said before a trap. The same on every replica.
    pub panic: Option<String>,
    /// The headers and trailers that it has set; none after a trap.
    pub metadata: Vec<Metadatum>,
    /// What it logged on this node.
    pub logs: Vec<LogLine>,
    /// A warning for the log if it used much of its fuel. It is not repeated for similar calls.
    pub fuel_warning: Option<String>,
    /// How much it wrote, and what it scheduled.
    pub written: Written,
    /// What its stream waits for, unless that has ended.
    pub waits: Option<Waits>,
    /// The state it was given. After anything but [`Outcome::Ok`] its writes must be dropped.
    pub state: Box<dyn State>,
}

/// What a call has written and scheduled. Queries do neither.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// Puts and deletes, each counted even if it was the same key again.
    pub count: u64,
    /// Bytes of their keys and values, with those of other modules in the same command.
    pub bytes: u64,
    /// The log time to which it has set the module's alarm, if it has; 0: it has cancelled it.
    pub alarm: Option<u64>,
    /// The token for the next step of a backfill, if there is one.
    pub backfill: Option<Bytes>,
    /// Its effects, and those of its callees that succeeded. One with `is_withdrawn` asks to
    /// withdraw the earlier ones with its target and key.
    pub effects: Vec<Effect>,
    /// In an alarm: the key of its first write, if that is a delete. A timer begins with its own row.
    pub first_deleted: Option<Box<[u8]>>,
}

impl Written {
    /// Notes that the call was one of the module called `name`.
    pub(crate) fn sign(&mut self, name: &str) {
        for asked in self.effects.iter_mut().filter(|asked| asked.module.is_empty()) {
            name.clone_into(&mut asked.module);
        }
    }
}

/// A line that a guest logged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// 1 error, 2 warn, 3 info, 4 debug, 5 trace.
    pub level: u32,
    /// At most 4 KiB.
    pub text: String,
}

impl Call {
    /// A call of `method` under these limits.
    pub fn new(method: &Method, input: Bytes, context: Context, limits: &Replicated) -> Self {
        let (fuel, access) = match method.kind {
            MethodKind::Command => {
                let bytes_max = limits.command_write_bytes;
                // Fuel bounds the number of writes.
                (limits.command_fuel, Access::Write { writes_max: u64::MAX, bytes_max })
            }
            MethodKind::Query => (limits.query_fuel, Access::Read { deadline: None }),
        };
        let (export, memory_bytes) = (Export::Call(method.index), limits.memory_bytes);
        Self { export, input, context, fuel, memory_bytes, access, ..Self::none() }
    }

    /// `balsa_migrate` on the state of version `from`, or `balsa_init` if there is none.
    pub fn transition(from: Option<&str>, context: Context, limits: &Replicated) -> Self {
        Self {
            export: if from.is_some() { Export::Migrate } else { Export::Init },
            input: Bytes::copy_from_slice(from.unwrap_or_default().as_bytes()),
            context,
            fuel: limits.migrate_fuel,
            memory_bytes: limits.memory_bytes,
            access: Access::Write {
                writes_max: limits.migrate_writes,
                bytes_max: limits.migrate_bytes,
            },
            ..Self::none()
        }
    }

    /// `balsa_alarm`, with the limits of a command.
    pub fn alarm(context: Context, limits: &Replicated) -> Self {
        let bytes_max = limits.command_write_bytes;
        Self {
            export: Export::Alarm,
            fuel: limits.command_fuel,
            access: Access::Write { writes_max: u64::MAX, bytes_max },
            ..Self::transition(None, context, limits)
        }
    }

    /// `balsa_alarm_failed` with this reason, with the limits of a command.
    pub fn alarm_failed(why: String, context: Context, limits: &Replicated) -> Self {
        Self { export: Export::AlarmFailed, input: why.into(), ..Self::alarm(context, limits) }
    }

    /// `balsa_backfill` with this token, with the limits of a command.
    pub fn backfill(token: Bytes, context: Context, limits: &Replicated) -> Self {
        Self { export: Export::Backfill, input: token, ..Self::alarm(context, limits) }
    }

    /// A small step of a backfill that converts at most so many rows.
    pub(crate) fn batch(rows: u32, context: Context, limits: &Replicated) -> Self {
        let is_batch = rows > 1;
        let size = if is_batch { &rows.to_le_bytes()[..] } else { &[] };
        let input = [balsa_sdk::abi::SMALL_STEP, size].concat();
        Self { is_batch, ..Self::backfill(input.into(), context, limits) }
    }

    /// `balsa_answer`, with the limits of a command.
    pub fn answer(answer: &Answer, context: Context, limits: &Replicated) -> Self {
        let cause = Some(super::Cause::new(blake3::hash(answer.key.as_bytes()).into()));
        let input = answer.encode_to_vec().into();
        let task = answer.handler.clone();
        Self { export: Export::Answer, task, input, cause, ..Self::alarm(context, limits) }
    }

    /// `balsa_edit`, with the limits of a command.
    pub fn edit(input: Bytes, context: Context, limits: &Replicated) -> Self {
        Self { export: Export::Edit, input, ..Self::alarm(context, limits) }
    }

    /// Nothing to run yet.
    pub(super) fn none() -> Self {
        Self {
            export: Export::Init,
            task: String::new(),
            input: Bytes::new(),
            context: Context::default(),
            situation: super::Situation::default(),
            caller: String::new(),
            claims: String::new(),
            metadata: String::new(),
            config: String::new(),
            surroundings: None,
            module: None,
            response_bytes: RESULT_BYTES_MAX,
            stack_slots: stack::SLOTS,
            fuel: START_UP_FUEL,
            memory_bytes: MEMORY_BYTES_MAX,
            access: Access::Read { deadline: None },
            pace: None,
            sink: None,
            resumed: None,
            is_live: false,
            is_scout: false,
            is_batch: false,
            callees: None,
            nesting: None,
            cause: None,
            uses_names: false,
            counts_equal_effects: false,
            salt: String::new(),
        }
    }

    /// The fuel limit, its setting and the remedies, for a trap or a warning. It is one line, since
    /// clients get no more, and does not enter the state.
    pub(super) fn fuel_limit(&self) -> String {
        let remedies = |kind| {
            format!(
                " (`{kind}_fuel` in [limits], or of this module in [[module]]). Raise it there, \
                 declare more in the module's `limits` (`{kind}_fuel` in Rust, `{kind}Fuel` in \
                 TypeScript), do less in one call, or see where the fuel goes \
                 (docs/reference/limits.md, Out of fuel)"
            )
        };
        let setting = match (self.export, self.access) {
            _ if self.nesting.is_some() => " (what its caller had left)",
            (Export::Init | Export::Migrate | Export::Configure, Access::Write { .. })
            | (Export::Check | Export::CheckEffects, _) => " (`migrate_fuel` in [limits])",
            (_, Access::Write { .. }) => &remedies("command"),
            (Export::Call(_), Access::Read { .. }) => &remedies("query"),
            // When a module is loaded.
            (_, Access::Read { .. }) => "",
        };
        format!("the limit is {} fuel{setting}", self.fuel)
    }
}

impl Export {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Call(_) => "balsa_call",
            Self::Init => "balsa_init",
            Self::Migrate => "balsa_migrate",
            Self::Configure => "balsa_configure",
            Self::Alarm => "balsa_alarm",
            Self::AlarmFailed => "balsa_alarm_failed",
            Self::Backfill => "balsa_backfill",
            Self::Answer => "balsa_answer",
            Self::Check => "balsa_check",
            Self::CheckEffects => "balsa_check_effects",
            Self::Edit => "balsa_edit",
        }
    }
}

impl CallResult {
    /// How long it and its callees ran.
    pub(crate) fn timing(&self) -> Timing {
        let (ran, nested) = (Some((self.took, self.fuel_used)), self.nested.clone());
        Timing { ran, nested, ..Timing::default() }
    }

    /// A success for which nothing ran.
    pub(crate) fn new(state: Box<dyn State>) -> Self {
        Self {
            outcome: Outcome::Ok(Bytes::new()),
            interrupted: None,
            fuel_used: 0,
            fuel_limit: 0,
            profile: Stacks::new(),
            export: Export::Init,
            is_callee: false,
            took: Stopwatch::start().stop(),
            task: None,
            nested: Vec::new(),
            ends_entry: false,
            memory_bytes: 0,
            trap_detail: None,
            panic: None,
            metadata: Vec::new(),
            logs: Vec::new(),
            fuel_warning: None,
            written: Written::default(),
            waits: None,
            state,
        }
    }
}

/// No state, for a start-up run: host functions refuse access to it before they get here.
impl State for () {
    fn read(&mut self, _key: &[u8], _read: &mut dyn FnMut(&[u8])) -> Result<bool, HostFault> {
        Ok(false)
    }

    fn put(&mut self, _key: &[u8], _value: &[u8]) -> Result<(), HostFault> {
        Ok(())
    }

    fn delete(&mut self, _key: &[u8]) -> Result<Option<usize>, HostFault> {
        Ok(None)
    }

    fn scan(&mut self, _range: &ScanRange, _visit: Visit<'_>) -> Result<(), HostFault> {
        Ok(())
    }
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").field("export", &self.export).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_of_fuel_names_its_setting() {
        let (context, limits) = (Call::none().context, Replicated::default());
        let command = "the limit is 50000000 fuel (`command_fuel` in [limits], or of this module \
            in [[module]]). Raise it there, declare more in the module's `limits` (`command_fuel` \
            in Rust, `commandFuel` in TypeScript), do less in one call, or see where the fuel \
            goes (docs/reference/limits.md, Out of fuel)";
        let migrate = "the limit is 2000000000 fuel (`migrate_fuel` in [limits])";
        for (call, expected) in [
            (Call::transition(None, context, &limits), migrate),
            (Call::transition(Some("0.1.0"), context, &limits), migrate),
            (Call::alarm(context, &limits), command),
            (Call::backfill(Bytes::new(), context, &limits), command),
        ] {
            assert_eq!(call.fuel_limit(), expected, "{call:?}");
        }
    }
}
