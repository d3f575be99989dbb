//! Writes keys to etcd, in transactions that shrink until they fit its limits.

use std::mem;

use anyhow::{Result, bail};
use prost::Message;

use crate::connection::{Connection, Failure};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use crate::proto::mvccpb::KeyValue;
use crate::read::ZERO;

/// This key is in etcd until the copy is verified. No key of the export is newer, except the one
/// that its value names. So a later run can tell whether others have written since.
pub(super) const MARK: &str = "balsa-export-unfinished";
/// With the mark, these fit etcd's default limits.
const BATCH_KEYS: usize = 127;
const BATCH_BYTES: usize = 1_000_000;
const PUT: &str = "/etcdserverpb.KV/Put";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mode {
    Copy,
    /// Keys that still exist get a new `mod_revision`, and keep their values and leases.
    Renumber,
}

pub(super) struct Writer<'a> {
    etcd: &'a Connection,
    mode: Mode,
    batch: Vec<PutRequest>,
    bytes: usize,
}

impl<'a> Writer<'a> {
    pub(super) fn new(etcd: &'a Connection, mode: Mode) -> Self {
        Self { etcd, mode, batch: Vec::new(), bytes: 0 }
    }

    pub(super) async fn add(&mut self, kv: KeyValue) -> Result<()> {
        let bytes = kv.encoded_len();
        if self.batch.len() == BATCH_KEYS || self.bytes + bytes > BATCH_BYTES {
            self.flush().await?;
        }
        let KeyValue { key, value, lease, .. } = kv;
        let put = PutRequest { key, ..Default::default() };
        self.batch.push(match self.mode {
            Mode::Copy => PutRequest { value, lease, ..put },
            Mode::Renumber => PutRequest { ignore_value: true, ignore_lease: true, ..put },
        });
        self.bytes += bytes;
        Ok(())
    }

    pub(super) async fn flush(&mut self) -> Result<()> {
        self.bytes = 0;
        let batch = mem::take(&mut self.batch);
        let mut parts = vec![batch.as_slice()];
        while let Some(part) = parts.pop() {
            let Err(failure) = self.send(part).await else { continue };
            let limits = ["too many operations", "request is too large", "larger than max"];
            let is_too_large = limits.iter().any(|words| failure.says(words));
            let has_expired = failure.says("key not found");
            match part {
                [_] if has_expired => {}
                [put] if is_too_large => {
                    let key = put.key.escape_ascii();
                    bail!("raise etcd's --max-request-bytes for the key \"{key}\": {failure}")
                }
                _ if is_too_large || has_expired => {
                    parts.extend(part.rchunks(part.len().div_ceil(2)));
                }
                _ if failure.says("database space exceeded") => {
                    bail!("raise etcd's --quota-backend-bytes, and disarm its alarm: {failure}")
                }
                _ => return Err(failure.into()),
            }
        }
        Ok(())
    }

    async fn send(&self, puts: &[PutRequest]) -> Result<(), Failure> {
        let is_marked = self.mode == Mode::Copy;
        match puts {
            [] => Ok(()),
            // The largest values leave no room for a transaction around them.
            [put] => {
                if is_marked {
                    mark(self.etcd, &put.key).await?;
                }
                self.etcd.call(PUT, put.clone()).await
            }
            _ => {
                let puts = puts.iter().cloned().chain(is_marked.then(|| marking(&[])));
                let success = puts.map(|put| RequestOp { request: Some(Request::RequestPut(put)) });
                let txn = TxnRequest { success: success.collect(), ..Default::default() };
                self.etcd.call("/etcdserverpb.KV/Txn", txn).await
            }
        }
    }
}

fn marking(next_key: &[u8]) -> PutRequest {
    PutRequest { key: MARK.into(), value: next_key.into(), ..Default::default() }
}

pub(super) async fn mark(etcd: &Connection, next_key: &[u8]) -> Result<(), Failure> {
    etcd.call(PUT, marking(next_key)).await
}

pub(super) async fn unmark(etcd: &Connection) -> Result<(), Failure> {
    delete(etcd, MARK.as_bytes(), &[]).await
}

/// Deletes all keys but the mark.
pub(super) async fn clear(etcd: &Connection) -> Result<(), Failure> {
    delete(etcd, &ZERO, MARK.as_bytes()).await?;
    delete(etcd, &[MARK.as_bytes(), &ZERO].concat(), &ZERO).await
}

async fn delete(etcd: &Connection, key: &[u8], end: &[u8]) -> Result<(), Failure> {
    let request = DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv: false };
    etcd.call("/etcdserverpb.KV/DeleteRange", request).await
}
