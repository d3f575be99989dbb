//! List, count and delete of ranges.
//!
//! The work of each call is bounded. A [page token](crate::token) continues a list or count.

use balsa_sdk::prost::Message;
use balsa_sdk::{Bytes, Context, Page, Range, Status, View, page_limit};

use crate::expiry::Backlog;
use crate::history::History;
use crate::limits::{
    COUNT_PAGE_BYTES, COUNT_PAGES_MAX, DELETE_BYTES_KEPT_MAX, DELETE_ITEMS_KEPT_MAX,
    DELETE_ITEMS_MAX, LIST_ITEMS_MAX, SKIPPED_BYTES_MAX, SKIPPED_ITEMS_MAX,
};
use crate::token::Query;
use crate::{
    CountRequest, CountResponse, DeleteRangeRequest, DeleteRangeResponse, KeyValue, ListRequest,
    ListResponse,
};
use crate::{key, limits, row};

/// Bytes of keys that one call deletes: one page of a scan.
const DELETE_BYTES_MAX: usize = balsa_sdk::limits::SCAN_BYTES_MAX;

/// Reads one page of at most `bytes_max` encoded bytes, without token and framing.
pub(crate) fn list(
    ctx: &View,
    request: ListRequest,
    bytes_max: usize,
) -> Result<ListResponse, Status> {
    let mut range = bounds(&request.prefix, &request.start, &request.end)?;
    if request.reverse {
        range = range.reverse();
    }
    if request.keys_only {
        range = range.keys_only().page_bytes(bytes_max);
    }
    let query = Query::new([&request.prefix, &request.start, &request.end], request.reverse);
    let range = query.behind(range, &request.page_token)?;
    let limit = page_limit(request.limit, LIST_ITEMS_MAX);

    let mut kvs = Vec::new();
    let last = fill(ctx, range, request.keys_only, limit, bytes_max, &mut kvs)?;
    let next_page_token = last.map_or_else(Bytes::new, |last| query.token(&last));
    Ok(ListResponse { kvs, next_page_token })
}

/// Reads up to `limit` items of at most `bytes_max` bytes into `kvs`. Unless they are the whole
/// range, returns the state key after which it continues.
fn fill(
    ctx: &View,
    mut range: Range,
    keys_only: bool,
    limit: usize,
    mut bytes_max: usize,
    kvs: &mut Vec<KeyValue>,
) -> Result<Option<Vec<u8>>, Status> {
    let backlog = Backlog::read(ctx);
    let (mut skipped, mut skipped_bytes, mut last) = (0, 0, None::<Vec<u8>>);
    loop {
        // The more keys were skipped, the more are read at once.
        let asked = (limit - kvs.len() + skipped).min(LIST_ITEMS_MAX);
        let page = ctx.scan(&range.clone().limit(asked));
        let mut previous = last.as_deref();
        for (stored, row) in &page {
            if kvs.len() == limit || skipped == SKIPPED_ITEMS_MAX {
                return Ok(previous.map(<[u8]>::to_vec));
            }
            if backlog.has_ended(ctx, stored, row)? {
                skipped += 1;
                skipped_bytes += stored.len() + row.len();
            } else {
                let kv = item(&page, stored, row, keys_only)?;
                let Some(rest) = bytes_max.checked_sub(framed_len(&kv)) else {
                    return Ok(Some(previous.ok_or_else(limits::response_too_large)?.to_vec()));
                };
                bytes_max = rest;
                kvs.push(kv);
            }
            previous = Some(stored);
        }
        let Some(end) = previous.filter(|_| page.has_more()) else { return Ok(None) };
        range = range.behind(end);
        last = Some(end.to_vec());
        // Keys alone fit one page. If the host ends it early, it has read enough values for a call.
        let is_spent = skipped_bytes > SKIPPED_BYTES_MAX || keys_only && page.len() < asked;
        if kvs.len() == limit || is_spent {
            return Ok(last);
        }
    }
}

fn item(page: &Page, stored: &[u8], row: &[u8], keys_only: bool) -> Result<KeyValue, Status> {
    let key = page.slice(key::client(stored));
    if keys_only {
        return Ok(KeyValue { key, ..KeyValue::default() });
    }
    let (header, value) = row::decode(row)?;
    Ok(row::key_value(key, header, page.slice(value)))
}

/// Size of a message as a field of another one: its tag, its length of at most five bytes, itself.
pub(crate) fn framed_len(message: &impl Message) -> usize {
    message.encoded_len() + 6
}

pub(crate) fn count(ctx: &View, request: CountRequest) -> Result<CountResponse, Status> {
    let range = bounds(&request.prefix, &request.start, &request.end)?.page_bytes(COUNT_PAGE_BYTES);
    let backlog = Backlog::read(ctx);
    let range = if backlog.is_long() { range } else { range.keys_only() };
    let query = Query::new([&request.prefix, &request.start, &request.end], false);
    let range = query.behind(range, &request.page_token)?;
    let mut response = CountResponse::default();
    for page in ctx.pages(range).take(COUNT_PAGES_MAX) {
        response.count += backlog.count_live(ctx, &page)?;
        let last = page.last_key().filter(|_| page.has_more());
        response.next_page_token = last.map_or_else(Bytes::new, |last| query.token(last));
    }
    Ok(response)
}

pub(crate) fn delete(
    ctx: &mut Context,
    request: &DeleteRangeRequest,
    history: &mut History,
) -> Result<DeleteRangeResponse, Status> {
    let (items_max, bytes_max) = delete_limits(ctx, history)?;
    let backlog = Backlog::read(ctx);
    // Reading each row takes fuel, too.
    let items_max = if backlog.is_long() { DELETE_ITEMS_KEPT_MAX } else { items_max };
    let page = keys_to_delete(ctx, request, items_max, bytes_max)?;
    let deleted = delete_page(ctx, &page, &backlog, history)?;
    Ok(DeleteRangeResponse { deleted, more: page.has_more() })
}

/// The keys to delete: at most `items_max`, and `bytes_max` together.
pub(crate) fn keys_to_delete(
    ctx: &View,
    request: &DeleteRangeRequest,
    items_max: usize,
    bytes_max: usize,
) -> Result<Page, Status> {
    let everything =
        request.prefix.is_empty() && request.start.is_empty() && request.end.is_empty();
    if everything && !request.all {
        return Err(Status::invalid_argument("the range is all keys; to delete them, set `all`"));
    }
    let range = bounds(&request.prefix, &request.start, &request.end)?;
    Ok(ctx.scan(&range.keys_only().limit(items_max).page_bytes(bytes_max)))
}

/// How many keys one call can delete, and how many bytes of them.
pub(crate) fn delete_limits(ctx: &View, history: &mut History) -> Result<(usize, usize), Status> {
    Ok(match history.is_kept(ctx)? {
        true => (DELETE_ITEMS_KEPT_MAX, DELETE_BYTES_KEPT_MAX),
        false => (DELETE_ITEMS_MAX, DELETE_BYTES_MAX),
    })
}

/// Returns the number of deleted keys, without those that counted as absent already.
pub(crate) fn delete_page(
    ctx: &mut Context,
    page: &Page,
    backlog: &Backlog,
    history: &mut History,
) -> Result<u64, Status> {
    let deleted = backlog.count_live(ctx, page)?;
    for (stored, _) in page {
        history.add(ctx, stored, None)?;
        ctx.delete(stored);
    }
    Ok(deleted)
}

/// The range of state keys for the common fields of all range requests.
fn bounds(prefix: &[u8], start: &[u8], end: &[u8]) -> Result<Range, Status> {
    let range = Range::prefix(key::bound(prefix)?).starting_at(&key::bound(start)?);
    Ok(if end.is_empty() { range } else { range.ending_before(&key::bound(end)?) })
}
