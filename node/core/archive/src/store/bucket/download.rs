//! Continues a download where its connection broke or fell silent. `object_store` does that only
//! during the first seconds, and a restore can read one file for an hour.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::{GetOptions, GetRange, GetResult, ObjectMeta};
use tokio::time::Instant;

use super::{Objects, SILENCE};
use crate::store::background::within;
use crate::store::{Chunks, Error, Result};

/// How often in a row a download is continued without getting anything, before that is an outage.
const ATTEMPTS: usize = 2;

struct Download {
    objects: Arc<Objects>,
    object: ObjectMeta,
    offset: u64,
    body: BoxStream<'static, object_store::Result<Bytes>>,
}

pub(super) fn chunks(objects: Arc<Objects>, found: GetResult) -> Chunks {
    let object = found.meta.clone();
    let download = Download { objects, object, offset: 0, body: found.into_stream() };
    stream::try_unfold(download, |mut it| async { Ok(it.next().await?.map(|chunk| (chunk, it))) })
        .boxed()
}

impl Download {
    async fn next(&mut self) -> Result<Option<Bytes>> {
        let begun = Instant::now();
        for _ in 0..ATTEMPTS {
            match self.receive().await {
                Ok(chunk) => return Ok(chunk),
                Err(_) => self.resume().await?,
            }
        }
        loop {
            match self.receive().await {
                Ok(chunk) => return Ok(chunk),
                Err(error) => self.objects.wait_after(error, begun).await?,
            }
            self.resume().await?;
        }
    }

    async fn receive(&mut self) -> Result<Option<Bytes>> {
        let receiving = async { self.objects.explain(self.body.try_next().await) };
        let chunk = within(SILENCE, receiving).await?;
        self.offset += chunk.as_ref().map_or(0, |chunk| chunk.len() as u64);
        Ok(chunk)
    }

    async fn resume(&mut self) -> Result<()> {
        let range = Some(GetRange::Offset(self.offset));
        let options = GetOptions { range, ..GetOptions::default() };
        let Self { objects, object, .. } = self;
        let get = || async { objects.client().get_opts(&object.location, options.clone()).await };
        let rest = objects.through_outages(get).await?;
        if (&rest.meta.e_tag, rest.meta.size) != (&self.object.e_tag, self.object.size) {
            return Err(Error::failed("it was replaced while it was being read"));
        }
        self.body = rest.into_stream();
        Ok(())
    }
}
