//! An operator's edit, such as a batch of `balsa import`.
//!
//! Each row is a put or a delete. Of its header only the expiry counts: its version and indexes may
//! be those of another cluster.

use balsa_sdk::abi::{Edit, Edited, RowEdit};
use balsa_sdk::private::Refusal;
use balsa_sdk::{Context, Status};

use crate::history::History;
use crate::limits::{self, DELETE_ITEMS_KEPT_MAX, EDIT_BYTES_KEPT_MAX};
use crate::row::{self, Header};
use crate::{entry, expiry, key};

pub(crate) fn run(ctx: &mut Context, edit: Edit) -> Result<Edited, Status> {
    History::record(ctx, |ctx, history| {
        let mut bytes = 0;
        edit.apply(|row| {
            let before = history.events().len();
            let is_changed = write(ctx, row, history)?;
            for event in &history.events()[before..] {
                let values = event.value.iter().chain(&event.previous);
                bytes += event.key.len() + values.map(|value| value.len()).sum::<usize>();
            }
            if history.events().len() > DELETE_ITEMS_KEPT_MAX || bytes > EDIT_BYTES_KEPT_MAX {
                return Err(Refusal::too_large("too many changes for one response of Watch"));
            }
            Ok(is_changed)
        })
    })
}

fn write(ctx: &mut Context, edit: &RowEdit, history: &mut History) -> Result<bool, Refusal> {
    let invalid = || Status::invalid_argument("this is no row of the key/value store");
    let key = key::stored(edit.key.strip_prefix(&[key::CLIENT]).ok_or_else(invalid)?)?;
    let new = edit.value.as_deref().map(row::decode).transpose().map_err(|_| invalid())?;
    let stored = ctx.get(&key);
    let mut old = stored.as_deref().map(row::decode).transpose()?;
    if let Some((ended, _)) = old.take_if(|(header, _)| header.has_ended(ctx)) {
        entry::remove(ctx, &key, ended, history)?;
    }
    let new = new.filter(|(header, _)| !header.has_ended(ctx));
    let content = |(header, value): (Header, _)| (header.expires_ms, value);
    let is_equal = old.map(content) == new.map(content);
    edit.admit(old.and(stored.as_deref()), is_equal)?;
    let before = old.map_or(Header::ABSENT, |(header, _)| header);
    match new.zip(edit.value.as_ref()) {
        _ if is_equal => {}
        Some(((given, value), whole)) => {
            limits::check_value(value)?;
            let header = before.next(ctx.index(), given.expires_ms);
            history.add(ctx, &key, Some((header, &whole.slice_ref(value))))?;
            row::put(ctx, &key, header, value);
            expiry::change(ctx, &key, before, header)?;
        }
        None => entry::remove(ctx, &key, before, history)?,
    }
    Ok(!is_equal)
}
