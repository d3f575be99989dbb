//! Decides whether this node stands, and whether it hands over, to whom and why. Has no I/O.

use std::time::Duration;

use balsa_protocol::ids::NodeId;

/// With a second each for the next entry and the next status, the cluster serves again after about
/// five seconds. A slow entry, such as a migration, takes about as long on every node.
pub(super) const BEHIND_MAX: Duration = Duration::from_secs(3);
/// With a second for the next entry and two for an election, that stays below ten seconds.
const UNCOMMITTED_MAX: Duration = Duration::from_secs(5);
/// Both grow by so many of the successor's syncs: equally slow nodes overtake each other in turns.
const GRACE_SYNCS: u32 = 10;
/// A disk is better if it syncs so many times faster. Syncs of one disk vary by less.
const FASTER: u32 = 4;

/// Why a leader hands over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    Fenced,
    Stopping,
    DiskHangs,
    Behind,
    DiskSlow,
    EntriesLost,
    LateAnswers,
    Unreachable,
    Clock,
    OlderMember,
    Removed,
    Operator,
}

impl Reason {
    /// With their labels and texts. Of several that have a successor, the first one counts.
    pub(super) const ALL: [(Self, &str, &str); 12] = [
        (Self::Fenced, "fenced", "its state differs from the majority's"),
        (Self::Stopping, "stopping", "it stops"),
        (Self::DiskHangs, "disk_hangs", "its disk does not answer"),
        (Self::Behind, "behind", "it syncs or applies the log later than a follower"),
        (Self::DiskSlow, "disk_slow", "commits keep waiting for its slow disk"),
        (Self::EntriesLost, "entries_lost", "only its heartbeats reach a majority"),
        (Self::LateAnswers, "late_answers", "a majority answers too late"),
        (Self::Unreachable, "unreachable", "a majority of the voters cannot connect to it"),
        (Self::Clock, "clock", "its clock is off the majority's"),
        (Self::OlderMember, "older_member", "a member is too old for its entries"),
        (Self::Removed, "removed", "it is to be removed"),
        (Self::Operator, "operator", "an operator has asked for it"),
    ];
}

/// What this node knows.
#[derive(Debug, Default)]
pub(super) struct Seen {
    pub(super) leads: bool,
    /// The leader has not changed lately. Reports from before an election may be about a restart.
    pub(super) is_settled: bool,
    pub(super) is_stopping: bool,
    pub(super) is_fenced: bool,
    pub(super) is_retired: bool,
    pub(super) has_lost_entries: bool,
    pub(super) has_wrong_clock: bool,
    pub(super) has_older_member: bool,
    /// It has led, and has just restarted. It would always stand before the others, who wait for
    /// its lease, and so a leader that keeps crashing would keep winning.
    pub(super) yields: bool,
    /// There has been no leader for many elections.
    pub(super) misses_leader: bool,
    pub(super) stall: Stall,
    /// Their number, with this node if it is one.
    pub(super) voters: usize,
    pub(super) others: Vec<Voter>,
}

/// How this node holds the cluster back.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Stall {
    /// The last index that is synced and applied here, and how long another voter has been further
    /// although this node could have followed.
    pub(super) progress: u64,
    pub(super) behind: Duration,
    /// Its disk does not answer, and another one does.
    pub(super) hangs: bool,
    /// Commits keep waiting for its syncs alone, which take so long.
    pub(super) drags: Option<Duration>,
    /// How long entries have waited in vain for a commit, beyond the time to send them.
    pub(super) uncommitted: Duration,
    /// A majority answers, but always later than the lease.
    pub(super) is_late: bool,
}

/// Another voter. All from `is_current` on comes from its status, if it has a recent one.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Voter {
    pub(super) id: NodeId,
    pub(super) matched: Option<u64>,
    /// It was asked to lead, and has not taken over.
    pub(super) was_asked: bool,
    /// It has answered the latest call.
    pub(super) is_current: bool,
    /// It says so, or its clock is wrong.
    pub(super) cannot_lead: bool,
    /// It is healthy, and needs no snapshot.
    pub(super) takes_entries: bool,
    /// It reaches a majority, but not this node.
    pub(super) excludes: bool,
    pub(super) applied: u64,
    pub(super) sync: Duration,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Decision {
    pub(super) stands: bool,
    pub(super) hands_over: Option<(NodeId, Reason)>,
}

pub(super) fn decide(seen: &Seen) -> Decision {
    let is_barred =
        seen.is_fenced || seen.is_retired || seen.has_lost_entries || seen.has_older_member;
    let leaves = (seen.is_stopping || seen.yields) && seen.voters > 1;
    // A node with a wrong clock may be the only one with all committed entries.
    let stands = !is_barred && !leaves && (!seen.has_wrong_clock || seen.misses_leader);
    let mut reasons = Reason::ALL.into_iter().filter(|_| seen.leads);
    let hands_over = reasons.find_map(|(why, ..)| {
        let to = successor(&seen.others, why, |to| seen.holds(why, to))?;
        Some((to, why))
    });
    if let Some((to, why)) = hands_over {
        let is_new = |it: &Voter| it.id == to && !it.was_asked && !it.cannot_lead;
        assert!(seen.others.iter().any(is_new), "a hand-over must end: {seen:?}");
        assert!(!stands || why != Reason::Fenced, "it would be elected again: {seen:?}");
    }
    Decision { stands, hands_over }
}

/// Of the voters that can lead and would do better, the one with the longest log.
pub(super) fn successor(
    others: &[Voter],
    why: Reason,
    is_better: impl Fn(&Voter) -> bool,
) -> Option<NodeId> {
    // With late answers, calls for a status fail as well.
    let heard = others.iter().filter(|it| it.is_current || why == Reason::LateAnswers);
    let able = heard.filter(|it| !it.was_asked && !it.cannot_lead && is_better(it));
    able.max_by_key(|it| it.matched).map(|it| it.id)
}

impl Seen {
    /// Whether `why` is a reason to hand over to this voter.
    fn holds(&self, why: Reason, to: &Voter) -> bool {
        let (stall, grace) = (&self.stall, GRACE_SYNCS * to.sync);
        let majority =
            |are: fn(&&Voter) -> bool| self.others.iter().filter(are).count() > self.voters / 2;
        match why {
            Reason::Fenced => self.is_fenced,
            Reason::Stopping => self.is_stopping,
            Reason::DiskHangs => stall.hangs,
            Reason::Behind => stall.behind >= BEHIND_MAX + grace && to.applied > stall.progress,
            Reason::DiskSlow => stall.drags.is_some_and(|own| FASTER * to.sync <= own),
            Reason::EntriesLost => {
                stall.uncommitted >= UNCOMMITTED_MAX + grace && majority(|it| it.takes_entries)
            }
            // It would hear too late that the first one has taken over.
            Reason::LateAnswers => stall.is_late && !self.others.iter().any(|it| it.was_asked),
            // They still get its heartbeats, so they would elect no other, and yet could not serve.
            Reason::Unreachable => self.is_settled && majority(|it| it.excludes),
            Reason::Clock => self.has_wrong_clock,
            Reason::OlderMember => self.has_older_member,
            // These come with a change of the members, which names the successor.
            Reason::Removed | Reason::Operator => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Reason::*;
    use super::*;

    type Fact = fn(&mut Seen);
    type Row = (&'static [Fact], bool, Option<(u64, Reason)>);

    const SECOND: Duration = Duration::from_secs(1);
    const FOLLOWS: Fact = |it| it.leads = false;
    const NEW: Fact = |it| it.is_settled = false;
    const SOLE: Fact = |it| (it.voters, it.others) = (1, Vec::new());
    const STOPS: Fact = |it| it.is_stopping = true;
    const FENCED: Fact = |it| it.is_fenced = true;
    const RETIRED: Fact = |it| it.is_retired = true;
    const LOST: Fact = |it| it.has_lost_entries = true;
    const CLOCK: Fact = |it| it.has_wrong_clock = true;
    const YIELDS: Fact = |it| it.yields = true;
    const NEEDED: Fact = |it| it.misses_leader = true;
    const HANGS: Fact = |it| it.stall.hangs = true;
    const BEHIND: Fact = |it| (it.stall.behind, it.others[0].applied) = (3 * SECOND, 1);
    const FOR_LONG: Fact = |it| it.stall.behind = 8 * SECOND;
    const DRAGS: Fact = |it| it.stall.drags = Some(SECOND);
    const UNCOMMITTED: Fact = |it| it.stall.uncommitted = 5 * SECOND;
    const LATE: Fact = |it| it.stall.is_late = true;
    const ALL_EXCLUDE: Fact = |it| it.others.iter_mut().for_each(|it| it.excludes = true);
    const ALL_SILENT: Fact = |it| it.others.iter_mut().for_each(|it| it.is_current = false);
    const ALL_SLOW: Fact = |it| it.others.iter_mut().for_each(|it| it.sync = SECOND / 2);
    const BEST_SLOW: Fact = |it| it.others[1].sync = SECOND / 2;
    const BEST_ASKED: Fact = |it| it.others[1].was_asked = true;
    const BEST_UNABLE: Fact = |it| it.others[1].cannot_lead = true;
    const ONE_EXCLUDES: Fact = |it| it.others[0].excludes = true;
    const ONE_NEEDS_SNAPSHOT: Fact = |it| it.others[0].takes_entries = false;

    /// Of a leader whose followers are 2 and, with a longer log, 3.
    const TABLE: &[Row] = &[
        (&[], true, None),
        (&[STOPS, FENCED, HANGS, CLOCK], false, Some((3, Fenced))),
        (&[STOPS, BEHIND, ALL_SLOW], false, Some((3, Stopping))),
        (&[STOPS, BEST_ASKED], false, Some((2, Stopping))),
        (&[STOPS, ALL_SILENT], false, None),
        (&[STOPS, YIELDS, HANGS, SOLE], true, None),
        (&[HANGS, BEHIND, ALL_SLOW], true, Some((3, DiskHangs))),
        (&[BEHIND, DRAGS, CLOCK], false, Some((2, Behind))),
        (&[BEHIND, DRAGS, UNCOMMITTED, ALL_SLOW], true, None),
        (&[BEHIND, FOR_LONG, ALL_SLOW], true, Some((2, Behind))),
        (&[BEHIND, CLOCK, ALL_SLOW], false, Some((3, Clock))),
        (&[DRAGS, UNCOMMITTED, BEST_SLOW], true, Some((2, DiskSlow))),
        (&[UNCOMMITTED, LATE], true, Some((3, EntriesLost))),
        (&[UNCOMMITTED, ONE_NEEDS_SNAPSHOT, ONE_EXCLUDES], true, None),
        (&[LATE, HANGS, ALL_SILENT], true, Some((3, LateAnswers))),
        (&[LATE, BEST_UNABLE], true, Some((2, LateAnswers))),
        (&[LATE, BEST_ASKED], true, None),
        (&[ALL_EXCLUDE, CLOCK], false, Some((3, Unreachable))),
        (&[ALL_EXCLUDE, NEW], true, None),
        (&[FOLLOWS, HANGS, CLOCK], false, None),
        (&[FOLLOWS, NEEDED, CLOCK], true, None),
        (&[FOLLOWS, NEEDED, LOST], false, None),
        (&[FOLLOWS, NEEDED, RETIRED], false, None),
        (&[FOLLOWS, NEEDED, YIELDS], false, None),
    ];

    #[test]
    fn the_first_reason_with_a_better_successor_counts() {
        for (row, (facts, stands, hands_over)) in TABLE.iter().enumerate() {
            let healthy = Voter { is_current: true, takes_entries: true, ..Voter::default() };
            let others =
                [2, 3].map(|id| Voter { id: NodeId(id), matched: Some(id), ..healthy }).into();
            let mut seen =
                Seen { leads: true, is_settled: true, voters: 3, others, ..Seen::default() };
            facts.iter().for_each(|fact| fact(&mut seen));
            let hands_over = hands_over.map(|(to, why)| (NodeId(to), why));
            assert_eq!(decide(&seen), Decision { stands: *stands, hands_over }, "row {row}");
        }
    }

    #[test]
    fn each_reason_is_the_index_of_its_label() {
        assert!(Reason::ALL.iter().enumerate().all(|(at, (why, ..))| at == *why as usize));
    }
}
