//! Decides on the next membership change, or why there is none, without network or clock.

use std::collections::BTreeSet;

use balsa_protocol::ids::NodeId;

/// A member, as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MemberView {
    pub(super) id: NodeId,
    pub(super) name: String,
    /// Its ordinal, if its name is one of this cluster's names.
    pub(super) ordinal: Option<u32>,
    pub(super) voter: bool,
    /// An operator added it.
    pub(super) pinned: bool,
    /// It was heard from recently. Otherwise a new node of its name can replace it.
    pub(super) live: bool,
    /// It answers right now. Only such members count towards a majority.
    pub(super) answers: bool,
    /// Its log has all that the leader's had a moment ago.
    pub(super) caught_up: bool,
    /// The leader itself.
    pub(super) own: bool,
}

/// The cluster, as the leader sees it.
#[derive(Debug, Clone, Default)]
pub(super) struct ClusterView {
    pub(super) members: Vec<MemberView>,
    /// The desired number of nodes, if a majority of the voters agrees on it.
    pub(super) replicas: Option<u32>,
}

/// The leader's next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Makes the learner a voter. Voters with the same name, which do not answer, are removed in
    /// the same change.
    Promote { learner: NodeId, instead_of: BTreeSet<NodeId> },
    /// Transfers leadership, since the leader is to be removed.
    TransferLeadership { to: NodeId },
    /// Removes the voter.
    RemoveVoter(NodeId),
    /// Removes the learner.
    RemoveLearner(NodeId),
}

impl ClusterView {
    /// Returns the next step, and the reasons for steps that have to wait.
    pub(super) fn next(&self) -> (Option<Step>, Vec<String>) {
        let mut waiting = Vec::new();
        let step = self
            .promotion(&mut waiting)
            .or_else(|| self.cleanup())
            .or_else(|| self.removal(&mut waiting));
        (step, waiting)
    }

    /// Whether the node with this ordinal is a desired member.
    pub(super) fn is_desired(&self, ordinal: Option<u32>) -> bool {
        ordinal.zip(self.replicas).is_some_and(|(ordinal, replicas)| ordinal < replicas)
    }

    fn voters(&self) -> impl Iterator<Item = &MemberView> {
        self.members.iter().filter(|member| member.voter)
    }

    /// Promotes a desired learner that can become a voter.
    fn promotion(&self, waiting: &mut Vec<String>) -> Option<Step> {
        let learners = self
            .members
            .iter()
            .filter(|member| !member.voter && !member.pinned && self.is_desired(member.ordinal));
        for learner in learners {
            match self.promote(learner) {
                Ok(step) => return Some(step),
                Err(why) => waiting.push(format!(
                    "{} ({}) cannot become a voter yet: {why}",
                    learner.name, learner.id
                )),
            }
        }
        None
    }

    /// The step that promotes a learner, or why it is not safe.
    pub(super) fn promote(&self, learner: &MemberView) -> Result<Step, String> {
        if !learner.answers {
            return Err("it does not answer".into());
        }
        if !learner.caught_up {
            return Err("it has not caught up with the log".into());
        }
        let same: Vec<_> = self.voters().filter(|voter| voter.name == learner.name).collect();
        if let Some(other) = same.iter().find(|voter| voter.live) {
            return Err(format!(
                "another node of that name, {}, is a voter and answers; stop one of the two",
                other.id
            ));
        }
        let instead_of: BTreeSet<_> = same.iter().map(|voter| voter.id).collect();
        let after = self.voters().filter(|voter| !instead_of.contains(&voter.id)).chain([learner]);
        check_majority(after)?;
        Ok(Step::Promote { learner: learner.id, instead_of })
    }

    /// Removes an obsolete learner: there is a voter with its name, or a newer learner that
    /// answers.
    fn cleanup(&self) -> Option<Step> {
        let stale = |learner: &&MemberView| {
            let superseded = |other: &MemberView| {
                other.name == learner.name && other.id != learner.id && other.live
            };
            !learner.voter && !learner.live && self.members.iter().any(superseded)
        };
        self.members.iter().find(stale).map(|learner| Step::RemoveLearner(learner.id))
    }

    /// Removes the undesired member with the highest ordinal.
    fn removal(&self, waiting: &mut Vec<String>) -> Option<Step> {
        let replicas = self.replicas?;
        let beyond = |member: &&MemberView| {
            !member.pinned && member.ordinal.is_some_and(|ordinal| ordinal >= replicas)
        };
        let last =
            self.members.iter().filter(beyond).max_by_key(|member| (member.ordinal, member.id))?;
        match self.remove(last) {
            Ok(step) => Some(step),
            Err(why) => {
                waiting.push(format!(
                    "{} cannot be removed yet (desired nodes: {replicas}): {why}",
                    last.name
                ));
                None
            }
        }
    }

    /// The step that removes a member, or why it is not safe.
    pub(super) fn remove(&self, member: &MemberView) -> Result<Step, String> {
        if !member.voter {
            return Ok(Step::RemoveLearner(member.id));
        }
        let rest = || self.voters().filter(|voter| voter.id != member.id);
        if rest().next().is_none() {
            return Err("it is the last voter".into());
        }
        check_majority(rest())?;
        if !member.own {
            return Ok(Step::RemoveVoter(member.id));
        }
        let able = rest().filter(|voter| voter.answers && voter.caught_up);
        let next = able
            .max_by_key(|voter| (self.is_desired(voter.ordinal), std::cmp::Reverse(voter.ordinal)));
        let next = next.ok_or("it is the leader, and no other voter has caught up")?;
        Ok(Step::TransferLeadership { to: next.id })
    }
}

/// Checks that a majority of these voters answers and has caught up.
fn check_majority<'a>(voters: impl Iterator<Item = &'a MemberView>) -> Result<(), String> {
    let voters: Vec<_> = voters.collect();
    let lacking: Vec<_> =
        voters.iter().filter(|voter| !(voter.answers && voter.caught_up)).collect();
    let able = voters.len() - lacking.len();
    if able > voters.len() / 2 {
        return Ok(());
    }
    let why = |voter: &&&MemberView| {
        format!(
            "{} {}",
            voter.name,
            if voter.answers { "has not caught up" } else { "does not answer" }
        )
    };
    let lacking: Vec<_> = lacking.iter().map(why).collect();
    Err(format!(
        "there would be no majority: only {able} of {} voters would be available ({})",
        voters.len(),
        lacking.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `v2` is a live voter with ordinal 2; a `-` behind it is gone, a `~` only just, a `<` lags;
    /// `l` is a learner, `k` one that an operator added; `V` leads. The id is ten times the
    /// ordinal, and one more with each prime.
    fn view(replicas: u32, members: &str) -> ClusterView {
        let one = |word: &str| {
            let kind = word.as_bytes()[0];
            let ordinal: u32 = word[1..2].parse().unwrap();
            let primes = word.matches('\'').count() as u64;
            MemberView {
                id: NodeId(u64::from(ordinal) * 10 + primes),
                name: format!("balsa-{ordinal}"),
                ordinal: Some(ordinal),
                voter: matches!(kind, b'v' | b'V'),
                pinned: kind == b'k',
                live: !word.contains('-'),
                answers: !word.contains(['-', '~']),
                caught_up: !word.contains('<') && !word.contains('-'),
                own: kind == b'V',
            }
        };
        ClusterView { members: members.split(' ').map(one).collect(), replicas: Some(replicas) }
    }

    fn step(replicas: u32, members: &str) -> Option<Step> {
        view(replicas, members).next().0
    }

    fn promote(learner: u64, instead_of: &[u64]) -> Option<Step> {
        Some(Step::Promote {
            learner: NodeId(learner),
            instead_of: instead_of.iter().copied().map(NodeId).collect(),
        })
    }

    fn waits(replicas: u32, members: &str) -> String {
        let (step, waiting) = view(replicas, members).next();
        assert_eq!(step, None);
        waiting.join("\n")
    }

    #[test]
    fn in_the_desired_state_nothing_changes() {
        assert_eq!(view(3, "V0 v1 v2").next(), (None, Vec::new()));
        assert_eq!(
            view(3, "V0 v1 v2-").next(),
            (None, Vec::new()),
            "a stopped pod is no reason to remove a member"
        );
    }

    #[test]
    fn a_lost_volume_is_replaced_by_the_new_node_of_its_name() {
        assert_eq!(step(3, "V0 v1 v2- l2'"), promote(21, &[20]));
        assert_eq!(step(3, "v0- V1 v2 l0'"), promote(1, &[0]));
    }

    #[test]
    fn a_learner_waits_until_it_has_caught_up_and_for_ever_beside_a_live_namesake() {
        assert!(waits(3, "V0 v1 v2- l2'<").contains("has not caught up with the log"));
        assert!(
            waits(3, "V0 v1 v2~ l2'").contains("is a voter and answers"),
            "it was heard from a moment ago"
        );
        let two = waits(3, "V0 v1 v2 l2'");
        assert!(
            two.contains(
                "another node of that name, 0000000000000014, is a voter and answers; stop one"
            ),
            "{two}"
        );
    }

    #[test]
    fn new_ordinals_are_promoted_one_by_one() {
        assert_eq!(step(5, "V0 v1 v2 l3 l4"), promote(30, &[]));
        assert_eq!(step(5, "V0 v1 v2 v3 l4"), promote(40, &[]));
        assert_eq!(step(3, "V0 v1 v2 k3"), None, "an operator's learner stays one");
    }

    #[test]
    fn another_voter_must_not_cost_the_majority() {
        // Three of four would be needed.
        assert_eq!(step(5, "V0 v1 v2- l3"), promote(30, &[]));
        assert!(waits(5, "V0 v1< v2- l3").contains("only 2 of 4 voters would be available"));
    }

    #[test]
    fn a_learner_that_was_lost_again_makes_room_for_its_successor() {
        assert_eq!(step(3, "V0 v1 v2- l2'- l2''<"), Some(Step::RemoveLearner(NodeId(21))));
        assert_eq!(
            step(3, "V0 v1 v2 l2'-"),
            Some(Step::RemoveLearner(NodeId(21))),
            "its voter answers"
        );
        assert_eq!(step(3, "V0 v1 v2- l2'-"), None, "it may come back");
    }

    #[test]
    fn the_highest_ordinal_is_removed_first_and_a_leader_transfers_leadership_before() {
        assert_eq!(step(3, "V0 v1 v2 v3 v4"), Some(Step::RemoveVoter(NodeId(40))));
        assert_eq!(step(3, "V0 v1 v2 v3"), Some(Step::RemoveVoter(NodeId(30))));
        assert_eq!(step(3, "v0 v1 v2 v3 V4"), Some(Step::TransferLeadership { to: NodeId(0) }));
        assert_eq!(step(1, "v0< v1 V2"), None, "no remaining voter could lead");
        assert_eq!(step(3, "V0 v1 v2 l3"), Some(Step::RemoveLearner(NodeId(30))));
        assert_eq!(step(3, "V0 v1 v2 k3"), None, "an operator's");
    }

    #[test]
    fn what_would_cost_the_majority_is_not_removed() {
        let why = waits(3, "V0 v1- v2- v3 v4");
        assert!(
            why.starts_with(
                "balsa-4 cannot be removed yet (desired nodes: 3): there would be no majority: \
                 only 2 of 4 voters would be available (balsa-1 does not answer, balsa-2"
            ),
            "{why}"
        );
        assert_eq!(step(3, "V0 v1 v2- v3 v4"), Some(Step::RemoveVoter(NodeId(40))));
        assert_eq!(step(3, "V0 v1~ v2~ v3 v4"), None, "only members that answer now count");
        let view = view(1, "V0");
        assert!(view.remove(&view.members[0]).unwrap_err().contains("the last voter"));
    }

    #[test]
    fn without_a_desired_number_no_member_changes() {
        let silent = |members| ClusterView { replicas: None, ..view(1, members) };
        assert_eq!(silent("V0 v1 v2").next(), (None, Vec::new()));
        assert_eq!(silent("V0 v1 v2- l2'").next().0, None);
    }
}
