//! Shrinks a failure to a few readable steps.
//!
//! It removes steps and simplifies the rest, in turns, and keeps each change after which the run
//! fails in the same way. Removing a step shifts later ids and tokens, so [`rebind`] updates the
//! steps that use them.

mod rebind;
mod simpler;
#[cfg(test)]
mod tests;
mod trace;

use std::collections::BTreeSet;
use std::ops::Range;

use balsa_host::script::{Finding, Step};
use balsa_host::{Error, Host, Mark};

use crate::Failure;
use rebind::{Bindings, Rebind};
use trace::Traced;

/// Steps and runs of code in all attempts. Unlike a time, it gives the same result everywhere.
const EFFORT_MAX: usize = 500_000;
/// In a run up to this length, all pairs of steps are tried.
const PAIRS_LENGTH_MAX: usize = 24;

/// Returns steps from `start` that fail as `failure` does. `goes_on` gets the length so far, and
/// ends the work early by returning false.
pub fn shrink(
    host: &mut Host,
    start: &Mark,
    failure: Failure,
    goes_on: &mut dyn FnMut(usize) -> bool,
) -> Result<Failure, Error> {
    let steps: Vec<_> = failure.steps.into_iter().map(|step| Traced::new(step, start)).collect();
    let mut shrinker = Shrinker {
        host,
        best: steps.clone(),
        finding: failure.finding.clone(),
        blame: Blame::Callees,
        wanted: failure.finding,
        effort_left: EFFORT_MAX,
        goes_on,
    };
    if shrinker.attempt(0, &steps)? {
        shrinker.run()?;
    }
    let steps = shrinker.best.into_iter().map(|it| it.step).collect();
    Ok(Failure { steps, finding: shrinker.finding })
}

/// Tries to remove ever smaller ranges of a run with `length` steps. If it still fails without one,
/// `attempt` keeps that run, and returns its length.
pub fn remove_ranges<E>(
    mut length: usize,
    mut attempt: impl FnMut(Range<usize>) -> Result<Option<usize>, E>,
) -> Result<(), E> {
    let mut size = length.div_ceil(2);
    while size > 0 {
        let mut end = length;
        while let Some(at) = end.min(length).checked_sub(size) {
            let shorter = attempt(at..at + size)?;
            end = if shorter.is_some() || size > 3 { at } else { at + size - 1 };
            length = shorter.unwrap_or(length);
        }
        size = if size > 4 { size.div_ceil(2) } else { size - 1 };
    }
    Ok(())
}

struct Shrinker<'a> {
    host: &'a mut Host,
    /// The simplest run so far, and what its last step finds.
    best: Vec<Traced>,
    finding: Finding,
    blame: Blame,
    wanted: Finding,
    effort_left: usize,
    goes_on: &'a mut dyn FnMut(usize) -> bool,
}

impl Shrinker<'_> {
    fn run(&mut self) -> Result<(), Error> {
        self.remove_ranges()?;
        loop {
            let length = self.best.len();
            self.join_times()?;
            self.remove_pairs()?;
            self.simplify_steps()?;
            self.replace_values()?;
            self.remove_ranges()?;
            if self.best.len() == length {
                self.skip_indexes()?;
            }
            if self.best.len() == length {
                return self.drop_limits();
            }
        }
    }

    fn remove_ranges(&mut self) -> Result<(), Error> {
        remove_ranges(self.best.len(), |range| {
            let rest = self.best[range.end..].to_vec();
            Ok(self.attempt(range.start, &rest)?.then_some(self.best.len()))
        })
    }

    /// Some steps can only go together, such as those that take and release a lock.
    fn remove_pairs(&mut self) -> Result<(), Error> {
        let mut at = 0;
        while at < self.best.len() && self.best.len() <= PAIRS_LENGTH_MAX {
            let rest = self.best[at + 1..].to_vec();
            let without = |other| [&rest[..other], &rest[other + 1..]].concat();
            at += usize::from(!self.any(at, (1..rest.len()).map(without))?);
        }
        Ok(())
    }

    /// Moves a jump of time into the next one, or that one into it.
    fn join_times(&mut self) -> Result<(), Error> {
        let mut at = 0;
        while at < self.best.len() {
            let rest = self.best[at..].to_vec();
            let next = (1..rest.len()).find(|next| simpler::jump(&rest[*next].step).is_some());
            let join = |(kept, gone): (usize, usize)| {
                let (mut steps, ms) = (rest.clone(), simpler::jump(&rest[kept].step)?);
                let ms = ms.checked_add(simpler::jump(&rest[gone].step)?)?;
                steps[kept].step = simpler::with_jump(&rest[kept].step, ms);
                steps.remove(gone);
                Some(steps)
            };
            let pairs = next.into_iter().flat_map(|next| [(next, 0), (0, next)]);
            at += usize::from(!self.any(at, pairs.filter_map(join))?);
        }
        Ok(())
    }

    /// Steps that only matter for the log index, and so for randomness, become one `index`.
    fn skip_indexes(&mut self) -> Result<(), Error> {
        let mut at = 0;
        while at + 2 < self.best.len() {
            let skip = Traced::new(Step::Index(self.best[at + 2].index), &self.best[at].before);
            let steps = [&[skip], &self.best[at + 2..]].concat();
            at += usize::from(!self.attempt(at, &steps)?);
        }
        Ok(())
    }

    fn simplify_steps(&mut self) -> Result<(), Error> {
        let (mut at, mut tried) = (0, 0);
        'steps: while at < self.best.len() {
            for step in simpler::steps(&self.best[at]).into_iter().skip(tried) {
                if self.replace(at, step)? {
                    continue 'steps;
                }
                tried += 1;
            }
            (at, tried) = (at + 1, 0);
        }
        Ok(())
    }

    /// Changes a value in all steps at once, since a name must stay the same from call to call.
    fn replace_values(&mut self) -> Result<(), Error> {
        for leaf in simpler::leaves(&self.best) {
            self.any(0, simpler::replacements(&self.best, &leaf).into_iter())?;
        }
        let anonymous = self.best.iter().map(|it| it.with(simpler::anonymous(&it.step)));
        self.attempt(0, &anonymous.collect::<Vec<_>>()).map(drop)
    }

    /// A limit that a jump of time does not reach is noise.
    fn drop_limits(&mut self) -> Result<(), Error> {
        for at in 0..self.best.len() {
            if let Some(Traced { step, runs, .. }) = self.best.get(at)
                && let Step::Advance { ms, limit: Some(limit) } = *step
                && *runs < limit
            {
                self.replace(at, Step::Advance { ms, limit: None })?;
            }
        }
        Ok(())
    }

    fn replace(&mut self, at: usize, step: Step) -> Result<bool, Error> {
        let steps = [&[self.best[at].with(step)], &self.best[at + 1..]].concat();
        self.attempt(at, &steps)
    }

    fn any(&mut self, at: usize, rests: impl Iterator<Item = Vec<Traced>>) -> Result<bool, Error> {
        for rest in rests {
            if self.attempt(at, &rest)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Puts `rest` in place of the steps from `at` on, if the run then still fails.
    fn attempt(&mut self, at: usize, rest: &[Traced]) -> Result<bool, Error> {
        if self.effort_left == 0 || !(self.goes_on)(self.best.len()) {
            self.effort_left = 0;
            return Ok(false);
        }
        for rebind in [Rebind::ByValue, Rebind::ByName, Rebind::Nothing] {
            let mut bindings = Bindings::new(rebind);
            if self.replay(at, rest, &mut bindings)? {
                return Ok(true);
            }
            if !bindings.were_used() {
                break;
            }
        }
        Ok(false)
    }

    fn replay(&mut self, at: usize, rest: &[Traced], bound: &mut Bindings) -> Result<bool, Error> {
        let Some(first) = self.best.get(at) else { return Ok(false) };
        self.host.reset(&first.before)?;
        let mut ran = Vec::new();
        for old in rest {
            self.effort_left = self.effort_left.saturating_sub(1);
            let Some(step) = bound.apply(old, self.host)? else { continue };
            let Some((new, finding)) = Traced::run(step, self.host)? else { continue };
            self.effort_left = self.effort_left.saturating_sub(new.runs);
            bound.learn(old, &new);
            ran.push(new);
            let Some(finding) = finding else { continue };
            let blame = self.blame_of(self.best[..at].iter().chain(&ran));
            if !is_same(&finding, &self.wanted) || blame < self.blame {
                break;
            }
            self.best.splice(at.., ran);
            (self.finding, self.blame) = (finding, blame);
            return Ok(true);
        }
        Ok(false)
    }

    fn blame_of<'a>(&self, run: impl Iterator<Item = &'a Traced>) -> Blame {
        let module = self.host.modules().into_iter().find(|it| it.name() == self.wanted.module);
        let is_own = |path: &str| module.as_ref().is_some_and(|it| it.method(path).is_some());
        run.fold(Blame::Callees, |blame, it| match &it.step {
            Step::Activate(_) => Blame::Upgraded,
            Step::Rollback { .. } => Blame::RolledBack,
            Step::Call(call) if !is_own(&call.method) => blame,
            _ => blame.max(Blame::FirstVersion),
        })
    }
}

/// How surely a run shows a bug of the version under test. Shrinking must not lower that: a file
/// that shows a bug of the old version, or only calls of callees, would fail even after the mend.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Blame {
    Callees,
    FirstVersion,
    RolledBack,
    Upgraded,
}

/// Names and numbers in a message change with the steps, but most of its words stay.
fn is_same(one: &Finding, other: &Finding) -> bool {
    let [own, others] = [one, other].map(|it| {
        // A backtrace follows the place and the message of a panic.
        let words = it.message.lines().take(2).flat_map(str::split_whitespace);
        words.filter(|word| word.chars().all(char::is_alphabetic)).collect::<BTreeSet<_>>()
    });
    (one.kind, &one.module, &one.place) == (other.kind, &other.module, &other.place)
        && own.intersection(&others).count() * 2 >= own.len().min(others.len())
}
