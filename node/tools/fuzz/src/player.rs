//! Plays all that surrounds a module: clients, targets, the clock and the operator.

use std::collections::BTreeMap;
use std::sync::Arc;

use balsa_engine::wasm::Module;
use balsa_host::script::{Activate, Done, Step, answer_type};
use balsa_host::{Answer, Call, Called, Caller, Error, Host, Outcome};
use balsa_protocol::command::Effect;

use crate::answers::Answers;
use crate::calls::{Callable, callers};
use crate::dice::Dice;
use crate::ids::Ids;
use crate::values::{Draw, Schema, Taste, TypeId, Values};
use crate::{Plan, time};

const NOT_FOUND: u32 = 5;
/// Live streams that stay open.
const STREAMS_MAX: usize = 3;
/// After this many steps without a write, a run changes its habits.
const PATIENCE: usize = 6;

/// Draws steps, and learns from what they do.
#[derive(Debug)]
pub(crate) struct Player {
    pub(crate) dice: Dice,
    pub(crate) answers: Answers,
    module: String,
    values: Values,
    /// The module as the host has it at first, and after the upgrade.
    versions: Vec<Version>,
    upgrade: Option<Arc<Activate>>,
    /// The commands of other modules.
    callees: Vec<Callable>,
    callers: Vec<Arc<Caller>>,
    has_effects: bool,
    habits: Habits,
    run: Situation,
}

#[derive(Debug)]
struct Version {
    methods: Vec<Callable>,
    /// Of each method, in this run.
    weights: Vec<usize>,
    /// What gRPC handlers decode, by module and handler.
    replies: BTreeMap<(String, String), TypeId>,
}

/// What one run does often, seldom or never. With an even mix, steps would undo each other.
#[derive(Debug)]
struct Habits {
    taste: Taste,
    callers: Vec<Arc<Caller>>,
    /// Weights, where calls have 100.
    repeats: usize,
    jumps: usize,
    answers: usize,
    switches: usize,
    /// The percentage of answers that are errors, or do not come.
    trouble: usize,
}

impl Habits {
    fn draw(dice: &mut Dice, callers: &[Arc<Caller>]) -> Self {
        Self {
            taste: Taste::draw(dice),
            callers: (0..=dice.below(3)).filter_map(|_| dice.pick(callers).cloned()).collect(),
            repeats: dice.among([0, 5, 25]),
            jumps: dice.among([2, 10, 25, 50]),
            answers: dice.among([10, 60, 200]),
            switches: dice.among([0, 3, 12]),
            trouble: dice.among([15, 50, 80]),
        }
    }
}

#[derive(Debug, Default)]
struct Situation {
    version: usize,
    /// Steps since rows have changed.
    idle: usize,
    streams: Vec<u64>,
    effects: Vec<Effect>,
}

impl Player {
    pub(crate) fn new(host: &Host, plan: &Plan) -> Result<Self, Error> {
        let (mut own, others): (Vec<_>, Vec<_>) =
            host.modules().into_iter().partition(|it| it.name() == plan.module);
        if own.is_empty() {
            return Err(Error::Invalid(format!("the module {} is not active", plan.module)));
        }
        let upgrade = match &plan.upgrade {
            None => None,
            Some(Step::Activate(it)) if it.code.module.name() == plan.module => Some(it.clone()),
            Some(_) => {
                return Err(Error::Invalid(format!(
                    "the upgrade is no version of {}",
                    plan.module
                )));
            }
        };
        own.extend(upgrade.iter().map(|it| it.code.module.clone()));
        let (mut schema, mut answers, mut calls) = (Schema::default(), Answers::default(), vec![]);
        for step in plan.examples.iter().flatten() {
            match step {
                Step::Call(call) => calls.push(call),
                _ => answers.add(step, None),
            }
        }
        // A sample has its own caller, who would seldom meet another.
        let callers = callers(&plan.roles, &calls);
        answers.ids = Ids::of(own.iter().chain(&others));
        for sample in &plan.samples {
            match &sample.step {
                Step::Call(call) => calls.push(call),
                step => answers.add(step, sample.effect.as_ref()),
            }
        }
        let version = |module| Version {
            methods: Callable::all(module, &mut schema, &calls),
            weights: Vec::new(),
            replies: replies(others.iter().chain([module]), &mut schema),
        };
        let versions = own.iter().map(version).collect();
        let callees = others.iter().filter(|_| own.iter().any(Module::invokes));
        let callees = callees.flat_map(|it| Callable::all(it, &mut schema, &calls));
        let mut dice = Dice::new(plan.seed);
        Ok(Self {
            callees: callees.filter(|it| it.is_command).collect(),
            has_effects: own.iter().chain(&others).any(Module::sends),
            habits: Habits::draw(&mut dice, &callers),
            module: plan.module.clone(),
            values: Values { constants: plan.constants.clone(), ..Values::new(schema) },
            run: Situation::default(),
            dice,
            answers,
            versions,
            upgrade,
            callers,
        })
    }

    /// All that it calls, in any version.
    pub(crate) fn methods(&self) -> impl Iterator<Item = &Callable> {
        self.versions.iter().flat_map(|it| &it.methods).chain(&self.callees)
    }

    /// Whether the active version is the one to upgrade from.
    pub(crate) fn is_old(&self) -> bool {
        self.upgrade.is_some() && self.run.version == 0
    }

    /// Whether a step only prepares what the module will use.
    pub(crate) fn is_set_up(&self, step: &Step) -> bool {
        match step {
            Step::Call(call) => self.callees.iter().any(|it| it.path == call.method),
            _ => matches!(step, Step::Grant { .. } | Step::Target(_) | Step::Seed(_)),
        }
    }

    pub(crate) fn begin_run(&mut self, host: &Host) -> Result<(), Error> {
        self.change_habits();
        self.values.memory.clear();
        self.run = Situation::default();
        self.note_effects(host)
    }

    fn change_habits(&mut self) {
        self.habits = Habits::draw(&mut self.dice, &self.callers);
        let left_out = self.dice.among([0, 25, 50]);
        for version in &mut self.versions {
            let weight = |method: &Callable| match method.is_command {
                _ if self.dice.percent(left_out) => 1,
                true => self.dice.among([100, 100, 400]),
                false => 25,
            };
            version.weights = version.methods.iter().map(weight).collect();
        }
    }

    /// A command of a callee.
    pub(crate) fn set_up(&mut self, host: &Host) -> Option<Step> {
        let (method, taste) = (self.dice.pick(&self.callees)?, self.habits.taste.providing());
        let draw = &mut Draw::new(&mut self.dice, &mut self.values, taste, host.now_ms());
        Some(Step::Call(method.draw(draw, &self.habits.callers)))
    }

    /// The upgrade, or the way back.
    pub(crate) fn switch(&mut self) -> Step {
        let wait = self.dice.percent(50);
        match self.upgrade.as_deref().filter(|_| self.is_old()) {
            Some(upgrade) => Step::Activate(Arc::new(Activate { wait, ..upgrade.clone() })),
            None => Step::Rollback { module: self.module.clone(), allow: Vec::new(), wait },
        }
    }

    /// The step that follows `earlier`.
    pub(crate) fn next(&mut self, host: &Host, earlier: &[Step]) -> Step {
        let (habits, waiting) = (&self.habits, self.run.effects.len().min(1));
        let jumps = match host.next_due_ms() {
            Some(due) if due <= host.now_ms() => 30 + habits.jumps,
            Some(_) => habits.jumps,
            None => habits.jumps / 4,
        };
        type Move = fn(&mut Player, &Host, &[Step]) -> Option<Step>;
        let moves: [(usize, Move); 7] = [
            (100, |it, host, _| it.call(host)),
            (habits.repeats, |it, host, earlier| it.repeat(earlier).or_else(|| it.call(host))),
            (jumps, |it, host, _| Some(time::jump(&mut it.dice, host, &it.values.memory))),
            (habits.answers * waiting, |it, host, _| it.answer(host)),
            (3 * waiting, |_, _, _| Some(Step::Elect)),
            (3 * self.run.streams.len(), |it, _, _| it.follow()),
            (habits.switches * (self.versions.len() - 1), |it, _, _| Some(it.switch())),
        ];
        let chosen = self.dice.weighted(&moves.map(|(weight, _)| weight));
        chosen.and_then(|at| moves[at].1(self, host, earlier)).unwrap_or(Step::Elect)
    }

    fn call(&mut self, host: &Host) -> Option<Step> {
        let (version, taste) = (&self.versions[self.run.version], self.habits.taste);
        let method = &version.methods[self.dice.weighted(&version.weights)?];
        let draw = &mut Draw::new(&mut self.dice, &mut self.values, taste, host.now_ms());
        Some(Step::Call(method.draw(draw, &self.habits.callers)))
    }

    /// As a client does whose reply was lost.
    fn repeat(&mut self, earlier: &[Step]) -> Option<Step> {
        let step = self.dice.recent(earlier)?;
        (matches!(step, Step::Call(_)) && !self.is_set_up(step)).then(|| step.clone())
    }

    fn follow(&mut self) -> Option<Step> {
        let stream = *self.dice.pick(&self.run.streams)?;
        let has_room = self.run.streams.len() <= STREAMS_MAX;
        Some(if has_room { Step::Poll(stream) } else { Step::Close(stream) })
    }

    fn answer(&mut self, host: &Host) -> Option<Step> {
        let (older, rest) = self.run.effects.split_at(self.dice.below(self.run.effects.len()));
        let (effect, taste) = (rest.first()?, self.habits.taste);
        let reply = self.reply_to(effect);
        let draw = &mut Draw::new(&mut self.dice, &mut self.values, taste, host.now_ms());
        Some(Step::Answer {
            target: effect.target.clone(),
            skip: older.iter().filter(|it| it.target == effect.target).count(),
            answer: self.answers.draw(draw, effect, reply, self.habits.trouble),
        })
    }

    fn reply_to(&self, effect: &Effect) -> Option<TypeId> {
        let replies = &self.versions[self.run.version].replies;
        replies.get(&(effect.module.clone(), effect.handler.clone())).copied()
    }

    /// Learns from a step. Returns a hash of what it has shown besides its runs.
    pub(crate) fn note(&mut self, host: &Host, step: &Step, done: &Done) -> Result<u64, Error> {
        let mut shape = 0;
        self.values.memory.begin_scene();
        match (step, &done.called, &done.answered) {
            (Step::Call(call), Some(called), _) => {
                self.run.streams.extend(called.stream);
                shape = self.note_call(call, called, done);
            }
            (Step::Poll(stream), Some(Called { stream: None, .. }), _)
            | (Step::Close(stream), ..) => self.run.streams.retain(|it| it != stream),
            (Step::Answer { answer: Answer::Response(response), .. }, _, Some((effect, _))) => {
                match self.reply_to(effect).filter(|_| response.status == 0) {
                    Some(id) => shape = self.values.note(id, &response.body),
                    None => self.values.memory.note_json(&response.body),
                }
            }
            (Step::Answer { answer: Answer::Lost, .. }, ..) => shape = 1,
            (Step::Activate(_) | Step::Rollback { .. }, ..) => {
                let new = self.upgrade.as_ref().map(|it| it.code.module.hash());
                let is_new = host.modules().iter().any(|it| Some(it.hash()) == new);
                self.run.version = usize::from(is_new);
            }
            _ => {}
        }
        let is_ok = done.called.as_ref().is_none_or(|it| matches!(it.outcome, Outcome::Ok(_)));
        self.values.odds.settle(is_ok);
        self.run.idle = if is_ok && done.has_written() { 0 } else { self.run.idle + 1 };
        if self.run.idle == PATIENCE {
            self.run.idle = 0;
            self.change_habits();
        }
        if is_ok {
            self.note_effects(host)?;
        }
        Ok(shape ^ ((self.run.version as u64) << 63))
    }

    fn note_call(&mut self, call: &Call, called: &Called, done: &Done) -> u64 {
        let has_written = done.has_written();
        let mut all = self.versions[self.run.version].methods.iter_mut().chain(&mut self.callees);
        let Some(method) = all.find(|it| it.path == call.method) else { return 0 };
        let reply = match &called.outcome {
            Outcome::Ok(reply) => called.messages.last().unwrap_or(reply),
            Outcome::Status(status) => {
                let came_far = done.runs.last().is_some_and(|run| method.came_far(run.fuel));
                self.values.odds.settle(came_far && self.dice.percent(15));
                method.note_refusal(call, &status.message);
                if status.code == NOT_FOUND && method.module == self.module {
                    self.values.memory.note_missing(&mut self.dice, &status.message);
                }
                return 0;
            }
            _ => return 0,
        };
        // A command without writes may only have been ignored.
        let is_good = has_written || !method.is_command;
        self.values.odds.settle(is_good || self.dice.percent(10));
        let chance = match is_good {
            // It may have been a lucky guess.
            true if !method.has_models() => 100,
            true if self.habits.taste.constant == 0 => 30,
            _ => 2,
        };
        if self.dice.percent(chance) {
            method.learn(&mut self.dice, call);
        }
        if !method.collects && (has_written || self.dice.percent(30)) {
            self.values.note(method.request, &call.request);
        }
        self.values.note(method.response, reply)
    }

    fn note_effects(&mut self, host: &Host) -> Result<(), Error> {
        if !self.has_effects {
            return Ok(());
        }
        let newest = self.run.effects.iter().map(|it| it.index).max();
        self.run.effects = host.effects()?;
        for effect in self.run.effects.iter().filter(|it| Some(it.index) > newest).take(4) {
            self.values.memory.note_effect_key(&effect.key);
            self.values.memory.note_json(&effect.body);
        }
        Ok(())
    }
}

fn replies<'a>(
    modules: impl Iterator<Item = &'a Module>,
    schema: &mut Schema,
) -> BTreeMap<(String, String), TypeId> {
    let handlers = modules.flat_map(|of| of.needs().answers.iter().map(move |it| (of, &it.name)));
    let typed = handlers.filter_map(|(module, handler)| {
        let id = schema.add(&answer_type(module, handler)?);
        Some(((module.name().to_owned(), handler.clone()), id))
    });
    typed.collect()
}
