//! What to do about voters that are down, have lost their data, or are missing.
//!
//! A node cannot tell a lost disk from one that is not mounted, or a dead peer from a partition. So
//! the harmless remedy comes first, and a command that gives up data only with its condition.

use std::time::Duration;

use balsa_protocol::admin::NodeStatus;
use balsa_protocol::ids::NodeId;

use crate::admin::Report;
use crate::service::Audience;

/// How long the status says that a cluster is new.
const NEW_FOR: Duration = Duration::from_secs(24 * 3600);

/// The names of the voters, by what this node knows of them.
#[derive(Debug, Default)]
struct Voters<'a> {
    available: Vec<&'a str>,
    fenced: Vec<&'a str>,
    /// They wait on restored volumes.
    restored: Vec<&'a str>,
    silent: Vec<&'a str>,
    /// A new node answers under their name.
    emptied: Vec<&'a str>,
}

impl Report {
    /// Warnings about lost nodes, each with its remedy.
    pub(super) fn losses(&self, nodes: &[NodeStatus], audience: Audience) -> Vec<String> {
        if self.cluster.voters().is_empty() {
            return self.no_member(audience).into_iter().collect();
        }
        // The operator has to choose a cluster first, as that warning says.
        if self.other_clusters.warning().is_some() {
            return Vec::new();
        }
        let is_led = self.quorum.expect_led().is_ok();
        let mut warnings = self.voters(nodes).advice(is_led);
        warnings.extend(self.missing(nodes).filter(|_| is_led));
        warnings
    }

    /// Says that the cluster is new. Nodes that have all lost their disks cannot know more.
    pub(super) fn new_cluster(&self, nodes: &[NodeStatus]) -> Option<String> {
        let age = self.lifecycle.bootstrapped()?.elapsed();
        // While nodes are lost, this would read as advice about them.
        (age < NEW_FOR && nodes.iter().all(|node| node.reachable)).then(|| {
            format!(
                "this cluster began with empty data directories {} min ago. If you expected \
                 earlier data, check the volumes; if they are lost, use `balsa restore FILE` \
                 (docs/operating/recovery.md, Restoring a backup)",
                age.as_secs() / 60
            )
        })
    }

    fn no_member(&self, audience: Audience) -> Option<String> {
        let (name, why) = (self.cluster.own_name(), self.lifecycle.outside()?);
        // The whole reason may say where the archive is.
        let why = self.lifecycle.joining().filter(|_| audience == Audience::Anyone).unwrap_or(why);
        let advice = if self.lifecycle.joining().is_some() || self.lifecycle.has_restored_peers() {
            ""
        } else {
            ". Start all nodes. If this is not a new cluster, check the volumes first; only if all \
             are lost, use `balsa restore FILE` (docs/operating/recovery.md, Restoring a backup)"
        };
        Some(format!("{name} has no data, and is not a member yet: {why}{advice}"))
    }

    fn voters<'a>(&self, nodes: &'a [NodeStatus]) -> Voters<'a> {
        let (membership, mut voters) = (self.cluster.membership(), Voters::default());
        for node in nodes.iter().filter(|node| membership.voter_ids().any(|id| id.0 == node.id)) {
            let group = match node.reachable {
                _ if self.peers.is_emptied(NodeId(node.id)) => &mut voters.emptied,
                true if !node.restored.is_empty() => &mut voters.restored,
                true if node.fenced.is_empty() => &mut voters.available,
                true => &mut voters.fenced,
                false => &mut voters.silent,
            };
            group.push(&node.name);
        }
        voters
    }

    /// Desired nodes that are no members and have not asked to join, as after a restore.
    fn missing(&self, nodes: &[NodeStatus]) -> Option<String> {
        let replicas = self.agreement.desired_replicas()? as usize;
        let asking = nodes.iter().flat_map(|node| &node.candidates).map(|one| &*one.name);
        let known: Vec<_> = nodes.iter().map(|node| &*node.name).chain(asking).collect();
        let desired = self.volume.config().cluster.names.iter().take(replicas).map(String::as_str);
        let missing: Vec<_> = desired.filter(|name| !known.contains(name)).collect();
        let (first, names) = (missing.first()?, missing.join(", "));
        Some(format!(
            "the cluster lacks {} of its {replicas} desired nodes: start {names} (`balsa serve \
             --name {first}`), but delete no old data, which may be the only copy of some \
             commands. After a recovery, a node on a restored volume joins by itself, and keeps \
             its data in `replaced-ID`. Move any other old data directory aside before you start \
             its node",
            missing.len()
        ))
    }
}

impl Voters<'_> {
    /// `is_led`: a majority has confirmed a leader lately.
    fn advice(&self, is_led: bool) -> Vec<String> {
        let Self { available, fenced, restored, silent, emptied } = self;
        let all = available.len() + fenced.len() + restored.len() + silent.len() + emptied.len();
        let has_majority = available.len() > all / 2;
        let count = format!("available voters: {} of {all}", available.len());
        let lost = |name| match has_majority {
            true => format!(
                "{name} runs as a new node, as after a lost or restored volume; it copies the \
                 state and replaces its old id by itself, as `balsa member list` shows"
            ),
            false => format!(
                "{name} has lost its data, and runs as a new node; that node can join only while \
                 there is a majority"
            ),
        };
        let mut advice: Vec<_> = emptied.iter().map(lost).collect();
        if has_majority && let Some(first) = silent.first() {
            advice.push(format!(
                "{count}. Start {} (`balsa serve --name {first}`), or repair the network. If a \
                 disk is lost, start its node with an empty one \
                 (docs/operating/recovery.md, A lost node)",
                silent.join(", ")
            ));
        } else if !has_majority && !is_led {
            advice.push(format!("{count}, which is no majority{}", self.harmless_remedy()));
            // A waiting node names `balsa recover --all`, which also considers that node's log.
            if restored.is_empty() {
                advice.extend(self.last_resort(all));
            }
        }
        advice
    }

    fn harmless_remedy(&self) -> String {
        let mut remedy = String::new();
        if !self.silent.is_empty() {
            remedy += &format!(". Start {}, or repair the network", self.silent.join(", "));
        }
        if !self.emptied.is_empty() {
            let names = self.emptied.join(", ");
            remedy += &format!(". Check whether the right volume is mounted on {names}");
        }
        remedy
    }

    fn last_resort(&self, all: usize) -> Option<String> {
        let survivor = match self.available[..] {
            [] => return None,
            // Of more than three voters, another one with a longer log may be left.
            [name] if all <= 3 => format!("stop {name} and run `balsa recover --name {name}`"),
            _ => "stop all nodes and run `balsa recover` on the one with the newest log".into(),
        };
        Some(format!(
            "only if the data of {} of the {all} voters is lost for good: save what is left with \
             `balsa backup --stale FILE`, then {survivor}. This can lose acknowledged commands \
             (docs/operating/recovery.md, A permanently lost majority)",
            all.div_ceil(2)
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advice(available: &[&str], silent: &[&str], is_led: bool) -> String {
        let (available, silent) = (available.to_vec(), silent.to_vec());
        Voters { available, silent, ..Voters::default() }.advice(is_led).join("\n")
    }

    #[test]
    fn recover_is_named_only_without_a_majority_and_without_a_leader() {
        assert_eq!(advice(&["a", "b", "c"], &[], false), "", "an election");
        assert_eq!(advice(&["a"], &["b", "c"], true), "", "others reach a majority");
        assert!(!advice(&["a", "b"], &["c"], false).contains("balsa recover"));
        assert!(!advice(&[], &["a"], false).contains("balsa recover"), "a learner's view");
        assert!(advice(&["a"], &["b"], false).contains("1 of the 2 voters is lost for good"));
        let of_five = advice(&["a"], &["b", "c", "d", "e"], false);
        assert!(of_five.contains("3 of the 5") && of_five.contains("newest log"), "{of_five}");
    }

    #[test]
    fn a_node_that_a_majority_is_replacing_is_not_reported_as_a_loss_of_data() {
        let voters = Voters { available: vec!["a", "b"], emptied: vec!["c"], ..Voters::default() };
        let advice = voters.advice(true).concat();
        assert!(advice.starts_with("c runs as a new node") && !advice.contains("lost its data"));
    }

    #[test]
    fn a_node_on_a_restored_volume_is_no_available_voter() {
        let voters = Voters { available: vec!["a"], restored: vec!["b", "c"], ..Voters::default() };
        assert_eq!(voters.advice(false), ["available voters: 1 of 3, which is no majority"]);
    }
}
