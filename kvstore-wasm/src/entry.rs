//! Put, get and delete of one key.
//!
//! A put costs two reads and one write of the state: the row before, of which only the header is
//! copied unless the request needs the value, and whether a [`History`] is kept.

use balsa_sdk::{Bytes, Context, Status, View};

use crate::history::History;
use crate::put_request::Condition;
use crate::row::Header;
use crate::{DeleteRequest, DeleteResponse, GetRequest, GetResponse, PutRequest, PutResponse};
use crate::{expiry, key, limits, row};

/// The row before a change, with its value if the request needs it.
struct Found {
    header: Header,
    value: Option<Bytes>,
}

pub(crate) fn put(
    ctx: &mut Context,
    request: PutRequest,
    history: &mut History,
) -> Result<PutResponse, Status> {
    limits::check_value(&request.value)?;
    let key = key::stored(&request.key)?;
    let needs_value = request.prev_kv || matches!(request.condition, Some(Condition::IfValue(_)));
    let found = find(ctx, &key, needs_value, history)?;

    let succeeded = request.condition.is_none_or(|condition| holds(&condition, &found));
    let mut header = found.header;
    if succeeded {
        header = header.next(ctx.index(), expiry::after(ctx, request.ttl_ms));
        history.add(ctx, &key, Some((header, &request.value)))?;
        row::put(ctx, &key, header, &request.value);
        expiry::change(ctx, &key, found.header, header)?;
    }
    let old = if request.prev_kv { found.value } else { None };
    Ok(PutResponse {
        succeeded,
        version: header.version,
        create_index: header.create_index,
        mod_index: header.mod_index,
        prev_kv: old.map(|value| row::key_value(request.key, found.header, value)),
    })
}

/// Reads a row before a change. One whose time to live has ended is deleted, as the alarm would do.
fn find(
    ctx: &mut Context,
    key: &[u8],
    needs_value: bool,
    history: &mut History,
) -> Result<Found, Status> {
    let (header, value) = match needs_value {
        true => row::get(ctx, key)?.map_or((Header::ABSENT, None), |row| (row.0, Some(row.1))),
        false => (row::header(ctx, key)?, None),
    };
    if header.has_ended(ctx) {
        remove(ctx, key, header, history)?;
        return Ok(Found { header: Header::ABSENT, value: None });
    }
    Ok(Found { header, value })
}

pub(crate) fn remove(
    ctx: &mut Context,
    key: &[u8],
    header: Header,
    history: &mut History,
) -> Result<(), Status> {
    history.add(ctx, key, None)?;
    ctx.delete(key);
    expiry::change(ctx, key, header, Header::ABSENT)
}

fn holds(condition: &Condition, found: &Found) -> bool {
    match condition {
        Condition::IfAbsent(absent) => *absent == (found.header == Header::ABSENT),
        Condition::IfValue(value) => found.value.as_ref() == Some(value),
        Condition::IfVersion(version) => *version == found.header.version,
        Condition::IfModIndex(index) => *index == found.header.mod_index,
    }
}

pub(crate) fn get(ctx: &View, request: GetRequest) -> Result<GetResponse, Status> {
    let key = key::stored(&request.key)?;
    let found = expiry::live_row(ctx, &key)?;
    Ok(GetResponse { kv: found.map(|(header, value)| row::key_value(request.key, header, value)) })
}

pub(crate) fn delete(
    ctx: &mut Context,
    request: DeleteRequest,
    history: &mut History,
) -> Result<DeleteResponse, Status> {
    let key = key::stored(&request.key)?;
    let Found { header, value } = find(ctx, &key, request.prev_kv, history)?;
    let deleted = header != Header::ABSENT;
    if deleted {
        remove(ctx, &key, header, history)?;
    }
    let prev_kv = value.map(|value| row::key_value(request.key, header, value));
    Ok(DeleteResponse { deleted, prev_kv })
}
