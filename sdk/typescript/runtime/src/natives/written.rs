//! The keys that a call has written since it began a loop. Loops read ahead, so what they have of
//! these may be outdated.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use crate::declared::Declared;
use crate::keys::RawKey;

thread_local! {
    /// How many loops this call has begun.
    static LOOPS: Cell<usize> = const { Cell::new(0) };
    /// That number at the last write, by the id of the collection and the key.
    static WRITTEN: RefCell<BTreeMap<usize, BTreeMap<Vec<u8>, usize>>> =
        const { RefCell::new(BTreeMap::new()) };
}

/// The beginning of a loop.
#[derive(Clone, Copy)]
pub(super) struct Since(usize);

impl Since {
    pub(super) fn now() -> Self {
        LOOPS.set(LOOPS.get() + 1);
        Self(LOOPS.get())
    }

    pub(super) fn has_write(self, of: &Declared, key: &RawKey) -> bool {
        WRITTEN.with_borrow(|all| all.get(&of.id)?.get(&key.0).copied()) >= Some(self.0)
    }
}

/// Notes that the entry or timer with this key is about to be set or deleted.
pub(super) fn note(of: &Declared, key: RawKey) -> RawKey {
    if LOOPS.get() > 0 {
        WRITTEN.with_borrow_mut(|all| {
            all.entry(of.id).or_default().insert(key.0.clone(), LOOPS.get())
        });
    }
    key
}
