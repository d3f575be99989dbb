//! Runs the calls that the nodes remember, and then the pending timers, on both versions.
//!
//! Each version has its own copy of the same state. The active version runs first, and its
//! responses are kept for the comparison.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use balsa_engine::command::{Outcome, Reply};
use balsa_engine::state_machine::{Fork, Reader, Registry, Tapped, View};
use balsa_engine::wasm::{HostFault, MethodKind, Module};
use balsa_protocol::command::{Alarm, Call, command::Kind};

use super::branch::Branch;
use super::compare::{Comparer, End, Pair};
use super::earlier_rows::Rewound;
use super::shares::{Shares, TIMER_BYTES};
use super::{TRAPS_ENOUGH, Trial, query};
use crate::rehearsal::Unfinished;
use crate::replay::{self, TIMER, outcome};
use crate::score::Gap;
use crate::{Bounds, Candidate, Rewind, Stage};

/// The times to which the clock moves, from now. The last one reaches a monthly job.
const LEAPS_SECONDS: [u64; 10] = [0, 1, 10, 60, 600, 3_600, 21_600, 86_400, 604_800, 2_764_800];
/// Entries for the timers that are due at one time. Each runs up to 256 timers.
const LEAP_ENTRIES_MAX: usize = 16;

/// What the active version has done with the remembered calls and the pending timers.
pub(crate) struct ActiveResponses {
    pub(super) module: Module,
    /// The real modules. A trial uses no entry after a change of one that matters to it.
    pub(super) registry: Registry,
    /// Otherwise the state is that of a backup.
    pub(super) has_clients: bool,
    /// The commands, and then the queries, each with its response.
    calls: Vec<(Call, End)>,
    /// The commands that have not run, since their methods had used up their memory.
    pub(super) left_over: Vec<Call>,
    /// The methods with a command that has written nothing on today's rows.
    pub(super) ending_early: BTreeSet<String>,
    /// The methods with a command that has written there.
    pub(super) writing: BTreeSet<String>,
    pub(super) rewound: Vec<Rewound>,
    /// How many calls were left out, and why the calls or the timers have ended early.
    gaps: Vec<Gap>,
    unfinished: Option<String>,
    pub(super) has_failing_timer: bool,
    has_trapping_timer: bool,
}

impl ActiveResponses {
    pub(crate) fn collect(
        candidate: &Candidate,
        real: &Reader,
        start: &View,
        calls: Option<Vec<Call>>,
        rewinds: Vec<Rewind>,
        bounds: &Bounds,
    ) -> Self {
        let active = start.registry().get(candidate.name()).expect("a trial has an active version");
        let mut responses = Self {
            module: active.module.clone(),
            registry: start.registry().clone(),
            has_clients: calls.is_some(),
            calls: Vec::new(),
            left_over: Vec::new(),
            ending_early: BTreeSet::new(),
            writing: BTreeSet::new(),
            rewound: Vec::new(),
            gaps: Vec::new(),
            unfinished: None,
            has_failing_timer: false,
            has_trapping_timer: false,
        };
        // Clients have stopped calling a method before a version removes it.
        let mut calls = calls.unwrap_or_default();
        calls.retain(|call| {
            active.module.method(&call.method).is_none()
                || candidate.module.method(&call.method).is_some()
        });
        let ran = responses.run(real, start, calls, bounds);
        let ran =
            ran.and_then(|()| responses.run_rewinds(&responses.fork_of(start)?, rewinds, bounds));
        responses.unfinished = ran.err().map(|Unfinished(why)| why);
        responses
    }

    fn run(
        &mut self,
        real: &Reader,
        start: &View,
        mut calls: Vec<Call>,
        bounds: &Bounds,
    ) -> Result<(), Unfinished> {
        calls.retain(|call| self.kind_of(call).is_some());
        // So the queries also read what the commands of their version have written.
        calls.sort_by_key(|call| self.kind_of(call) == Some(MethodKind::Query));

        let mut branch = Branch::of_own_entries(&self.fork_of(start)?)?;
        let mut shares = Shares::among(calls.iter().filter(|call| self.is_command(call)));
        for call in calls {
            if shares.lacks_fuel(&call) {
                self.gaps.push(Gap::Costly);
                continue;
            }
            if self.is_command(&call) && shares.lacks_memory(&call, &branch) {
                self.left_over.push(call);
                continue;
            }
            (bounds.watcher)(Stage::Calling(0), false).map_err(Unfinished)?;

            let bytes_before = branch.changed_bytes();
            let Some(end) = self.run_call(&call, &mut branch, real)? else {
                self.gaps.push(Gap::Limit);
                continue;
            };
            shares.add_fuel(&call, &end);
            shares.add_memory(&call, bytes_before, &branch);

            let has_written =
                matches!(end.outcome, Outcome::Ok(_)) && branch.tally().written_bytes > 0;
            if self.is_command(&call) {
                let methods = if has_written { &mut self.writing } else { &mut self.ending_early };
                methods.insert(call.method.clone());
            }
            self.calls.push((call, End { detail: None, ..end.shortened() }));
        }

        let name = self.module.name().to_owned();
        ring_timers(&mut branch, &name, bounds, |branch, reply, _| {
            self.has_failing_timer |= !matches!(outcome(reply), None | Some(Outcome::Ok(_)));
            self.has_trapping_timer |= branch.tally().trap.is_some();
            ControlFlow::Continue(())
        })
        .map(drop)
    }

    /// A new copy of `view`, on which the active version serves.
    fn fork_of(&self, view: &View) -> Result<Fork, HostFault> {
        let fork = Fork::of(view, &self.module, false, None)?;
        fork.cap_calls();
        Ok(fork)
    }

    /// Runs the commands again on `branch`, and perhaps the timers.
    pub(super) fn repeat(
        &self,
        branch: &mut Branch,
        with_timers: bool,
        bounds: &Bounds,
    ) -> Result<(), Unfinished> {
        let calls = self.calls.iter().map(|(call, _)| call);
        for call in calls.filter(|call| self.is_command(call)) {
            (bounds.watcher)(Stage::Invariant, false).map_err(Unfinished)?;
            run_command(call, branch)?;
        }
        if !with_timers {
            return Ok(());
        }
        ring_timers(branch, self.module.name(), bounds, |_, _, _| ControlFlow::Continue(()))
            .map(drop)
    }

    /// The modules whose timers trap under the active version.
    pub(super) fn trapping_timers(&self, entries: &[Tapped]) -> BTreeSet<String> {
        let trapped =
            entries.iter().filter(|real| matches!(outcome(&real.reply), Some(Outcome::Trap(_))));
        let of_entries = trapped.filter_map(|real| match replay::command_of(&real.entry).kind {
            Some(Kind::Alarm(alarm)) => Some(alarm.module),
            _ => None,
        });
        of_entries.chain(self.has_trapping_timer.then(|| self.module.name().into())).collect()
    }

    /// `None` for a call that cannot be tried, such as a query that gets its requests from a stream.
    fn kind_of(&self, call: &Call) -> Option<MethodKind> {
        let (_, _, method) = self.registry.resolve(&call.method)?;
        let has_inbox = method.streaming && method.client_streaming;
        (method.kind == MethodKind::Command || !has_inbox).then_some(method.kind)
    }

    pub(super) fn is_command(&self, call: &Call) -> bool {
        self.kind_of(call) == Some(MethodKind::Command)
    }

    /// `None` for a query that has taken too long.
    pub(super) fn run_call(
        &self,
        call: &Call,
        branch: &mut Branch,
        real: &Reader,
    ) -> Result<Option<End>, HostFault> {
        match self.kind_of(call) {
            Some(MethodKind::Command) => Ok(End::of_reply(&run_command(call, branch)?)),
            _ => query::run(call, &branch.view().in_place_of(&real.view())),
        }
    }
}

impl Comparer<'_> {
    pub(super) fn try_remembered(&mut self, trial: &Trial<'_>) -> Result<(), Unfinished> {
        let active = self.active;
        active.gaps.iter().for_each(|gap| self.review.score.note(*gap));

        let calls = || active.calls.iter().map(|(call, _)| call);
        let mut shares = Shares::among(calls().filter(|call| active.is_command(call)));
        let mut left_over = Vec::new();
        for (call, real) in &active.calls {
            let has_room = !active.is_command(call) || !shares.lacks_memory(call, self.branch);
            let bytes_before = self.branch.changed_bytes();
            if has_room && left_over.is_empty() {
                self.try_call(call, real, trial)?;
            } else {
                // The candidate writes more than the active version, so the two states differ now.
                left_over.push(call);
                if has_room && active.is_command(call) {
                    self.run_for_invariant(call, trial)?;
                }
            }
            shares.add_memory(call, bytes_before, self.branch);
        }

        left_over.extend(&active.left_over);
        trial.try_alone(left_over, active, self.review)?;
        active.unfinished.clone().map_or(Ok(()), |why| Err(Unfinished(why)))
    }

    /// Runs a command whose response cannot be compared.
    fn run_for_invariant(&mut self, call: &Call, trial: &Trial<'_>) -> Result<(), Unfinished> {
        self.watch(trial.bounds)?;
        run_command(call, self.branch)?;
        self.branch.name_last(&call.method);
        Ok(())
    }

    /// `real` is the active version's response to `call`.
    pub(super) fn try_call(
        &mut self,
        call: &Call,
        real: &End,
        trial: &Trial<'_>,
    ) -> Result<(), Unfinished> {
        let active = self.active;
        let has_run = !matches!(real.outcome, Outcome::Refused(_));
        let is_needed = has_run && self.review.score.traps_of(&call.method) < TRAPS_ENOUGH;
        let Some(module) = self.owner(&call.method).filter(|_| is_needed) else { return Ok(()) };
        self.watch(trial.bounds)?;

        let mut call = call.clone();
        let view = self.branch.view();
        let lacks_metadata =
            replay::adapt_metadata(&call.method, &mut call.metadata, &active.registry, &view);
        drop(view);
        let Some(copy) = active.run_call(&call, self.branch, trial.real)? else {
            self.review.score.note(Gap::Limit);
            return Ok(());
        };
        self.compare(&Pair {
            module: &module,
            method: &call.method,
            index: 0,
            request: Some(&call.request),
            real,
            copy: &copy.shortened(),
            doubt: lacks_metadata.then_some(Gap::Metadata),
            is_logged: active.is_command(&call),
        });
        Ok(())
    }

    /// The versions need not have the same timers, so only their failures are compared.
    pub(super) fn try_timers(&mut self, bounds: &Bounds) -> Result<(), Unfinished> {
        // Without all timers of the active version, a trap could not be excused.
        if let Some(why) = &self.active.unfinished {
            return Err(Unfinished(why.clone()));
        }

        let Self { branch, candidate, active, review } = self;
        let has_skipped =
            ring_timers(branch, candidate.name(), bounds, |branch, reply, is_due_now| {
                if is_due_now {
                    review.figures.count_effects(reply);
                }
                let mut comparer = Comparer { branch, candidate, active, review };
                comparer.compare_own_timers(reply, 0, active.has_failing_timer);
                match review.score.traps_of(TIMER) < TRAPS_ENOUGH {
                    true => ControlFlow::Continue(()),
                    false => ControlFlow::Break(()),
                }
            })?;
        if has_skipped { Err(Unfinished("there are too many".into())) } else { Ok(()) }
    }
}

pub(super) fn run_command(call: &Call, branch: &mut Branch) -> Result<Reply, HostFault> {
    let time_ms = branch.view().progress().time_ms + 1;
    branch.apply_own(Kind::Call(call.clone()), time_ms)
}

/// Moves the clock on in ever longer leaps, and runs the timers of `module` that come due. `visit`
/// gets the reply of each entry, and whether its timers were due before the clock moved. Returns
/// whether timers were left out, because too many were due.
fn ring_timers(
    branch: &mut Branch,
    module: &str,
    bounds: &Bounds,
    mut visit: impl FnMut(&mut Branch, &Reply, bool) -> ControlFlow<()>,
) -> Result<bool, Unfinished> {
    branch.ensure_room(TIMER_BYTES);
    let mut has_skipped = false;
    let now_ms = branch.view().progress().time_ms;
    for seconds in LEAPS_SECONDS {
        let time_ms = now_ms.saturating_add(seconds * 1_000);
        let is_due =
            |view: &View| view.alarms().any(|it| it.module == module && it.time_ms <= time_ms);

        for _ in 0..LEAP_ENTRIES_MAX {
            if !is_due(&branch.view()) {
                break;
            }
            (bounds.watcher)(Stage::Timers, false).map_err(Unfinished)?;
            branch.expect_room()?;

            let alarm = Kind::Alarm(Alarm { module: module.into(), bounded: false });
            let reply = branch.apply_own(alarm, time_ms)?;
            if visit(branch, &reply, seconds == 0).is_break() {
                return Ok(false);
            }
        }
        has_skipped = is_due(&branch.view());
    }
    Ok(has_skipped)
}
