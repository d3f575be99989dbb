//! Where a cluster, and each [fork](crate::fork) of it, ends in an archive.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use balsa_protocol::ids::ClusterId;
use futures::future::try_join_all;

use super::home::{Home, Homes, Owner};
use crate::Folder;
use crate::fork::Fork;
use crate::head::Head;
use crate::store::{self, Store};

/// The history that was written last. An older one can have a higher index, if an earlier release
/// has let its cluster go on with older disks.
pub(super) struct End {
    pub(super) folder: Folder,
    /// Earlier releases write none.
    pub(super) head: Option<Head>,
}

impl End {
    /// One for each fork of these clusters, the latest first.
    pub(super) async fn read_all(
        store: &Store,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Vec<Self>, store::Error> {
        let mut folders = Folder::list(store).await?;
        folders.retain(|folder| is_wanted(&folder.cluster_id));
        let heads = try_join_all(folders.iter().map(|folder| Head::read(store, folder))).await?;

        let mut forks = BTreeMap::<u64, Vec<Self>>::new();
        for (folder, head) in folders.into_iter().zip(heads) {
            let history = Self { folder, head };
            forks.entry(history.fork().id).or_default().push(history);
        }

        // Writers that begin at once begin a history each, so the newest need not have gone on.
        let latest = |mut all: Vec<Self>| {
            let headless = all.pop_if(|newest| newest.head.is_none());
            headless.or_else(|| all.into_iter().max_by_key(Self::time_ms))
        };
        let mut ends: Vec<_> = forks.into_values().filter_map(latest).collect();
        ends.sort_by_key(|end| Reverse(end.time_ms()));
        Ok(ends)
    }

    /// The latest of `ends` that is not of a copy whose original has gone on.
    pub(super) fn main(ends: &[Self]) -> Option<&Self> {
        let heads = || ends.iter().filter_map(|end| end.head.as_ref());
        ends.iter().find(|end| !end.fork().is_contested(heads()))
    }

    pub(super) fn fork(&self) -> Fork {
        self.head.as_ref().map(|head| head.fork).unwrap_or_default()
    }

    pub(super) fn index(&self) -> Option<u64> {
        self.head.as_ref().map(|head| head.idle_index)
    }

    pub(super) fn time_ms(&self) -> Option<u64> {
        self.head.as_ref().map(|head| head.idle_ms)
    }
}

/// Keeps those of `ends` to which a cluster with these homes has the surest claim.
pub(super) fn keep_closest(ends: &mut Vec<End>, homes: &Homes) -> Option<Owner> {
    let owner = |end: &End| homes.owner_of(end.head.as_ref());
    let closest = ends.iter().map(owner).min()?;
    ends.retain(|end| owner(end) == closest);
    Some(closest)
}

/// The last committed index of `cluster` that a node at `home` must know of. Ticks count too, so
/// that the copy of an idle cluster does not start beside its original.
///
/// What a copy has archived proves nothing about the original.
pub async fn last_archived(
    store: &Store,
    cluster: ClusterId,
    home: Home,
) -> Result<Option<u64>, store::Error> {
    let cluster_id = cluster.to_string();
    let mut ends = End::read_all(store, |id| id == cluster_id).await?;
    let owner = keep_closest(&mut ends, &Homes { own: home, others: Vec::new() });

    if home.is_copy && owner == Some(Owner::Other) {
        return Ok(End::main(&ends).and_then(End::index));
    }
    Ok(ends.iter().map(End::index).min().flatten())
}
