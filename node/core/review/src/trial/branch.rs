//! One line of states on a copy, with the way back to its earlier states.

use std::ops::Range;
use std::sync::Arc;

use balsa_engine::command::Reply;
use balsa_engine::guest_log::Tally;
use balsa_engine::state_machine::{Fork, View};
use balsa_engine::storage::keys::Key;
use balsa_engine::wasm::HostFault;
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::raft::Entry;

use crate::Rewind;
use crate::rehearsal::Unfinished;
use crate::replay::{self, EffectNumbers};

/// Memory for the changes of a branch. One entry can exceed it by what it writes.
pub(super) const CHANGED_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Steps between two states that are kept. Each of those slows down later writes.
pub(super) const STRIDE: usize = 256;
/// Fuel for timers that only the candidate has due between real entries, besides as much as the
/// calls have used. A timer can be due for ever.
const OWN_FUEL: u64 = 250_000_000;

/// One step of a branch.
pub(super) struct Applied {
    /// `None`: the candidate's alarm between two real entries.
    pub(super) entry: Option<Entry>,
    /// Of the real entry. 0 for an entry that no log has.
    pub(super) index: u64,
    /// What the candidate has run, if anything.
    pub(super) method: Option<String>,
}

/// A state of a branch.
pub(super) struct Mark {
    /// How many steps have led to it.
    pub(super) steps: usize,
    pub(super) view: Arc<View>,
}

/// A fork, with all that it has applied.
pub(super) struct Branch {
    fork: Fork,
    applied: Vec<Applied>,
    /// The states before every [`STRIDE`]th step.
    saved: Vec<Arc<View>>,
    /// What is left of [`OWN_FUEL`].
    own_fuel: u64,
    /// The branch is full once [`Branch::changed_bytes`] has reached this.
    full_bytes: usize,
    pub(super) effects: EffectNumbers,
    /// It has not run a call that has succeeded in the active version.
    pub(super) lacks_writes: bool,
}

impl Branch {
    /// For the real entries that follow the state of `fork`.
    pub(super) fn of_entries(fork: &Fork) -> Result<Self, HostFault> {
        Self::new(fork, true)
    }

    /// For entries that no log has.
    pub(super) fn of_own_entries(fork: &Fork) -> Result<Self, HostFault> {
        Self::new(fork, false)
    }

    fn new(fork: &Fork, keeps_index: bool) -> Result<Self, HostFault> {
        let mut fork = fork.at(&fork.view())?;
        fork.keeps_index = keeps_index;
        Ok(Self {
            full_bytes: changed_bytes(&fork) + CHANGED_BYTES_MAX,
            fork,
            applied: Vec::new(),
            saved: Vec::new(),
            own_fuel: OWN_FUEL,
            effects: EffectNumbers::default(),
            lacks_writes: false,
        })
    }

    pub(super) fn view(&self) -> Arc<View> {
        self.fork.view()
    }

    pub(super) fn mark(&self) -> Mark {
        Mark { steps: self.applied.len(), view: self.view() }
    }

    /// The calls of the last step.
    pub(super) fn tally(&self) -> &Tally {
        &self.fork.tally
    }

    /// The memory of its changes, with those of the migrations.
    pub(super) fn changed_bytes(&self) -> usize {
        changed_bytes(&self.fork)
    }

    pub(super) fn is_full(&self) -> bool {
        self.changed_bytes() >= self.full_bytes
    }

    /// Lets the next steps write so many bytes, however much earlier steps have written.
    pub(super) fn ensure_room(&mut self, bytes: usize) {
        self.full_bytes = self.full_bytes.max(self.changed_bytes() + bytes);
    }

    pub(super) fn expect_room(&self) -> Result<(), Unfinished> {
        let full = || Unfinished("what the calls write has used up the review's memory".into());
        if self.is_full() { Err(full()) } else { Ok(()) }
    }

    /// Whether the module's alarm is due, and has fuel left.
    pub(super) fn may_ring(&self) -> bool {
        self.own_fuel > 0 && self.view().is_due(self.fork.name())
    }

    /// Applies a real entry, or else runs the module's alarm.
    pub(super) fn apply(&mut self, entry: Option<Entry>) -> Result<Reply, HostFault> {
        if self.applied.len().is_multiple_of(STRIDE) {
            self.saved.push(self.view());
        }
        let reply = run(&mut self.fork, entry.as_ref())?;
        self.effects.note(&reply.effects, &self.view());

        self.own_fuel = match entry {
            Some(_) => self.own_fuel.saturating_add(self.fork.tally.fuel),
            None => self.own_fuel.saturating_sub(self.fork.tally.fuel),
        };
        let index = if self.fork.keeps_index { self.view().index() } else { 0 };
        self.applied.push(Applied { entry, index, method: None });
        Ok(reply)
    }

    /// Applies an entry that no log has. Both versions get the same index and random bytes for it.
    pub(super) fn apply_own(&mut self, kind: Kind, time_ms: u64) -> Result<Reply, HostFault> {
        let view = self.view();
        let last = view.progress().last_applied.unwrap_or_default();
        let command = pb::Command {
            apply_version: view.progress().next_entry_version(),
            time_ms,
            random: blake3::hash(&last.index.to_le_bytes()).as_bytes().to_vec().into(),
            kind: Some(kind),
            ..pb::Command::default()
        };
        let entry = Entry { term: last.term, index: last.index + 1, payload: None };
        drop(view);
        self.apply(Some(replay::entry_with(&entry, &command)))
    }

    /// Puts back the rows that a command has changed. The steps cannot be repeated afterwards.
    pub(super) fn rewind(&mut self, rewind: &Rewind) -> Result<(), HostFault> {
        self.fork.put_rows(rewind.rows())
    }

    /// Of the modules' rows that the last step has written, apart from those about their versions.
    pub(super) fn hash_of_writes(&self) -> Result<blake3::Hash, HostFault> {
        let is_data = |key: &&Vec<u8>| {
            matches!(Key::decode(key), Some(Key::State { .. })) && !replay::is_about_versions(key)
        };
        let view = self.view();
        let mut hasher = blake3::Hasher::new();
        for key in self.fork.written.iter().filter(is_data) {
            let value = view.state().get(key)?.map_or([0; 32], |value| blake3::hash(&value).into());
            hasher.update(blake3::hash(key).as_bytes()).update(&value);
        }
        Ok(hasher.finalize())
    }

    /// Notes what the candidate has run in the last step.
    pub(super) fn name_last(&mut self, method: &str) {
        if let Some(last) = self.applied.last_mut() {
            last.method = Some(method.into());
        }
    }

    pub(super) fn applied(&self) -> &[Applied] {
        &self.applied
    }

    /// The states that were kept between these numbers of steps, without the two ends.
    pub(super) fn marks_within(&self, steps: &Range<usize>) -> Vec<Mark> {
        let saved = (0..).step_by(STRIDE).zip(self.saved.iter().cloned());
        let within = saved.filter(|(at, _)| steps.start < *at && *at < steps.end);
        within.map(|(steps, view)| Mark { steps, view }).collect()
    }

    /// Repeats steps that have no kept state between them, to get the states within. `None` if they
    /// do not fit, or not `may_go_on`: each state keeps the rows that the next step replaces.
    pub(super) fn repeat(
        &self,
        steps: &Range<usize>,
        may_go_on: impl Fn() -> bool,
    ) -> Result<Option<Vec<Mark>>, HostFault> {
        let stride = steps.start / STRIDE;
        let mut fork = self.fork.at(&self.saved[stride])?;
        let mut marks = Vec::new();
        for at in stride * STRIDE..steps.end - 1 {
            if !may_go_on() || changed_bytes(&fork) >= self.full_bytes {
                return Ok(None);
            }
            run(&mut fork, self.applied[at].entry.as_ref())?;
            marks.extend((at >= steps.start).then(|| Mark { steps: at + 1, view: fork.view() }));
        }
        Ok(Some(marks))
    }
}

fn changed_bytes(fork: &Fork) -> usize {
    fork.view().state().recent_bytes()
}

fn run(fork: &mut Fork, entry: Option<&Entry>) -> Result<Reply, HostFault> {
    let Some(entry) = entry else { return fork.ring() };
    if !fork.keeps_index {
        fork.idle_until(replay::command_of(entry).time_ms);
    }
    fork.replay(entry)
}
