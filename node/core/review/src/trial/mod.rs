//! The trial: after its migrations, the candidate runs the cluster's own calls on the copy.
//!
//! ```text
//!                    ┌─▶ the entries that followed the copied state            (`live`)
//! the migrated copy ─┤
//!                    └─▶ remembered commands, and queries ─▶ pending timers    (`remembered`)
//! ```
//!
//! The entries find the state that their clients saw, but cover only a few seconds. Remembered
//! calls cover each method, but find a later state, so commands that fail there are also tried on
//! their earlier rows (`earlier_rows`). The invariants of both versions run before the calls, and
//! at the end of each of the two lines.
//!
//! | file | |
//! |---|---|
//! | `branch` | one line of states on the copy, with the way back to its earlier states |
//! | `compare` | how the responses of the two versions compare |
//! | `shares` | what each method may use, and its calls beyond that |
//! | `query` | a remembered query on a copy |
//! | `blame` | whether the candidate has broken an invariant, and by which call |

mod blame;
mod branch;
mod compare;
mod earlier_rows;
mod live;
mod query;
mod remembered;
mod shares;

use balsa_engine::state_machine::{Reader, Tapped};
use balsa_engine::wasm::{HostFault, Module};
use balsa_sdk::abi::Kind;

use self::blame::Tried;
use self::branch::Branch;
use self::compare::Comparer;
use self::earlier_rows::Suspects;
pub(crate) use self::remembered::ActiveResponses;
use crate::rehearsal::{Rehearsed, Unfinished, declared};
use crate::replay::{ANSWERS, TIMER};
use crate::{Bounds, Candidate, Review};

/// Further traps would tell nothing new, and each can take all the fuel of a call.
const TRAPS_ENOUGH: u64 = 64;

pub(crate) struct Trial<'a> {
    pub(crate) candidate: &'a Candidate,
    pub(crate) real: &'a Reader,
    pub(crate) rehearsed: &'a Rehearsed,
    pub(crate) bounds: &'a Bounds,
}

/// A part of the trial, at whose end the invariant runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    Entries,
    RememberedCalls,
    Timers,
}

impl Trial<'_> {
    pub(crate) fn run(&self, entries: &[Tapped], active: &ActiveResponses, review: &mut Review) {
        review.score.begin_trial(&self.candidate.module);
        self.rehearsed.fork.cap_calls();
        if let Err(fault) = self.run_parts(entries, active, review) {
            let Unfinished(why) = fault.into();
            review.leave_unchecked(format!("the rest of the calls, and the invariant: {why}"));
        }
        self.list_untried(active, review);
    }

    fn run_parts(
        &self,
        entries: &[Tapped],
        active: &ActiveResponses,
        review: &mut Review,
    ) -> Result<(), HostFault> {
        let mut live = Branch::of_entries(&self.rehearsed.fork)?;
        let tried = self.comparer(&mut live, active, review).try_entries(entries, self.bounds);
        note_end(tried, "the commands that came during the review", review);
        review.score.to_index = live.view().index();

        let mut remembered = Branch::of_own_entries(&self.rehearsed.fork)?;
        let tried = self.comparer(&mut remembered, active, review).try_remembered(self);
        note_end(tried, "the remembered requests", review);
        let calls_end = remembered.mark();
        let mut suspects = Suspects::new();
        let tried = self.try_rewinds(active, &mut suspects, review);
        note_end(tried, "the commands on their earlier rows", review);

        let tried = self.comparer(&mut remembered, active, review).try_timers(self.bounds);
        note_end(tried, "the pending timers", review);
        for module in active.trapping_timers(entries) {
            review.score.excuse_timers(&module);
        }

        let ends = [
            (Part::Entries, live.mark(), &live),
            (Part::RememberedCalls, calls_end, &remembered),
            (Part::Timers, remembered.mark(), &remembered),
        ];
        for rule in self.check_invariants(&Tried { ends, entries, active }, review)? {
            self.judge_rewinds(&rule, &suspects, active, review)?;
        }
        Ok(())
    }

    fn comparer<'a>(
        &'a self,
        branch: &'a mut Branch,
        active: &'a ActiveResponses,
        review: &'a mut Review,
    ) -> Comparer<'a> {
        Comparer { branch, candidate: &self.candidate.module, active, review }
    }

    /// Says which parts of the candidate no call has reached.
    fn list_untried(&self, active: &ActiveResponses, review: &mut Review) {
        let module = &self.candidate.module;
        let [uncalled, failing] = review.score.untried_methods().map(|names| names.join(", "));
        let mut untried = Vec::new();
        if !active.has_clients {
            untried.push("clients' calls, which only a cluster can try".into());
        } else if !uncalled.is_empty() {
            untried.push(format!("methods without a request to try: {uncalled}"));
        }
        if !failing.is_empty() {
            untried.push(format!("methods whose requests all got an error now: {failing}"));
        }
        if has_timers(module) && review.score.calls_of(TIMER) == 0 {
            untried.push("timers, since none came due".into());
        }
        if active.has_clients && has_handlers(module) && review.score.calls_of(ANSWERS) == 0 {
            untried.push("handlers of effects, since no target has responded meanwhile".into());
        }
        review.unchecked.extend(untried);
    }
}

fn note_end(tried: Result<(), Unfinished>, what: &str, review: &mut Review) {
    if let Err(Unfinished(why)) = tried {
        review.leave_unchecked(format!("the rest of {what}: {why}"));
    }
}

fn has_timers(module: &Module) -> bool {
    match module.declaration() {
        Some(_) => declared(module).any(|it| matches!(it.kind(), Kind::Timer | Kind::Schedule)),
        None => module.takes_alarms(),
    }
}

fn has_handlers(module: &Module) -> bool {
    module.takes_answers() && module.handlers().is_none_or(|handlers| !handlers.is_empty())
}
