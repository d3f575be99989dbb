//! An operator's edit of declared collections. `ABI.md` specifies it.

use prost::Message;
use prost::bytes::Bytes;

use super::editor::{Editor, Rows, Target, bad_value, decode};
use super::{Code, Collection, Collections, seed, tasks, timer, times};
use crate::abi::{Edit, Edited, Kind, Mode, RowEdit};
use crate::context::Context;
use crate::edit::Refusal;
use crate::item::check_size;
use crate::map::{NEWEST, StoredVersion};
use crate::status::Status;
use crate::{local, name};

impl Collections {
    /// Sets the editor of each listed collection. Without them, the linker drops their code.
    #[doc(hidden)]
    pub const fn with_editors(&self, editors: &'static [Editor]) -> Self {
        Self { editors, ..*self }
    }

    /// What `balsa_edit` runs.
    #[doc(hidden)]
    pub fn edit(&self, ctx: &mut Context, edit: Edit) -> Result<Edited, Status> {
        // The correction of a row that stops a migration cannot wait for an index, which waits too.
        if let Some(runner) = self.runner {
            local::IS_MIGRATING.set(runner.is_running(self.migrations, ctx)?);
        }

        let mut has_timers = false;
        let edited = edit.apply(|row| {
            check_size(&row.key, &[])?;
            let found = self.listed.iter().zip(self.editors).find(|(it, _)| it.has(&row.key));
            let (collection, editor) = found.ok_or_else(|| invalid(row, "is not declared"))?;
            #[cfg(all(feature = "dynamic", target_arch = "wasm32"))]
            let _scope = crate::dynamic::Scope::of(collection.owner);
            match editor.target {
                Target::Rows(rows) => write_row(ctx, collection, editor, rows, row),
                Target::Times => {
                    has_timers = true;
                    write_time(ctx, collection, editor, row)
                }
                Target::Refused(why) => Err(invalid(row, why)),
            }
        })?;
        if has_timers {
            tasks::arm(self, ctx)?;
        }
        Ok(edited)
    }
}

fn write_row(
    ctx: &mut Context,
    collection: &Collection,
    editor: &Editor,
    rows: &dyn Rows,
    row: &RowEdit,
) -> Result<bool, Refusal> {
    let key = match (collection.kind, &row.key[collection.name.len()..]) {
        (Kind::Versions, key) => key.strip_prefix(&[name::MAP, NEWEST]),
        (_, key) => key.get(1..),
    };
    let key = key.filter(|key| (editor.is_key)(key)).ok_or_else(|| bad_key(row))?;
    let stored = ctx.get(&row.key);
    let old = value_in(collection, stored.clone())?;
    let new = value_in(collection, row.value.clone())?;
    let normal = |stored: Bytes| match &collection.code {
        Code::Convert(versioning) => (editor.normal)(versioning.current(stored)?),
        _ => (editor.normal)(stored),
    };
    let normal_new = |new: &Bytes| normal(new.clone()).map_err(bad_value);
    let stays = if row.mode() == Mode::Raise
        && let (Some(number), Some(new)) = (integer_reader(collection), &new)
    {
        let old = old.map(normal).transpose()?;
        old.and_then(|old| number(old.into())) >= number(normal_new(new)?.into())
    } else {
        let is_equal = match (&old, &new) {
            // A value that does not decode is one to correct.
            (Some(old), Some(new)) if old != new => {
                normal(old.clone()).ok() == Some(normal_new(new)?)
            }
            _ => old == new,
        };
        // The version of a removal counts as no row, unless the caller expects it.
        row.admit(stored.as_deref().filter(|_| old.is_some() || row.old.is_some()), is_equal)?;
        is_equal
    };
    if !stays {
        // The copy of a map can refuse the row too.
        local::checked(rows.write(ctx, key, new))?;
    }
    Ok(!stays)
}

/// The module's own value in a row.
fn value_in(collection: &Collection, stored: Option<Bytes>) -> Result<Option<Bytes>, Status> {
    match (collection.kind, stored) {
        (Kind::Versions, Some(stored)) => Ok(decode::<StoredVersion>(stored)?.value),
        (_, stored) => Ok(stored),
    }
}

/// It takes `Bytes` like all other decoders, and so shares their code.
type ReadInteger = fn(Bytes) -> Option<i128>;

/// `None` unless the values are integers. Protobuf extends all of those to 64 bits.
fn integer_reader(collection: &Collection) -> Option<ReadInteger> {
    match collection.value {
        ("google.protobuf", "UInt32Value" | "UInt64Value") => {
            Some(|value| u64::decode(value).ok().map(i128::from))
        }
        ("google.protobuf", "Int32Value" | "Int64Value") => {
            Some(|value| u64::decode(value).ok().map(|bits| i128::from(bits as i64)))
        }
        _ => None,
    }
}

/// Sets or cancels the time in the row's key. One in the past stays, for the beat of a timer that
/// recurs.
fn write_time(
    ctx: &mut Context,
    collection: &Collection,
    editor: &Editor,
    row: &RowEdit,
) -> Result<bool, Refusal> {
    let name = collection.name;
    let parts = row.key[name.len() + 1..].split_first_chunk();
    let (time, key) = parts.filter(|(_, key)| (editor.is_key)(key)).ok_or_else(|| bad_key(row))?;
    tasks::check_entry(&row.key)?;
    let stored = seed::pending(ctx, &row.key);
    if stored.is_some() || row.value.is_none() {
        let is_equal = stored.is_some() == row.value.is_some();
        row.admit(stored.as_deref(), is_equal)?;
        if !is_equal {
            times::remove(ctx, &row.key);
        }
        return Ok(!is_equal);
    }
    let replaced = match collection.kind {
        Kind::Timer => Vec::from_iter(timer::time_of(ctx, name)?),
        _ if collection.keyed => times::of(ctx, name, key)?,
        _ => Vec::new(),
    };
    let replaced: Vec<_> = replaced.into_iter().map(|it| times::entry(name, key, it)).collect();
    // A state key is no seed that a caller expects, so only `Mode::Overwrite` moves a timer.
    let moved = replaced.first().map(Vec::as_slice);
    row.admit(moved, false)?;
    let time_ms = u64::from_be_bytes(*time);
    let seed = seed::of_entry(ctx, &row.key, moved, time_ms, crate::abi::Timing::Chosen);
    replaced.iter().for_each(|entry| times::remove(ctx, entry));
    if collection.keyed {
        times::insert(ctx, &row.key, &seed);
    } else {
        ctx.put(&row.key, &seed);
    }
    Ok(true)
}

fn bad_key(row: &RowEdit) -> Refusal {
    invalid(row, "has keys of another type")
}

#[cold]
fn invalid(row: &RowEdit, what: &str) -> Refusal {
    let name = name::of(&row.key);
    // A long message would leave no room for the position of the row.
    let name = name[..name.len().min(name::NAME_BYTES_MAX)].escape_ascii();
    Status::invalid_argument(format!("`{name}` {what}")).into()
}
