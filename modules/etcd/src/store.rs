//! Writes revisions. A put is three rows: the key, its change, and the state.

use balsa_sdk::{Bytes, Context, Status, View};

use crate::allowance::Allowance;
use crate::mvccpb::KeyValue;
use crate::rpc::{AlarmType, ResponseHeader};
use crate::space::keep_reserve;
use crate::v1::{Position, Record, State};
use crate::{ATTACHED, CHANGES, DELETED, KEYS, STATE, TAILS, answer, compaction, error};

/// A value up to this size is also in the row of its key, which saves a read.
const SHORT_VALUE_BYTES: usize = 256;
/// The part of a value that fits into the row of its change.
const ROW_VALUE_BYTES: usize = 1023 * 1024;
/// Shortcuts lead to the versions that are multiples of this.
pub(crate) const SHORTCUT_VERSIONS: i64 = 128;
/// About what a change adds to the state, besides its key and value. No deletion adds more.
pub(crate) const CHANGE_BYTES: u64 = 128;

impl State {
    pub(crate) fn first(ctx: &View) -> Self {
        Self {
            revision: 1,
            index: ctx.index(),
            shared: 1,
            compacted: Some(-1),
            floor: 1,
            floor_index: 1,
            ..Self::default()
        }
    }

    pub(crate) fn read(ctx: &View) -> Result<Self, Status> {
        let mut state = STATE.get_or_default(ctx)?;
        state.follow_restore(ctx)?;
        Ok(state)
    }

    /// The state, if clients may use the store.
    pub(crate) fn open(ctx: &View) -> Result<Self, Status> {
        let state = Self::read(ctx)?;
        if state.is_importing {
            // The importer takes each UNAVAILABLE from the store for this case.
            return Err(Status::unavailable(
                "an import is not complete: wait for balsa-etcd-import, or run it again",
            ));
        }
        Ok(state)
    }

    /// The revision that a request means, if it can be read.
    pub(crate) fn readable(&self, revision: i64) -> Result<i64, Status> {
        let revision = if revision <= 0 { self.revision } else { revision };
        error::FUTURE_REVISION.when(revision > self.revision)?;
        error::COMPACTED.when(revision < self.compacted())?;
        Ok(revision)
    }

    /// Fails if an alarm forbids all changes.
    pub(crate) fn allow_change(&self) -> Result<(), Status> {
        error::CORRUPT.when(self.alarms.iter().any(|it| it.alarm() == AlarmType::Corrupt))
    }

    /// Fails if an alarm forbids puts and new leases.
    pub(crate) fn allow_growth(&self) -> Result<(), Status> {
        self.allow_change()?;
        error::NO_SPACE.when(!self.alarms.is_empty())
    }
}

/// The changes of one command. The first one begins a new revision.
pub(crate) struct Writer {
    pub(crate) state: State,
    changes: u32,
    /// What the command may add to the state.
    room: Option<u64>,
    /// What its changes may have added to the state.
    added_bytes: u64,
    /// The keys that it may still delete, whose deletions it may write itself, and may return.
    pub(crate) deletions: Allowance,
    pub(crate) step: Allowance,
    pub(crate) answer: Allowance,
}

impl Writer {
    pub(crate) fn new(ctx: &Context, state: State) -> Self {
        Self {
            state,
            changes: 0,
            room: ctx.room(),
            added_bytes: 0,
            deletions: Allowance::DELETIONS,
            step: Allowance::step(),
            answer: Allowance::ANSWER,
        }
    }

    pub(crate) fn header(&self) -> Option<ResponseHeader> {
        answer::header(self.state.revision)
    }

    /// `old` is the key's row, if it has one.
    pub(crate) fn put(
        &mut self,
        ctx: &mut Context,
        key: Bytes,
        old: Option<&Record>,
        value: Bytes,
        lease: i64,
    ) -> Result<(), Status> {
        self.added_bytes += CHANGE_BYTES + (2 * key.len() + value.len()) as u64;
        keep_reserve(ctx, self.room, self.added_bytes)?;
        let Position { revision: mod_revision, number, .. } = self.next_position();
        let create_revision = old.map_or(mod_revision, |old| old.create_revision);
        let version = old.map_or(1, |old| old.version + 1);
        let new = KeyValue { key, create_revision, mod_revision, version, value, lease };
        record_put(ctx, number, new, old)
    }

    pub(crate) fn delete(
        &mut self,
        ctx: &mut Context,
        key: &Bytes,
        old: Record,
    ) -> Result<(), Status> {
        let position = self.next_position();
        self.delete_at(ctx, position, key, old)
    }

    pub(crate) fn delete_at(
        &mut self,
        ctx: &mut Context,
        position: Position,
        key: &Bytes,
        old: Record,
    ) -> Result<(), Status> {
        self.added_bytes += CHANGE_BYTES + 2 * key.len() as u64;
        if self.room.is_none_or(|room| self.added_bytes <= room) {
            return record_deletion(ctx, position, key, Some(old));
        }
        // Deletes must work on a full disk, so the history gives way.
        compaction::forget_before(ctx, &mut self.state, position.revision)?;
        remove_key(ctx, key, &old);
        remove_change(ctx, key, old.at());
        insert_deletion(ctx, position, key, old.previous)
    }

    pub(crate) fn commit(mut self, ctx: &mut Context) -> Result<(), Status> {
        if self.changes == 0 {
            return Ok(());
        }
        let index = ctx.index();
        self.state.shared += u64::from(self.state.index == index);
        self.state.index = index;
        self.state.note_lead(ctx)?;
        STATE.set(ctx, &self.state)
    }

    pub(crate) fn next_position(&mut self) -> Position {
        self.state.revision += i64::from(self.changes == 0);
        self.changes += 1;
        Position { revision: self.state.revision, number: self.changes, is_split: false }
    }
}

/// Runs `change` with a writer, and commits it.
pub(crate) fn write<T>(
    ctx: &mut Context,
    change: impl FnOnce(&mut Context, &mut Writer) -> Result<T, Status>,
) -> Result<T, Status> {
    let mut writer = Writer::new(ctx, State::open(ctx)?);
    let result = change(ctx, &mut writer)?;
    writer.commit(ctx).map(|()| result)
}

pub(crate) fn record_put(
    ctx: &mut Context,
    number: u32,
    new: KeyValue,
    old: Option<&Record>,
) -> Result<(), Status> {
    let KeyValue { key, create_revision, mod_revision: revision, version, mut value, lease } = new;
    let is_split = value.len() > ROW_VALUE_BYTES;
    if is_split {
        TAILS.insert(ctx, &(revision, number), &value.split_off(ROW_VALUE_BYTES))?;
    }
    let mut record = Record {
        position: Some(Position { revision, number, is_split }),
        create_revision,
        version,
        lease,
        value: Some(value),
        previous: old.and_then(|old| old.position),
        shortcut: old.and_then(|old| match old.version % SHORTCUT_VERSIONS {
            0 => old.position,
            _ => old.shortcut,
        }),
        claim: 0,
    };
    CHANGES.insert(ctx, &(revision, number, &key), &record)?;
    record.value.take_if(|value| value.len() > SHORT_VALUE_BYTES);
    KEYS.insert(ctx, &key, &record)?;

    let old_lease = old.map_or(0, |old| old.lease);
    if old_lease != lease && old_lease != 0 {
        ATTACHED.remove(ctx, &(old_lease, &key));
    }
    if old_lease != lease && lease != 0 {
        ATTACHED.insert(ctx, &(lease, &key), &())?;
    }
    Ok(())
}

/// Only an import can lack `old`, where its history begins.
pub(crate) fn record_deletion(
    ctx: &mut Context,
    position: Position,
    key: &Bytes,
    old: Option<Record>,
) -> Result<(), Status> {
    insert_deletion(ctx, position, key, old.as_ref().and_then(|old| old.position))?;
    let Some(old) = old else { return Ok(()) };
    remove_key(ctx, key, &old);
    // If one transaction deletes a key twice, the first life counts.
    if old.create_revision < position.revision || !DELETED.contains(ctx, &(key, position.revision))
    {
        DELETED.insert(ctx, &(key, position.revision), &Record { value: None, ..old })?;
    }
    Ok(())
}

pub(crate) fn remove_change(ctx: &mut Context, key: &Bytes, position: Position) {
    CHANGES.remove(ctx, &(position.revision, position.number, key));
    if position.is_split {
        TAILS.remove(ctx, &(position.revision, position.number));
    }
}

fn insert_deletion(
    ctx: &mut Context,
    position: Position,
    key: &Bytes,
    previous: Option<Position>,
) -> Result<(), Status> {
    let record = Record { position: Some(position), previous, ..Record::default() };
    CHANGES.insert(ctx, &(position.revision, position.number, key), &record)
}

fn remove_key(ctx: &mut Context, key: &Bytes, old: &Record) {
    KEYS.remove(ctx, key);
    if old.lease != 0 {
        ATTACHED.remove(ctx, &(old.lease, key));
    }
}
