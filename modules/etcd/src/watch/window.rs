//! Finds the next changes for a stream. A batch can wake a stream for each of its keys, so each
//! spends little on the changes of the others.

use balsa_sdk::{AsKey, Bytes, Key, Range, Status, View};

use crate::span::Span;
use crate::v1::{State, WatcherGroup};
use crate::{CHANGES, KEYS, history};

/// After so many changes, the next call continues.
const CALL_CHANGES: usize = 1000;
/// So many versions of a key are looked up one by one.
const FEW_VERSIONS: usize = 4;

/// Revision, number and key.
pub(super) type Change = (i64, u32, Bytes);

/// The changes of some whole revisions, at least those that a stream watches.
pub(super) struct Window {
    by_key: Vec<Change>,
    /// The first revision behind it.
    pub(super) end: i64,
}

impl Window {
    pub(super) fn read(
        ctx: &View,
        state: &State,
        groups: &[WatcherGroup],
        first: i64,
        newest: i64,
    ) -> Result<Self, Status> {
        if let [group] = groups
            && group.range_end.strip_suffix(&[0]) == Some(&group.key)
            && first > state.floor
            && let Some(mut by_key) = updates(ctx, &group.key, first)?
        {
            by_key.retain(|change| change.0 <= newest);
            return Ok(Self { by_key, end: newest + 1 });
        }
        Self::scan(ctx, &hull(groups), first, newest)
    }

    /// Decodes only the keys that are in `wanted`.
    fn scan(ctx: &View, wanted: &Range, first: i64, newest: i64) -> Result<Self, Status> {
        let broken = || Status::data_loss("the key of a change cannot be decoded");
        let lowest = (first, 0, Bytes::new());
        let name_bytes = CHANGES.stored_key(&lowest).len() - encoded::<Change>(&lowest).len();
        let rows: Range = history::changes_from(ctx, first).into();
        let mut window = Self { by_key: Vec::new(), end: newest + 1 };
        let mut last = newest;
        let mut count = 0;
        'pages: for page in ctx.pages(rows.keys_only().page_bytes(16 * 1024)) {
            for (row, _) in &page {
                let mut key = &row[name_bytes..];
                let (revision, number) = <(i64, u32)>::read(&mut key).ok_or_else(broken)?;
                if revision > last {
                    window.end = window.end.min(revision);
                    break 'pages;
                }
                if wanted.contains(key) {
                    let key = Bytes::read(&mut key).ok_or_else(broken)?;
                    window.by_key.push((revision, number, key));
                }
                count += 1;
                if count == CALL_CHANGES {
                    last = revision;
                }
            }
        }
        window.by_key.sort_unstable_by(|a, b| a.2.cmp(&b.2));
        Ok(window)
    }

    pub(super) fn within(&self, span: Span) -> &[Change] {
        let rest = &self.by_key[self.by_key.partition_point(|(_, _, key)| key < span.key)..];
        &rest[..rest.partition_point(|(_, _, key)| !span.ends_before(key))]
    }
}

/// The changes of a key from the revision `first` on, if they are few and it has lived throughout.
fn updates(ctx: &View, key: &Bytes, first: i64) -> Result<Option<Vec<Change>>, Status> {
    let Some(mut record) = KEYS.get(ctx, key)?.filter(|it| it.create_revision < first) else {
        return Ok(None);
    };
    let mut changes = Vec::new();
    while record.revision() >= first {
        changes.push((record.revision(), record.at().number, key.clone()));
        let Some(previous) = record.previous.filter(|at| at.revision >= first) else { break };
        if changes.len() == FEW_VERSIONS {
            return Ok(None);
        }
        record = history::change(ctx, key, previous)?;
    }
    Ok(Some(changes))
}

/// A range with the encoded keys of all groups.
fn hull(groups: &[WatcherGroup]) -> Range {
    let start = groups.iter().map(|group| &group.key).min().map(encoded).unwrap_or_default();
    let ends = groups.iter().map(|group| &group.range_end);
    let has_end = ends.clone().all(|end| end[..] != [0]);
    match ends.max().filter(|_| has_end) {
        Some(end) => Range::between(start, encoded(end)),
        None => Range::from(start),
    }
}

fn encoded<K: Key>(key: &K) -> Vec<u8> {
    let mut bytes = Vec::new();
    AsKey::<K>::write(key, &mut bytes);
    bytes
}
