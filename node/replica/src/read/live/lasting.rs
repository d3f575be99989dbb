//! What the live streams of a service with the option `lasting_streams` outlast.

use balsa_engine::state_machine::View;
use balsa_engine::wasm::HostFault;
use balsa_protocol::command::activation::Outcome;

use crate::readiness::Readiness;

/// A node that is behind its leader, and applies nothing for so many checks, may never catch up.
const BEHIND_CHECKS_MAX: u32 = 30;

/// Why a node is not ready.
#[derive(Debug)]
pub(crate) struct Problem {
    pub(super) why: String,
    /// Whether lasting streams end too.
    pub(super) ends_all: bool,
}

/// Tells a delay from a node that its clients should leave.
#[derive(Debug, Default)]
pub(crate) struct Patience {
    behind: u32,
    applied: u64,
}

impl Patience {
    /// The gravest problem in the next check of a node's readiness, at this applied index.
    pub(crate) fn problem(&mut self, readiness: Readiness, applied: u64) -> Option<Problem> {
        let failed: Vec<_> = readiness.checks.into_iter().filter(|it| it.is_blocking()).collect();
        let is_behind = !failed.is_empty() && failed.iter().all(|it| it.name != "leader_known");
        let stands_still = std::mem::replace(&mut self.applied, applied) == applied;
        self.behind = if is_behind && stands_still { self.behind.saturating_add(1) } else { 0 };
        let problems = failed.into_iter().filter_map(|check| {
            let is_delay = matches!(check.name, "leader_known" | "caught_up" | "disk_answers");
            let ends_all = !is_delay || self.behind > BEHIND_CHECKS_MAX;
            Some(Problem { why: check.result.err()?, ends_all })
        });
        problems.min_by_key(|problem| !problem.ends_all)
    }
}

/// Whether only settings and limits of the module with `method` have changed since `generation`.
/// The same hash would not tell: other code may have run in between, or the rows were dropped.
pub(super) fn has_same_code(view: &View, method: &str, generation: u64) -> Result<bool, HostFault> {
    let Some((name, ..)) = view.registry().resolve(method) else { return Ok(false) };
    let mut since = view.history(Some(name))?.into_iter().skip_while(|it| it.index != generation);
    let Some(first) = since.next() else { return Ok(false) };
    Ok(since.all(|later| match later.outcome {
        Some(Outcome::Activated(_)) => later.hash == first.hash,
        Some(Outcome::Refused(_)) => true,
        _ => false,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::readiness::Check;

    #[test]
    fn lasting_streams_end_on_a_node_that_is_unfit_or_stays_behind_its_leader() {
        let mut patience = Patience::default();
        let mut ends = |applied, names: &[&'static str]| {
            let failed =
                |&name: &&'static str| Check { name, result: Err(name.into()), needed: true };
            let problem =
                patience.problem(Readiness { checks: names.iter().map(failed).collect() }, applied);
            problem.filter(|it| it.ends_all).map(|it| it.why)
        };
        for name in ["not_draining", "not_fenced", "voter", "rules_hold"] {
            assert_eq!(ends(0, &["leader_known", name]).as_deref(), Some(name));
        }
        assert!((0..99).all(|_| ends(0, &["leader_known", "caught_up"]).is_none()));
        for _ in 0..2 {
            assert_eq!(
                (0..99).find(|_| ends(0, &["caught_up"]).is_some()),
                Some(BEHIND_CHECKS_MAX)
            );
            assert_eq!(ends(0, &[]), None);
        }
        assert!((0..99).all(|check| ends(check / 9, &["caught_up"]).is_none()), "only slow");
    }
}
