//! A whole state machine in a temporary directory, on which a version of a module takes over.
//!
//! A backup becomes such a state machine as on a node that receives it as a snapshot. Whether the
//! version may take over is for [its review](balsa_review) to decide.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use balsa_archive::{Error, Scratch, damaged};
use balsa_engine::command::Outcome;
use balsa_engine::inspect::collections::{DONE, kind};
use balsa_engine::state_machine::{StateMachine, View, upload_parts};
use balsa_engine::storage::keys;
use balsa_engine::wasm::{Engine, HostFault, Module};
use balsa_host::entries;
use balsa_protocol::admin::Task;
use balsa_protocol::command as pb;
use balsa_protocol::command::command::Kind;
use balsa_sdk::Item;
use balsa_sdk::abi::RECORD;
use bytes::Bytes;

/// Changed rows that are shown.
const ROWS_SHOWN: usize = 5;
/// The kinds of tasks that convert rows.
const CONVERSIONS: [&str; 2] = [kind::BACKFILL, kind::REWRITE];
/// Those, and all other work that is no timer.
const ALL_WORK: [&str; 6] =
    [kind::BACKFILL, kind::REWRITE, kind::INDEX, kind::CHECK, kind::COPY, kind::DELETE];

/// A copy of a cluster's state. It keeps its log index, so that entries of a log can follow.
pub struct StateCopy {
    scratch: Scratch,
}

/// Values before and after, by the module's own key.
pub type ChangedRows = BTreeMap<Vec<u8>, (Option<Vec<u8>>, Option<Vec<u8>>)>;

impl StateCopy {
    pub fn of(scratch: Scratch) -> Self {
        Self { scratch }
    }

    /// A copy of a state that is being replayed.
    pub fn beside(real: &StateMachine, engine: Engine) -> Result<Self, Error> {
        let mut scratch = Scratch::new(engine)?;
        let copy = || {
            let mut chunks = real.reader().snapshot().expect("it is of a backup").reader();
            let mut writer = scratch.machine.receiver().begin()?;
            while let Some(chunk) = chunks.next_chunk()? {
                writer.write(&chunk)?;
            }
            writer.finish()
        };
        let received = copy().map_err(damaged(std::env::temp_dir().display()))?;
        scratch.machine.install(received)?;
        Ok(Self { scratch })
    }

    pub fn machine(&mut self) -> &mut StateMachine {
        &mut self.scratch.machine
    }

    pub fn into_scratch(self) -> Scratch {
        self.scratch
    }

    /// Activates the module, and finishes its migrations and its background work. Returns why that
    /// has failed.
    pub fn activate(&mut self, module: &Module, wasm: Bytes) -> Result<Option<String>, Error> {
        self.take_over(module, wasm, None, &ALL_WORK)
    }

    /// The same, but this runs only as much as converts the module's rows. Without `config`, the
    /// module keeps its settings.
    pub fn convert(
        &mut self,
        module: &Module,
        wasm: Bytes,
        config: Option<&str>,
    ) -> Result<Option<String>, Error> {
        if self.scratch.machine.reader().registry().row(module.name()).is_none() {
            return Ok(Some("the state has no module with this name".into()));
        }
        self.take_over(module, wasm, config, &CONVERSIONS)
    }

    fn take_over(
        &mut self,
        module: &Module,
        wasm: Bytes,
        config: Option<&str>,
        kinds: &[&str],
    ) -> Result<Option<String>, Error> {
        let name = module.name();
        let reader = self.scratch.machine.reader();
        for part in upload_parts(module.hash(), wasm) {
            self.apply(Kind::Upload(part))?;
        }
        let outcome =
            self.apply(Kind::Activate(entries::activation(&reader.view(), module, config)))?;
        if let Err(why) = entries::activated(&reader.view(), name, &outcome)? {
            return Ok(Some(refused(&why)));
        }

        let is_awaited =
            |task: &Task| task.module == name && task.phase != DONE && kinds.contains(&&*task.kind);
        while let Some(task) = reader.view().tasks()?.into_iter().find(is_awaited) {
            if task.failures > 0 || !reader.view().is_due(name) {
                return Ok(Some(format!("its {} stops: {}", task.kind, task.detail)));
            }
            // A timer that always sets itself for now would keep a rewrite waiting at one time.
            let later_ms =
                self.scratch.machine.progress().time_ms + u64::from(task.kind == kind::REWRITE);
            self.scratch.machine.idle_until(0, later_ms);
            self.apply(Kind::Alarm(pb::Alarm { module: name.into(), bounded: false }))?;
        }
        Ok(None)
    }

    /// Applies a command that no log has.
    pub(crate) fn apply(&mut self, kind: Kind) -> Result<Outcome, Error> {
        let machine = &mut self.scratch.machine;
        let progress = machine.progress();
        let reply =
            machine.apply_aside(&entries::command(kind, progress.time_ms, progress.digest().0))?;
        machine.checkpoint_if_due()?;
        Ok(entries::outcome(&reply).0)
    }
}

pub fn refused(why: &str) -> String {
    format!("it would be refused: {why}")
}

pub(crate) fn failure(outcome: &Outcome) -> Option<String> {
    entries::why(outcome, None)
}

/// Counts the rows of a module that have changed, and returns the first ones.
pub fn changed_rows(
    before: &View,
    after: &View,
    name: &str,
) -> Result<(usize, ChangedRows), HostFault> {
    let (prefix, mut count, mut first) = (keys::state_prefix(name), 0, ChangedRows::new());
    // Each activation of a module with a declaration changes it.
    let record = Item::<()>::new(RECORD).stored_key();
    // First those that were there before, then those that were not.
    for (view, other, is_new) in [(before, after, false), (after, before, true)] {
        let mut read = Ok(());
        view.state().each(&prefix, keys::after_prefix(&prefix).as_deref(), |key, value| {
            if key[prefix.len()..] == record {
                return ControlFlow::Continue(());
            }
            let values = match other.state().get(key) {
                Ok(None) if is_new => (None, Some(value.to_vec())),
                Ok(now) if !is_new && now.as_deref() != Some(value) => (Some(value.to_vec()), now),
                Ok(_) => return ControlFlow::Continue(()),
                Err(error) => {
                    read = Err(error);
                    return ControlFlow::Break(());
                }
            };
            count += 1;
            first.insert(key[prefix.len()..].to_vec(), values);
            if first.len() > ROWS_SHOWN {
                first.pop_last();
            }
            ControlFlow::Continue(())
        })?;
        read?;
    }
    Ok((count, first))
}
