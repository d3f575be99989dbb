//! Copies of a cluster, which have its id and the beginning of its log.
//!
//! A copy never writes to a history of its original, but begins a *fork*. Nobody can tell then
//! whether the cluster was moved, or is copied for a drill. That shows later: after a move, the
//! original never writes again.

use prost::Message;

use crate::head::Head;
use crate::{Archive, Error, History, Point, precise};

/// A copy that has archived for longer may well be the cluster that counts.
const DRILL_MS_MAX: u64 = 86_400_000;

/// Where a copy has left its original. The default is the original itself.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Fork {
    /// When that was, by the writer's clock.
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    /// The `id` of the original.
    #[prost(uint64, tag = "2")]
    pub(crate) parent: u64,
    /// The last index that the original had archived.
    #[prost(uint64, tag = "3")]
    pub(crate) after: u64,
    /// Whether the writer knew itself to be the copy. Otherwise it may be the other way round.
    #[prost(bool, tag = "4")]
    pub(crate) is_copy: bool,
}

impl Fork {
    /// Whether the original has gone on, according to these heads of their cluster.
    pub(crate) fn is_contested<'a>(&self, mut heads: impl Iterator<Item = &'a Head>) -> bool {
        self.id != 0
            && heads.any(|head| head.fork.id == self.parent && head.idle_index > self.after)
    }
}

impl History {
    pub(crate) fn fork(&self) -> Fork {
        self.head.as_ref().map(|head| head.fork).unwrap_or_default()
    }

    /// Those of `all` with the id of this one's cluster.
    fn kin<'a>(&self, all: &'a [Self]) -> impl Iterator<Item = &'a Self> {
        all.iter().filter(|it| it.folder.cluster_id == self.folder.cluster_id)
    }

    fn is_contested(&self, all: &[Self]) -> bool {
        self.fork().is_contested(self.kin(all).filter_map(|it| it.head.as_ref()))
    }

    /// Whether it is of a copy that has run for a short time, and that its original has outlived.
    fn is_of_drill(&self, all: &[Self]) -> bool {
        let fork = self.fork();
        if !fork.is_copy || !self.is_contested(all) {
            return false;
        }

        let of = |id| self.kin(all).filter(move |it| it.fork().id == id);
        let ends_ms = |id| of(id).map(Self::ends_ms).max().unwrap_or(0);
        let was_copied = self.kin(all).any(|it| it.fork().parent == fork.id);
        let is_short = ends_ms(fork.id).saturating_sub(fork.id) < DRILL_MS_MAX;
        is_short && !was_copied && ends_ms(fork.parent) > ends_ms(fork.id)
    }
}

/// Leaves out the histories of drills. They are read only if their folders are named.
pub(crate) fn without_drills(all: Vec<History>) -> Vec<History> {
    let are_drills: Vec<_> = all.iter().map(|history| history.is_of_drill(&all)).collect();
    all.into_iter().zip(are_drills).filter_map(|(it, is_drill)| (!is_drill).then_some(it)).collect()
}

impl Archive {
    /// Fails if the cluster of `history` and a copy have both gone on, unless a point rules out the
    /// copy.
    pub(crate) fn expect_no_rival(
        &self,
        history: &History,
        at: Option<Point>,
    ) -> Result<(), Error> {
        let all = &self.histories;
        let is_in_doubt = match at {
            Some(_) => history.is_contested(all),
            None => history.kin(all).any(|it| it.is_contested(all)),
        };
        if !is_in_doubt {
            return Ok(());
        }

        let is_last = |one: &&History| {
            let same = history.kin(all).filter(|it| it.fork().id == one.fork().id);
            same.map(History::ends_ms).max() == Some(one.ends_ms())
        };
        let line = |last: &History| {
            let who = if last.fork().is_copy { "the copy" } else { "the one" };
            format!(".\nFor {who} that ends at {}, name `{}`", precise(last.ends_ms()), last.place)
        };
        let advice: String = history.kin(all).filter(is_last).map(line).collect();
        let id = &history.folder.cluster_id;
        Err(self.refuse(&format!("the cluster {id} and a copy of it have both gone on{advice}")))
    }
}
