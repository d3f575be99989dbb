//! Writes every key once.

use std::ops::Range;

use anyhow::Result;
use balsa_client::load::{Request, key};
use balsa_protocol::kvstore::{Operation, PutRequest, TxnRequest, operation};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};

use crate::etcd::{self, RequestOp};
use crate::target::{Target, ask};

/// The most operations that Balsa and etcd accept in a transaction.
const BATCH: u32 = 128;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
    /// Write 128 keys with each request
    #[arg(long)]
    batches: bool,
}

pub(crate) async fn run(args: &Args) -> Result<()> {
    let (target, load) = (&args.target, args.target.puts());
    if !args.batches {
        return Ok(load.fill(&target.connect(target.connections).await?).await?);
    }
    send_all(target, batches(target.keys).map(|keys| puts(target, keys, &load.value))).await
}

/// The numbers below `count`, in parts that fit a transaction.
pub(crate) fn batches(count: u32) -> impl Iterator<Item = Range<u32>> {
    (0..count).step_by(BATCH as usize).map(move |first| first..first + BATCH.min(count - first))
}

/// Sends requests, all of which must succeed.
pub(crate) async fn send_all(
    target: &Target,
    requests: impl Iterator<Item = Request>,
) -> Result<()> {
    let connections = target.connect(target.connections).await?;
    let calls =
        connections.iter().cycle().zip(requests).map(|(to, request)| ask::<()>(to, request));
    stream::iter(calls).buffer_unordered(target.in_flight.into()).try_collect().await
}

fn puts(target: &Target, keys: Range<u32>, value: &Bytes) -> Request {
    if target.etcd {
        return etcd::txn(keys.map(|at| RequestOp::put(key(at), value.clone())));
    }
    let put = |at| {
        let put = PutRequest { key: key(at), value: value.clone(), ..PutRequest::default() };
        Operation { operation: Some(operation::Operation::Put(put)) }
    };
    let txn = TxnRequest { success: keys.map(put).collect(), ..TxnRequest::default() };
    Request::new("kvstore.v1.KvStore/Txn", &txn)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_have_each_number_once() {
        for count in [1, 128, 129, 300] {
            assert!(batches(count).flatten().eq(0..count));
        }
    }
}
