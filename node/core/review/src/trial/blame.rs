//! Whether the candidate has broken an invariant, and by which call.
//!
//! The candidate's invariant judges first, and then that of the active version, if that can still
//! read the rows. Otherwise a version could pass by weakening its own judge.
//!
//! An invariant that held and then fails rejects the version, unless it already fails on the real
//! rows, or after the active version has run the same calls. Data that was wrong before, or that a
//! stricter invariant no longer accepts, must not keep out the version that may be its remedy.

use std::ops::{ControlFlow, Range};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use balsa_engine::command::Outcome;
use balsa_engine::state_machine::{ActiveModule, CheckBounds, Fork, Tapped, View, sdk_rows};
use balsa_engine::wasm::{HostFault, Pace};
use balsa_protocol::command::{InvariantResult, TrialFinding, TrialFindingKind, command::Kind};

use super::branch::{Branch, Mark};
use super::{ActiveResponses, Part, Trial};
use crate::invariant::{self, InvariantCheck};
use crate::rehearsal::Unfinished;
use crate::{Review, Stage, replay};

/// An invariant gets this many times the fuel that tests give it for the stored rows.
const ROWS_FUEL_FACTOR: u64 = 4;
/// For the search for the guilty call. The verdict does not depend on that search.
const SEARCH_TIME: Duration = Duration::from_secs(10);
/// The method of a finding that no call has caused.
const MIGRATION: &str = "migrate";

const TOO_LARGE: &str = "it needs more fuel or memory than a review has";
const BROKEN_BEFORE: &str = "whether the new version keeps the invariant, which fails already";
const BROKEN_BY_BOTH: &str = "whether the new version keeps the invariant, which the active \
                              version breaks too";
const OLD_CANNOT_READ: &str = "the active version's invariant, which cannot read the new rows";
const NO_CULPRIT: &str = "which call has broken the invariant";

/// The state at the end of a part, on its branch.
pub(super) type PartEnd<'a> = (Part, Mark, &'a Branch);

/// The calls that an invariant judges.
pub(super) struct Tried<'a> {
    pub(super) ends: [PartEnd<'a>; 3],
    pub(super) entries: &'a [Tapped],
    pub(super) active: &'a ActiveResponses,
}

impl Trial<'_> {
    /// Returns the versions whose invariants have found nothing.
    pub(super) fn check_invariants(
        &self,
        tried: &Tried<'_>,
        review: &mut Review,
    ) -> Result<Vec<ActiveModule>, HostFault> {
        let migrated = self.rehearsed.fork.view();
        let new = migrated.registry().get(self.candidate.name()).expect("it serves on the copy");
        let mut passed = Vec::new();
        if new.module.has_invariant()
            && self.check_new_before_calls(new, &migrated, review)?
            && self.check_parts(new, tried, review)?
        {
            passed.push(new.clone());
        }

        let real = self.real_state()?.view();
        if let Some(old) = real.registry().get(self.candidate.name())
            && !review.score.has_broken_invariant()
            && self.can_still_judge(old, review)?
            && self.check_old_before_calls(old, &migrated, review)?
            && self.check_parts(old, tried, review)?
        {
            passed.push(old.clone());
        }
        Ok(passed)
    }

    /// Whether the candidate's invariant holds in the `migrated` state.
    fn check_new_before_calls(
        &self,
        new: &ActiveModule,
        migrated: &View,
        review: &mut Review,
    ) -> Result<bool, HostFault> {
        let before = self.judge(new, migrated, None)?;
        review.score.invariant = [result(&before); 2];
        review.invariant = Some(before.clone());

        match before {
            InvariantCheck::Holds => return Ok(true),
            InvariantCheck::Broken(why) => {
                blame_migration(self.explain_migrated(new, migrated)?, &why, review);
            }
            InvariantCheck::Unchecked(why) | InvariantCheck::Exhausted(why) => {
                review.leave_unchecked(format!("the invariant: {why}"));
            }
        }
        Ok(false)
    }

    /// Whether the active version has an invariant that understands the rows of the candidate.
    fn can_still_judge(&self, old: &ActiveModule, review: &mut Review) -> Result<bool, HostFault> {
        if !old.module.has_invariant() || self.is_candidate(old) {
            return Ok(false);
        }

        // Its check also compares each index with the keys of its own index function.
        let work = sdk_rows::all_work(&self.rehearsed.fork.rows(), self.candidate.name())?;
        let has_other_keys = work.iter().any(|(_, work)| work.is_check && work.repaired > 0);
        if has_other_keys || !invariant::sees_all_rows(&old.module, &self.candidate.module)? {
            review.leave_unchecked(OLD_CANNOT_READ.into());
            return Ok(false);
        }
        Ok(true)
    }

    /// Whether the migrations have kept the active version's invariant.
    fn check_old_before_calls(
        &self,
        old: &ActiveModule,
        migrated: &View,
        review: &mut Review,
    ) -> Result<bool, HostFault> {
        // An invariant reads all rows. On the real ones, it runs only if it fails after the calls.
        if !self.rehearsed.has_changed_rows {
            return Ok(true);
        }

        match self.judge(old, migrated, None)? {
            InvariantCheck::Holds => return Ok(true),
            InvariantCheck::Broken(why) => {
                let kind = match self.judge(old, &self.real_state()?.view(), None)? {
                    InvariantCheck::Holds => TrialFindingKind::ActiveInvariantByMigration,
                    InvariantCheck::Broken(_) => TrialFindingKind::InvariantFailedBefore,
                    _ => TrialFindingKind::InvariantUnexplained,
                };
                blame_migration(kind, &why, review);
            }
            InvariantCheck::Unchecked(why) | InvariantCheck::Exhausted(why) => {
                review.leave_unchecked(format!("{}: {why}", self.name_of(old)));
            }
        }
        Ok(false)
    }

    /// Runs an invariant at the end of each part. Returns whether it has always held.
    fn check_parts(
        &self,
        rule: &ActiveModule,
        tried: &Tried<'_>,
        review: &mut Review,
    ) -> Result<bool, HostFault> {
        for (part, end, branch) in &tried.ends {
            let first = if *part == Part::Timers { tried.ends[1].1.steps } else { 0 };
            let steps = first..end.steps;
            // Time alone can break an invariant, but then the candidate is not to blame.
            if branch.applied()[steps.clone()].iter().all(|step| step.method.is_none()) {
                continue;
            }

            let after = self.judge(rule, &end.view, None)?;
            if self.is_candidate(rule) {
                review.score.invariant[1] = result(&after);
            }
            match after {
                InvariantCheck::Holds => continue,
                InvariantCheck::Broken(why) if self.fails_on_real_rows(rule)? => {
                    warn(TrialFindingKind::InvariantFailedBefore, &why, review);
                    review.leave_unchecked(BROKEN_BEFORE.into());
                }
                InvariantCheck::Broken(why) if self.active_fails_too(rule, *part, tried)? => {
                    warn(TrialFindingKind::InvariantByBoth, &why, review);
                    review.leave_unchecked(BROKEN_BY_BOTH.into());
                }
                InvariantCheck::Broken(why) => {
                    self.blame_call(rule, branch, steps, why, tried.active, review)?;
                }
                InvariantCheck::Unchecked(why) | InvariantCheck::Exhausted(why) => {
                    let name = self.name_of(rule);
                    review.leave_unchecked(format!("{name} after the calls: {why}"));
                }
            }
            return Ok(false);
        }
        Ok(true)
    }

    /// Such an invariant rejects nothing: a hotfix may repair the rows before it fixes their cause.
    /// If `rule` needs its migration, the active version's invariant stands for `rule`.
    pub(super) fn fails_on_real_rows(&self, rule: &ActiveModule) -> Result<bool, HostFault> {
        let real = self.real_state()?.view();
        let Some(old) = real.registry().get(self.candidate.name()) else { return Ok(false) };
        let rule = if invariant::needs_no_more(&rule.module, &old.module)? { rule } else { old };
        Ok(rule.module.has_invariant() && self.judge(rule, &real, None)?.is_broken())
    }

    pub(super) fn is_candidate(&self, rule: &ActiveModule) -> bool {
        rule.module.hash() == self.candidate.module.hash()
    }

    fn name_of(&self, rule: &ActiveModule) -> &'static str {
        if self.is_candidate(rule) { "the invariant" } else { "the active version's invariant" }
    }

    /// The kind of the finding that a call has broken the invariant of `rule`.
    pub(super) fn broken_by_call(&self, rule: &ActiveModule) -> TrialFindingKind {
        if self.is_candidate(rule) {
            TrialFindingKind::InvariantByCall
        } else {
            TrialFindingKind::ActiveInvariantByCall
        }
    }

    /// Runs an invariant at the pace of the watcher. Only that and `deadline` limit its time.
    pub(super) fn judge(
        &self,
        rule: &ActiveModule,
        view: &View,
        deadline: Option<Instant>,
    ) -> Result<InvariantCheck, HostFault> {
        let fuel = self.bounds.invariant_fuel;
        let watcher = self.bounds.watcher.clone();
        if let Err(why) = watcher(Stage::Invariant, false) {
            return Ok(InvariantCheck::Exhausted(why));
        }

        let ended = Arc::new(OnceLock::new());
        let why_ended = ended.clone();
        let state = view.clone();
        let rows_fuel = OnceLock::new();
        let pace = move |used: u64| {
            // Counting the rows takes a scan, which most invariants do not need.
            let for_rows = || *rows_fuel.get_or_init(|| state.fuel_for_all_rows().unwrap_or(0));
            let is_exhausted = used > fuel && used - fuel > ROWS_FUEL_FACTOR * for_rows();
            if is_exhausted || deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return ControlFlow::Break(());
            }
            // The state's file grows while a long invariant keeps it from reusing pages.
            let Err(why) = watcher(Stage::Invariant, used > fuel) else {
                return ControlFlow::Continue(());
            };
            why_ended.get_or_init(|| why);
            ControlFlow::Break(())
        };

        let memory_bytes = self.bounds.invariant_memory_bytes;
        let bounds = CheckBounds { fuel, memory_bytes, pace: Pace(Arc::new(pace)) };
        // The words of a trap may have users' data, so they are kept only for a failure.
        Ok(match invariant::run(rule, view, Some(bounds), describe)? {
            InvariantCheck::Exhausted(_) => {
                InvariantCheck::Exhausted(ended.get().map_or(TOO_LARGE, String::as_str).into())
            }
            verdict => verdict,
        })
    }

    /// Why the candidate's invariant fails in the `migrated` state, before any call.
    fn explain_migrated(
        &self,
        new: &ActiveModule,
        migrated: &View,
    ) -> Result<TrialFindingKind, HostFault> {
        use TrialFindingKind::{InvariantByMigration, InvariantFailedBefore, InvariantUnexplained};
        if !self.rehearsed.has_changed_rows {
            return Ok(InvariantFailedBefore);
        }
        let real = self.real_state()?.view();
        let Some(old) = real.registry().get(self.candidate.name()) else {
            return Ok(InvariantUnexplained);
        };

        // A failure on the old rows proves nothing, since the new invariant may need the migration.
        if invariant::sees_all_rows(&new.module, &old.module)?
            && self.judge(new, &real, None)? == InvariantCheck::Holds
        {
            return Ok(InvariantByMigration);
        }

        // So the old invariant decides.
        match old.module.has_invariant().then(|| self.judge(old, &real, None)).transpose()? {
            Some(InvariantCheck::Holds) => {}
            Some(InvariantCheck::Broken(_)) => return Ok(InvariantFailedBefore),
            _ => return Ok(InvariantUnexplained),
        }
        // If that cannot read the migrated rows either, the new one counts as its translation.
        let is_broken = !invariant::sees_all_rows(&old.module, &new.module)?
            || self.judge(old, migrated, None)?.is_broken();
        Ok(if is_broken { InvariantByMigration } else { InvariantUnexplained })
    }

    /// A fork of the copied state, on which the active version serves. After long migrations, the
    /// newest real state stands for that state.
    pub(super) fn real_state(&self) -> Result<Fork, HostFault> {
        let view = self.rehearsed.start.clone().unwrap_or_else(|| self.real.view());
        let active = view.registry().get(self.candidate.name()).map(|active| &active.module);
        let fork = Fork::of(&view, active.unwrap_or(&self.candidate.module), false, None)?;
        fork.cap_calls();
        Ok(fork)
    }

    /// Whether the invariant also fails after the active version has run the same calls.
    fn active_fails_too(
        &self,
        new: &ActiveModule,
        part: Part,
        tried: &Tried<'_>,
    ) -> Result<bool, HostFault> {
        let fork = self.real_state()?;
        let before = fork.view();
        let Some(old) = before.registry().get(self.candidate.name()) else { return Ok(false) };
        let Ok(after) = self.run_active(&fork, part, tried) else { return Ok(false) };

        // Only an invariant that has held tells what the calls have done. The newest real state has
        // run the entries already, so there the old invariant counts as having held. The new one
        // does not: it may fail only because the real rows lack its migration.
        let is_newest = self.rehearsed.start.is_none();
        let can_read = invariant::sees_all_rows(&new.module, &old.module)?;
        let rules = [
            can_read.then_some((new, false)),
            old.module.has_invariant().then_some((old, is_newest)),
        ];
        for (rule, has_held) in rules.into_iter().flatten() {
            if has_held || self.judge(rule, &before, None)? == InvariantCheck::Holds {
                return Ok(self.judge(rule, &after, None)?.is_broken());
            }
        }
        Ok(false)
    }

    /// The state after the active version has run the calls of a part.
    fn run_active(
        &self,
        fork: &Fork,
        part: Part,
        tried: &Tried<'_>,
    ) -> Result<Arc<View>, Unfinished> {
        if part != Part::Entries {
            let mut branch = Branch::of_own_entries(fork)?;
            tried.active.repeat(&mut branch, part == Part::Timers, self.bounds)?;
            return Ok(branch.view());
        }

        let mut branch = Branch::of_entries(fork)?;
        for real in tried.entries.iter().filter(|_| self.rehearsed.start.is_some()) {
            (self.bounds.watcher)(Stage::Invariant, false).map_err(Unfinished)?;
            let kind = replay::command_of(&real.entry).kind;
            if kind.as_ref().and_then(replay::changed_module).is_some() {
                break;
            }
            branch.apply(Some(real.entry.clone()))?;
        }
        Ok(branch.view())
    }

    /// The invariant holds before these `steps`, and fails after them for this reason.
    fn blame_call(
        &self,
        rule: &ActiveModule,
        branch: &Branch,
        steps: Range<usize>,
        why: String,
        active: &ActiveResponses,
        review: &mut Review,
    ) -> Result<(), HostFault> {
        let mut search = Search { steps, why, deadline: Instant::now() + SEARCH_TIME };
        let kept = branch.marks_within(&search.steps);
        if self.bisect(rule, &kept, &mut search)?
            && search.steps.len() > 1
            && let Some(repeated) = branch.repeat(&search.steps, || search.has_time())?
        {
            self.bisect(rule, &repeated, &mut search)?;
        }

        let suspects = &branch.applied()[search.steps];
        let mut finding = TrialFinding {
            kind: self.broken_by_call(rule).into(),
            index: suspects.last().map_or(0, |step| step.index),
            ..TrialFinding::default()
        };
        let mut request = String::new();
        if let [culprit] = suspects
            && let Some(method) = &culprit.method
        {
            finding.method.clone_from(method);
            let kind = culprit.entry.as_ref().and_then(|entry| replay::command_of(entry).kind);
            if let Some(Kind::Call(call) | Kind::BoundedCall(call)) = kind {
                request = active.shown_request(&call.method, &call.request);
            }
        } else {
            review.leave_unchecked(NO_CULPRIT.into());
        }
        review.score.find(finding, request, &search.why, None);
        Ok(())
    }

    /// Narrows the search down to the steps between two neighbours among `marks` and its own ends.
    /// Returns whether the invariant could run often enough for that.
    fn bisect(
        &self,
        rule: &ActiveModule,
        mut marks: &[Mark],
        search: &mut Search,
    ) -> Result<bool, HostFault> {
        while !marks.is_empty() {
            if !search.has_time() {
                return Ok(false);
            }
            let middle = marks.len() / 2;
            let Mark { steps, view } = &marks[middle];
            match self.judge(rule, view, Some(search.deadline))? {
                InvariantCheck::Holds => {
                    search.steps.start = *steps;
                    marks = &marks[middle + 1..];
                }
                InvariantCheck::Broken(why) => {
                    search.steps.end = *steps;
                    search.why = why;
                    marks = &marks[..middle];
                }
                InvariantCheck::Unchecked(_) | InvariantCheck::Exhausted(_) => return Ok(false),
            }
        }
        Ok(true)
    }
}

/// The invariant holds before these steps, and fails after them.
struct Search {
    steps: Range<usize>,
    why: String,
    deadline: Instant,
}

impl Search {
    fn has_time(&self) -> bool {
        Instant::now() < self.deadline
    }
}

/// An invariant fails before any call. `kind` says why.
fn blame_migration(kind: TrialFindingKind, why: &str, review: &mut Review) {
    use TrialFindingKind::{ActiveInvariantByMigration, InvariantByMigration};
    if matches!(kind, InvariantByMigration | ActiveInvariantByMigration) {
        let index = review.score.from_index;
        let finding = TrialFinding { kind: kind.into(), method: MIGRATION.into(), index, trap: 0 };
        review.score.find(finding, String::new(), why, None);
    } else {
        warn(kind, why, review);
        review.leave_unchecked(BROKEN_BEFORE.into());
    }
}

/// Both invariants can have the same warning, which is listed once.
fn warn(kind: TrialFindingKind, why: &str, review: &mut Review) {
    if review.score.lists_warning(kind, "") {
        let index = review.score.from_index;
        let warning = TrialFinding { kind: kind.into(), index, ..TrialFinding::default() };
        review.score.warn(warning, String::new(), why);
    }
}

fn result(verdict: &InvariantCheck) -> InvariantResult {
    match verdict {
        InvariantCheck::Holds => InvariantResult::Passes,
        InvariantCheck::Broken(_) => InvariantResult::Fails,
        InvariantCheck::Unchecked(_) | InvariantCheck::Exhausted(_) => InvariantResult::Unchecked,
    }
}

fn describe(outcome: &Outcome, detail: Option<&str>) -> Option<String> {
    Some(match outcome {
        Outcome::Ok(_) => return None,
        Outcome::Status(status) => status.message.clone(),
        Outcome::Trap(class) => detail.map_or_else(|| class.to_string(), str::to_owned),
        Outcome::Refused(refusal) => refusal.to_string(),
    })
}
