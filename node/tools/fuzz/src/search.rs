//! The runs of a search: how each begins, and what it has found.

use std::sync::Arc;

use balsa_host::script::{Done, Finding, Kind, Step, check};
use balsa_host::{Error, Host, Mark};
use balsa_protocol::command::Effect;

use crate::behaviour::{Behaviour, mix, wording};
use crate::corpus::Corpus;
use crate::player::Player;
use crate::{Constants, Tally};

/// Steps that a run draws. Long runs make the invariant slow, but some bugs need many rows.
const LENGTHS: [usize; 4] = [12, 25, 40, 60];
const LONG_RUN: usize = 400;
const OLD_BUGS_MAX: usize = 64;

type GoesOn<'a> = &'a mut dyn FnMut(&Tally) -> bool;

/// What to search.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// The name of the module under test. Other active modules are its callees.
    pub module: String,
    /// Decides all steps.
    pub seed: u64,
    /// Scripts that runs begin with, and whose calls and answers they vary.
    pub examples: Vec<Vec<Step>>,
    /// Single calls and answers to vary.
    pub samples: Vec<Sample>,
    /// Steps that runs can begin with. Unlike an example, they need not fit the first state.
    pub opening: Vec<Step>,
    /// The constants of the module's code, in groups. Earlier groups are drawn more often.
    pub constants: Vec<Constants>,
    /// The step that activates the new version, if the host has the old one.
    pub upgrade: Option<Step>,
    /// Roles that some of the callers have.
    pub roles: Vec<String>,
    /// Leaves out the invariant, for benchmarks.
    pub skips_check: bool,
}

/// A call or an answer that has really happened.
#[derive(Debug, Clone)]
pub struct Sample {
    /// What it was.
    pub step: Step,
    /// What an answer was for.
    pub effect: Option<Effect>,
}

/// A bug, and the way to it.
#[derive(Debug, Clone)]
pub struct Failure {
    /// From the state in which the search began. The last one shows the finding.
    pub steps: Vec<Step>,
    /// What is wrong.
    pub finding: Finding,
}

/// A search for bugs, which makes one short run at a time.
#[derive(Debug)]
pub struct Search {
    start: Mark,
    /// Whether timers or effects wait there already, as in a backup.
    begins_at_work: bool,
    module: String,
    /// The examples, and then the opening.
    scripts: Vec<Arc<[Step]>>,
    examples: usize,
    skips_check: bool,
    player: Player,
    corpus: Corpus,
    tally: Tally,
    /// Hashes of the findings that the old version has without an upgrade.
    old_bugs: Vec<u64>,
    run: Course,
}

/// The run under way.
#[derive(Debug, Default)]
struct Course {
    steps: Vec<Step>,
    /// The positions of those that later steps can depend on: all but plain queries.
    lasting: Vec<usize>,
    is_past_set_up: bool,
    /// The log index after each upgrade and rollback.
    switches: Vec<u64>,
    /// The behaviour of the last step that changed something.
    previous: u64,
}

/// Why a run ends early.
enum End {
    Quietly,
    Found(Finding),
    Failed(Error),
}

impl From<Error> for End {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// Where a step comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// An example, as it was written.
    Example,
    /// It has run in this very state before, so it shows nothing new.
    Replay,
    Drawn,
}

impl Search {
    /// Each run will begin in the state that `host` has now.
    pub fn new(host: &mut Host, plan: Plan) -> Result<Self, Error> {
        let player = Player::new(host, &plan)?;
        host.take_runs();
        let opening = Some(plan.opening).filter(|it| !it.is_empty());
        Ok(Self {
            start: host.mark()?,
            begins_at_work: host.next_due_ms().is_some() || !host.effects()?.is_empty(),
            module: plan.module,
            examples: plan.examples.len(),
            scripts: plan.examples.into_iter().chain(opening).map(Arc::from).collect(),
            skips_check: plan.skips_check,
            tally: Tally::of(player.methods()),
            player,
            corpus: Corpus::new(),
            old_bugs: Vec::new(),
            run: Course::default(),
        })
    }

    /// Resets the host, and takes some dozens of steps, at most `steps_max`.
    pub fn run(&mut self, host: &mut Host, steps_max: u64) -> Result<Option<Failure>, Error> {
        let end = self.tally.steps.saturating_add(steps_max);
        self.run_while(host, &mut |tally| tally.steps < end)
    }

    /// Resets the host, and takes some dozens of steps. Asks `goes_on` before each one.
    pub fn run_while(
        &mut self,
        host: &mut Host,
        goes_on: GoesOn<'_>,
    ) -> Result<Option<Failure>, Error> {
        host.reset(&self.start)?;
        self.player.begin_run(host)?;
        self.run = Course::default();
        let played = self.open(host, goes_on).and_then(|()| self.explore(host, goes_on));
        self.tally.runs += 1;
        match played {
            Ok(()) | Err(End::Quietly) => Ok(None),
            Err(End::Found(finding)) => Ok(Some(Failure { steps: self.steps().into(), finding })),
            Err(End::Failed(error)) => Err(error),
        }
    }

    /// The steps of the last run.
    pub fn steps(&self) -> &[Step] {
        &self.run.steps
    }

    /// What all runs have done.
    pub fn tally(&self) -> &Tally {
        &self.tally
    }

    /// Follows an example or an earlier run for a while, or neither.
    fn open(&mut self, host: &mut Host, goes_on: GoesOn<'_>) -> Result<(), End> {
        if let Some(example) = self.scripts[..self.examples].get(self.tally.runs as usize).cloned()
        {
            self.player.answers.ids.begin_example();
            return example
                .iter()
                .try_for_each(|it| self.take(host, goes_on, it.clone(), Origin::Example));
        }
        let dice = &mut self.player.dice;
        let earlier = if dice.percent(50) { self.corpus.pick(dice) } else { None };
        let (model, mut origin) = match (earlier, dice.pick(&self.scripts)) {
            (Some(earlier), _) => (earlier, Origin::Replay),
            (None, Some(example)) if dice.percent(90) => (example.clone(), Origin::Drawn),
            _ => return Ok(()),
        };
        let (all, some) = (model.len(), dice.below(model.len() + 1));
        let length = match origin {
            Origin::Replay => dice.among([all, all, all, some]),
            _ => dice.among([0, some, some]),
        };
        let strays = dice.among([0, 0, 15]);
        let set_up = model.iter().take_while(|step| self.player.is_set_up(step)).count();
        for step in &model[..length.max(set_up)] {
            if self.run.is_past_set_up && self.player.dice.percent(strays) {
                origin = Origin::Drawn;
                let stray = self.player.next(host, &self.run.steps);
                self.take(host, goes_on, stray, origin)?;
            }
            self.take(host, goes_on, step.clone(), origin)?;
        }
        Ok(())
    }

    fn explore(&mut self, host: &mut Host, goes_on: GoesOn<'_>) -> Result<(), End> {
        // Later commands of callees could take away what the module rightly relies on.
        if !self.run.is_past_set_up && !self.begins_at_work {
            let counts = if self.run.steps.is_empty() { [0, 4, 8, 16] } else { [0, 0, 0, 4] };
            for _ in 0..self.player.dice.among(counts) {
                let Some(step) = self.player.set_up(host) else { break };
                self.take(host, goes_on, step, Origin::Drawn)?;
            }
        }
        let dice = &mut self.player.dice;
        let length = if dice.below(200) == 0 { LONG_RUN } else { dice.among(LENGTHS) };
        let upgrade_at = dice.below(length * 2 / 3);
        for at in 0..length {
            let step = match at == upgrade_at && self.player.is_old() {
                true => self.player.switch(),
                false => self.player.next(host, &self.run.steps),
            };
            self.take(host, goes_on, step, Origin::Drawn)?;
        }
        Ok(())
    }

    fn take(
        &mut self,
        host: &mut Host,
        goes_on: GoesOn<'_>,
        step: Step,
        origin: Origin,
    ) -> Result<(), End> {
        if !goes_on(&self.tally) {
            return Err(End::Quietly);
        }
        let index = host.index();
        let result = step.run(host);
        self.tally.count(&step, &result);
        let mut done = match result {
            Ok(done) => done,
            // A refused migration has taken a log index, on which later steps can depend.
            Err(Error::Invalid(_) | Error::Refused(_)) if host.index() != index => {
                self.run.lasting.push(self.run.steps.len());
                self.run.steps.push(Step::Index(host.index()));
                return Ok(());
            }
            Err(Error::Invalid(_) | Error::Refused(_)) => return Ok(()),
            Err(fault) => return Err(fault.into()),
        };
        if let (Step::Call(_), Some(run)) = (&step, done.runs.last())
            && matches!(run.outcome, balsa_host::Outcome::Ok(_))
            && (run.module == self.module && host.index() != index && !self.player.is_old())
        {
            self.tally.accepted += 1;
            self.tally.changes += u64::from(done.has_written());
        }
        let is_news = origin != Origin::Replay;
        if done.finding.is_none() && is_news && !self.skips_check && step.needs_check(&done) {
            done.finding = check(host)?;
        }
        if let (Origin::Example, Some((effect, _))) = (origin, &done.answered) {
            self.player.answers.add(&step, Some(effect));
        }
        let shape = self.player.note(host, &step, &done)?;
        if !self.player.is_old() {
            let own = done.runs.iter().filter(|run| run.module == self.module);
            own.for_each(|run| self.tally.count_run(run));
        }
        let is_set_up = !self.run.is_past_set_up && self.player.is_set_up(&step);
        self.run.is_past_set_up = !is_set_up;
        if is_switch(&step) {
            self.run.switches.push(host.index());
        }
        let has_ended = done.called.as_ref().is_some_and(|it| it.stream.is_none());
        if !(matches!(step, Step::Call(_)) && has_ended && host.index() == index) {
            self.run.lasting.push(self.run.steps.len());
        }
        self.run.steps.push(step);
        match done.finding.take() {
            Some(finding) if self.is_excused(host, &finding, origin)? => return Err(End::Quietly),
            Some(finding) => return Err(End::Found(finding)),
            None if is_news && !is_set_up => self.weigh(&done, shape),
            None => {}
        }
        Ok(())
    }

    /// Whether a finding is not the fault of the version under test.
    fn is_excused(
        &mut self,
        host: &mut Host,
        finding: &Finding,
        origin: Origin,
    ) -> Result<bool, Error> {
        if finding.module != self.module {
            return Ok(false);
        }
        // Random commands of a callee have changed what the module takes for its own.
        if !self.run.is_past_set_up && origin == Origin::Drawn && finding.kind == Kind::Invariant {
            return Ok(true);
        }
        if !self.player.is_old() || matches!(self.run.steps.last(), Some(Step::Activate(_))) {
            return Ok(false);
        }
        let bug = mix(finding.kind as u64, wording(&finding.message));
        if self.old_bugs.contains(&bug) {
            return Ok(true);
        }
        if self.run.switches.is_empty() {
            self.player.dice.keep(&mut self.old_bugs, OLD_BUGS_MAX, bug);
            return Ok(true);
        }
        self.fails_without_upgrade(host)
    }

    /// Repeats the run on the old version alone.
    fn fails_without_upgrade(&self, host: &mut Host) -> Result<bool, Error> {
        host.reset(&self.start)?;
        let mut indexes = self.run.switches.iter().copied().map(Step::Index);
        for step in &self.run.steps {
            let instead = if is_switch(step) { indexes.next() } else { None };
            match instead.as_ref().unwrap_or(step).run_checked(host) {
                Ok(done) if done.finding.is_some() => return Ok(true),
                Ok(_) | Err(Error::Invalid(_) | Error::Refused(_)) => {}
                Err(fault) => return Err(fault),
            }
        }
        Ok(false)
    }

    /// Keeps the way here if the last step did something rare, alone or after the change before.
    fn weigh(&mut self, done: &Done, shape: u64) {
        let Behaviour { family, rough, fine } = Behaviour::of(&done.runs, shape);
        self.corpus.count(family);
        let has_changed = done.has_written() || done.answered.is_some();
        let pair =
            has_changed.then(|| mix(std::mem::replace(&mut self.run.previous, rough), rough));
        let behaviours = [Some(rough), has_changed.then_some(fine), pair].into_iter().flatten();
        let Some((count, rarest)) = behaviours.map(|it| (self.corpus.count(it), it)).min() else {
            return;
        };
        self.tally.behaviours += u64::from(count == 0);
        if count == 0 || count.is_power_of_two() {
            let steps = self.run.lasting.iter().map(|at| &self.run.steps[*at]);
            self.corpus.offer(&mut self.player.dice, rarest, family, steps);
        }
    }
}

fn is_switch(step: &Step) -> bool {
    matches!(step, Step::Activate(_) | Step::Rollback { .. })
}
