//! Tells a member's data directory from the one that it left behind when it moved.
//!
//! Both have the same ids, but the old one lacks later votes and entries. So a directory counts the
//! changes of its peer address. Each call between members carries the latest moves that its sender
//! knows, and each node stores them. A node that knows of a move then gets nothing from the old
//! directory: it refuses that one's calls, and its own calls make that one retire.
//!
//! The address in the log would not do. It changes only after the member has been heard at the new
//! one, and cannot tell a move back from the old directory.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::{fs, io};

use balsa_engine::marks::Mark;
use balsa_protocol::ids::NodeId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::log_store::is_unreadable;
use crate::meta;

/// After a checksum, it has a line for each member: id, number of moves, and address.
pub const FILE: &str = "addresses";
/// Has the same lines.
const KEY: &str = "balsa-moves-bin";

#[derive(Debug, Clone)]
struct Place {
    moves: u64,
    addr: String,
}

type Places = BTreeMap<NodeId, Place>;

/// Where this node is, and where others have moved.
#[derive(Debug)]
pub struct Moves {
    own: NodeId,
    /// Empty until it is opened.
    places: Mutex<Places>,
    /// Its log or a member has this node at its present place.
    is_accepted: AtomicBool,
    superseded: OnceLock<String>,
    /// The address of a node that [claims no move](Self::open_unmoved) to it.
    unclaimed: OnceLock<String>,
    changed: Notify,
}

impl Moves {
    pub(super) fn new(own: NodeId) -> Self {
        Self {
            own,
            places: Mutex::default(),
            is_accepted: AtomicBool::new(false),
            superseded: OnceLock::new(),
            unclaimed: OnceLock::new(),
            changed: Notify::new(),
        }
    }

    /// Reads the file, and durably counts a move if `addr` is new. `logged` has the members'
    /// addresses in the log.
    pub(crate) fn open(
        &self,
        dir: &Path,
        addr: &str,
        logged: &BTreeMap<NodeId, &str>,
    ) -> Result<(), meta::Error> {
        let mut places = load(dir)?;
        places.retain(|id, _| *id == self.own || logged.contains_key(id));
        let own = places.entry(self.own).or_insert_with(|| {
            // Stored later, so that a node starts on a full disk.
            self.changed.notify_one();
            Place { moves: 0, addr: logged.get(&self.own).copied().unwrap_or(addr).into() }
        });
        self.is_accepted.store(logged.get(&self.own) == Some(&addr), Relaxed);
        let has_moved = own.addr != addr;
        *own = Place { moves: own.moves.saturating_add(has_moved.into()), addr: addr.into() };
        *self.places.lock() = places;
        if has_moved { self.store(dir) } else { Ok(()) }
    }

    /// The same for a restored copy, which counts no move. Otherwise the copy would make its
    /// original retire, which may have the last copy of some entries.
    pub(crate) fn open_unmoved(
        &self,
        dir: &Path,
        addr: &str,
        logged: &BTreeMap<NodeId, &str>,
    ) -> Result<(), meta::Error> {
        let _ = self.unclaimed.set(addr.into());
        let stored = load(dir)?.remove(&self.own).map(|place| place.addr);
        self.open(dir, stored.as_deref().or(logged.get(&self.own).copied()).unwrap_or(addr), logged)
    }

    /// Durably replaces the file.
    pub fn store(&self, dir: &Path) -> Result<(), meta::Error> {
        let places = self.places.lock().clone();
        meta::replace(dir, FILE, &meta::seal(&lines(&places, |_| true)))?;
        if places.values().any(|place| place.moves > 0) {
            Mark::MoveStored.note();
        }
        Ok(())
    }

    /// Waits until there is something to store, or this directory is superseded.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Why this directory must retire, if so. It continues a sentence that begins with "this node".
    pub fn superseded(&self) -> Option<&str> {
        self.superseded.get().map(String::as_str)
    }

    /// The address of a member after its last known move.
    pub(crate) fn addr_of(&self, id: NodeId) -> Option<String> {
        self.places.lock().get(&id).map(|place| place.addr.clone())
    }

    /// Adds this node's place to a call or a refusal, and those of the `others`.
    pub(super) fn tell(&self, metadata: &mut MetadataMap, others: impl Fn(NodeId) -> bool) {
        let text = lines(&self.places.lock(), |id| id == self.own || others(id));
        metadata.insert_bin(KEY, MetadataValue::from_bytes(text.as_bytes()));
    }

    /// Learns what a member of this cluster tells.
    pub(super) fn learn(&self, metadata: &MetadataMap) {
        let mut places = self.places.lock();
        let Some(own) = places.get(&self.own).cloned() else { return };
        for (id, place) in told(metadata) {
            let is_tie = id == self.own && own.moves > 0 && place.moves == own.moves;
            self.is_accepted.fetch_or(is_tie && place.addr == own.addr, Relaxed);
            // Another copy has moved first. This one's next move would outcount it.
            let is_other_copy = is_tie && !self.is_accepted.load(Relaxed);
            if !is_other_copy && place.moves <= places.get(&id).map_or(0, |known| known.moves) {
                continue;
            }
            // At the right address, this node has only lost its file.
            let is_here = place.addr == own.addr || self.unclaimed.get() == Some(&place.addr);
            if id == self.own && !is_here {
                let _ = self.superseded.set(format!(
                    "has the old data directory of a member that has moved to {}, and may lack \
                     what that member has acknowledged since. To move the member here, stop it, \
                     and copy its present directory (docs/operating/hosts.md, Changing addresses)",
                    place.addr
                ));
            } else {
                places.insert(id, place);
            }
            self.changed.notify_one();
        }
    }

    /// Whether this node has learned that `to` has left `addr` only after a call was `sent` there.
    /// The call then does not name that move, so an old directory admits it.
    pub(super) fn has_outdated(&self, sent: &MetadataMap, to: NodeId, addr: &str) -> bool {
        let places = self.places.lock();
        let Some(known) = places.get(&to).filter(|known| known.addr != addr) else { return false };
        known.moves > told(sent).get(&to).map_or(0, |place| place.moves)
    }

    /// Refuses a call from or to an old directory.
    pub(super) fn admit(&self, from: NodeId, metadata: &MetadataMap) -> Result<(), String> {
        self.learn(metadata);
        if let Some(why) = self.superseded() {
            return Err(format!("this node {why}"));
        }
        let (told, places) = (told(metadata), self.places.lock());
        for id in [from, self.own] {
            let Some((said, known)) = told.get(&id).zip(places.get(&id)) else { continue };
            // The sender need not know this node's last move.
            if said.addr != known.addr && (id == from || said.moves == known.moves) {
                let (said, known) = (&said.addr, &known.addr);
                return Err(format!(
                    "node {id} has moved to {known}; {said} has another copy of its data directory"
                ));
            }
        }
        Ok(())
    }
}

fn lines(places: &Places, is_wanted: impl Fn(NodeId) -> bool) -> String {
    let wanted = places.iter().filter(|(id, _)| is_wanted(**id));
    let lines = wanted.map(|(id, Place { moves, addr })| format!("{id} {moves} {addr}\n"));
    lines.collect::<Vec<_>>().concat()
}

fn parse(text: &str) -> Places {
    let place = |line: &str| {
        let mut words = line.split(' ');
        let (id, moves) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        Some((id, Place { moves, addr: words.next()?.into() }))
    };
    text.lines().filter_map(place).collect()
}

fn told(metadata: &MetadataMap) -> Places {
    let bytes = metadata.get_bin(KEY).and_then(|value| value.to_bytes().ok());
    parse(&String::from_utf8_lossy(&bytes.unwrap_or_default()))
}

fn load(dir: &Path) -> Result<Places, meta::Error> {
    let path = dir.join(FILE);
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Places::new()),
        Err(error) if is_unreadable(&error) => Vec::new(),
        read => read.map_err(meta::io_error("read", &path))?,
    };
    let text = String::from_utf8_lossy(&bytes);
    let whole = text.split_once('\n').filter(|(_, rest)| meta::seal(rest) == text);
    if whole.is_none() {
        tracing::warn!("{} is damaged; the other members know what it had", path.display());
    }
    Ok(whole.map(|(_, rest)| parse(rest)).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use tempfile::{TempDir, tempdir};

    use super::*;

    /// Node 1 is logged at `a`, and node 2 at `x`.
    fn start(id: u64, dir: &TempDir, addr: &str) -> Moves {
        let moves = Moves::new(NodeId(id));
        moves.open(dir.path(), addr, &[(NodeId(1), "a"), (NodeId(2), "x")].into()).unwrap();
        moves
    }

    fn admits(to: &Moves, from: &Moves) -> bool {
        let mut metadata = MetadataMap::new();
        from.tell(&mut metadata, |_| true);
        to.admit(from.own, &metadata).is_ok()
    }

    #[test]
    fn an_old_directory_is_refused_in_both_directions_at_any_other_address() {
        let [moved, old, other] = [(); 3].map(|()| tempdir().unwrap());
        let peer = start(2, &other, "x");
        assert!(admits(&peer, &start(1, &moved, "b")));
        for addr in ["a", "c"] {
            let old = start(1, &old, addr);
            assert!(!admits(&peer, &old) && !admits(&old, &peer), "at {addr}");
            assert!(old.superseded().is_some(), "at {addr}");
        }
        assert!(peer.admit(NodeId(1), &MetadataMap::new()).is_ok(), "an earlier release");
    }

    #[test]
    fn a_member_does_not_retire_because_one_peer_has_met_its_copy_first() {
        let [moved, old, one, other] = [(); 4].map(|()| tempdir().unwrap());
        let (member, peer, misled) =
            (start(1, &moved, "b"), start(2, &one, "x"), start(3, &other, "y"));
        assert!(admits(&peer, &member) && admits(&member, &peer));
        assert!(admits(&misled, &start(1, &old, "c")));
        assert!(!admits(&member, &misled) && member.superseded().is_none());
    }

    #[test]
    fn a_restored_copy_at_a_new_address_does_not_retire_its_original() {
        let [original, copy, other] = [(); 3].map(|()| tempdir().unwrap());
        let (peer, restored) = (start(2, &other, "x"), Moves::new(NodeId(1)));
        restored.open_unmoved(copy.path(), "b", &[(NodeId(1), "a")].into()).unwrap();
        assert!(admits(&peer, &restored));
        let original = start(1, &original, "a");
        assert!(admits(&original, &peer) && original.superseded().is_none());
    }

    #[test]
    fn a_damaged_file_is_made_up_for_by_a_peer() {
        let [own, other] = [(); 2].map(|()| tempdir().unwrap());
        let peer = start(2, &other, "x");
        assert!(["b", "a"].iter().all(|addr| admits(&peer, &start(1, &own, addr))));
        fs::write(own.path().join(FILE), [0; 60]).unwrap();
        let node = start(1, &own, "a");
        assert!(admits(&peer, &node) && admits(&node, &peer));
        node.store(own.path()).unwrap();
        assert!(admits(&peer, &start(1, &own, "c")));
    }
}
