//! Which member a recovery continues from, and whether it may start. No I/O happens here.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use balsa_consensus::raft::types::Member;
use balsa_protocol::admin::{ClusterMember, MemberLog, RecoverResponse};
use balsa_protocol::peer::ShowLogResponse;
use bytes::Bytes;
use prost::Message;
use ring::digest::{SHA256, digest};

/// A node of `balsa.toml`, and its answer.
pub(super) struct Asked {
    /// Its name and addresses in the file.
    pub(super) place: Member,
    /// Whether `replicas` includes it. Usually, no node runs at the other addresses.
    pub(super) is_expected: bool,
    pub(super) answer: Answer,
}

/// The result of asking a node for its log.
pub(super) enum Answer {
    Shown(Box<Shown>),
    /// The node does not answer, for this reason.
    Absent(String),
    /// A node runs there, but takes no orders, for this reason.
    Unusable(&'static str),
}

/// What a node has said about itself: see [`ShowLogResponse`].
pub(super) struct Shown {
    pub(super) log: MemberLog,
    pub(super) members: Vec<ClusterMember>,
    pub(super) chosen_before: String,
}

impl From<ShowLogResponse> for Shown {
    fn from(ShowLogResponse { log, members, chosen_before, .. }: ShowLogResponse) -> Self {
        Self { log: log.unwrap_or_default(), members, chosen_before }
    }
}

impl Shown {
    /// The term and the index of its last entry. As in an election, the greater pair is newer.
    pub(super) fn end(&self) -> (u64, u64) {
        (self.log.term, self.log.index)
    }

    /// Whether it takes part in elections as usual.
    fn can_vote(&self) -> bool {
        let waits = !(self.log.restored.is_empty() && self.chosen_before.is_empty());
        self.log.damaged.is_empty() && self.log.lost.is_empty() && !self.log.empty && !waits
    }

    /// A hash of all facts about this node on which a plan depends.
    pub(super) fn condition(&self) -> Bytes {
        let facts = MemberLog {
            name: self.log.name.clone(),
            id: self.log.id,
            cluster_id: self.log.cluster_id.clone(),
            damaged: self.log.damaged.clone(),
            lost: self.log.lost.clone(),
            term: self.log.term,
            index: self.log.index,
            ..MemberLog::default()
        };
        hash(&[&facts.encode_length_delimited_to_vec(), self.chosen_before.as_bytes()].concat())
    }
}

fn hash(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(digest(&SHA256, bytes).as_ref())
}

/// The members as they were found, from which everything else follows.
pub(super) struct Plan {
    /// Ascending by name.
    asked: Vec<Asked>,
}

impl Plan {
    pub(super) fn new(mut asked: Vec<Asked>) -> Self {
        asked.sort_by(|one, other| one.place.name.cmp(&other.place.name));
        for Asked { place, answer, .. } in &mut asked {
            // Orders go to the address at which the node has answered.
            if let Answer::Shown(shown) = answer {
                shown.log.peer_addr.clone_from(&place.peer_addr);
            }
        }
        Self { asked }
    }

    /// The plan for an operator.
    pub(super) fn response(&self) -> RecoverResponse {
        let conditions: Vec<_> = self.present().map(Shown::condition).collect();
        RecoverResponse {
            members: self.members(),
            chosen: self.chosen().map(|chosen| chosen.log.name.clone()).unwrap_or_default(),
            refused: self.check().err().unwrap_or_default(),
            plan: hash(&conditions.concat()),
            started: false,
        }
    }

    /// The chosen member, and the members that must give way. The plan must not be refused.
    pub(super) fn participants(&self) -> (&Shown, Vec<&Shown>) {
        let chosen = self.chosen().expect("a plan without a chosen member is refused");
        let others = self.in_a_cluster().filter(|other| other.log.name != chosen.log.name);
        (chosen, others.collect())
    }

    fn present(&self) -> impl Iterator<Item = &Shown> {
        self.asked.iter().filter_map(|asked| match &asked.answer {
            Answer::Shown(shown) => Some(&**shown),
            _ => None,
        })
    }

    fn in_a_cluster(&self) -> impl Iterator<Item = &Shown> {
        self.present().filter(|shown| !shown.log.cluster_id.is_empty())
    }

    /// The undamaged member with the newest log. Of equal ones, the first by name.
    fn chosen(&self) -> Option<&Shown> {
        let usable = self.in_a_cluster().filter(|it| !it.log.empty && it.log.damaged.is_empty());
        usable.min_by_key(|shown| Reverse(shown.end()))
    }

    /// The nodes that answer, and those that the file or the chosen log expects.
    fn members(&self) -> Vec<MemberLog> {
        let mut members = BTreeMap::new();
        for logged in self.chosen().iter().flat_map(|chosen| &chosen.members) {
            let member = MemberLog {
                name: logged.name.clone(),
                id: logged.id,
                peer_addr: logged.peer_addr.clone(),
                absent: "it is a member, but balsa.toml has no address for it".into(),
                ..MemberLog::default()
            };
            members.insert(&logged.name, member);
        }

        for Asked { place, is_expected, answer } in &self.asked {
            let logged_id = members.get(&place.name).map(|logged| logged.id);
            let absent = |why: &str| MemberLog {
                name: place.name.clone(),
                id: logged_id.unwrap_or(0),
                peer_addr: place.peer_addr.clone(),
                absent: if why.is_empty() { "no answer" } else { why }.into(),
                ..MemberLog::default()
            };
            let member = match answer {
                Answer::Shown(shown) => shown.log.clone(),
                Answer::Absent(_) if !is_expected && logged_id.is_none() => continue,
                Answer::Absent(why) => absent(why),
                Answer::Unusable(why) => absent(why),
            };
            members.insert(&place.name, member);
        }
        members.into_values().collect()
    }

    /// Says why the recovery must not start, if there is a reason.
    fn check(&self) -> Result<(), String> {
        if let Some(led) = self.present().find(|shown| shown.log.has_leader) {
            return Err(format!(
                "{} has a leader that a majority follows, so its cluster needs no recovery. Nodes \
                 on restored or empty volumes join that cluster by themselves",
                led.log.name
            ));
        }
        self.check_all_obey()?;
        self.check_one_cluster()?;
        self.check_no_recovery_runs()?;

        let chosen = self.chosen().ok_or(
            "no member that answers has usable data. Start the absent members, or restore a backup \
             (docs/operating/recovery.md, Restoring a backup)",
        )?;
        self.check_majority_is_lost(chosen)
    }

    /// A node that takes no orders could continue the old cluster, and may be doing so.
    fn check_all_obey(&self) -> Result<(), String> {
        for Asked { place, answer, .. } in &self.asked {
            if let Answer::Unusable(why) = answer {
                return Err(format!(
                    "{} runs at {}, but cannot take part: {why}. Correct that, or stop that node",
                    place.name, place.peer_addr
                ));
            }
        }
        Ok(())
    }

    fn check_one_cluster(&self) -> Result<(), String> {
        let mut logs = self.in_a_cluster().map(|shown| &shown.log);
        let Some(first) = logs.next() else { return Ok(()) };
        let Some(other) = logs.find(|other| other.cluster_id != first.cluster_id) else {
            return Ok(());
        };
        Err(format!(
            "{} has data of cluster {}, and {} of cluster {}. Stop the nodes of the cluster that \
             you do not want to continue",
            first.name, first.cluster_id, other.name, other.cluster_id
        ))
    }

    /// A chosen member does not answer while it recovers. A second choice would make two clusters.
    fn check_no_recovery_runs(&self) -> Result<(), String> {
        let mut earlier = self.present().map(|shown| &shown.chosen_before);
        let is_absent = |name: &str| self.present().all(|shown| shown.log.name != name);
        let Some(name) = earlier.find(|name| !name.is_empty() && is_absent(name)) else {
            return Ok(());
        };
        Err(format!(
            "an earlier run of this command has chosen {name}, which may be applying its log now. \
             Wait for it, or start it. If {name} is lost for good, restart the other nodes, and \
             run this command again. {name} must then never start on its volume, because it would \
             begin a second cluster"
        ))
    }

    /// Members that are just electing a leader lose nothing, unless they are recovered.
    fn check_majority_is_lost(&self, chosen: &Shown) -> Result<(), String> {
        let voters = chosen.members.iter().filter(|member| member.voter);
        let voters: Vec<_> = voters.map(|voter| voter.id).collect();
        let able = self.present().filter(|it| it.can_vote() && voters.contains(&it.log.id));
        let able: Vec<_> = able.map(|shown| shown.log.name.as_str()).collect();
        if able.len() <= voters.len() / 2 {
            return Ok(());
        }
        Err(format!(
            "a majority of the voters runs with intact data ({}), and should elect a leader by \
             itself. If it does not, see `balsa status` and docs/operating/recovery.md",
            able.join(", ")
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(ordinal: u64) -> Member {
        let name = format!("balsa-{ordinal}");
        Member { peer_addr: format!("{name}:6001"), name, ..Member::default() }
    }

    /// A restored copy of one of three voters.
    fn copy(ordinal: u64, term: u64, index: u64) -> Shown {
        let voter = |ordinal| ClusterMember {
            name: place(ordinal).name,
            id: 10 + ordinal,
            voter: true,
            ..ClusterMember::default()
        };
        let log = MemberLog {
            name: place(ordinal).name,
            id: 10 + ordinal,
            cluster_id: "c1".into(),
            term,
            index,
            restored: "it is a copy".into(),
            ..MemberLog::default()
        };
        Shown { log, members: (0..3).map(voter).collect(), chosen_before: String::new() }
    }

    fn with(mut shown: Shown, change: impl FnOnce(&mut Shown)) -> Answer {
        change(&mut shown);
        Answer::Shown(Box::new(shown))
    }

    fn restored(ordinal: u64, term: u64, index: u64) -> Answer {
        with(copy(ordinal, term, index), |_| ())
    }

    fn original(ordinal: u64, term: u64, index: u64) -> Answer {
        with(copy(ordinal, term, index), |it| it.log.restored.clear())
    }

    fn empty(ordinal: u64) -> Answer {
        with(copy(ordinal, 0, 0), |it| {
            it.log = MemberLog { name: place(ordinal).name, id: 99, empty: true, ..<_>::default() };
        })
    }

    fn absent() -> Answer {
        Answer::Absent("connection refused".into())
    }

    /// The answers are by ordinal, and `replicas` is 3.
    fn plan(answers: impl IntoIterator<Item = Answer>) -> Plan {
        let asked = (0..).zip(answers).map(|(ordinal, answer)| Asked {
            place: place(ordinal),
            is_expected: ordinal < 3,
            answer,
        });
        Plan::new(asked.collect())
    }

    #[track_caller]
    fn chosen(answers: [Answer; 3]) -> String {
        let response = plan(answers).response();
        assert_eq!(response.refused, "");
        response.chosen
    }

    #[track_caller]
    fn assert_refused(answers: [Answer; 3], words: &str) {
        let refused = plan(answers).response().refused;
        assert!(refused.contains(words), "{refused:?}");
    }

    #[test]
    fn the_highest_term_wins_and_then_the_highest_index_and_then_the_first_name() {
        assert_eq!(chosen([restored(0, 7, 95), restored(1, 8, 90), restored(2, 7, 99)]), "balsa-1");
        assert_eq!(chosen([restored(0, 8, 90), restored(1, 8, 91), original(2, 8, 92)]), "balsa-2");
        assert_eq!(chosen([restored(0, 8, 89), restored(1, 8, 90), restored(2, 8, 90)]), "balsa-1");
    }

    #[test]
    fn a_damaged_member_is_not_chosen_but_one_that_has_lost_entries_is() {
        let fenced = with(copy(0, 8, 99), |it| it.log.damaged = "it has fenced itself".into());
        let short = with(copy(1, 8, 90), |it| it.log.lost = "entries from 91 on".into());
        assert_eq!(chosen([fenced, short, restored(2, 8, 80)]), "balsa-1");
    }

    #[test]
    fn all_other_nodes_of_the_cluster_give_way() {
        let damaged = with(copy(0, 0, 0), |it| it.log.damaged = "a bad page".into());
        let short = with(copy(3, 8, 10), |it| it.log.lost = "entries from 11 on".into());
        let plan = plan([damaged, restored(1, 8, 90), original(2, 8, 80), short, empty(4)]);
        let (chosen, others) = plan.participants();
        assert_eq!(chosen.log.peer_addr, "balsa-1:6001");
        let others: Vec<_> = others.iter().map(|it| it.log.id).collect();
        assert_eq!(others, [10, 12, 13]);
    }

    #[test]
    fn members_of_the_file_and_of_the_log_are_listed_but_no_unused_addresses() {
        let newest = with(copy(0, 8, 90), |it| {
            let learner = |name: &str| ClusterMember { name: name.into(), ..<_>::default() };
            it.members.extend([learner("balsa-4"), learner("other")]);
        });
        let members = plan([newest, absent(), empty(2), absent(), absent()]).response().members;
        let listed: Vec<_> = members.iter().map(|it| (&*it.name, it.id, &*it.absent)).collect();
        let expected = [
            ("balsa-0", 10, ""),
            ("balsa-1", 11, "connection refused"),
            ("balsa-2", 99, ""),
            ("balsa-4", 0, "connection refused"),
            ("other", 0, "it is a member, but balsa.toml has no address for it"),
        ];
        assert_eq!(listed, expected);
    }

    #[test]
    fn a_cluster_that_has_a_leader_or_can_elect_one_is_not_recovered() {
        let led = with(copy(1, 8, 90), |it| it.log.has_leader = true);
        assert_refused([restored(0, 8, 80), led, absent()], "balsa-1 has a leader");
        let electing = [restored(0, 8, 80), original(1, 8, 90), original(2, 8, 90)];
        assert_refused(electing, "intact data (balsa-1, balsa-2)");
        assert_eq!(chosen([empty(0), original(1, 8, 90), absent()]), "balsa-1");
    }

    #[test]
    fn a_recovery_needs_usable_data_of_one_cluster_and_nodes_that_all_obey() {
        let damaged = with(copy(1, 0, 0), |it| it.log.damaged = "a bad page".into());
        assert_refused([empty(0), damaged, absent()], "no member that answers has usable data");
        let foreign = with(copy(2, 9, 99), |it| it.log.cluster_id = "c2".into());
        assert_refused([empty(0), restored(1, 8, 90), foreign], "and balsa-2 of cluster c2");
        let older = Answer::Unusable("it is old");
        assert_refused([restored(0, 8, 90), older, absent()], "cannot take part: it is old");
    }

    #[test]
    fn no_second_member_is_chosen_while_the_first_may_be_recovering() {
        let gave_way = || with(copy(0, 8, 80), |it| it.chosen_before = "balsa-1".into());
        assert_refused([gave_way(), absent(), absent()], "has chosen balsa-1");
        let has_failed = with(copy(1, 0, 0), |it| it.log.damaged = "a bad page".into());
        assert_eq!(chosen([gave_way(), has_failed, absent()]), "balsa-0");
    }

    #[test]
    fn a_plan_changes_with_the_members_data_but_not_with_their_advice() {
        let hash = |second: Answer| plan([restored(0, 8, 90), second]).response().plan;
        let first = hash(restored(1, 8, 80));
        assert_eq!(hash(with(copy(1, 8, 80), |it| it.log.restored = "other words".into())), first);
        for changed in [
            absent(),
            restored(1, 8, 81),
            restored(1, 9, 80),
            with(copy(1, 8, 80), |it| it.log.id = 5),
            with(copy(1, 8, 80), |it| it.log.damaged = "a bad page".into()),
            with(copy(1, 8, 80), |it| it.chosen_before = "balsa-0".into()),
        ] {
            assert_ne!(hash(changed), first);
        }
    }
}
