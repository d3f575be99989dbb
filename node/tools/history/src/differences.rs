//! A new version runs the commands of an archive.
//!
//! Two states apply the same entries, with the same indexes, times and random bytes. One repeats
//! what the cluster did. The other has the new version from the start, and keeps it.
//! Neither sends effects: their handlers get the answers in the archive.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use balsa_archive::{Error, Observer, Point, Replay};
use balsa_engine::state_machine::{SequenceKey, StateMachine, View};
use balsa_engine::storage::keys;
use balsa_engine::wasm::HostFault;
use balsa_protocol::admin::AuditEntry;
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::raft::Entry;
use balsa_review::replay::{self, EffectNumbers, is_about_versions};
use serde_json::{Value, json};

use crate::reach::effect_changes;
use crate::{Rows, StateCopy, Step, failure, row_change, row_changes};

/// Runs of the new version's own timers after one entry. A timer can be due for ever.
const TIMERS_MAX: usize = 16;

/// Where the new version differs from what has happened.
#[derive(Default)]
pub struct Differences {
    /// How many of each kind are listed.
    limit: usize,
    pub last_index: u64,
    /// By method, or `timer`.
    pub counts: BTreeMap<String, Counts>,
    /// The first of them, each with its request, rows and outcomes.
    pub listed: Vec<(AuditEntry, Value)>,
    /// Changes of the module in the archive, which the new version did not get.
    pub left_out: Vec<u64>,
    /// Rows that differ at the end, and the first of them.
    pub rows: usize,
    pub first_rows: Vec<Value>,
}

/// The runs of one method.
#[derive(Default)]
pub struct Counts {
    pub runs: usize,
    pub other_answers: usize,
    pub other_rows: usize,
}

impl Differences {
    /// Replays the rest on both states.
    pub fn find(
        module: &str,
        limit: usize,
        (mut replay, real): (Replay<'_>, &mut StateMachine),
        copy: &mut StateCopy,
        observer: &mut dyn Observer,
    ) -> Result<Self, Error> {
        let mut found = Self { limit, ..Self::default() };
        let mut numbers = EffectNumbers::default();
        while let Some(old) = replay.step(real, observer, Step::apply)? {
            copy.machine().checkpoint_if_due()?;
            let entry = adapted(&old, module, &numbers, &copy.machine().reader().view());
            let new = Step::apply(entry, copy.machine())?;
            numbers.note(&new.reply.effects, &new.after);
            let [before, after] = [&old.before, &old.after]
                .map(|view| view.registry().row(module).map(|row| (&row.hash, row.serving)));
            found.left_out.extend((before != after).then_some(old.entry.index));
            if changed_module(&old) != Some(module) {
                found.compare(module, &old, &new)?;
            }
            // If the real alarm is due too, the log has an entry for it.
            for _ in 0..TIMERS_MAX {
                if old.after.is_due(module) || !copy.machine().reader().view().is_due(module) {
                    break;
                }
                let alarm = pb::Alarm { module: module.into(), bounded: false };
                if failure(&copy.apply(Kind::Alarm(alarm))?).is_some() {
                    let counts = found.counts.entry("failed new timer".into()).or_default();
                    counts.runs += 1;
                    counts.other_answers += 1;
                }
            }
        }
        found.compare_all(module, &real.reader().view(), &copy.machine().reader().view())?;
        Ok(found)
    }

    fn compare(&mut self, module: &str, old: &Step, new: &Step) -> Result<(), HostFault> {
        let modules = &old.modules() | &new.modules();
        let head = old.head().or_else(|| new.head()).filter(|_| modules.contains(module));
        // The opening of a sequence runs no module.
        let runs =
            |head: &AuditEntry| SequenceKey::parse(&head.key).is_none_or(|it| it.place.is_some());
        let Some(head) = head.filter(runs) else { return Ok(()) };
        let keys = old.written.union(&new.written).filter(|key| !is_about_versions(key));
        let mut rows = effect_changes(old, new)?;
        rows.extend(row_changes(keys, [&old.after, &new.after], &modules, module)?);
        rows.retain(|row| row["before"] != row["after"]);
        rows.truncate(self.limit.max(1));
        // A timer that only one version has due has no answer to compare.
        let has_both = !old.reply.outcome.is_empty() && !new.reply.outcome.is_empty();
        // A map can be encoded in any order.
        let is_same = old.reply.outcome == new.reply.outcome
            || old.outcome().get("ok").is_some() && old.outcome() == new.outcome();
        let answer_differs = has_both && !is_same;

        let name =
            if head.method.is_empty() { &head.kind } else { head.method.trim_start_matches('/') };
        let counts = self.counts.entry(name.into()).or_default();
        counts.runs += 1;
        counts.other_answers += usize::from(answer_differs);
        counts.other_rows += usize::from(!rows.is_empty());

        if answer_differs && counts.other_answers <= self.limit
            || !rows.is_empty() && counts.other_rows <= self.limit
        {
            let mut json = json!({ "request": old.request(), "rows": rows });
            if answer_differs {
                json["outcome"] = json!({ "before": old.outcome(), "after": new.outcome() });
            }
            self.listed.push((head, json));
        }
        Ok(())
    }

    fn compare_all(&mut self, module: &str, old: &View, new: &View) -> Result<(), HostFault> {
        let (prefix, sides) =
            (keys::state_prefix(module), [old, new].map(|it| Rows::new(it, module)));
        self.last_index = old.index();
        let [before, after] = [old, new].map(|view| {
            let alarm = view.alarms().find(|row| row.module == module)?;
            Some(Point::Time(alarm.time_ms.max(view.progress().time_ms)).to_string())
        });
        if before != after {
            self.rows += 1;
            self.first_rows.push(json!({ "row": "next timer", "before": before, "after": after }));
        }
        // First the rows that the real state has, then those that it lacks.
        for (view, lacks) in [(old, false), (new, true)] {
            let mut result = Ok(());
            view.state().each(&prefix, keys::after_prefix(&prefix).as_deref(), |key, _| {
                result = difference(key, &sides).map(|row| {
                    let row = row.filter(|row| row["before"].is_null() == lacks);
                    self.rows += usize::from(row.is_some());
                    self.first_rows.extend(row.filter(|_| self.rows <= self.limit));
                });
                if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            result?;
        }
        Ok(())
    }

    /// Whether something has run, and nothing differs.
    pub fn is_same(&self) -> bool {
        !self.counts.is_empty() && self.is_empty()
    }

    /// Whether nothing differs.
    pub fn is_empty(&self) -> bool {
        self.rows == 0
            && self.counts.values().all(|counts| counts.other_answers + counts.other_rows == 0)
    }
}

fn changed_module(step: &Step) -> Option<&str> {
    match step.command.kind.as_ref()? {
        Kind::Want(want) => Some(&want.name),
        kind => replay::changed_module(kind),
    }
}

/// The entry of `step` for the state with the new version. Of a change of the module, only its
/// limits and settings are left.
fn adapted(step: &Step, module: &str, numbers: &EffectNumbers, view: &View) -> Entry {
    let (mut command, before) = (step.command.clone(), step.before.registry());
    match &mut command.kind {
        Some(kind) if changed_module(step) == Some(module) => {
            *kind = match view.registry().row(module).zip(step.after.registry().row(module)) {
                Some((own, real)) if own.limits != real.limits || own.config != real.config => {
                    Kind::Activate(pb::Activate {
                        name: module.into(),
                        expected_generation: own.generation,
                        hash: own.hash.clone(),
                        limits: real.limits,
                        config: real.config.clone(),
                        ..Default::default()
                    })
                }
                _ => Kind::Tick(pb::Tick {}),
            };
        }
        Some(Kind::Call(call) | Kind::BoundedCall(call)) => {
            if !replay::adapt_metadata(&call.method, &mut call.metadata, before, view) {
                return step.entry.clone();
            }
        }
        Some(Kind::EditRows(edit)) => replay::adapt_edit(edit, before, view),
        Some(Kind::Answers(all)) => numbers.adapt(all),
        _ => return step.entry.clone(),
    }
    replay::entry_with(&step.entry, &command)
}

/// A row that means something else in the two states. Those about versions do not count.
fn difference(stored: &[u8], sides: &[Rows<'_>; 2]) -> Result<Option<Value>, HostFault> {
    if is_about_versions(stored) {
        return Ok(None);
    }
    Ok(row_change(stored, sides)?.filter(|row| row["before"] != row["after"]))
}
