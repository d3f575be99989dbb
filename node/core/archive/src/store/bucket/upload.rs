//! Uploads a file in one request or in parts, on the condition that its name is free.
//!
//! S3 and Azure take the condition with the request that joins the parts (see `http`). Google does
//! not, so there the parts are joined under a hidden name, and copied on that condition.

use std::hash::{BuildHasher, RandomState};
use std::mem;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStoreExt};

use super::{Objects, PATIENCE};
use crate::store::background::RUNTIME;
use crate::store::place::Service;
use crate::store::{Draft, Error, PARTIAL, Result};

/// One part is in memory at a time. Some stores demand that all but the last have the same size.
const PART_BYTES: usize = 8 << 20;
/// A file has at most 10 000 parts. Those after this many are larger, which allows for 187 GiB.
const SMALL_PARTS: usize = 8000;

pub(super) struct Upload {
    objects: Arc<Objects>,
    key: Path,
    joined_at: Path,
    buffer: Vec<u8>,
    sent: usize,
    /// The parts that the server holds.
    parts: Option<Box<dyn MultipartUpload>>,
}

impl Upload {
    pub(super) fn new(objects: Arc<Objects>, name: &str) -> Result<Self> {
        let key = objects.key(name)?;
        let joined_at = match objects.bucket.service {
            Service::Google => {
                objects.key(&format!("{PARTIAL}{:x}", RandomState::new().hash_one(name)))?
            }
            Service::S3 | Service::Azure => key.clone(),
        };
        Ok(Self { objects, key, joined_at, buffer: Vec::new(), sent: 0, parts: None })
    }

    async fn add(&mut self, mut bytes: Bytes) -> Result<()> {
        loop {
            let size = if self.sent < SMALL_PARTS { PART_BYTES } else { 8 * PART_BYTES };
            let room = size - self.buffer.len();
            if !self.buffer.is_empty() {
                self.buffer.reserve_exact(room);
            }
            self.buffer.extend_from_slice(&bytes.split_to(room.min(bytes.len())));
            if bytes.is_empty() {
                return Ok(());
            }
            self.send_part().await?;
        }
    }

    async fn send_part(&mut self) -> Result<()> {
        let objects = &self.objects;
        let parts = match self.parts.take() {
            Some(parts) => parts,
            None => objects.explain(objects.client().put_multipart(&self.joined_at).await)?,
        };
        self.sent += 1;
        objects.explain(self.parts.insert(parts).put_part(mem::take(&mut self.buffer).into()).await)
    }

    async fn join(&mut self) -> Result<()> {
        self.send_part().await?;
        let objects = &self.objects;
        // Some servers heed the condition only for uploads in one request.
        objects.expect_free(&self.key).await?;
        let mut result = self.parts.as_mut().expect("a part was sent").complete().await.map(drop);
        if result.is_ok() {
            self.parts = None;
        }
        if self.joined_at != self.key {
            if result.is_ok() {
                result = objects.client().copy_if_not_exists(&self.joined_at, &self.key).await;
            }
            // If this fails, the next writer deletes it.
            let _ = objects.client().delete(&self.joined_at).await;
        }
        // Servers differ in how they refuse a request that is repeated after a lost answer.
        if result.is_err() && objects.client().head(&self.key).await.is_ok() {
            return Err(Error::exists());
        }
        objects.explain(result)
    }
}

#[async_trait]
impl Draft for Upload {
    async fn write(mut self: Box<Self>, bytes: Bytes) -> Result<Box<dyn Draft>> {
        if let Err(error) = self.add(bytes).await {
            let _ = self.abort().await;
            return Err(error);
        }
        Ok(self)
    }

    async fn finish(mut self: Box<Self>) -> Result<()> {
        if self.parts.is_none() {
            return self.objects.create(&self.key, mem::take(&mut self.buffer).into()).await;
        }
        let joined = self.join().await;
        let _ = self.abort().await;
        joined
    }

    async fn abort(mut self: Box<Self>) -> Result<()> {
        let Some(mut parts) = self.parts.take() else { return Ok(()) };
        self.objects.explain(parts.abort().await)
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let Some(mut parts) = self.parts.take() {
            RUNTIME.spawn(async move { tokio::time::timeout(PATIENCE, parts.abort()).await });
        }
    }
}
