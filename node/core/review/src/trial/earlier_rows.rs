//! Tries remembered commands on [their earlier rows](crate::Rewinds), with both versions.
//!
//! Each command gets its own copy, on which the other rows are still those of today. Such a state
//! may break the invariant by itself. So the invariant runs only if the versions write different
//! rows, and counts only if the active version keeps it.

use std::collections::BTreeMap;

use balsa_engine::command::Outcome;
use balsa_engine::state_machine::{ActiveModule, Fork};
use balsa_engine::wasm::HostFault;
use balsa_protocol::command::{InvariantResult, TrialFinding};

use super::branch::Branch;
use super::compare::End;
use super::remembered::run_command;
use super::shares::Spent;
use super::{ActiveResponses, Trial};
use crate::invariant::InvariantCheck;
use crate::rehearsal::Unfinished;
use crate::rewind::schema_of;
use crate::{Bounds, Review, Rewind, Stage};

/// Of the commands of one method, the invariant runs after so many, the newest first.
const JUDGED_MAX: usize = 3;

/// A command that has succeeded on its earlier rows, in the active version.
pub(super) struct Rewound {
    rewind: Rewind,
    end: End,
    writes: blake3::Hash,
}

/// By method: the commands with which the candidate writes other rows, the oldest first.
pub(super) type Suspects<'a> = BTreeMap<&'a str, Vec<&'a Rewind>>;

impl ActiveResponses {
    /// Only for methods that have ended early on today's rows. `fork` has the active version.
    pub(super) fn run_rewinds(
        &mut self,
        fork: &Fork,
        rewinds: Vec<Rewind>,
        bounds: &Bounds,
    ) -> Result<(), Unfinished> {
        let unspent = |method: &String| (method.clone(), Spent::default());
        let mut spent: BTreeMap<_, _> = self.ending_early.iter().map(unspent).collect();

        for rewind in rewinds {
            let served = self.registry.resolve(&rewind.call.method);
            let fits = served.is_some_and(|(_, active, _)| rewind.fits(&active.module));
            let spent = spent.get_mut(&rewind.call.method);
            let Some(spent) = spent.filter(|spent| fits && !spent.is_enough()) else { continue };
            (bounds.watcher)(Stage::Calling(0), false).map_err(Unfinished)?;

            let (branch, Some(end)) = run(fork, &rewind)? else { continue };
            spent.add(&end);
            if matches!(end.outcome, Outcome::Ok(_)) {
                let writes = branch.hash_of_writes()?;
                self.rewound.push(Rewound { rewind, end: end.shortened(), writes });
            }
        }
        Ok(())
    }
}

impl Trial<'_> {
    /// Not after a migration, since the earlier rows would lack what it has done.
    pub(super) fn try_rewinds<'a>(
        &self,
        active: &'a ActiveResponses,
        suspects: &mut Suspects<'a>,
        review: &mut Review,
    ) -> Result<(), Unfinished> {
        let has_same_schema = schema_of(&active.module) == schema_of(&self.candidate.module);
        if self.rehearsed.has_changed_rows || !has_same_schema {
            return Ok(());
        }

        for Rewound { rewind, end, writes } in &active.rewound {
            let mut branch = Branch::of_own_entries(&self.rehearsed.fork)?;
            branch.rewind(rewind)?;
            self.comparer(&mut branch, active, review).try_call(&rewind.call, end, self)?;
            if branch.hash_of_writes()? != *writes {
                suspects.entry(&rewind.call.method).or_default().push(rewind);
            }
        }
        Ok(())
    }

    /// Runs an invariant that has passed so far after commands of the `suspects`.
    pub(super) fn judge_rewinds(
        &self,
        rule: &ActiveModule,
        suspects: &Suspects<'_>,
        active: &ActiveResponses,
        review: &mut Review,
    ) -> Result<(), HostFault> {
        for (path, rewinds) in suspects {
            if review.score.has_findings() {
                break;
            }

            let mut is_checked = active.writing.contains(*path);
            for rewind in rewinds.iter().rev().take(JUDGED_MAX) {
                if self.judge_rewind(rule, rewind, active, review)? {
                    is_checked = true;
                    break;
                }
            }
            if !is_checked {
                let method = path.trim_start_matches('/');
                review.leave_unchecked(format!(
                    "the invariant after {method}, which writes other rows than before, but has no \
                     request that succeeds now"
                ));
            }
        }
        Ok(())
    }

    /// Returns whether the invariant has told anything about the candidate.
    fn judge_rewind(
        &self,
        rule: &ActiveModule,
        rewind: &Rewind,
        active: &ActiveResponses,
        review: &mut Review,
    ) -> Result<bool, HostFault> {
        let after = run(&self.rehearsed.fork, rewind)?.0.view();
        let why = match self.judge(rule, &after, None)? {
            InvariantCheck::Broken(why) => why,
            verdict => return Ok(verdict == InvariantCheck::Holds),
        };
        let after_active = run(&self.real_state()?, rewind)?.0.view();
        if self.judge(rule, &after_active, None)? != InvariantCheck::Holds
            || self.fails_on_real_rows(rule)?
        {
            return Ok(false);
        }

        let call = &rewind.call;
        let kind = self.broken_by_call(rule).into();
        let finding = TrialFinding { kind, method: call.method.clone(), index: 0, trap: 0 };
        review.score.find(finding, active.shown_request(&call.method, &call.request), &why, None);
        if self.is_candidate(rule) {
            review.score.invariant[1] = InvariantResult::Fails;
        }
        Ok(true)
    }
}

fn run(fork: &Fork, rewind: &Rewind) -> Result<(Branch, Option<End>), HostFault> {
    let mut branch = Branch::of_own_entries(fork)?;
    branch.rewind(rewind)?;
    let end = End::of_reply(&run_command(&rewind.call, &mut branch)?);
    Ok((branch, end))
}
