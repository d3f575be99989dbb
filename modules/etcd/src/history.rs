//! Reads keys at any revision that is not compacted.
//!
//! A *life* of a key lasts from its creation to its deletion. Its last version is in `KEYS` or in
//! `DELETED`, and each version refers to the change before it.

use std::iter;

use balsa_sdk::{Bytes, Entries, Status, View};

use crate::budget::{self, Budget};
use crate::mvccpb::KeyValue;
use crate::span::Span;
use crate::store::SHORTCUT_VERSIONS;
use crate::v1::{Position, Record, State};
use crate::{CHANGES, DELETED, KEYS, TAILS, removal};

/// Rows that `may_have_changed` looks at.
const GLANCE_ROWS: usize = 32;

type Found<'a> = Box<dyn Iterator<Item = Result<(Bytes, Record), Status>> + 'a>;

impl Record {
    pub(crate) fn at(&self) -> Position {
        self.position.unwrap_or_default()
    }

    pub(crate) fn revision(&self) -> i64 {
        self.at().revision
    }

    pub(crate) fn is_deletion(&self) -> bool {
        self.version == 0
    }

    /// The size of a key, and of what this row has of its value.
    pub(crate) fn bytes_with(&self, key: &Bytes) -> usize {
        key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }

    pub(crate) fn read_value(&self, ctx: &View, key: &Bytes) -> Result<Bytes, Status> {
        let Position { revision, number, is_split } = self.at();
        let value = match &self.value {
            Some(value) => value.clone(),
            None => change(ctx, key, self.at())?.value.unwrap_or_default(),
        };
        if !is_split {
            return Ok(value);
        }
        let tail = TAILS.get(ctx, &(revision, number))?.ok_or_else(|| missing(revision))?;
        Ok([value, tail].concat().into())
    }

    pub(crate) fn without_value(&self, key: Bytes) -> KeyValue {
        let Self { create_revision, version, lease, .. } = *self;
        let mod_revision = self.revision();
        KeyValue { key, create_revision, mod_revision, version, value: Bytes::new(), lease }
    }

    pub(crate) fn with_value(&self, ctx: &View, key: Bytes) -> Result<KeyValue, Status> {
        Ok(KeyValue { value: self.read_value(ctx, &key)?, ..self.without_value(key) })
    }

    /// The version at a revision, which must be within this life.
    pub(crate) fn back_to(
        mut self,
        ctx: &View,
        key: &Bytes,
        revision: i64,
    ) -> Result<Self, Status> {
        while self.revision() > revision {
            let step = self.shortcut.filter(|it| it.revision > revision).or(self.previous);
            self = change(ctx, key, step.ok_or_else(|| missing(revision))?)?;
        }
        Ok(self)
    }
}

pub(crate) fn change(ctx: &View, key: &Bytes, at: Position) -> Result<Record, Status> {
    CHANGES.get(ctx, &(at.revision, at.number, key))?.ok_or_else(|| missing(at.revision))
}

pub(crate) fn changes_from(ctx: &View, revision: i64) -> Entries<(i64, u32, Bytes), Record> {
    CHANGES.range(ctx, (revision, 0, Bytes::new())..)
}

fn missing(revision: i64) -> Status {
    Status::data_loss(format!("a change of revision {revision} is missing"))
}

/// The last version of the life that a key was in at a revision.
pub(crate) fn life(ctx: &View, key: &Bytes, revision: i64) -> Result<Option<Record>, Status> {
    let had_begun = |last: &Record| last.create_revision <= revision;
    if let Some(last) = KEYS.get(ctx, key)?.filter(had_begun) {
        return Ok(Some(last));
    }
    let later = DELETED.range(ctx, (key.clone(), revision + 1)..(key.clone(), i64::MAX));
    Ok(later.limit(1).next().transpose()?.map(|(_, last)| last).filter(had_begun))
}

pub(crate) fn get(ctx: &View, key: &Bytes, revision: i64) -> Result<Option<Record>, Status> {
    life(ctx, key, revision)?.map(|last| last.back_to(ctx, key, revision)).transpose()
}

/// Whether `revision` or a later one may have changed one of these keys. It reads only a few rows.
pub(crate) fn may_have_changed(ctx: &View, span: Span, revision: i64) -> Result<bool, Status> {
    let puts = KEYS.range(ctx, span.bounds()).limit(GLANCE_ROWS);
    let puts = puts.map(|row| row.map(|(_, last)| last.revision()));
    let deletions = deleted(ctx, span).limit(GLANCE_ROWS).keys();
    let all = puts.chain(deletions.map(|row| row.map(|(_, revision)| revision)));
    let all = all.collect::<Result<Vec<_>, _>>()?;
    Ok(all.len() >= GLANCE_ROWS || all.iter().any(|changed| *changed >= revision))
}

fn deleted(ctx: &View, span: Span) -> Entries<(Bytes, i64), Record> {
    let (start, end) = span.bounds();
    DELETED.range(ctx, (start.map(|key| (key, 0)), end.map(|key| (key, 0))))
}

/// Some keys at one revision.
#[derive(Clone, Copy)]
pub(crate) struct Selection<'a> {
    state: &'a State,
    span: Span<'a>,
    budget: &'a Budget,
    revision: i64,
    newest: i64,
    is_descending: bool,
    page_bytes: usize,
}

impl<'a> Selection<'a> {
    pub(crate) fn newest(state: &'a State, span: Span<'a>, budget: &'a Budget) -> Self {
        let newest = state.revision;
        Self {
            state,
            span,
            budget,
            revision: newest,
            newest,
            is_descending: false,
            page_bytes: 32 * 1024,
        }
    }

    pub(crate) fn at(self, revision: i64) -> Self {
        Self { revision, ..self }
    }

    pub(crate) fn descending(self, is_descending: bool) -> Self {
        Self { is_descending, ..self }
    }

    /// Reads little ahead if only a few keys are needed.
    pub(crate) fn expecting(self, keys: usize) -> Self {
        Self { page_bytes: keys.saturating_mul(512).min(self.page_bytes), ..self }
    }

    /// The keys and their versions.
    pub(crate) fn read(self, ctx: &'a View) -> Found<'a> {
        let Self { span, revision, newest, .. } = self;
        let is_written = self.is_written();
        if is_written && span.is_one_key() {
            let key = span.key;
            let found =
                if revision == newest { KEYS.get(ctx, key) } else { get(ctx, key, revision) };
            return Box::new(found.transpose().into_iter().map(|found| Ok((key.clone(), found?))));
        }
        if is_written && revision == newest {
            let rows = self.ordered(KEYS.range(ctx, span.bounds()));
            if !self.budget.is_limited() {
                return Box::new(rows);
            }
            return Box::new(rows.map(move |row| {
                if let Ok((key, record)) = &row {
                    self.budget.spend(budget::SCAN, 1, record.bytes_with(key))?;
                }
                row
            }));
        }
        Box::new(self.lives(ctx).map(move |life| {
            let (key, last) = life?;
            let version = last.version;
            let record = last.back_to(ctx, &key, revision)?;
            let back = version - record.version;
            let steps = back / SHORTCUT_VERSIONS + back.min(SHORTCUT_VERSIONS);
            self.budget.spend(budget::LOOK_UP, steps.unsigned_abs(), record.bytes_with(&key))?;
            Ok((key, record))
        }))
    }

    pub(crate) fn count(self, ctx: &View) -> Result<i64, Status> {
        if !self.is_written() {
            return self.count_lives(ctx);
        }
        let mut count = ctx.count(&KEYS.range(ctx, self.span.bounds()).into()) as i64;
        self.budget.spend(budget::COUNT, count.unsigned_abs(), 0)?;
        if self.revision == self.newest {
            return Ok(count);
        }
        // Takes back the later changes, unless it is less work to look at each key.
        let mut left = count / 2;
        if self.newest - self.revision <= left {
            for row in changes_from(ctx, self.revision + 1).limit(left as usize).keys() {
                let (revision, number, key) = row?;
                left -= 1;
                self.budget.spend(budget::SCAN, 1, key.len())?;
                if self.span.contains(&key) {
                    let record = CHANGES.get_or_default(ctx, &(revision, number, &key))?;
                    self.budget.spend(budget::LOOK_UP, 1, record.bytes_with(&key))?;
                    count += i64::from(record.is_deletion()) - i64::from(record.version == 1);
                }
            }
            if left > 0 {
                return Ok(count);
            }
        }
        self.count_lives(ctx)
    }

    fn count_lives(self, ctx: &View) -> Result<i64, Status> {
        self.lives(ctx).map(|life| life.map(|_| 1)).sum()
    }

    /// Whether all deletions of these keys have their rows.
    fn is_written(self) -> bool {
        !self.state.removals.iter().any(|it| it.overlaps(self.span))
    }

    /// Like [`life`], for each key.
    fn lives(self, ctx: &View) -> Found<'a> {
        let present = self.ordered(KEYS.range(ctx, self.span.bounds()));
        let removals = self.state.removals_in(self.span);
        let present = present.map(move |row| {
            let (key, last) = row?;
            let end = removal::deleted_at(&removals, &key, &last).unwrap_or(i64::MAX);
            Ok(((key, end), last))
        });
        let mut present = present.peekable();
        let ended = (self.revision < self.newest).then(|| self.ordered(deleted(ctx, self.span)));
        let mut ended = ended.into_iter().flatten().peekable();
        let merged = iter::from_fn(move || match (present.peek(), ended.peek()) {
            (Some(Ok((a, _))), Some(Ok((b, _)))) if (a < b) != self.is_descending => present.next(),
            (Some(Err(_)), _) | (_, None) => present.next(),
            _ => ended.next(),
        });
        Box::new(merged.filter_map(move |row| match row {
            Ok(((key, end), last)) => {
                if let Err(error) = self.budget.spend(budget::SCAN_LIVES, 1, last.bytes_with(&key))
                {
                    return Some(Err(error));
                }
                (last.create_revision..end).contains(&self.revision).then_some(Ok((key, last)))
            }
            Err(error) => Some(Err(error)),
        }))
    }

    fn ordered<K>(self, rows: Entries<K, Record>) -> Entries<K, Record> {
        if self.is_descending { rows.reverse() } else { rows }.page_bytes(self.page_bytes)
    }
}
