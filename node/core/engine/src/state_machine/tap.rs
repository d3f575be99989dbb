//! What the review of a new version learns of the real state: the entries that follow a state with
//! their replies, the keys that those entries write, and each command that has run.
//!
//! The state machine never waits for a review. A tap that has had its share of memory closes.
//! Without a tap, a batch only takes one free lock.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use balsa_protocol::command::Call;
use balsa_protocol::raft::Entry;
use parking_lot::Mutex;
use prost::Message;

use super::{Reader, StateMachine, View};
use crate::command::{Nested, Reply};
use crate::storage::Txn;
use crate::wasm::Module;

/// Memory of all entries of one tap.
const BYTES_MAX: usize = 24 * 1024 * 1024;
/// What an entry takes in memory besides its command and its reply.
const ENTRY_BYTES: usize = 384;
/// Memory of the keys in one [`WrittenKeys`].
const KEYS_BYTES_MAX: usize = 32 * 1024 * 1024;
/// What a key takes in memory besides its bytes.
const KEY_BYTES: usize = 48;

/// Gets each command with the module that has run it and its writes, on the state machine's thread.
pub type CallObserver = Arc<dyn Fn(&Call, &Module, &Txn) + Send + Sync>;

/// The open taps. The state machine holds their lock during a batch, until that is published.
#[derive(Default)]
pub(super) struct Taps {
    entries: Vec<Weak<Mutex<Queue>>>,
    keys: Vec<Weak<Mutex<KeySet>>>,
}

/// A real entry, and what it has done.
#[derive(Debug)]
pub struct Tapped {
    /// As the log has it.
    pub entry: Entry,
    /// From the active version.
    pub reply: Reply,
    /// Whether the alarm of the tap's module is due after the entry.
    pub is_due: bool,
}

/// The entries that follow a state. Dropping it ends the cost for the state machine.
#[derive(Debug)]
pub struct Tap(Arc<Mutex<Queue>>);

#[derive(Debug)]
struct Queue {
    module: String,
    entries: Vec<Tapped>,
    bytes: usize,
}

/// The stored keys that entries write or delete, under some prefixes.
#[derive(Debug)]
pub struct WrittenKeys {
    real: Reader,
    set: Arc<Mutex<KeySet>>,
}

#[derive(Debug, Default)]
struct KeySet {
    prefixes: Vec<Vec<u8>>,
    keys: BTreeSet<Vec<u8>>,
    bytes: usize,
}

impl StateMachine {
    /// Tells `observer` of the commands that run from now on.
    pub fn observe_calls(&mut self, observer: CallObserver) {
        self.feed.call_observer = Some(observer);
    }
}

impl Reader {
    /// The newest state, and a tap with all entries after it. Waits for the batch under way.
    pub fn tap(&self, module: &str) -> (Tap, Arc<View>) {
        let queue = Queue { module: module.into(), entries: Vec::new(), bytes: 0 };
        let tap = Tap(Arc::new(Mutex::new(queue)));

        let mut taps = self.shared.taps.lock();
        taps.entries.push(Arc::downgrade(&tap.0));
        (tap, self.view())
    }

    /// Collects the keys with these prefixes that later batches write. Waits for the batch under way.
    pub fn watch_writes(&self, prefixes: Vec<Vec<u8>>) -> WrittenKeys {
        let set = Arc::new(Mutex::new(KeySet { prefixes, ..KeySet::default() }));
        self.shared.taps.lock().keys.push(Arc::downgrade(&set));
        WrittenKeys { real: self.clone(), set }
    }
}

impl Tap {
    /// How many entries it has.
    pub fn count(&self) -> usize {
        self.0.lock().entries.len()
    }

    /// Whether its memory is used up, so that it gets no further entries.
    pub fn is_full(&self) -> bool {
        self.0.lock().bytes > BYTES_MAX
    }

    /// Its entries, in the order of the log.
    pub fn into_entries(self) -> Vec<Tapped> {
        std::mem::take(&mut self.0.lock().entries)
    }
}

impl WrittenKeys {
    /// The keys since the last call, in order, and the state after the last write of one. `None`:
    /// they were too many. Waits for the batch under way.
    pub fn take(&self) -> Option<(Vec<Vec<u8>>, Arc<View>)> {
        let between_batches = self.real.shared.taps.lock();
        let mut set = self.set.lock();
        if set.bytes > KEYS_BYTES_MAX {
            return None;
        }
        set.bytes = 0;
        let keys = std::mem::take(&mut set.keys);
        let view = self.real.view();
        drop(set);
        drop(between_batches);

        Some((keys.into_iter().collect(), view))
    }
}

impl Taps {
    /// Gives an entry to each open tap, and forgets the others. `after` need not have its rows.
    pub(super) fn feed(&mut self, entry: &Entry, reply: &Reply, after: &View) {
        self.entries.retain(|tap| {
            let Some(queue) = tap.upgrade() else { return false };
            let mut queue = queue.lock();
            queue.bytes += memory_of(entry, reply);
            if queue.bytes > BYTES_MAX {
                return false;
            }

            let is_due = after.is_due(&queue.module);
            queue.entries.push(Tapped { entry: entry.clone(), reply: reply.clone(), is_due });
            true
        });
    }

    pub(super) fn wants_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Gives the keys of a batch to each set that has room, and forgets the others.
    pub(super) fn feed_keys(&mut self, written: &BTreeSet<Vec<u8>>) {
        self.keys.retain(|set| {
            let Some(set) = set.upgrade() else { return false };
            let KeySet { prefixes, keys, bytes } = &mut *set.lock();
            for key in written {
                let is_watched = prefixes.iter().any(|prefix| key.starts_with(prefix));
                if is_watched && keys.insert(key.clone()) {
                    *bytes += KEY_BYTES + key.len();
                }
            }
            *bytes <= KEYS_BYTES_MAX
        });
    }
}

fn memory_of(entry: &Entry, reply: &Reply) -> usize {
    let text = |text: &Option<String>| text.as_ref().map_or(0, String::len);
    let calls = |calls: &[Nested]| -> usize {
        calls.iter().map(|it| size_of::<Nested>() + it.method.len()).sum()
    };
    let effects = reply.effects.iter().map(|it| {
        size_of_val(it) + it.effect.encoded_len() + text(&it.detail) + calls(&it.timing.nested)
    });

    let of_reply = reply.outcome.len() + text(&reply.trap_detail) + calls(&reply.timing.nested);
    ENTRY_BYTES + entry.encoded_len() + of_reply + effects.sum::<usize>()
}
