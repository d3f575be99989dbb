//! What live streams outlast: a failover, and more with the service option `lasting_streams`.

use balsa_engine::state_machine::View;
use balsa_engine::wasm::HostFault;
use balsa_protocol::command::activation::Outcome;

use crate::readiness::Readiness;

/// A node that is behind its leader, and applies nothing for so many checks, may never catch up.
const BEHIND_CHECKS_MAX: u32 = 30;

/// All streams outlast a delay of so many checks. Their clients would return to busy nodes at once.
const DELAY_CHECKS_MAX: u32 = 4;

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
    delayed: u32,
    applied: u64,
}

impl Patience {
    /// The problem that ends streams after the next check, if any.
    pub(crate) fn check(
        &mut self,
        readiness: Readiness,
        applied: u64,
        is_leaderless: bool,
    ) -> Option<Problem> {
        let problem = self.problem(readiness, applied);
        self.delayed = if problem.is_some() { self.delayed.saturating_add(1) } else { 0 };
        problem.filter(|it| it.ends_all || is_leaderless || self.delayed > DELAY_CHECKS_MAX)
    }

    /// The gravest problem in the next check of a node's readiness, at this applied index.
    fn problem(&mut self, readiness: Readiness, applied: u64) -> Option<Problem> {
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
    fn all_streams_outlast_a_failover() {
        let mut patience = Patience::default();
        let mut ends = |failed: Option<&'static str>, is_leaderless| {
            let checks = failed.map(|name| Check { name, result: Err(name.into()), needed: true });
            patience.check(Readiness { checks: Vec::from_iter(checks) }, 0, is_leaderless).is_some()
        };
        for delay in ["leader_known", "caught_up"] {
            assert_eq!((0..9).find(|_| ends(Some(delay), false)), Some(DELAY_CHECKS_MAX));
            assert!(!ends(None, false));
        }
        assert!(ends(Some("leader_known"), true));
        assert!(ends(Some("not_draining"), false));
    }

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
