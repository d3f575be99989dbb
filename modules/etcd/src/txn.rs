//! Transactions: checks the request, chooses all branches, checks these, and runs them. The order
//! of the checks decides which of several errors a client gets.

mod large;

use std::collections::BTreeSet;

use balsa_sdk::{Bytes, Context, Status, View};

pub(crate) use self::large::{read, respond, respond_to_delete};
use crate::budget::{self, Budget};
use crate::history::Selection;
use crate::rpc::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::rpc::request_op::Request;
use crate::rpc::response_op::Response;
use crate::rpc::{Compare, RangeResponse, RequestOp, ResponseOp, TxnRequest, TxnResponse};
use crate::settings::Settings;
use crate::span::Span;
use crate::store::Writer;
use crate::v1::{Record, State};
use crate::{answer, error, kv, lease, range};

pub(crate) fn run(
    ctx: &mut Context,
    writer: &mut Writer,
    request: TxnRequest,
) -> Result<TxnResponse, Status> {
    let budget = Budget::of_command();
    let mut outcomes = plan(ctx, &writer.state, &request, &budget)?.outcomes.into_iter();
    let response = apply(ctx, writer, request, &budget, &mut outcomes)?;
    Ok(TxnResponse { header: writer.header(), ..response })
}

/// Checks a request, and chooses its branches.
fn plan<'a>(
    ctx: &View,
    state: &State,
    request: &'a TxnRequest,
    budget: &Budget,
) -> Result<Plan<'a>, Status> {
    let settings = Settings::read(ctx);
    check_form(request, settings.max_txn_ops()?)?;
    for branch in [&request.success, &request.failure] {
        if branch.len() > 1 || requests(branch).any(|op| matches!(op, Request::RequestTxn(_))) {
            Writes::of(branch)?;
        }
    }
    if both_branches(request).any(|op| !matches!(op, Request::RequestRange(_))) {
        kv::check_size(&settings, request)?;
        state.allow_change()?;
    }
    if both_branches(request).any(|op| matches!(op, Request::RequestPut(_))) {
        state.allow_growth()?;
    }
    let mut plan = Plan::default();
    plan.choose(ctx, state, request, budget)?;
    plan.check(ctx, state)?;
    Ok(plan)
}

fn requests(branch: &[RequestOp]) -> impl Iterator<Item = &Request> {
    branch.iter().filter_map(|op| op.request.as_ref())
}

fn both_branches(txn: &TxnRequest) -> impl Iterator<Item = &Request> {
    requests(&txn.success).chain(requests(&txn.failure))
}

fn check_form(txn: &TxnRequest, ops_max: usize) -> Result<(), Status> {
    let ops = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    error::TOO_MANY_OPS.when(ops > ops_max)?;
    error::EMPTY_KEY.when(txn.compare.iter().any(|compare| compare.key.is_empty()))?;
    txn.success.iter().chain(&txn.failure).try_for_each(|op| match &op.request {
        Some(Request::RequestRange(range)) => error::EMPTY_KEY.when(range.key.is_empty()),
        Some(Request::RequestPut(put)) => kv::check_put(put),
        Some(Request::RequestDeleteRange(delete)) => error::EMPTY_KEY.when(delete.key.is_empty()),
        Some(Request::RequestTxn(nested)) => check_form(nested, ops_max - ops),
        None => Err(error::KEY_NOT_FOUND.into()),
    })
}

/// What a branch may write.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Vec<Span<'a>>,
}

impl<'a> Writes<'a> {
    /// Fails if it may put a key twice, or put and delete it. Like etcd, it overlooks deletes
    /// without an end, and nested deletes after nested puts.
    fn of(branch: &'a [RequestOp]) -> Result<Self, Status> {
        let mut writes = Self::default();
        for op in requests(branch) {
            if let Request::RequestDeleteRange(delete) = op
                && delete.range_end[..] != [0]
            {
                writes.deletes.push(Span::new(&delete.key, &delete.range_end));
            }
        }
        for op in requests(branch) {
            if let Request::RequestTxn(nested) = op {
                let (success, failure) = (Self::of(&nested.success)?, Self::of(&nested.failure)?);
                success.puts.union(&failure.puts).try_for_each(|key| writes.add_put(key))?;
                writes.deletes.extend(success.deletes.into_iter().chain(failure.deletes));
            }
        }
        for op in requests(branch) {
            if let Request::RequestPut(put) = op {
                writes.add_put(&put.key)?;
            }
        }
        Ok(writes)
    }

    fn add_put(&mut self, key: &'a [u8]) -> Result<(), Status> {
        let is_deleted = self.deletes.iter().any(|span| span.contains(key));
        error::DUPLICATE_KEY.when(is_deleted || !self.puts.insert(key))
    }
}

/// What will run, in that order.
#[derive(Default)]
struct Plan<'a> {
    /// Whether each transaction succeeds.
    outcomes: Vec<bool>,
    ops: Vec<&'a Request>,
}

impl<'a> Plan<'a> {
    fn choose(
        &mut self,
        ctx: &View,
        state: &State,
        txn: &'a TxnRequest,
        budget: &Budget,
    ) -> Result<(), Status> {
        let mut succeeded = true;
        for compare in &txn.compare {
            succeeded = succeeded && holds(ctx, state, compare, budget)?;
        }
        self.outcomes.push(succeeded);
        for op in requests(if succeeded { &txn.success } else { &txn.failure }) {
            match op {
                Request::RequestTxn(nested) => self.choose(ctx, state, nested, budget)?,
                _ => self.ops.push(op),
            }
        }
        Ok(())
    }

    fn check(&self, ctx: &View, state: &State) -> Result<(), Status> {
        for op in &self.ops {
            if let Request::RequestPut(put) = op {
                let needs_key = put.ignore_value || put.ignore_lease;
                error::KEY_NOT_FOUND.when(needs_key && state.key(ctx, &put.key)?.is_none())?;
                lease::expect(ctx, put.lease)?;
            }
        }
        for op in &self.ops {
            if let Request::RequestRange(range) = op {
                error::FUTURE_REVISION.when(range.revision > state.revision)?;
                error::COMPACTED.when(range.revision != 0 && range.revision < state.compacted())?;
            }
        }
        Ok(())
    }
}

fn holds(ctx: &View, state: &State, compare: &Compare, budget: &Budget) -> Result<bool, Status> {
    let mut is_empty = true;
    let span = Span::new(&compare.key, &compare.range_end);
    for row in Selection::newest(state, span, budget).read(ctx) {
        let (key, record) = row?;
        if !holds_for(ctx, compare, &key, &record, budget)? {
            return Ok(false);
        }
        is_empty = false;
    }
    match is_empty {
        false => Ok(true),
        true if compare.target() == CompareTarget::Value => Ok(false),
        true => holds_for(ctx, compare, &compare.key, &Record::default(), budget),
    }
}

fn holds_for(
    ctx: &View,
    compare: &Compare,
    key: &Bytes,
    record: &Record,
    budget: &Budget,
) -> Result<bool, Status> {
    // An operand for another target counts as none.
    let (number, value) = match (compare.target(), &compare.target_union) {
        (CompareTarget::Version, Some(TargetUnion::Version(number)))
        | (CompareTarget::Create, Some(TargetUnion::CreateRevision(number)))
        | (CompareTarget::Mod, Some(TargetUnion::ModRevision(number)))
        | (CompareTarget::Lease, Some(TargetUnion::Lease(number))) => (*number, &[][..]),
        (CompareTarget::Value, Some(TargetUnion::Value(value))) => (0, &value[..]),
        _ => (0, &[][..]),
    };
    let order = match compare.target() {
        CompareTarget::Version => record.version.cmp(&number),
        CompareTarget::Create => record.create_revision.cmp(&number),
        CompareTarget::Mod => record.revision().cmp(&number),
        CompareTarget::Lease => record.lease.cmp(&number),
        CompareTarget::Value => {
            let stored = budget.value(ctx, key, record)?;
            budget.spend(budget::COMPARE, 1, stored.len().min(value.len()))?;
            stored[..].cmp(value)
        }
    };
    Ok(match compare.result() {
        CompareResult::Equal => order.is_eq(),
        CompareResult::NotEqual => order.is_ne(),
        CompareResult::Greater => order.is_gt(),
        CompareResult::Less => order.is_lt(),
    })
}

fn apply(
    ctx: &mut Context,
    writer: &mut Writer,
    txn: TxnRequest,
    budget: &Budget,
    outcomes: &mut impl Iterator<Item = bool>,
) -> Result<TxnResponse, Status> {
    let succeeded = outcomes.next() == Some(true);
    let branch = if succeeded { txn.success } else { txn.failure };
    let mut responses = Vec::with_capacity(branch.len());
    for op in branch.into_iter().filter_map(|op| op.request) {
        let response = match op {
            Request::RequestRange(range) => {
                let mut kvs = Vec::new();
                let (count, more) = range::read(ctx, &writer.state, &range, budget, &mut |kv| {
                    budget.spend(budget::ANSWER, 1, kv.key.len() + kv.value.len())?;
                    answer::counted(&mut writer.answer, kv).map(|kv| kvs.push(kv))
                })?;
                Response::ResponseRange(RangeResponse { header: writer.header(), kvs, more, count })
            }
            Request::RequestPut(put) => Response::ResponsePut(kv::put(ctx, writer, put)?),
            Request::RequestDeleteRange(delete) => {
                Response::ResponseDeleteRange(kv::delete(ctx, writer, &delete, budget)?)
            }
            Request::RequestTxn(nested) => {
                Response::ResponseTxn(apply(ctx, writer, nested, budget, outcomes)?)
            }
        };
        responses.push(ResponseOp { response: Some(response) });
    }
    // The header of a nested transaction stays empty.
    Ok(TxnResponse { header: answer::header(0), succeeded, responses })
}
