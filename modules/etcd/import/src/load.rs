//! Writes to the module's service `Import`, in batches.

use std::mem;

use anyhow::{Result, bail};
use prost::Message;
use tonic::Code;

use crate::connection::{Connection, Failure};
use crate::proto::etcd::v1::{
    BeginRequest, BeginResponse, FinishRequest, LoadRequest, RevokeRequest,
};

const BATCH_ITEMS: usize = 1000;
const BATCH_BYTES: usize = 1_000_000;

pub(crate) struct Loader<'a> {
    target: &'a Connection,
    batch: LoadRequest,
    items: usize,
    bytes: usize,
}

impl<'a> Loader<'a> {
    /// Fails if the target is in use. Deletes an unfinished import.
    pub(crate) async fn begin(target: &'a Connection, request: BeginRequest) -> Result<Self> {
        loop {
            let BeginResponse { attempt } =
                match target.call("/etcd.v1.Import/Begin", request).await {
                    Err(Failure { code: Code::Unimplemented, .. }) => {
                        bail!(
                            "--to is not a node of Balsa that serves the module etcd; to copy from \
                             Balsa to etcd, pass --export"
                        )
                    }
                    Err(failure @ Failure { code: Code::FailedPrecondition, .. }) => {
                        bail!("the target is in use, and was not changed: {failure}")
                    }
                    answer => answer?,
                };
            if attempt != 0 {
                let batch = LoadRequest { attempt, sequence: 1, ..Default::default() };
                return Ok(Self { target, batch, items: 0, bytes: 0 });
            }
        }
    }

    /// Adds `item` to one `list` of a request.
    pub(crate) async fn add<T: Message>(
        &mut self,
        item: T,
        list: fn(&mut LoadRequest) -> &mut Vec<T>,
    ) -> Result<()> {
        let bytes = item.encoded_len();
        if self.items == BATCH_ITEMS || self.bytes + bytes > BATCH_BYTES {
            self.flush().await?;
        }
        list(&mut self.batch).push(item);
        self.items += 1;
        self.bytes += bytes;
        Ok(())
    }

    pub(crate) async fn flush(&mut self) -> Result<()> {
        let (attempt, sequence) = (self.batch.attempt, self.batch.sequence + 1);
        let next = LoadRequest { attempt, sequence, ..Default::default() };
        (self.items, self.bytes) = (0, 0);
        Ok(self.target.call("/etcd.v1.Import/Load", mem::replace(&mut self.batch, next)).await?)
    }

    pub(crate) async fn revoke(&self, id: i64) -> Result<(), Failure> {
        let request = RevokeRequest { attempt: self.batch.attempt, id };
        self.target.call("/etcd.v1.Import/Revoke", request).await
    }

    /// Opens the target to clients.
    pub(crate) async fn finish(self) -> Result<()> {
        let request = FinishRequest { attempt: self.batch.attempt };
        Ok(self.target.call("/etcd.v1.Import/Finish", request).await?)
    }
}
