//! Large answers of transactions and deletes, which are passed to the host in parts.

use std::mem::take;

use balsa_sdk::limits::COMMAND_RESPONSE_BYTES_MAX;
use balsa_sdk::prost::Message;
use balsa_sdk::prost::encoding::{self, WireType};
use balsa_sdk::{Status, View};

use super::{plan, requests};
use crate::budget::Budget;
use crate::mvccpb::KeyValue;
use crate::rpc::request_op::Request;
use crate::rpc::response_op::Response;
use crate::rpc::{DeleteRangeResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse};
use crate::v1::State;
use crate::{answer, error, kv, range};

/// From so many keys on, a command encodes its answer itself.
const MANY_KEYS: usize = 1000;

/// Numbers of fields in `TxnResponse`, `ResponseOp`, `RangeResponse` and `DeleteRangeResponse`.
const RESPONSES: u32 = 3;
const RESPONSE_RANGE: u32 = 1;
const RESPONSE_PUT: u32 = 2;
const RESPONSE_DELETE_RANGE: u32 = 3;
const RESPONSE_TXN: u32 = 4;
const KVS: u32 = 2;
const PREV_KVS: u32 = 3;

/// Encoded fields, each followed by the keys of a range if it has one.
#[derive(Default)]
struct Outline<'a> {
    pieces: Vec<(Vec<u8>, Option<&'a RangeRequest>)>,
    bytes: u64,
}

impl Outline<'_> {
    fn of(message: &impl Message) -> Self {
        let encoded = message.encode_to_vec();
        Self { bytes: encoded.len() as u64, pieces: vec![(encoded, None)] }
    }

    /// A message, and keys in its field with this number. prost takes far more fuel for them.
    fn with_keys(kvs: Vec<KeyValue>, number: u32, rest: &impl Message) -> Self {
        let (mut outline, mut one) = (Self::of(rest), Vec::new());
        for some in kvs.chunks(MANY_KEYS) {
            let mut encoded = Vec::new();
            for KeyValue { key, create_revision, mod_revision, version, value, lease } in some {
                one.clear();
                push_bytes(&mut one, 1, key);
                push_number(&mut one, 2 << 3, *create_revision as u64);
                push_number(&mut one, 3 << 3, *mod_revision as u64);
                push_number(&mut one, 4 << 3, *version as u64);
                push_bytes(&mut one, 5, value);
                push_number(&mut one, 6 << 3, *lease as u64);
                push_bytes(&mut encoded, number as u8, &one);
            }
            outline.add_fields(encoded);
        }
        outline
    }

    /// Makes this the answer of a command.
    fn send<M: Default>(self, ctx: &View) -> Result<M, Status> {
        error::ANSWER_TOO_LARGE.when(self.bytes > COMMAND_RESPONSE_BYTES_MAX as u64)?;
        self.pieces.iter().for_each(|(encoded, _)| ctx.append_encoded(encoded));
        Ok(M::default())
    }

    fn add_fields(&mut self, encoded: Vec<u8>) {
        self.bytes += encoded.len() as u64;
        self.pieces.push((encoded, None));
    }

    fn add_message(&mut self, number: u32, inner: Self) {
        let mut head = Vec::new();
        encoding::encode_key(number, WireType::LengthDelimited, &mut head);
        encoding::encode_varint(inner.bytes, &mut head);
        self.add_fields(head);
        self.bytes += inner.bytes;
        self.pieces.extend(inner.pieces);
    }
}

/// Adds a field, unless it is 0.
fn push_number(to: &mut Vec<u8>, tag: u8, mut value: u64) {
    if value != 0 {
        to.push(tag);
        while value >= 0x80 {
            to.push(value as u8 | 0x80);
            value >>= 7;
        }
        to.push(value as u8);
    }
}

fn push_bytes(to: &mut Vec<u8>, number: u8, value: &[u8]) {
    push_number(to, (number << 3) | WireType::LengthDelimited as u8, value.len() as u64);
    to.extend_from_slice(value);
}

/// What a command returns. prost would measure each key again at each level, and run out of fuel.
pub(crate) fn respond(ctx: &View, response: TxnResponse) -> Result<TxnResponse, Status> {
    if keys(&response) < MANY_KEYS {
        return answer::of_command(ctx, response);
    }
    of_response(response).send(ctx)
}

/// The same for a delete outside of a transaction.
pub(crate) fn respond_to_delete(
    ctx: &View,
    response: DeleteRangeResponse,
) -> Result<DeleteRangeResponse, Status> {
    if response.prev_kvs.len() < MANY_KEYS {
        return answer::of_command(ctx, response);
    }
    of_delete(response).send(ctx)
}

fn of_delete(mut delete: DeleteRangeResponse) -> Outline<'static> {
    Outline::with_keys(take(&mut delete.prev_kvs), PREV_KVS, &delete)
}

fn keys(txn: &TxnResponse) -> usize {
    let each = txn.responses.iter().map(|op| match &op.response {
        Some(Response::ResponseRange(range)) => range.kvs.len(),
        Some(Response::ResponseDeleteRange(delete)) => delete.prev_kvs.len(),
        Some(Response::ResponseTxn(nested)) => keys(nested),
        _ => 0,
    });
    each.sum()
}

fn of_response(mut txn: TxnResponse) -> Outline<'static> {
    let responses = take(&mut txn.responses);
    let mut all = Outline::of(&txn);
    for response in responses.into_iter().filter_map(|op| op.response) {
        let (number, inner) = match response {
            Response::ResponseRange(mut range) => {
                (RESPONSE_RANGE, Outline::with_keys(take(&mut range.kvs), KVS, &range))
            }
            Response::ResponsePut(put) => (RESPONSE_PUT, Outline::of(&put)),
            Response::ResponseDeleteRange(delete) => (RESPONSE_DELETE_RANGE, of_delete(delete)),
            Response::ResponseTxn(nested) => (RESPONSE_TXN, of_response(nested)),
        };
        let mut op = Outline::default();
        op.add_message(number, inner);
        all.add_message(RESPONSES, op);
    }
    all
}

/// Answers one that only reads. Lengths come before the keys, so it reads each range twice.
pub(crate) fn read(ctx: &View, state: &State, txn: &TxnRequest) -> Result<TxnResponse, Status> {
    let plan = plan(ctx, state, txn, &Budget::unlimited())?;
    error::TXN_WRITES.when(plan.ops.iter().any(|op| !matches!(op, Request::RequestRange(_))))?;
    let mut outcomes = plan.outcomes.into_iter();
    let (succeeded, outline) = of_txn(ctx, state, txn, &mut outcomes)?;
    error::ANSWER_TOO_LARGE.when(outline.bytes > answer::QUERY_BYTES_MAX - 100)?;
    for (encoded, range) in outline.pieces {
        ctx.append_encoded(&encoded);
        if let Some(range) = range {
            let kvs = kv::range_in_parts(ctx, state, range)?.kvs;
            ctx.append(&RangeResponse { kvs, ..Default::default() });
        }
    }
    let header = answer::node_header(ctx, state.revision);
    Ok(TxnResponse { header, succeeded, responses: Vec::new() })
}

/// Whether a transaction succeeds, and its responses.
fn of_txn<'a>(
    ctx: &View,
    state: &State,
    txn: &'a TxnRequest,
    outcomes: &mut impl Iterator<Item = bool>,
) -> Result<(bool, Outline<'a>), Status> {
    let (succeeded, mut all) = (outcomes.next() == Some(true), Outline::default());
    for request in requests(if succeeded { &txn.success } else { &txn.failure }) {
        let mut op = Outline::default();
        match request {
            Request::RequestRange(range) => {
                op.add_message(RESPONSE_RANGE, of_range(ctx, state, range)?)
            }
            Request::RequestTxn(nested) => {
                let (succeeded, mut inner) = of_txn(ctx, state, nested, outcomes)?;
                let rest =
                    TxnResponse { header: answer::header(0), succeeded, responses: Vec::new() };
                inner.add_fields(rest.encode_to_vec());
                op.add_message(RESPONSE_TXN, inner);
            }
            _ => return Err(error::TXN_WRITES.into()),
        }
        all.add_message(RESPONSES, op);
    }
    Ok((succeeded, all))
}

fn of_range<'a>(
    ctx: &View,
    state: &State,
    request: &'a RangeRequest,
) -> Result<Outline<'a>, Status> {
    let mut bytes = 0;
    let (count, more) = range::read(ctx, state, request, &Budget::unlimited(), &mut |kv| {
        bytes += encoding::message::encoded_len(KVS, &kv) as u64;
        error::ANSWER_TOO_LARGE.when(bytes > answer::QUERY_BYTES_MAX)
    })?;
    let header = answer::header(state.revision);
    let rest = RangeResponse { header, kvs: Vec::new(), more, count }.encode_to_vec();
    Ok(Outline { bytes: bytes + rest.len() as u64, pieces: vec![(rest, Some(request))] })
}
