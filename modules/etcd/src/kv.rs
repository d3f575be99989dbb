//! The service KV, and its puts and deletes.

use balsa_sdk::limits::RESULT_BYTES_MAX;
use balsa_sdk::prost::Message;
use balsa_sdk::{Context, Status, View};

use crate::budget::{self, Budget};
use crate::rpc::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, Kv, PutRequest,
    PutResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use crate::settings::Settings;
use crate::span::Span;
use crate::store::{self, Writer};
use crate::v1::State;
use crate::{Etcd, answer, compaction, error, lease, range, removal, rights, txn};

/// etcd counts what it wraps a request in.
const ENVELOPE_BYTES: usize = 17;

impl Kv for Etcd {
    fn range(ctx: &View, request: RangeRequest) -> Result<RangeResponse, Status> {
        error::EMPTY_KEY.when(request.key.is_empty())?;
        rights::expect(ctx, |may| may.read(&request.key, &request.range_end))?;
        range_in_parts(ctx, &State::open(ctx)?, &request)
    }

    fn put(ctx: &mut Context, request: PutRequest) -> Result<PutResponse, Status> {
        check_put(&request)?;
        rights::expect(ctx, |may| may.put(&request))?;
        check_size(&Settings::read(ctx), &request)?;
        store::write(ctx, |ctx, writer| {
            writer.state.allow_growth()?;
            lease::expect(ctx, request.lease)?;
            put(ctx, writer, request)
        })
    }

    fn delete_range(
        ctx: &mut Context,
        request: DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, Status> {
        error::EMPTY_KEY.when(request.key.is_empty())?;
        rights::expect(ctx, |may| may.delete(&request))?;
        check_size(&Settings::read(ctx), &request)?;
        let response =
            store::write(ctx, |ctx, writer| delete(ctx, writer, &request, &Budget::unlimited()))?;
        txn::respond_to_delete(ctx, response)
    }

    fn txn(ctx: &mut Context, request: TxnRequest) -> Result<TxnResponse, Status> {
        rights::expect(ctx, |may| may.txn(&request))?;
        let response = store::write(ctx, |ctx, writer| txn::run(ctx, writer, request))?;
        txn::respond(ctx, response)
    }

    fn read_txn(ctx: &View, request: TxnRequest) -> Result<TxnResponse, Status> {
        rights::expect(ctx, |may| may.txn(&request))?;
        txn::read(ctx, &State::open(ctx)?, &request)
    }

    fn compact(
        ctx: &mut Context,
        request: CompactionRequest,
    ) -> Result<CompactionResponse, Status> {
        rights::expect(ctx, |may| may.do_anything())?;
        let mut state = State::open(ctx)?;
        state.allow_change()?;
        compaction::compact(ctx, &mut state, request.revision)?;
        Ok(CompactionResponse { header: answer::header(state.revision) })
    }
}

pub(crate) fn range_in_parts(
    ctx: &View,
    state: &State,
    request: &RangeRequest,
) -> Result<RangeResponse, Status> {
    let (mut part, mut bytes, mut sent) = (RangeResponse::default(), 0, 0);
    let (count, more) = range::read(ctx, state, request, &Budget::unlimited(), &mut |kv| {
        if bytes > answer::PART_BYTES {
            let encoded = part.encode_to_vec();
            sent += encoded.len() as u64;
            // The last part must fit too.
            error::ANSWER_TOO_LARGE
                .when(sent + RESULT_BYTES_MAX as u64 > answer::QUERY_BYTES_MAX)?;
            ctx.append_encoded(&encoded);
            part.kvs.clear();
            bytes = 0;
        }
        bytes += size_of_val(&kv) + kv.key.len() + kv.value.len();
        part.kvs.push(kv);
        Ok(())
    })?;
    Ok(RangeResponse { header: answer::node_header(ctx, state.revision), count, more, ..part })
}

pub(crate) fn check_size(settings: &Settings, request: &impl Message) -> Result<(), Status> {
    error::TOO_LARGE.when(request.encoded_len() + ENVELOPE_BYTES > settings.max_request_bytes()?)
}

pub(crate) fn check_put(request: &PutRequest) -> Result<(), Status> {
    error::EMPTY_KEY.when(request.key.is_empty())?;
    error::VALUE_PROVIDED.when(request.ignore_value && !request.value.is_empty())?;
    error::LEASE_PROVIDED.when(request.ignore_lease && request.lease != 0)
}

/// The caller has checked the request and its lease.
pub(crate) fn put(
    ctx: &mut Context,
    writer: &mut Writer,
    request: PutRequest,
) -> Result<PutResponse, Status> {
    let PutRequest { key, mut value, mut lease, prev_kv, ignore_value, ignore_lease } = request;
    let old = removal::before_put(ctx, writer, &key)?;
    let old = old.as_ref();
    if ignore_value {
        value = old.ok_or(error::KEY_NOT_FOUND)?.read_value(ctx, &key)?;
    }
    if ignore_lease {
        lease = old.ok_or(error::KEY_NOT_FOUND)?.lease;
    }
    let prev_kv =
        old.filter(|_| prev_kv).map(|old| old.with_value(ctx, key.clone())).transpose()?;
    let prev_kv = prev_kv.map(|kv| answer::counted(&mut writer.answer, kv)).transpose()?;
    writer.put(ctx, key, old, value, lease)?;
    Ok(PutResponse { header: writer.header(), prev_kv })
}

pub(crate) fn delete(
    ctx: &mut Context,
    writer: &mut Writer,
    request: &DeleteRangeRequest,
    budget: &Budget,
) -> Result<DeleteRangeResponse, Status> {
    writer.state.allow_change()?;
    let (mut deleted, mut prev_kvs) = (0, Vec::new());
    let span = Span::new(&request.key, &request.range_end);
    removal::delete_range(ctx, writer, span, |ctx, writer, key, old| {
        budget.spend(budget::DELETE, 1, old.bytes_with(key))?;
        if request.prev_kv {
            let kv = answer::counted(&mut writer.answer, old.with_value(ctx, key.clone())?)?;
            budget.spend_on_value(old, kv.value.len())?;
            budget.spend(budget::ANSWER, 1, key.len() + kv.value.len())?;
            prev_kvs.push(kv);
        }
        deleted += 1;
        Ok(())
    })?;
    Ok(DeleteRangeResponse { header: writer.header(), deleted, prev_kvs })
}
