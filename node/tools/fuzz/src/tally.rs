//! How far a search has come.

use std::collections::BTreeMap;

use balsa_engine::wasm::Export;
use balsa_host::script::{Done, Step};
use balsa_host::{Error, Outcome, Run, why};

use crate::behaviour::{kind, wording};
use crate::calls::Callable;

/// Kinds of refusals that are counted for one method.
const REFUSALS_MAX: usize = 16;
/// The code of gRPC.
const INTERNAL: u32 = 13;

/// What a search has done so far.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally {
    /// Series of steps, each from the same state.
    pub runs: u64,
    /// Steps of all runs.
    pub steps: u64,
    /// Different outcomes that steps have had.
    pub behaviours: u64,
    /// The calls of each method, those of callees too, by its gRPC path.
    pub methods: BTreeMap<String, Calls>,
    /// What the version under test has run, by a method's path or a task such as `timer expiries`.
    pub code: BTreeMap<String, Calls>,
    /// Commands of the version under test that have succeeded.
    pub accepted: u64,
    /// The accepted commands that have written, in the module or in a callee.
    pub changes: u64,
    /// Timers that have run.
    pub timers: u64,
    /// Answers that effects have got.
    pub answers: u64,
    /// Activations of the new version.
    pub upgrades: Calls,
    /// Returns to the old version.
    pub rollbacks: Calls,
}

impl Tally {
    pub(crate) fn of<'a>(methods: impl Iterator<Item = &'a Callable>) -> Self {
        let unused = |it: &Callable| Calls { module: it.module.clone(), ..Calls::default() };
        Self {
            methods: methods.map(|it| (it.path.clone(), unused(it))).collect(),
            ..Self::default()
        }
    }

    pub(crate) fn count_run(&mut self, Run { source, outcome, detail, .. }: &Run) {
        let calls = self.code.entry(source.clone()).or_default();
        match outcome {
            Outcome::Ok(_) => calls.succeed(),
            _ => {
                calls.refuse(kind(outcome), || why(outcome, detail.as_deref()).unwrap_or_default())
            }
        }
    }

    pub(crate) fn count(&mut self, step: &Step, result: &Result<Done, Error>) {
        self.steps += 1;
        if let Ok(done) = result {
            let timers = done.runs.iter().filter(|run| matches!(run.export, Export::Alarm));
            self.timers += timers.count() as u64;
            self.answers += u64::from(done.answered.is_some());
        }
        let calls = match step {
            Step::Call(call) => self.methods.get_mut(&call.method),
            Step::Activate(_) => Some(&mut self.upgrades),
            Step::Rollback { .. } => Some(&mut self.rollbacks),
            _ => None,
        };
        let Some(calls) = calls else { return };
        match result.as_ref().map(|done| &done.called) {
            Ok(Some(called)) if !matches!(called.outcome, Outcome::Ok(_)) => {
                let text = || why(&called.outcome, called.detail.as_deref()).unwrap_or_default();
                if matches!(&called.outcome, Outcome::Status(status) if status.code == INTERNAL) {
                    calls.internal.get_or_insert_with(text);
                }
                calls.refuse(kind(&called.outcome), text);
            }
            Ok(_) => calls.succeed(),
            Err(error) => calls.refuse(wording(&error.to_string()), || error.to_string()),
        }
    }
}

/// How often something was tried, and why it was refused.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Calls {
    /// The module that has the method.
    pub module: String,
    /// All attempts.
    pub tried: u64,
    /// Those that succeeded.
    pub succeeded: u64,
    /// The first error with the code INTERNAL, which hints at a bug however rare it is.
    pub internal: Option<String>,
    refusals: Vec<Refusal>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Refusal {
    kind: u64,
    count: u64,
    text: String,
}

impl Calls {
    /// One of the commonest kind of refusals, such as "NOT_FOUND: there is no seat 0".
    pub fn commonest_refusal(&self) -> Option<&str> {
        self.refusals.iter().max_by_key(|it| it.count).map(|it| it.text.as_str())
    }

    fn succeed(&mut self) {
        self.tried += 1;
        self.succeeded += 1;
    }

    fn refuse(&mut self, kind: u64, text: impl FnOnce() -> String) {
        self.tried += 1;
        if let Some(known) = self.refusals.iter_mut().find(|it| it.kind == kind) {
            known.count += 1;
        } else if self.refusals.len() < REFUSALS_MAX {
            self.refusals.push(Refusal { kind, count: 1, text: text() });
        } else {
            // The count of Misra and Gries: frequent kinds outlast any number of rare ones.
            self.refusals.iter_mut().for_each(|it| it.count -= 1);
            self.refusals.retain(|it| it.count > 0);
        }
    }
}
