//! Large buffers for small keys and values.
//!
//! An allocation for each row would cost more than the row's write, and so would freeing the rows
//! after a checkpoint. A place that is released goes to the next value of its size, so a row that
//! changes often takes no further memory.

use std::ops::Deref;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

const BUFFER_BYTES: usize = 64 * 1024;
/// The size of a place is a multiple of this.
const UNIT_BYTES: usize = 16;
/// A larger value has an allocation of its own, which tables and scans share instead of copying it.
const SMALL_BYTES_MAX: usize = 512;

/// A key or a value in [`Buffers`].
#[derive(Debug)]
pub(super) enum Held {
    Small(Place),
    Large(Arc<[u8]>),
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Place {
    buffer: u32,
    start: u16,
    len: u16,
}

/// Bytes that [`Buffers`] can hold.
#[derive(Debug, Clone, Copy)]
pub(in crate::storage) enum Value<'a> {
    Bytes(&'a [u8]),
    Shared(&'a Arc<[u8]>),
}

/// Empty buffers.
type Spare = Mutex<Vec<Vec<u8>>>;

/// Takes no memory until it holds something.
#[derive(Debug, Default)]
pub(super) struct Buffers {
    /// New places are at the end of the last buffer.
    buffers: Vec<Vec<u8>>,
    /// Released places, by their number of units.
    released: Vec<Vec<Place>>,
    /// Of all places, and of the large values.
    bytes: usize,
    released_bytes: usize,
    /// Gets the buffers of the predecessor, once nobody reads them.
    inherited: Option<Arc<Spare>>,
    heir: Weak<Spare>,
}

impl<'a> Value<'a> {
    pub(in crate::storage) fn bytes(self) -> &'a [u8] {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Shared(bytes) => bytes,
        }
    }
}

impl Deref for Value<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.bytes()
    }
}

/// The size of the place for so many bytes. There are four sizes for each doubling, so that a value
/// which keeps growing leaves few places behind.
fn units_for(bytes: usize) -> usize {
    let units = bytes.div_ceil(UNIT_BYTES);
    units.next_multiple_of(1 << units.ilog2().saturating_sub(2))
}

impl Buffers {
    /// Empty buffers, which get the memory of these when these are dropped.
    pub(super) fn successor(&mut self) -> Self {
        let inherited = Arc::default();
        self.heir = Arc::downgrade(&inherited);
        self.inherited = None;

        let mut successor = Self::default();
        successor.inherited = Some(inherited);
        successor
    }

    pub(super) fn hold(&mut self, value: Value<'_>) -> Held {
        if value.len() > SMALL_BYTES_MAX {
            self.bytes += value.len();
            return Held::Large(match value {
                Value::Bytes(bytes) => bytes.into(),
                Value::Shared(bytes) => bytes.clone(),
            });
        }
        if value.is_empty() {
            return Held::Small(Place::default());
        }

        let units = units_for(value.len());
        let Some(place) = self.released.get_mut(units).and_then(Vec::pop) else {
            return Held::Small(self.append(&value, units * UNIT_BYTES));
        };
        self.released_bytes -= units * UNIT_BYTES;
        let buffer = &mut self.buffers[place.buffer as usize];
        buffer[place.start.into()..][..value.len()].copy_from_slice(&value);
        Held::Small(Place { len: value.len() as u16, ..place })
    }

    fn append(&mut self, value: &[u8], place_bytes: usize) -> Place {
        if self.buffers.last().is_none_or(|last| last.len() + place_bytes > BUFFER_BYTES) {
            let inherited = self.inherited.as_ref().and_then(|spare| spare.lock().pop());
            // The first buffer grows as needed, since many tables get only a few rows.
            let capacity = if self.buffers.is_empty() { 0 } else { BUFFER_BYTES };
            self.buffers.push(inherited.unwrap_or_else(|| Vec::with_capacity(capacity)));
        }

        let last = self.buffers.len() - 1;
        let buffer = &mut self.buffers[last];
        let start = buffer.len();
        buffer.extend_from_slice(value);
        buffer.resize(start + place_bytes, 0);
        self.bytes += place_bytes;
        Place { buffer: last as u32, start: start as u16, len: value.len() as u16 }
    }

    pub(super) fn release(&mut self, held: Held) {
        match held {
            Held::Small(Place { len: 0, .. }) => {}
            Held::Small(place) => {
                let units = units_for(place.len.into());
                if self.released.len() <= units {
                    self.released.resize_with(units + 1, Vec::new);
                }
                self.released[units].push(place);
                self.released_bytes += units * UNIT_BYTES;
            }
            Held::Large(bytes) => self.bytes -= bytes.len(),
        }
    }

    /// Replaces a value that may be absent. A value of the same size gets the same place.
    pub(super) fn replace(&mut self, held: &mut Option<Held>, value: Option<Value<'_>>) {
        if let Some(old) = held.take() {
            self.release(old);
        }
        *held = value.map(|value| self.hold(value));
    }

    #[inline]
    pub(super) fn get<'a>(&'a self, held: &'a Held) -> Value<'a> {
        match held {
            Held::Small(Place { len: 0, .. }) => Value::Bytes(&[]),
            Held::Small(Place { buffer, start, len }) => {
                let start = usize::from(*start);
                Value::Bytes(&self.buffers[*buffer as usize][start..start + usize::from(*len)])
            }
            Held::Large(bytes) => Value::Shared(bytes),
        }
    }

    /// Releases all places, and keeps one buffer.
    pub(super) fn clear(&mut self) {
        self.buffers.truncate(1);
        self.buffers.iter_mut().for_each(Vec::clear);
        if self.released_bytes > 0 {
            self.released.iter_mut().for_each(Vec::clear);
        }
        self.bytes = 0;
        self.released_bytes = 0;
    }

    /// The memory in use, with the released places.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn released_bytes(&self) -> usize {
        self.released_bytes
    }
}

impl Drop for Buffers {
    fn drop(&mut self) {
        if let Some(heir) = self.heir.upgrade() {
            self.buffers.iter_mut().for_each(Vec::clear);
            heir.lock().append(&mut self.buffers);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn no_value_overwrites_another(
            steps in vec((0..200_usize, prop_oneof![0..40_usize, 400..530_usize]), 1..600),
        ) {
            let mut buffers = Buffers::default();
            let mut held = Vec::from_iter((0..200).map(|_| (None, Vec::new())));
            for (mark, (at, len)) in steps.into_iter().enumerate() {
                let (held, value) = &mut held[at];
                *value = vec![mark as u8; len];
                buffers.replace(held, Some(Value::Bytes(value)));
            }
            for (held, value) in &held {
                prop_assert!(held.iter().all(|held| buffers.get(held).bytes() == value));
            }

            held.into_iter().filter_map(|(held, _)| held).for_each(|held| buffers.release(held));
            prop_assert_eq!(buffers.bytes(), buffers.released_bytes());
        }
    }

    #[test]
    fn a_value_that_keeps_growing_leaves_little_memory_behind() {
        let mut buffers = Buffers::default();
        let mut held = None;
        (0..4000).for_each(|len| buffers.replace(&mut held, Some(Value::Bytes(&vec![0; len]))));
        assert!(buffers.bytes() < 2 * 4000, "{}", buffers.bytes());
    }

    #[test]
    fn a_successor_fills_the_buffers_of_its_predecessor() {
        let fill = |buffers: &mut Buffers| {
            (0..200).for_each(|_| drop(buffers.hold(Value::Bytes(&[1; 500]))));
        };
        let mut first = Buffers::default();
        fill(&mut first);
        let mut second = first.successor();
        let spare = second.inherited.clone().unwrap();
        drop(first);
        assert_eq!(spare.lock().len(), 2);

        fill(&mut second);
        assert_eq!((spare.lock().len(), second.buffers.len()), (0, 2));
    }
}
