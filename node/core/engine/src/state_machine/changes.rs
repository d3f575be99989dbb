//! Which keys each batch changes, for streams that wait for some of them.
//!
//! Keys are collected only while a stream may need them, up to [`CHANGES_BYTES_MAX`]. Beyond that,
//! all keys count as changed: a stream that is called without need finds nothing new.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use balsa_protocol::limits::CHANGES_BYTES_MAX;

use super::{CallObserver, StateMachine, View};
use crate::storage::keys::Key;
use crate::wasm::KeyRange;

/// Memory of a key besides its bytes.
const KEY_BYTES: usize = 64;

/// The keys of modules that a batch wrote or deleted.
#[derive(Debug, Default)]
pub struct Changes {
    /// As they are stored.
    keys: BTreeSet<Vec<u8>>,
    bytes: usize,
    /// Any key may be among them.
    all: bool,
}

/// Gets what changes, on the state machine's thread.
pub trait Listener: Send + Sync {
    /// Whether the changes of the next batch are needed.
    fn listens(&self) -> bool;

    /// Gets each state before its index is published, and what changed since the one before.
    fn published(&self, view: &Arc<View>, changes: Changes);
}

impl Changes {
    /// Any key may have changed.
    pub fn all() -> Self {
        Self { all: true, ..Self::default() }
    }

    /// Adds a stored key.
    pub(super) fn add(&mut self, key: &[u8]) {
        if self.all {
            return;
        }
        match Key::decode(key) {
            Some(Key::State { .. }) => {
                self.bytes += KEY_BYTES + key.len();
                self.keys.insert(key.to_vec());
            }
            // Other code, rights or limits: all streams look again.
            Some(Key::Module(_) | Key::Policy | Key::Limits) => self.bytes = usize::MAX,
            _ => {}
        }
        if self.bytes > CHANGES_BYTES_MAX {
            *self = Self::all();
        }
    }

    /// Whether a key in `range` may have changed.
    pub fn touch(&self, range: &KeyRange) -> bool {
        let KeyRange { start, end } = range;
        let is_empty = end.as_ref().is_some_and(|end| end <= start);
        let bounds =
            (Included(&start[..]), end.as_ref().map_or(Unbounded, |end| Excluded(&end[..])));
        self.all || !is_empty && self.keys.range::<[u8], _>(bounds).next().is_some()
    }

    /// Whether a call that has read only `ranges` may end in another way now.
    pub fn touch_any(&self, ranges: &[KeyRange]) -> bool {
        self.all || ranges.iter().any(|range| self.touch(range))
    }

    /// The keys; `None`: all.
    pub fn keys(&self) -> Option<impl Iterator<Item = &Vec<u8>>> {
        (!self.all).then(|| self.keys.iter())
    }

    /// Their memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

/// What has changed since the last published state, and its listener.
pub(super) struct ChangeFeed {
    listener: Option<Arc<dyn Listener>>,
    pub(super) changes: Changes,
    /// Every key that is written, during [`StateMachine::with_written`] or for a review.
    pub(super) written: Option<BTreeSet<Vec<u8>>>,
    pub(super) call_observer: Option<CallObserver>,
}

impl Default for ChangeFeed {
    fn default() -> Self {
        Self { listener: None, changes: Changes::all(), written: None, call_observer: None }
    }
}

impl ChangeFeed {
    /// Begins a batch.
    pub(super) fn begin(&mut self) {
        let listens = self.listener.as_ref().is_some_and(|listener| listener.listens());
        self.changes = if listens { Changes::default() } else { Changes::all() };
    }

    /// Ends a batch, after which the state is `view`.
    pub(super) fn publish(&mut self, view: &Arc<View>) {
        let changes = std::mem::take(&mut self.changes);
        if let Some(listener) = &self.listener {
            listener.published(view, changes);
        }
    }
}

impl StateMachine {
    /// Tells `listener` what changes from now on.
    pub fn set_listener(&mut self, listener: Arc<dyn Listener>) {
        self.feed.listener = Some(listener);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(key: &str) -> Vec<u8> {
        Key::State { module: "m", key: key.as_bytes() }.encode()
    }

    fn range(start: &str, end: Option<&str>) -> KeyRange {
        KeyRange { start: stored(start), end: end.map(stored) }
    }

    #[test]
    fn a_range_is_touched_by_the_keys_in_it() {
        let mut changes = Changes::default();
        [stored("b"), Key::Usage("m").encode()].iter().for_each(|key| changes.add(key));
        for (start, end, expected) in [
            ("a", Some("b"), false),
            ("a", Some("b\0"), true),
            ("b", Some("c"), true),
            ("b\0", None, false),
            ("a", None, true),
            ("c", Some("a"), false),
            ("b", Some("b"), false),
        ] {
            assert_eq!(changes.touch(&range(start, end)), expected, "{start:?} to {end:?}");
        }
    }

    #[test]
    fn every_key_counts_as_changed_after_too_many_and_with_other_modules_or_rights() {
        let touches_all = |keys: &mut dyn Iterator<Item = Vec<u8>>| {
            let mut changes = Changes::default();
            keys.for_each(|key| changes.add(&key));
            assert!(changes.bytes() <= CHANGES_BYTES_MAX);
            changes.touch(&range("x", Some("y")))
        };
        let many = |count| (0..count).map(|number: usize| stored(&number.to_string()));
        assert!(!touches_all(&mut many(1_000)));
        assert!(touches_all(&mut many(CHANGES_BYTES_MAX / KEY_BYTES)));
        assert!(touches_all(&mut [Key::Module("m").encode()].into_iter()));
        assert!(touches_all(&mut [Key::Policy.encode()].into_iter()));
        assert!(Changes::all().touch(&range("x", Some("y"))));
    }
}
