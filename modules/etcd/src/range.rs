//! Ranges, with their bounds, orders and limits.

use balsa_sdk::{Bytes, Status, View};

use crate::budget::{self, Budget};
use crate::history::Selection;
use crate::mvccpb::KeyValue;
use crate::rpc::RangeRequest;
use crate::rpc::range_request::{SortOrder, SortTarget};
use crate::span::Span;
use crate::v1::{Record, State};

/// Values are taken to differ within so many bytes.
const RANK_BYTES: usize = 64;

type Row = Result<(Bytes, Record), Status>;

/// Passes the keys of the answer to `found`, and returns its `count` and `more`.
pub(crate) fn read(
    ctx: &View,
    state: &State,
    request: &RangeRequest,
    budget: &Budget,
    found: &mut dyn FnMut(KeyValue) -> Result<(), Status>,
) -> Result<(i64, bool), Status> {
    let span = Span::new(&request.key, &request.range_end);
    let selection = Selection::newest(state, span, budget).at(state.readable(request.revision)?);
    if request.count_only {
        return Ok((selection.count(ctx)?, false));
    }
    let limit = usize::try_from(request.limit).ok().filter(|it| *it > 0).unwrap_or(usize::MAX);
    let is_by_key = request.sort_target() == SortTarget::Key;
    // With a target but no order, etcd sorts only the first keys.
    let reads_all = has_bounds(request) || (!is_by_key && request.sort_order() != SortOrder::None);
    let needed = if reads_all { usize::MAX } else { limit.saturating_add(1) };

    let is_descending = is_by_key && request.sort_order() == SortOrder::Descend;
    let rows = selection.descending(is_descending).expecting(needed).read(ctx);
    let mut count = 0;
    let mut rows = rows
        .take(needed)
        .inspect(|_| count += 1)
        .filter(|row| row.as_ref().map_or(true, |(_, record)| is_within_bounds(request, record)));
    let mut answer = |rows: &mut dyn Iterator<Item = Row>| {
        for row in (&mut *rows).take(limit) {
            let (key, record) = row?;
            let kv = match request.keys_only {
                true => record.without_value(key),
                false => record.with_value(ctx, key)?,
            };
            if !request.keys_only {
                budget.spend_on_value(&record, kv.value.len())?;
            }
            found(kv)?;
        }
        rows.next().transpose().map(|next| next.is_some())
    };
    let more = match is_by_key {
        true => answer(&mut rows)?,
        false => answer(&mut sorted(ctx, request, budget, &mut rows, limit.saturating_add(1))?)?,
    };
    Ok((if more { selection.count(ctx)? } else { count }, more))
}

fn has_bounds(request: &RangeRequest) -> bool {
    (request.min_mod_revision, request.max_mod_revision) != (0, 0)
        || (request.min_create_revision, request.max_create_revision) != (0, 0)
}

fn is_within_bounds(request: &RangeRequest, record: &Record) -> bool {
    let within = |revision, min, max| min <= revision && (max == 0 || revision <= max);
    within(record.revision(), request.min_mod_revision, request.max_mod_revision)
        && within(record.create_revision, request.min_create_revision, request.max_create_revision)
}

/// The first rows in the order of the request. Equal ones stay in the order of their keys.
fn sorted(
    ctx: &View,
    request: &RangeRequest,
    budget: &Budget,
    rows: &mut dyn Iterator<Item = Row>,
    needed: usize,
) -> Result<impl Iterator<Item = Row> + use<>, Status> {
    let is_descending = request.sort_order() == SortOrder::Descend;
    let cut = |best: &mut Vec<((i64, Bytes), Box<_>)>| {
        best.sort_by(|(a, _), (b, _)| if is_descending { b.cmp(a) } else { a.cmp(b) });
        best.truncate(needed);
    };
    let mut best = Vec::new();
    for row in rows {
        let (key, record) = row?;
        let rank = match request.sort_target() {
            SortTarget::Key => (0, key.clone()),
            SortTarget::Version => (record.version, Bytes::new()),
            SortTarget::Create => (record.create_revision, Bytes::new()),
            SortTarget::Mod => (record.revision(), Bytes::new()),
            SortTarget::Value => (0, budget.value(ctx, &key, &record)?),
        };
        budget.spend(
            budget::SORT,
            (best.len() + 2).ilog2().into(),
            rank.1.len().min(RANK_BYTES),
        )?;
        // The value would keep its whole page in memory.
        best.push((rank, Box::new((key, Record { value: None, ..record }))));
        if best.len() / 2 > needed {
            cut(&mut best);
        }
    }
    cut(&mut best);
    Ok(best.into_iter().map(|(_, row)| Ok(*row)))
}
