//! Follows the [marks](balsa_engine::marks) of all nodes, and checks what only a node can tell.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use balsa_engine::marks::{Event, Mark, Stored};
use balsa_protocol::command::{Command, command::Kind};
use balsa_protocol::ids::NodeId;
use balsa_protocol::raft::entry::Payload;
use parking_lot::Mutex;
use prost::Message;

use crate::history::{Checked, ensure};
use crate::kernel::{self, NODES_MAX, Trap, WORLD};
use crate::promises::Promises;
use crate::report::{count, fail};
use crate::versions;

/// Paths that a cluster without faults takes all the time.
const COMMON: [Mark; 3] = [Mark::LogTrimmed, Mark::KeysEvicted, Mark::LateRetryRefused];

#[derive(Default)]
struct Known {
    /// The newest term that was won, and by which node.
    leader: (u64, usize),
    apply_version: u32,
    promises: Promises,
    /// The indexes of the entries that only move log time.
    ticks: BTreeSet<u64>,
    nodes: [Node; NODES_MAX],
    /// For the next node that takes a rare path.
    ambush: Option<Trap>,
    /// The operator has confirmed a recovery.
    may_recover: bool,
}

#[derive(Default)]
struct Node {
    /// Its id at its last start, and the time of that.
    opened: Option<(NodeId, Duration)>,
    /// When it last took each path.
    reached: BTreeMap<Mark, Duration>,
    /// It may have installed a snapshot since it last started with a complete log.
    may_be_ahead: bool,
    was_damaged: bool,
    lacks_entries: bool,
    is_ambushed: bool,
    /// It has noticed a restore since its id last changed.
    may_change_id: bool,
    /// Its process has the directory from before a move.
    is_old: bool,
    /// Until then, it may answer calls that began before their senders knew of the move.
    excused_until: Duration,
    /// Its volume is a copy of this member's, and it has neither a new id nor a new cluster yet.
    copy_of: Option<NodeId>,
}

static KNOWN: Mutex<Option<Known>> = Mutex::new(None);

fn with<T>(work: impl FnOnce(&mut Known) -> T) -> T {
    kernel::unsimulated(|| work(KNOWN.lock().get_or_insert_default()))
}

/// Takes an event of the node whose thread runs.
pub(crate) fn observe(event: Event<'_>) {
    let (_, host, _) = kernel::position();
    if host != WORLD {
        with(|known| known.take(host, event)).unwrap_or_else(|why| fail(why));
    }
}

/// The node that has won the newest term.
pub(crate) fn leader() -> usize {
    with(|known| known.leader.1)
}

/// The newest term that a node has won.
pub(crate) fn term() -> u64 {
    with(|known| known.leader.0)
}

/// The newest apply version that a leader is known to have logged; 0: none.
pub(crate) fn apply_version() -> u32 {
    with(|known| known.apply_version)
}

pub(crate) fn are_ticks(mut indexes: RangeInclusive<u64>) -> bool {
    with(|known| indexes.all(|index| known.ticks.contains(&index)))
}

/// Whether a node waits for entries that its disk has lost.
pub(crate) fn lacks_entries(node: usize) -> bool {
    with(|known| known.nodes[node].lacks_entries)
}

/// A node's id when it last opened its data directory, and the time of that.
pub(crate) fn opened(node: usize) -> Option<(NodeId, Duration)> {
    with(|known| known.nodes[node].opened)
}

/// Whether the newest membership that any node has applied has this node.
pub(crate) fn is_member(node: usize) -> bool {
    with(|known| known.nodes[node].opened.is_some_and(|(id, _)| known.promises.is_member(id)))
}

/// When a node last took a path.
pub(crate) fn reached(node: usize, mark: Mark) -> Option<Duration> {
    with(|known| known.nodes[node].reached.get(&mark).copied())
}

/// From now on, the state of a node may be ahead of its log.
pub(crate) fn expect_damage(node: usize) {
    with(|known| known.nodes[node].was_damaged = true);
}

/// A node has a new volume.
pub(crate) fn forget(node: usize) {
    with(|known| known.nodes[node] = Node::default());
}

/// A node has a volume that was restored from one of the member `id`.
pub(crate) fn expect_copy(node: usize, id: NodeId) {
    with(|known| known.nodes[node] = Node { copy_of: Some(id), ..Node::default() });
}

/// Whether a node has a restored volume, and still the id and the cluster of the original.
pub(crate) fn is_copy(node: usize) -> bool {
    with(|known| known.nodes[node].copy_of.is_some())
}

/// From now on, a node may recover the cluster, and the others may give up their ids.
pub(crate) fn allow_recovery() {
    with(|known| known.may_recover = true);
}

/// Whether the operator has confirmed a recovery.
pub(crate) fn may_recover() -> bool {
    with(|known| known.may_recover)
}

/// A majority of the volumes is gone, and with it what their nodes have promised.
pub(crate) fn forget_promises() {
    with(|known| {
        known.promises = Promises::default();
        known.leader.0 = 0;
    });
}

/// Whether a node has a reason to discard or recover its data.
pub(crate) fn may_start_over(node: usize) -> bool {
    with(|known| known.may_recover || known.nodes[node].may_be_outdated())
}

/// Sets whether a node's process has a directory that all other members know to be old.
pub(crate) fn set_old(node: usize, is_old: bool) {
    with(|known| known.nodes[node].is_old = is_old);
}

/// Sets a trap for the next node that takes a rare path; `None`: for none.
pub(crate) fn set_ambush(trap: Option<Trap>) {
    with(|known| known.ambush = trap);
}

/// Whether that trap was set for this node since the last call.
pub(crate) fn take_ambushed(node: usize) -> bool {
    with(|known| std::mem::take(&mut known.nodes[node].is_ambushed))
}

/// Lets the node's old directory answer for this long. Its callers must not go on using it.
pub(crate) fn excuse_old(node: usize, time: Duration) {
    with(|known| known.nodes[node].excused_until = kernel::now() + time);
}

impl Known {
    fn take(&mut self, host: usize, event: Event<'_>) -> Checked {
        let node = &mut self.nodes[host];
        let id = || node.opened.expect("it runs Raft").0;
        match event {
            Event::Voted(_) | Event::Acknowledged(_)
                if node.is_old && kernel::now() >= node.excused_until =>
            {
                return Err(format!("the old directory of a member takes part: {event:?}"));
            }
            Event::Voted(_) | Event::Acknowledged(_) | Event::Leads(_)
                if node.copy_of.is_some() =>
            {
                return Err(format!("a copy takes part under its old id: {event:?}"));
            }
            Event::Reached(Mark::CopyNoticed | Mark::CopyReplaced)
                if !node.is_old && !node.may_be_outdated() && !self.may_recover =>
            {
                return Err("a false alarm: it takes its own volume for a restored one".into());
            }
            Event::Reached(Mark::CopyRecovered) if !self.may_recover => {
                return Err("a recovery has started by itself".into());
            }
            Event::Reached(mark) if node.is_old => count("paths", mark.name()),
            _ if node.is_old => {}
            Event::Reached(mark) => {
                count("paths", mark.name());
                node.reached.insert(mark, kernel::now());
                node.may_be_ahead |= mark == Mark::SnapshotReceived;
                node.lacks_entries &= mark != Mark::LogRegained;
                node.may_change_id |= mark == Mark::CopyNoticed;
                if let Some(trap) = self.ambush.take_if(|_| !COMMON.contains(&mark)) {
                    node.is_ambushed = true;
                    kernel::set_trap(host, Some(trap));
                }
            }
            // A copy lacks what its original has promised since, and must promise nothing itself.
            Event::Opened(stored) if node.copy_of == Some(stored.node) && !is_recovered(stored) => {
                node.opened = Some((stored.node, kernel::now()));
            }
            Event::Opened(stored) => {
                ensure!(self.may_recover || !is_recovered(stored), "nobody has recovered it");
                node.may_change_id |= self.may_recover;
                node.may_be_ahead |= is_recovered(stored);
                node.open(stored)?;
                self.promises.open(stored)?;
                count("checks", "start with all that was acknowledged");
            }
            Event::Voted(ballot) => {
                self.promises.vote(id(), ballot)?;
                count("checks", "one vote in a term");
            }
            Event::Leads(term) => {
                self.promises.lead(id(), term)?;
                self.leader = self.leader.max((term, host));
                count("checks", "one leader in a term");
            }
            Event::Acknowledged(last) => self.promises.acknowledge(id(), last),
            Event::Applies(entry) => {
                if let Some(Payload::Command(bytes)) = &entry.payload
                    && let Ok(Some(Kind::Tick(_))) =
                        Command::decode(bytes.clone()).map(|it| it.kind)
                {
                    self.ticks.insert(entry.index);
                }
                crate::squeeze::note(entry);
                crate::effects::observe(entry);
                self.promises.apply(entry)?;
                versions::check(entry)?;
            }
            Event::UsesVersion(version) => self.apply_version = self.apply_version.max(version),
            Event::Diverged => return Err("the states of nodes differ".into()),
        }
        Ok(())
    }
}

/// Whether the log has jumped to the time in microseconds, as that of a recovered cluster does. A
/// power cut can prevent the mark of a recovery that is complete.
fn is_recovered(stored: Stored) -> bool {
    stored.applied.is_some_and(|id| id.index > kernel::EPOCH)
}

impl Node {
    /// A peer can also prove that a bad disk has lost entries.
    fn may_be_outdated(&self) -> bool {
        self.copy_of.is_some() || self.was_damaged
    }

    fn open(&mut self, Stored { node, applied, last, lost, .. }: Stored) -> Checked {
        if self.opened.is_some_and(|(id, _)| id != node) {
            ensure!(std::mem::take(&mut self.may_change_id), "it starts with a new id");
        }
        self.copy_of = None;
        let order = |id: balsa_protocol::raft::LogId| (id.term, id.index);
        self.lacks_entries = lost.map(order) > applied.map(order);
        ensure!(lost.is_none() || self.was_damaged, "an undamaged log has lost {lost:?}");
        let is_contradicted = applied
            .zip(last)
            .is_some_and(|(applied, last)| last.index >= applied.index && last.term < applied.term);
        ensure!(!is_contradicted, "the log ends with {last:?}, and the state with {applied:?}");
        let [applied, last] = [applied, last].map(|id| id.map_or(0, |id| id.index));
        ensure!(
            applied <= last || self.may_be_ahead || self.was_damaged,
            "the state has entry {applied}, but the log was synced up to {last}"
        );
        self.may_be_ahead = applied > last;
        self.opened = Some((node, kernel::now()));
        Ok(())
    }
}
