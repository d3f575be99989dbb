//! The change to a version of a module, on a copy of a real state.
//!
//! A backup becomes a state machine in a temporary directory, as on a node that receives it as a
//! snapshot. It applies the entries that a leader would log: the upload, the activation, and
//! everything that is then due immediately, such as the steps of a backfill.
//!
//! Whether the migrations can finish is decided before that, by the [leader's
//! rehearsal](balsa_engine::rehearsal), so that a dry run and a cluster agree.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use balsa_archive::{Backup, Error, Observer, Scratch, damaged};
use balsa_engine::command::Outcome;
use balsa_engine::inspect::collections::{DONE, kind};
use balsa_engine::inspect::{Allowed, Objection, add_warning};
use balsa_engine::rehearsal::{self, Findings, Stage};
use balsa_engine::state_machine::{Fate, StateMachine, View, upload_parts};
use balsa_engine::storage::keys;
use balsa_engine::wasm::{Engine, HostFault, Module};
use balsa_host::entries;
use balsa_protocol::admin::Task;
use balsa_protocol::command::command::Kind;
use balsa_protocol::command::{self as pb, Activated};
use balsa_sdk::Item;
use balsa_sdk::abi::RECORD;
use bytes::Bytes;

/// A limit for modules that set their alarm to the present time again and again.
pub const STEPS_MAX: usize = 100_000;
/// Changed rows that are shown.
const ROWS_SHOWN: usize = 5;

/// A copy of a cluster's state.
pub struct Rehearsal {
    scratch: Scratch,
    /// Whether entries of a log will follow, which must keep their indexes.
    keeps_index: bool,
    /// How many effects its own entries have asked for, by target. Nothing here sends them.
    effects: BTreeMap<String, usize>,
}

/// What an activation did.
#[derive(Default)]
pub struct Ran {
    /// By `init` or `migrate`.
    pub activated: Activated,
    pub failure: Option<String>,
    /// The same as an objection, if an operator can accept it.
    pub objection: Option<Objection>,
    /// For how long a migration in steps would stop calls; 0: there is no estimate.
    pub pause_ms: u64,
    /// The activation, and each entry after it.
    pub steps: usize,
    pub longest: Duration,
    pub total: Duration,
    pub rows_changed: usize,
    pub first_rows: ChangedRows,
    /// Of timers that were due, by target.
    pub effects: BTreeMap<String, usize>,
}

impl Ran {
    /// Whether code of a module ran, in `init`, `migrate`, `configure` or a later step.
    pub fn has_run_code(&self) -> bool {
        self.activated.fuel > 0 || self.activated.configured.is_some() || self.steps > 1
    }
}

/// Values before and after, by the module's own key.
pub type ChangedRows = BTreeMap<Vec<u8>, (Option<Vec<u8>>, Option<Vec<u8>>)>;

impl Rehearsal {
    pub fn open(
        backup: Backup,
        engine: Engine,
        observer: &mut dyn Observer,
    ) -> Result<Self, Error> {
        let mut rehearsal = Self::empty(engine)?;
        backup.install(rehearsal.machine(), observer)?;
        Ok(rehearsal)
    }

    pub fn empty(engine: Engine) -> Result<Self, Error> {
        Ok(Self { scratch: Scratch::new(engine)?, keeps_index: false, effects: BTreeMap::new() })
    }

    /// On this copy, which keeps its log index.
    pub fn in_place(scratch: Scratch) -> Self {
        Self { scratch, keeps_index: true, effects: BTreeMap::new() }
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
        Ok(Self::in_place(scratch))
    }

    pub fn machine(&mut self) -> &mut StateMachine {
        &mut self.scratch.machine
    }

    pub fn into_scratch(self) -> Scratch {
        self.scratch
    }

    /// Activates the module, and then runs everything that is due immediately. Without `config`,
    /// it keeps its settings.
    pub fn activate(
        &mut self,
        module: &Module,
        wasm: Bytes,
        config: Option<&str>,
        allowed: &Allowed,
    ) -> Result<Ran, Error> {
        let (name, before) = (module.name(), self.scratch.machine.reader().view());
        let activate = entries::activation(&before, module, config);
        let forecast = self.rehearse(&before, module, &activate).forecast(allowed);

        for part in upload_parts(module.hash(), wasm) {
            self.apply(Kind::Upload(part))?;
        }
        let begun = Instant::now();
        let (outcome, longest) = self.apply(Kind::Activate(activate))?;
        let mut ran = Ran { steps: 1, longest, ..Ran::default() };
        match entries::activated(&self.scratch.machine.reader().view(), name, &outcome)? {
            Ok(activated) => ran.activated = activated,
            Err(why) => ran.failure = Some(refused(&why)),
        }
        while ran.failure.is_none()
            && ran.steps < STEPS_MAX
            && let Some(module) = self.due(name)?
        {
            let what = format!("the alarm or the backfill of {module} would fail");
            // It sets a task aside that fails, and may succeed with smaller steps.
            let registry = self.scratch.machine.reader().registry();
            let goes_on = registry.get(&module).is_some_and(|active| active.module.has_tasks());
            let (outcome, took) = self.apply(Kind::Alarm(pb::Alarm { module, bounded: false }))?;
            ran.steps += 1;
            ran.longest = ran.longest.max(took);
            ran.failure =
                failure(&outcome).filter(|_| !goes_on).map(|why| format!("{what}: {why}"));
        }
        // There is no log to sync.
        self.scratch.machine.checkpoint(&mut |_| Ok(()))?;
        ran.total = begun.elapsed();
        ran.effects = std::mem::take(&mut self.effects);
        let after = self.scratch.machine.reader().view();
        let mut tasks = after.tasks()?.into_iter().filter(|task| task.module == name);
        let stopped = tasks.find(|task| task.failures > 0 && task.kind != kind::RETRY);
        ran.failure = ran.failure.or(stopped.map(|task| {
            let Task { kind, collection, detail, .. } = task;
            format!("its work would stop: {kind} `{collection}`: {detail}")
        }));
        (ran.rows_changed, ran.first_rows) = changed_rows(&before, &after, name)?;

        ran.failure = forecast.refusal.as_deref().map(refused).or(ran.failure);
        ran.objection = forecast.objection;
        ran.pause_ms = forecast.pause_ms;
        if ran.failure.is_none() {
            let warnings = forecast.warnings.into_iter().chain(forecast.unchecked);
            warnings.for_each(|warning| add_warning(&mut ran.activated, warning));
        }
        Ok(ran)
    }

    /// What a leader would find before it logs this activation.
    fn rehearse(&self, view: &View, module: &Module, activate: &pb::Activate) -> Findings {
        let files = Some(self.scratch.machine.scratch_files());
        let Some(rehearsal) = rehearsal::Rehearsal::of(view, module, activate, files) else {
            return Findings::default();
        };

        let mut entries = 0..STEPS_MAX;
        rehearsal.run(&mut |stage, _| match stage {
            Stage::Copying(_) => Ok(()),
            _ => entries.next().map(drop).ok_or_else(|| "they have too many steps".into()),
        })
    }

    /// Activates the module, and runs only as much as converts its rows. Returns why that has failed.
    pub fn convert(
        &mut self,
        module: &Module,
        wasm: Bytes,
        config: Option<&str>,
    ) -> Result<Option<String>, Error> {
        let (name, reader) = (module.name(), self.scratch.machine.reader());
        if reader.registry().row(name).is_none() {
            return Ok(Some("the state has no module with this name".into()));
        }

        for part in upload_parts(module.hash(), wasm) {
            self.apply(Kind::Upload(part))?;
        }
        let activate = entries::activation(&reader.view(), module, config);
        let (outcome, _) = self.apply(Kind::Activate(activate))?;
        if let Err(why) = entries::activated(&reader.view(), name, &outcome)? {
            return Ok(Some(refused(&why)));
        }

        let converts =
            |it: &Task| it.module == name && [kind::BACKFILL, kind::REWRITE].contains(&&*it.kind);
        loop {
            let Some(task) = reader.view().tasks()?.into_iter().find(converts) else {
                return Ok(None);
            };
            if task.failures > 0 || !reader.view().is_due(name) {
                return Ok(Some(format!("its {} stops: {}", task.kind, task.detail)));
            }
            // A timer that always sets itself for now would keep a rewrite waiting at one time.
            let later_ms =
                self.scratch.machine.progress().time_ms + u64::from(task.kind == kind::REWRITE);
            self.scratch.machine.idle_until(0, later_ms);
            self.apply(Kind::Alarm(pb::Alarm { module: name.into(), bounded: false }))?;
        }
    }

    /// The module whose alarm, or step of a backfill, is due.
    fn due(&self, changed: &str) -> Result<Option<String>, HostFault> {
        let view = self.scratch.machine.reader().view();
        if !self.keeps_index {
            let due = view.next_alarm().filter(|(_, time_ms)| *time_ms <= view.progress().time_ms);
            return Ok(due.map(|(name, _)| name.into()));
        }
        // Timers run when the log says so.
        let work =
            [kind::INDEX, kind::CHECK, kind::COPY, kind::REWRITE, kind::DELETE, kind::BACKFILL];
        let has_work = view
            .tasks()?
            .iter()
            .any(|it| it.module == changed && it.phase != DONE && work.contains(&&*it.kind));
        Ok((has_work && view.is_due(changed)).then(|| changed.into()))
    }

    /// Applies the next entry. Returns its outcome, and how long it delays other commands.
    pub(crate) fn apply(&mut self, kind: Kind) -> Result<(Outcome, Duration), Error> {
        let machine = &mut self.scratch.machine;
        let progress = machine.progress();
        let command = entries::command(kind, progress.time_ms, progress.digest().0);
        let begun = Instant::now();
        let reply = if self.keeps_index {
            machine.apply_aside(&command)?
        } else {
            let entry = entries::next(machine, command);
            entries::apply(machine, &entry)?
        };
        let took = begun.elapsed();
        self.scratch.machine.checkpoint_if_due()?;
        let (outcome, _) = entries::outcome(&reply);
        for event in reply.effects.into_iter().filter(|event| event.fate == Fate::Asked) {
            *self.effects.entry(event.effect.target).or_default() += 1;
        }
        Ok((outcome, took))
    }
}

pub fn refused(why: &str) -> String {
    format!("it would be refused: {why}")
}

pub fn failure(outcome: &Outcome) -> Option<String> {
    entries::why(outcome, None)
}

/// Counts the rows of a module that have changed, and returns the first ones.
fn changed_rows(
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
