//! Finds an entry of a history after which an invariant no longer holds.
//!
//! An invariant may read all rows, so it runs on few states, and the log is replayed at most three
//! times. The first replay checks states at even distances. The second does so between the last
//! good one and the first broken one. The third keeps each state of what is left, and bisects them.

use balsa_archive::{Archive, History, Observer, Point, Replay, Scratch};
use balsa_engine::wasm::{Engine, Module};

use super::Step;
use super::rule::{Verdict, judge};
use crate::cli::Error;

/// The fewest parts into which the first replay divides a long history.
const PARTS_MIN: u64 = 32;
/// The most states that the last replay keeps in memory.
const KEPT_MAX: u64 = 1024;

pub(crate) struct Search<'a> {
    pub(crate) archive: &'a Archive,
    pub(crate) history: &'a History,
    pub(crate) until: Option<Point>,
    pub(crate) engine: &'a Engine,
    pub(crate) rule: &'a Module,
}

/// Checked states in a row that have the same verdict.
pub(crate) struct Span {
    pub(crate) first: u64,
    pub(crate) last: u64,
    pub(crate) verdict: Verdict,
}

pub(crate) struct Survey {
    /// Entries from one checked state to the next.
    pub(crate) every: u64,
    /// Only the last can be broken.
    pub(crate) spans: Vec<Span>,
}

pub(crate) struct Culprit {
    pub(crate) step: Step,
    pub(crate) before: Verdict,
    pub(crate) after: Verdict,
    /// The step's views read from it.
    _scratch: Scratch,
}

impl Survey {
    /// The indexes of the broken state, and of the one that was checked before it.
    fn bounds(&self) -> Option<(u64, u64)> {
        let [.., good, bad] = &self.spans[..] else { return None };
        matches!(bad.verdict, Verdict::Broken(_)).then_some((good.last, bad.first))
    }
}

impl<'a> Search<'a> {
    /// Checks states from `start` on, until one is broken.
    pub(crate) fn survey(
        &self,
        start: Point,
        every: Option<u64>,
        observer: &mut dyn Observer,
    ) -> Result<Survey, Error> {
        let (mut scratch, mut replay) = self.begin(start, observer)?;
        let machine = &mut scratch.machine;
        let entries = self.last_index().saturating_sub(machine.progress().index());
        let parts = (entries / KEPT_MAX).isqrt().max(PARTS_MIN);
        let every = every.unwrap_or(entries.div_ceil(parts)).max(1);
        let mut spans = Vec::<Span>::new();
        loop {
            let index = machine.progress().index();
            let verdict = judge(self.rule, &machine.reader().view())?;
            let is_broken = matches!(verdict, Verdict::Broken(_));
            match spans.last_mut().filter(|span| span.verdict == verdict) {
                Some(span) => span.last = index,
                None => spans.push(Span { first: index, last: index, verdict }),
            }
            if is_broken {
                break;
            }
            replay.run(Some(Point::Index(index.saturating_add(every))), machine, observer)?;
            if machine.progress().index() == index {
                // At the end, this only settles the digests.
                replay.run(self.until, machine, observer)?;
            }
            if machine.progress().index() == index {
                // A backup can be ahead of the log.
                if self.until.is_none() && index < self.last_index() {
                    let verdict = Verdict::Unchecked("the archive lacks these entries".into());
                    spans.push(Span { first: index + 1, last: self.last_index(), verdict });
                }
                break;
            }
        }
        Ok(Survey { every, spans })
    }

    /// `None` if no state of the survey is broken, or its first is.
    pub(crate) fn culprit(
        &self,
        survey: &Survey,
        observer: &mut dyn Observer,
    ) -> Result<Option<Culprit>, Error> {
        let Some((mut good, mut bad)) = survey.bounds() else { return Ok(None) };
        if bad - good > KEPT_MAX {
            let part = Self { until: Some(Point::Index(bad)), ..*self };
            let closer = part.survey(Point::Index(good), Some(KEPT_MAX), observer)?;
            (good, bad) = closer.bounds().unwrap_or((good, bad));
        }
        let part = Self { until: Some(Point::Index(bad)), ..*self };
        let (mut scratch, mut replay) = part.begin(Point::Index(good), observer)?;
        let mut steps = Vec::new();
        while let Some(step) = replay.step(&mut scratch.machine, observer, Step::apply)? {
            steps.push(step);
        }
        // The state before the first step is not broken, and that after the last is.
        while steps.len() > 1 {
            let later = steps.split_off(steps.len() / 2);
            if !matches!(judge(self.rule, &later[0].before)?, Verdict::Broken(_)) {
                steps = later;
            }
        }
        let Some(step) = steps.pop() else { return Ok(None) };
        let before = judge(self.rule, &step.before)?;
        let after = judge(self.rule, &step.after)?;
        Ok(Some(Culprit { step, before, after, _scratch: scratch }))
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

    /// Of the file in which the search ends.
    fn last_index(&self) -> u64 {
        let mut logs = self.history.logs.iter();
        let beyond = self.until.and_then(|end| logs.find(|it| !end.includes(it.last, it.time_ms)));
        beyond.or(self.history.end()).map_or(0, |file| file.last)
    }
}
