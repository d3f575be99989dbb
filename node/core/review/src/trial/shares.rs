//! What the remembered calls of each method may use, so that no method keeps another one untried.
//!
//! Commands run one after another on one branch, which keeps their writes in memory for the
//! invariant. Each method gets an equal share of that memory. Its further commands run alone, each
//! on a copy that is dropped at once. That still finds their traps. Queries need no memory.

use std::collections::BTreeMap;

use balsa_protocol::command::Call;

use super::branch::{Branch, CHANGED_BYTES_MAX};
use super::compare::End;
use super::{ActiveResponses, Trial};
use crate::Review;
use crate::rehearsal::Unfinished;
use crate::score::Gap;

/// A method's further requests are left out after this much fuel, which is about two seconds.
const METHOD_FUEL: u64 = 4_000_000_000;
/// But so many are tried, whatever they cost.
const METHOD_CALLS_MIN: u64 = 100;
/// Commands of one method that run alone. Each has to copy the changes of the migrations.
const ALONE_MAX: u64 = 100;
/// Memory for the pending timers, even if the commands have left none.
pub(super) const TIMER_BYTES: usize = 8 * 1024 * 1024;

/// What the remembered calls of one method have used.
#[derive(Default)]
pub(super) struct Spent {
    calls: u64,
    fuel: u64,
    bytes: usize,
}

/// What the methods have used on one branch.
pub(super) struct Shares {
    spent: BTreeMap<String, Spent>,
    /// Of one method. Its last command can exceed them by what that command writes.
    bytes_max: usize,
}

impl Spent {
    pub(super) fn add(&mut self, end: &End) {
        self.calls += 1;
        self.fuel += end.fuel;
    }

    pub(super) fn is_enough(&self) -> bool {
        self.calls >= METHOD_CALLS_MIN && self.fuel >= METHOD_FUEL
    }
}

impl Shares {
    /// Divides the memory of a branch among the methods of these commands.
    pub(super) fn among<'a>(commands: impl Iterator<Item = &'a Call>) -> Self {
        let spent: BTreeMap<_, _> =
            commands.map(|call| (call.method.clone(), Spent::default())).collect();
        Self { bytes_max: CHANGED_BYTES_MAX / spent.len().max(1), spent }
    }

    pub(super) fn lacks_fuel(&self, call: &Call) -> bool {
        self.spent.get(&call.method).is_some_and(Spent::is_enough)
    }

    pub(super) fn lacks_memory(&self, command: &Call, branch: &Branch) -> bool {
        let spent = self.spent.get(&command.method).expect("each command's method has a share");
        spent.bytes >= self.bytes_max || branch.is_full()
    }

    pub(super) fn add_fuel(&mut self, call: &Call, end: &End) {
        self.of(call).add(end);
    }

    /// `branch` had `bytes_before` before it ran `call`.
    pub(super) fn add_memory(&mut self, call: &Call, bytes_before: usize, branch: &Branch) {
        self.of(call).bytes += branch.changed_bytes().saturating_sub(bytes_before);
    }

    fn of(&mut self, call: &Call) -> &mut Spent {
        self.spent.entry(call.method.clone()).or_default()
    }
}

impl Trial<'_> {
    /// Runs each call on a copy of its own, with both versions. The newest calls come first.
    pub(super) fn try_alone(
        &self,
        calls: Vec<&Call>,
        active: &ActiveResponses,
        review: &mut Review,
    ) -> Result<(), Unfinished> {
        if calls.is_empty() {
            return Ok(());
        }

        let of_active = self.real_state()?;
        let mut spent: BTreeMap<&str, Spent> = BTreeMap::new();
        for call in calls.into_iter().rev() {
            let spent = spent.entry(&call.method).or_default();
            let is_command = active.is_command(call);
            if spent.is_enough() || is_command && spent.calls >= ALONE_MAX {
                review.score.note(Gap::Costly);
                continue;
            }

            let mut branch = Branch::of_own_entries(&of_active)?;
            let Some(real) = active.run_call(call, &mut branch, self.real)? else {
                review.score.note(Gap::Limit);
                continue;
            };
            spent.add(&real);

            let mut branch = Branch::of_own_entries(&self.rehearsed.fork)?;
            self.comparer(&mut branch, active, review).try_call(call, &real.shortened(), self)?;
            if is_command {
                review.score.note(Gap::Alone);
            }
        }
        Ok(())
    }
}
