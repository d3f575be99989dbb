//! The built-in module: `kvstore.v1.KvStore`. `proto/kvstore.proto` documents the service.
//!
//! - [`key`]: state keys for clients' keys
//! - [`row`]: encoding of version, indexes and value
//! - [`entry`]: put, get and delete of one key
//! - [`expiry`]: keys with a time to live
//! - [`history`]: the history of changes, and streams of them
//! - [`usage`]: the rows of the history, and their size
//! - [`range`]: list, count and delete of ranges
//! - [`token`]: their page tokens
//! - [`txn`]: comparisons and operations in one step
//! - [`edit`]: an operator's import or correction
//! - [`limits`]: limits of requests and responses
//!
//! The host makes each call atomic.
//!
//! The module encodes its own keys and rows, for speed. So it uses the SDK's low-level layer: raw
//! keys, a `Schedule` and the alarm (`docs/reference/low-level.md`). `modules/counter` shows typed
//! collections and timers, which suit most modules.

mod edit;
mod entry;
mod expiry;
mod history;
mod key;
mod limits;
mod range;
#[cfg(feature = "rewrite")]
mod rewrite;
mod row;
mod token;
mod txn;
mod usage;

#[cfg(test)]
mod tests;

use balsa_sdk::{Context, Sender, Status, View};

use crate::history::History;

balsa_sdk::include_proto!("kvstore.v1");

struct Kv;

impl KvStore for Kv {
    fn put(ctx: &mut Context, request: PutRequest) -> Result<PutResponse, Status> {
        History::record(ctx, |ctx, history| entry::put(ctx, request, history))
    }

    fn load(ctx: &mut Context, request: PutRequest) -> Result<PutResponse, Status> {
        Self::put(ctx, request)
    }

    fn get(ctx: &View, request: GetRequest) -> Result<GetResponse, Status> {
        entry::get(ctx, request)
    }

    fn delete(ctx: &mut Context, request: DeleteRequest) -> Result<DeleteResponse, Status> {
        History::record(ctx, |ctx, history| entry::delete(ctx, request, history))
    }

    fn delete_range(
        ctx: &mut Context,
        request: DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, Status> {
        History::record(ctx, |ctx, history| range::delete(ctx, &request, history))
    }

    fn list(ctx: &View, request: ListRequest) -> Result<ListResponse, Status> {
        range::list(ctx, request, limits::RESPONSE_BYTES_MAX)
    }

    fn count(ctx: &View, request: CountRequest) -> Result<CountResponse, Status> {
        range::count(ctx, request)
    }

    fn txn(ctx: &mut Context, request: TxnRequest) -> Result<TxnResponse, Status> {
        History::record(ctx, |ctx, history| txn::run(ctx, request, history))
    }

    fn watch(
        ctx: &View,
        request: WatchRequest,
        out: &mut Sender<WatchResponse>,
    ) -> Result<(), Status> {
        history::watch(ctx, request, out)
    }

    fn keep_history(
        ctx: &mut Context,
        request: KeepHistoryRequest,
    ) -> Result<KeepHistoryResponse, Status> {
        history::keep(ctx, request)
    }
}

#[cfg(not(feature = "rewrite"))]
balsa_sdk::export!(
    KvStoreServer<Kv>,
    alarm = expiry::expire,
    write_edit = edit::run,
    shares_index = true
);
#[cfg(feature = "rewrite")]
balsa_sdk::export!(
    KvStoreServer<Kv>,
    migrate = rewrite::migrate,
    backfill = rewrite::step,
    alarm = expiry::expire,
    write_edit = edit::run,
    shares_index = true
);
