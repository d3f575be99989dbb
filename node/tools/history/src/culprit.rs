//! Finds an entry of a history after which an invariant no longer holds.
//!
//! An invariant may read all rows, so it runs on few states. The first replay checks states at even
//! distances, and on both sides of each change of modules. For a breach, a second one goes on from
//! the last good state in blocks, and bisects the block that ends broken.

use std::cell::Cell;
use std::time::{Duration, Instant};

use balsa_archive::{Archive, Error, History, Observer, Point, Replay, Scratch};
use balsa_engine::state_machine::View;
use balsa_engine::wasm::{Engine, Module};
use balsa_protocol::command::{Command, command::Kind};
use balsa_protocol::raft::{Entry, entry::Payload};
use prost::Message;

use super::Step;
use super::rule::{InvariantCheck, judge};

/// The fewest parts into which the first replay divides a long history.
const PARTS_MIN: u64 = 32;
/// The second replay keeps all states of a block in memory.
const BLOCK_ENTRIES: u64 = 1024;
const DISCARDED: &str = "a restore has discarded these entries";

pub struct Search<'a> {
    pub archive: &'a Archive,
    pub history: &'a History,
    pub until: Option<Point>,
    pub engine: &'a Engine,
    pub rule: &'a Module,
    /// A restore has discarded the entries after this index.
    pub last_kept: u64,
    /// What the invariant has taken so far.
    pub check_time: Cell<Duration>,
}

/// States in a row that have the same verdict, or that are all broken.
pub struct Span {
    pub first: u64,
    pub last: u64,
    /// Of the first state.
    pub verdict: InvariantCheck,
    /// Of the last state. A broken one can have another message.
    pub last_verdict: InvariantCheck,
    /// The index of the state that was checked before, if the log leads from there to the first.
    previous: Option<u64>,
}

pub struct Survey {
    /// Entries from one checked state to the next.
    pub every: u64,
    pub spans: Vec<Span>,
}

pub struct Culprit {
    pub step: Step,
    pub before: InvariantCheck,
    pub after: InvariantCheck,
    /// The step's views read from it.
    _scratch: Scratch,
}

impl Span {
    fn new(first: u64, last: u64, verdict: InvariantCheck) -> Self {
        Self { first, last, last_verdict: verdict.clone(), verdict, previous: None }
    }
}

impl Survey {
    pub fn first_breach(&self) -> Option<&Span> {
        self.spans.iter().find(|it| it.verdict.is_broken())
    }

    /// The first broken states after which the rule is never seen to hold.
    pub fn lasting_breach(&self) -> Option<&Span> {
        let since = self.spans.rsplit(|it| it.verdict == InvariantCheck::Holds).next()?;
        since.iter().find(|it| it.verdict.is_broken())
    }

    /// The first checked index after `span` at which the rule holds.
    pub fn healed_by(&self, span: &Span) -> Option<u64> {
        let holds = |it: &&Span| it.first > span.last && it.verdict == InvariantCheck::Holds;
        self.spans.iter().find(holds).map(|it| it.first)
    }

    fn add(&mut self, previous: Option<u64>, index: u64, verdict: InvariantCheck) {
        let goes_on = |span: &&mut Span| {
            span.verdict == verdict || span.verdict.is_broken() && verdict.is_broken()
        };
        match self.spans.last_mut().filter(goes_on) {
            Some(span) => (span.last, span.last_verdict) = (index, verdict),
            None => self.spans.push(Span { previous, ..Span::new(index, index, verdict) }),
        }
    }

    fn leave_out(&mut self, first: u64, last: u64, why: &str) {
        if first <= last {
            self.spans.push(Span::new(first, last, InvariantCheck::Unchecked(why.into())));
        }
    }
}

impl<'a> Search<'a> {
    /// Checks the states from the one before `from` on. Other histories have answered for the
    /// indexes below `unseen`.
    pub fn survey(
        &self,
        from: Point,
        unseen: u64,
        every: Option<u64>,
        observer: &mut dyn Observer,
    ) -> Result<Survey, Error> {
        let (mut scratch, mut replay) = self.begin(from.before(), observer)?;
        let machine = &mut scratch.machine;
        let mut index = machine.progress().index();
        let entries = self.last_index().min(self.last_kept).saturating_sub(index);
        let parts = (entries / BLOCK_ENTRIES).isqrt().max(PARTS_MIN);
        let every = every.unwrap_or(entries.div_ceil(parts)).max(1);
        let mut survey = Survey { every, spans: Vec::new() };
        if !from.includes(index, machine.progress().time_ms) && index > 0 {
            let asked = if let Point::Index(asked) = from { asked } else { 0 };
            let restored = machine.reader().view().gaps().last().map_or(0, |gap| gap.end);
            survey.leave_out(asked.max(unseen).max(restored), index - 1, "before the first backup");
        }
        if index > self.last_kept {
            survey.leave_out(index, self.last_index().max(index), DISCARDED);
            return Ok(survey);
        }
        let mut previous = None;
        let verdict = loop {
            let verdict = self.judge(&machine.reader().view())?;
            survey.add(previous, index, verdict.clone());
            if matches!(verdict, InvariantCheck::Exhausted(_)) || index == self.last_kept {
                break verdict;
            }
            let next = Point::Index(index.saturating_add(every).min(self.last_kept));
            replay.run_while(Some(next), |entry| !changes_modules(entry), machine, observer)?;
            if machine.progress().index() == index {
                replay.run(Some(Point::Index(index + 1)), machine, observer)?;
            }
            if machine.progress().index() == index {
                break verdict;
            }
            previous = Some(index);
            index = machine.progress().index();
        };
        replay.settle(machine, observer)?;
        drop(scratch);
        match verdict {
            InvariantCheck::Exhausted(_) => {
                survey.leave_out(index + 1, self.last_index(), "the search has stopped");
            }
            _ if index == self.last_kept => {
                survey.leave_out(index + 1, self.last_index(), DISCARDED);
            }
            _ => self.check_backup_after(index, &mut survey, observer)?,
        }
        Ok(survey)
    }

    /// A backup can be ahead of the log, which ends at `index`.
    fn check_backup_after(
        &self,
        index: u64,
        survey: &mut Survey,
        observer: &mut dyn Observer,
    ) -> Result<(), Error> {
        let backup = self.history.backups.iter().rfind(|it| {
            (index + 1..=self.last_kept).contains(&it.last)
                && self.until.is_none_or(|end| end.includes(it.last, it.time_ms))
        });
        let Some(backup) = backup else { return Ok(()) };
        survey.leave_out(index + 1, backup.last - 1, "the archive lacks these entries");
        let mut scratch = Scratch::new(self.engine.clone())?;
        self.archive.open_backup(self.history, backup)?.install(&mut scratch.machine, observer)?;
        survey.add(None, backup.last, self.judge(&scratch.machine.reader().view())?);
        Ok(())
    }

    /// The entry with which a broken span begins. `None` if no entries led to it.
    pub fn culprit(
        &self,
        breach: &Span,
        observer: &mut dyn Observer,
    ) -> Result<Option<Culprit>, Error> {
        let (Some(mut good), bad) = (breach.previous, breach.first) else { return Ok(None) };
        // The survey has settled the digests.
        let (mut scratch, mut replay) = self.begin(Point::Index(good), observer)?;
        let mut steps = Vec::new();
        loop {
            let end = bad.min(good + BLOCK_ENTRIES);
            for _ in good..end {
                steps.extend(replay.step(&mut scratch.machine, observer, Step::apply)?);
            }
            if end == bad || self.judge(&scratch.machine.reader().view())?.is_broken() {
                break;
            }
            good = end;
            steps.clear();
        }
        // The state before the first step is not broken, and that after the last is.
        while steps.len() > 1 {
            let later = steps.split_off(steps.len() / 2);
            if !self.judge(&later[0].before)?.is_broken() {
                steps = later;
            }
        }
        let Some(step) = steps.pop() else { return Ok(None) };
        let before = self.judge(&step.before)?;
        let after = self.judge(&step.after)?;
        Ok(Some(Culprit { step, before, after, _scratch: scratch }))
    }

    fn judge(&self, view: &View) -> Result<InvariantCheck, Error> {
        let begun = Instant::now();
        let verdict = judge(self.rule, view)?;
        self.check_time.set(self.check_time.get() + begun.elapsed());
        Ok(verdict)
    }

    fn begin(
        &self,
        start: Point,
        observer: &mut dyn Observer,
    ) -> Result<(Scratch, Replay<'a>), Error> {
        let Self { archive, history, until, .. } = *self;
        let mut scratch = Scratch::new(self.engine.clone())?;
        let machine = &mut scratch.machine;
        let replay = Replay::begin(archive, history, Some(start), until, machine, observer)?;
        Ok((scratch, replay))
    }

    /// Where the search ends. For a time, that is only known by the file.
    pub fn last_index(&self) -> u64 {
        let mut logs = self.history.logs.iter();
        let beyond = self.until.and_then(|end| logs.find(|it| !end.includes(it.last, it.time_ms)));
        let last = beyond.or(self.history.end()).map_or(0, |file| file.last);
        if let Some(Point::Index(end)) = self.until { last.min(end) } else { last }
    }
}

/// Whether states that cannot be checked may begin here. They would hide a breach just before them.
fn changes_modules(entry: &Entry) -> bool {
    let Some(Payload::Command(command)) = &entry.payload else { return false };
    matches!(
        Command::decode(command.clone()).unwrap_or_default().kind,
        Some(Kind::Activate(_) | Kind::Deactivate(_) | Kind::Drop(_) | Kind::SetPolicy(_))
    )
}
