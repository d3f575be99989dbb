//! A scan of a [`Layer`].
//!
//! Whoever scans may take long for each row, and commands must not wait for that. So a cursor copies
//! a few rows under the layer's lock, and returns them without the lock.

use std::ops::Range;
use std::sync::Arc;

use smallvec::SmallVec;

use super::buffers::Value;
use super::table::Id;
use super::{Change, Layer};

/// Keys that a cursor reads at once, at most.
const STEP_KEYS_MAX: usize = 64;

pub(in crate::storage) struct Cursor<'a> {
    layer: &'a Layer,
    start: &'a [u8],
    end: Option<&'a [u8]>,
    reverse: bool,
    /// How many keys are read next. It doubles: many scans want only their first row.
    step: usize,
    /// The keys and small values of `rows`, and then the bound of the next step.
    bytes: Vec<u8>,
    /// Where that bound begins. `None` after the last step.
    bound_at: Option<usize>,
    rows: Vec<(Range<usize>, Option<Copied>)>,
    at: usize,
    /// Keys that it has stepped over, because only other generations see them.
    pub(in crate::storage) unseen: u64,
}

enum Copied {
    /// The value follows its key, up to here.
    Until(usize),
    Shared(Arc<[u8]>),
}

impl<'a> Cursor<'a> {
    /// At the first row from `start` up to `end` (not included; `None`: to the last), or at the last
    /// one if `reverse`.
    pub(in crate::storage) fn new(
        layer: &'a Layer,
        start: &'a [u8],
        end: Option<&'a [u8]>,
        reverse: bool,
    ) -> Self {
        let mut cursor = Self {
            layer,
            start,
            end,
            reverse,
            step: 2,
            bytes: Vec::new(),
            bound_at: None,
            rows: Vec::new(),
            at: 0,
            unseen: 0,
        };
        if layer.bytes() > 0 {
            cursor.read_step();
            cursor.read_up_to_a_row();
        }
        cursor
    }

    /// `None` after the last row.
    #[inline]
    pub(in crate::storage) fn row(&self) -> Option<Change<'_>> {
        let (key, value) = self.rows.get(self.at)?;
        let value = value.as_ref().map(|value| match value {
            Copied::Until(end) => &self.bytes[key.end..*end],
            Copied::Shared(value) => &value[..],
        });
        Some((&self.bytes[key.clone()], value))
    }

    pub(in crate::storage) fn advance(&mut self) {
        self.at += 1;
        self.read_up_to_a_row();
    }

    fn read_up_to_a_row(&mut self) {
        while self.at == self.rows.len() && self.bound_at.is_some() {
            self.read_step();
        }
    }

    fn read_step(&mut self) {
        let (start, end) = match self.bound_at.map(|at| &self.bytes[at..]) {
            None => (self.start, self.end),
            Some(bound) if self.reverse => (self.start, Some(bound)),
            Some(bound) => (bound, self.end),
        };
        let shared = self.layer.shared.read();
        // The key after the step is the next step's bound.
        let mut ids = SmallVec::<[Id; STEP_KEYS_MAX + 1]>::new();
        shared.find_range((start, end), self.reverse, self.step + 1, &mut ids);

        self.bytes.clear();
        self.rows.clear();
        self.at = 0;
        for &id in ids.iter().take(self.step) {
            let Some(value) = shared.seen(id, *self.layer.generation) else {
                self.unseen += 1;
                continue;
            };
            // Growing in small steps would cost more than a short scan's copies.
            self.bytes.reserve(512);
            let key = append(&mut self.bytes, shared.key(id));
            let value = value.map(|value| match value {
                Value::Bytes(value) => Copied::Until(append(&mut self.bytes, value).end),
                Value::Shared(value) => Copied::Shared(value.clone()),
            });
            self.rows.push((key, value));
        }

        self.bound_at = ids.get(self.step).map(|id| append(&mut self.bytes, shared.key(*id)).start);
        if self.reverse && self.bound_at.is_some() {
            // A range excludes its end.
            self.bytes.push(0);
        }
        self.step = (self.step * 2).min(STEP_KEYS_MAX);
    }
}

fn append(bytes: &mut Vec<u8>, part: &[u8]) -> Range<usize> {
    bytes.extend_from_slice(part);
    bytes.len() - part.len()..bytes.len()
}
