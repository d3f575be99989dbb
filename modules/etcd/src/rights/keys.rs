//! Sets of keys.

use balsa_sdk::Bytes;

use crate::span::Span;

#[derive(Clone)]
pub(super) struct KeyRange {
    start: Bytes,
    /// The first key behind it, if there is one.
    pub(super) end: Option<Bytes>,
}

impl KeyRange {
    pub(super) fn key(key: Bytes) -> Self {
        Self { end: Span::new(&key, &Bytes::new()).end(), start: key }
    }

    pub(super) fn prefix(start: Bytes) -> Self {
        let last = start.iter().rposition(|byte| *byte < u8::MAX);
        Self { end: last.map(|at| [&start[..at], &[start[at] + 1]].concat().into()), start }
    }

    /// `None` is behind all keys.
    fn reaches(&self, end: Option<&Bytes>) -> bool {
        self.end.as_ref().is_none_or(|own| end.is_some_and(|end| end <= own))
    }
}

/// Ascending ranges with gaps between them.
pub(super) struct Keys(Vec<KeyRange>);

impl Keys {
    pub(super) fn union(mut ranges: Vec<KeyRange>) -> Self {
        ranges.sort_unstable_by(|a, b| a.start.cmp(&b.start));
        ranges.dedup_by(|next, kept| {
            let touches = kept.reaches(Some(&next.start));
            if touches && !kept.reaches(next.end.as_ref()) {
                kept.end = next.end.take();
            }
            touches
        });
        Self(ranges)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_all(&self) -> bool {
        self.around(&[]).is_some_and(|range| range.end.is_none())
    }

    /// The range that has this key.
    pub(super) fn around(&self, key: &[u8]) -> Option<&KeyRange> {
        let begun = &self.0[..self.0.partition_point(|range| range.start <= key)];
        begun.last().filter(|range| range.end.as_ref().is_none_or(|end| key < &end[..]))
    }

    pub(super) fn covers(&self, span: Span) -> bool {
        let range = self.around(span.key);
        range.is_some_and(|range| span.is_one_key() || range.reaches(span.end().as_ref()))
    }
}
