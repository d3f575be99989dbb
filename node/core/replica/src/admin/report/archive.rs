//! What this node knows of the archive. The other nodes copy it from the one whose turn it is, so
//! they still report it when that one is gone.

use balsa_archive::follow::{Gap, State};
use balsa_archive::{Sharing, precise};
use balsa_protocol::admin::{ArchiveStatus, NodeStatus};

use crate::admin::Report;
use crate::admin::archiving::unshared;
use crate::desired::Archive;

/// An archive that is so far behind gets a warning.
const STALE_MS: u64 = 60_000;
/// As in the alert.
const GAP_SHOWN_MS: u64 = 86_400_000;

impl Report {
    /// Takes the archive in this node's file, and what the others say of it, between two turns.
    /// `unseen` is why this node does not find there what they say.
    pub(crate) fn learn_of_archive(
        &self,
        archive: Option<&Archive>,
        home: u64,
        unseen: Option<String>,
    ) {
        let views: Vec<_> = self.peers.fresh(&self.cluster.others()).collect();
        let told = best(views.iter().map(|(_, view)| &view.status));
        let mut known = self.archive.lock();
        *known = archive.map(|archive| {
            let url = archive.place.to_string();
            let own = known.take().filter(|own| own.url == url).unwrap_or_default();
            let told = told.filter(|told| told.url == url).unwrap_or(&own);
            let is_newer = !told.archived_by.is_empty() || own.restorable_ms == 0;
            let gap = if told.gap_ms > own.gap_ms { told } else { &own };
            ArchiveStatus {
                url,
                encrypted: !archive.encrypt_to.is_empty(),
                archived_by: String::new(),
                gap_ms: gap.gap_ms,
                gap: gap.gap.clone(),
                home,
                error: unseen.unwrap_or_default(),
                ..if is_newer { told.clone() } else { own.clone() }
            }
        });
    }

    /// The index that another node has archived, if it does so now without errors, and if that may
    /// not be in this archive.
    pub(crate) fn archived_by_another(&self, archive: &Archive) -> Option<u64> {
        let views: Vec<_> = self.peers.fresh(&self.cluster.others()).collect();
        let told = best(views.iter().map(|(_, view)| &view.status))?;
        let works = !told.archived_by.is_empty() && told.error.is_empty();
        let may_differ = archive.place.path().is_some() || told.url != archive.place.to_string();
        Some(told.restorable_index).filter(|index| works && may_differ && *index > 0)
    }

    /// Whether all nodes see what the leader archives.
    pub(crate) fn sharing(&self) -> Sharing {
        let others = self.cluster.others();
        let views: Vec<_> = self.peers.fresh(&others).collect();
        let told: Vec<_> = views.iter().filter_map(|(_, it)| it.status.archive.as_ref()).collect();
        let own = self.archive.lock().clone().unwrap_or_default();

        if misses_files(&own) || told.iter().copied().any(misses_files) {
            Sharing::Split
        } else if !own.archived_by.is_empty() && own.error.is_empty() && told.len() == others.len()
        {
            Sharing::Whole
        } else {
            Sharing::Unknown
        }
    }

    /// The homes of the other members that answer.
    pub(crate) fn other_homes(&self) -> Vec<u64> {
        let views = self.peers.fresh(&self.cluster.others());
        views.filter_map(|(_, view)| Some(view.status.archive.as_ref()?.home)).collect()
    }

    /// Takes the state of this node's archiver. Until that knows what can be restored, the word of
    /// the last one holds.
    pub(crate) fn note_archived(&self, state: &State, is_known: bool) {
        let Some(own) = &mut *self.archive.lock() else { return };
        own.archived_by = self.cluster.own_name().to_owned();
        own.error = state.error.clone().unwrap_or_default();
        if is_known {
            (own.restorable_ms, own.restorable_index) =
                state.restorable.as_ref().map_or((0, 0), |it| (it.time_ms, it.index));
            own.backup_ms = state.backup_ms.unwrap_or(0);
        }
        let Some(Gap { from_ms, to_ms, why, is_open }) = &state.gap else { return };
        let end = if *is_open { "the next backup".into() } else { precise(*to_ms) };
        let gap = format!("from {} to {end}, because {why}", precise(*from_ms));
        if gap != own.gap {
            // One that an earlier turn has stored is no news, but the loss of an old file is.
            let noticed_ms = if is_known { self.applied.view().progress().time_ms } else { *to_ms };
            (own.gap_ms, own.gap) = (noticed_ms.max(own.gap_ms), gap);
        }
    }
}

/// The archive's status at the newest leader that archives, or else at any node that answers.
pub(super) fn best<'a>(nodes: impl Iterator<Item = &'a NodeStatus>) -> Option<&'a ArchiveStatus> {
    let all =
        nodes.filter(|it| it.reachable).filter_map(|it| Some((it.archive.as_ref()?, it.term)));
    let best = all.max_by_key(|(it, term)| (!it.archived_by.is_empty(), *term, it.restorable_ms));
    best.map(|(archive, _)| archive)
}

/// Whether the node with this status does not find what another one archives.
fn misses_files(status: &ArchiveStatus) -> bool {
    status.archived_by.is_empty() && !status.error.is_empty()
}

pub(super) fn warnings(nodes: &[NodeStatus], now_ms: u64) -> Vec<String> {
    let Some(archive) = best(nodes.iter()) else { return Vec::new() };
    let ArchiveStatus { archived_by, restorable_ms, gap_ms, gap, error, .. } = archive;
    let mut warnings = Vec::new();
    let behind_ms = now_ms.saturating_sub(*restorable_ms);
    if *restorable_ms == 0 {
        warnings.push("the archive is not known to have anything to restore yet".into());
    } else if behind_ms > STALE_MS {
        warnings.push(format!("the archive lacks the last {} s", behind_ms / 1000));
    }
    if !error.is_empty() && !archived_by.is_empty() {
        warnings.push(format!("{archived_by} fails to archive: {error}"));
    }
    if *gap_ms > 0 && now_ms.saturating_sub(*gap_ms) < GAP_SHOWN_MS {
        warnings.push(format!("the archive has a gap: {gap}"));
    }
    for NodeStatus { name, archive: own, .. } in nodes.iter().filter(|node| node.reachable) {
        warnings.push(match own {
            None => format!("{name} has no [archive], so nothing is archived while it leads"),
            Some(own) if misses_files(own) => unshared(name, &own.error),
            Some(own) if (&own.url, own.encrypted) == (&archive.url, archive.encrypted) => continue,
            Some(_) => format!("{name} has another [archive], which it uses while it leads"),
        });
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_warns_if_nobody_archives_and_of_a_gap_for_a_day() {
        let node = |name: &str, archive| NodeStatus {
            name: name.into(),
            reachable: true,
            archive,
            ..NodeStatus::default()
        };
        let archive = ArchiveStatus {
            restorable_ms: GAP_SHOWN_MS,
            gap_ms: 1000,
            gap: "why".into(),
            ..ArchiveStatus::default()
        };
        let nodes = [node("a", Some(archive)), node("b", None)];
        assert_eq!(warnings(&nodes[1..], GAP_SHOWN_MS), [""; 0]);
        let gap = "the archive has a gap: why";
        assert_eq!(warnings(&nodes[..1], GAP_SHOWN_MS), [gap]);
        let expected = [
            "the archive lacks the last 61 s",
            "b has no [archive], so nothing is archived while it leads",
        ];
        assert_eq!(warnings(&nodes, GAP_SHOWN_MS + 61_000), expected);
    }
}
