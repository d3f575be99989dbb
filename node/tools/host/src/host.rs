//! The host's state, and the one way in which it changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use balsa_archive::Scratch;
use balsa_engine::command::{APPLY_VERSION, Reply};
use balsa_engine::state_machine::{Options, Reader, Saved, StateMachine, View};
use balsa_engine::wasm::{Engine, HostFault};
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::raft::Entry;
use bytes::Bytes;

use crate::effects::Attempts;
use crate::memory::Memory;
use crate::policy::Roles;
use crate::script::Known;
use crate::sent::Record;
use crate::streams::Streams;
use crate::{Error, Run, entries};

/// The log time of a new host: 2026-01-01T00:00:00Z.
pub const START_MS: u64 = 1_767_225_600_000;
/// Modules get indexes as signed numbers.
const INDEX_MAX: u64 = 1 << 62;

/// A state machine, with what a leader does for it.
#[derive(Debug)]
pub struct Host {
    engine: Engine,
    pub(crate) reader: Reader,
    store: Store,
    pub(crate) leader: Leader,
    /// After a mark, all changes stay in memory.
    makes_checkpoints: bool,
    /// See [`Self::skip_checks`].
    pub(crate) skips_checks: bool,
    recorded: Option<Vec<Input>>,
    written: Option<BTreeSet<Vec<u8>>>,
}

#[derive(Debug)]
enum Store {
    Memory(StateMachine),
    /// A backup may not fit into memory.
    Copy(Scratch),
}

/// What a host knows besides the replicated state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Leader {
    seed: u64,
    pub(crate) roles: Roles,
    pub(crate) attempts: Attempts,
    pub(crate) sent: Record,
    pub(crate) streams: Streams,
    pub(crate) known: Known,
}

/// A moment that its host can be [reset](Host::reset) to. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Mark(Arc<(Saved, Leader)>);

/// What a host gives to its state machine.
#[derive(Debug, Clone)]
pub enum Input {
    /// The next entry.
    Entry(Entry),
    /// A command that takes no index. Modules make ids of indexes, and those in a script must not
    /// depend on its roles, or on the size of a module.
    Aside(Bytes),
    /// Ticks, up to an index and a log time.
    Idle(u64, u64),
}

impl Input {
    /// Whether it takes an index.
    pub fn is_entry(&self) -> bool {
        matches!(self, Self::Entry(_))
    }

    fn apply(&self, machine: &mut StateMachine) -> Result<Reply, HostFault> {
        match self {
            Self::Entry(entry) => entries::apply(machine, entry),
            Self::Aside(command) => machine.apply_aside(command),
            Self::Idle(index, time_ms) => {
                machine.idle_until(*index, *time_ms);
                Ok(Reply::default())
            }
        }
    }
}

impl Host {
    /// A host without modules.
    pub fn new(engine: Engine, seed: u64) -> Result<Self, Error> {
        let options = Options { disk: Arc::new(Memory::default()), ..Options::new("memory") };
        let mut machine = StateMachine::open(engine.clone(), options)?;
        machine.idle_until(0, START_MS);
        Ok(Self::on(engine, seed, machine.reader(), Store::Memory(machine))?)
    }

    /// A host in a temporary directory, with the state that `fill` installs. Its time, roles and
    /// targets stay, but anyone may call every method.
    pub fn restore<E: From<HostFault>>(
        engine: Engine,
        seed: u64,
        fill: impl FnOnce(&mut StateMachine) -> Result<(), E>,
    ) -> Result<Self, E> {
        let mut copy = Scratch::new(engine.clone()).map_err(|why| HostFault(why.to_string()))?;
        fill(&mut copy.machine)?;
        Ok(Self::on_copy(engine, seed, copy)?)
    }

    /// The same with a copy that has its state already.
    pub fn on_copy(engine: Engine, seed: u64, copy: Scratch) -> Result<Self, HostFault> {
        let mut host = Self::on(engine, seed, copy.machine.reader(), Store::Copy(copy))?;
        host.makes_checkpoints = true;
        host.aside(Kind::PauseEffects(pb::PauseEffects::default()))?;
        host.open_rules()?;
        Ok(host)
    }

    fn on(engine: Engine, seed: u64, reader: Reader, store: Store) -> Result<Self, HostFault> {
        let leader = Leader { seed, ..Leader::default() };
        let mut host = Self {
            engine,
            reader,
            store,
            leader,
            makes_checkpoints: false,
            skips_checks: false,
            recorded: None,
            written: None,
        };
        host.machine().runs().keep(true);
        host.log(Kind::UseVersion(pb::UseVersion { apply_version: APPLY_VERSION }))?;
        host.leader.attempts = Attempts::after(host.index());
        host.leader.sent = Record::after(&host.view());
        Ok(host)
    }

    /// What compiles its modules.
    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    /// The randomness of each further entry follows from `seed` and its index.
    pub fn set_seed(&mut self, seed: u64) {
        self.leader.seed = seed;
    }

    /// Leaves out the checks that read all rows: the one after a step of a script, and an
    /// activation's comparison of indexes with their maps. On a backup, each can take minutes.
    pub fn skip_checks(&mut self) {
        self.skips_checks = true;
    }

    /// The present state.
    pub fn view(&self) -> Arc<View> {
        self.reader.view()
    }

    /// Log time.
    pub fn now_ms(&self) -> u64 {
        self.machine().progress().time_ms
    }

    /// The index of the last entry.
    pub fn index(&self) -> u64 {
        self.machine().progress().index()
    }

    /// Raises that to `index`, as entries would that do nothing.
    pub fn skip_to(&mut self, index: u64) -> Result<(), Error> {
        if index > INDEX_MAX {
            return Err(Error::Invalid(format!("a log index is at most {INDEX_MAX}")));
        }
        if index > self.index() {
            self.apply(Input::Idle(index - 1, 0))?;
            self.log(Kind::Tick(pb::Tick {}))?;
        }
        Ok(())
    }

    /// Saves everything: state, time, seed, roles, streams and what became of effects.
    pub fn mark(&mut self) -> Result<Mark, Error> {
        if std::mem::take(&mut self.makes_checkpoints) {
            // There is no log to sync.
            self.machine_mut().checkpoint(&mut |_| Ok(()))?;
        }
        Ok(Mark(Arc::new((self.machine().save(), self.leader.clone()))))
    }

    /// Returns to any mark of this host, and forgets the runs that were not taken.
    pub fn reset(&mut self, mark: &Mark) -> Result<(), Error> {
        let (saved, leader) = &*mark.0;
        self.machine_mut().return_to(saved)?;
        self.leader.clone_from(leader);
        self.take_runs();
        Ok(())
    }

    /// What modules have run since the last time, except for [`check`](Self::check).
    pub fn take_runs(&mut self) -> Vec<Run> {
        self.machine().runs().take()
    }

    /// Returns the inputs that were recorded, and records further ones if `on`.
    pub fn record(&mut self, on: bool) -> Vec<Input> {
        std::mem::replace(&mut self.recorded, on.then(Vec::new)).unwrap_or_default()
    }

    /// Also returns the stored keys that `work` has written, even if a reset has undone that.
    pub fn with_written<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> (T, BTreeSet<Vec<u8>>) {
        self.written = Some(BTreeSet::new());
        (work(self), self.written.take().unwrap_or_default())
    }

    /// Gives recorded inputs to the state machine alone, for benchmarks. Reset the host afterwards.
    pub fn replay(&mut self, inputs: &[Input]) -> Result<(), Error> {
        let machine = self.machine_mut();
        machine.runs().keep(false);
        let applied = inputs.iter().try_for_each(|input| input.apply(machine).map(drop));
        machine.runs().keep(true);
        Ok(applied?)
    }

    pub(crate) fn log(&mut self, kind: Kind) -> Result<Reply, HostFault> {
        self.log_at(kind, self.now_ms())
    }

    pub(crate) fn log_at(&mut self, kind: Kind, time_ms: u64) -> Result<Reply, HostFault> {
        let seed = [self.leader.seed, self.index()].map(u64::to_le_bytes);
        let command = entries::command(kind, time_ms, blake3::hash(seed.as_flattened()).into());
        self.apply(Input::Entry(entries::next(self.machine(), command)))
    }

    pub(crate) fn aside(&mut self, kind: Kind) -> Result<Reply, HostFault> {
        self.apply(Input::Aside(entries::command(kind, self.now_ms(), [0; 32])))
    }

    pub(crate) fn apply(&mut self, input: Input) -> Result<Reply, HostFault> {
        let is_watched = self.written.is_some() || !self.leader.streams.is_empty();
        let reply = if input.is_entry() && is_watched {
            let (reply, written) = self.machine_mut().with_written(|it| input.apply(it));
            self.leader.streams.wake(&self.reader.view(), Some(&written))?;
            if let Some(all) = &mut self.written {
                all.extend(written);
            }
            reply?
        } else {
            input.apply(self.machine_mut())?
        };
        self.keep_requests(&reply.effects)?;
        if self.makes_checkpoints && input.is_entry() {
            self.machine_mut().checkpoint_if_due()?;
        }
        if let Some(recorded) = &mut self.recorded {
            recorded.push(input);
        }
        Ok(reply)
    }

    pub(crate) fn machine(&self) -> &StateMachine {
        let (Store::Memory(machine) | Store::Copy(Scratch { machine, .. })) = &self.store;
        machine
    }

    pub(crate) fn machine_mut(&mut self) -> &mut StateMachine {
        let (Store::Memory(machine) | Store::Copy(Scratch { machine, .. })) = &mut self.store;
        machine
    }
}
