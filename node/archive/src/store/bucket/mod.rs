//! Files as objects in S3 and its likes, Google Cloud Storage or Azure Blob Storage.

mod download;
mod explain;
mod http;
mod profile;
mod settings;
mod upload;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode};

use super::place::Service;
use super::{Backend, Bucket, Chunks, Draft, Entry, Error, Kind, Listing, OnPage, PARTIAL, Result};
pub(super) use settings::Variables;

/// For a step with all its requests, which have shorter timeouts of their own.
const PATIENCE: Duration = Duration::from_secs(300);
/// How long a server may be silent.
const SILENCE: Duration = Duration::from_secs(20);
const ABANDONED: Duration = Duration::from_secs(3600);
/// It stays, so that writers need no right to delete.
const PROBE: &str = ".balsa-probe";

trait Client: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> Client for T {}

pub(super) struct Objects {
    bucket: Bucket,
    client: Box<dyn Client>,
    variables: Variables,
}

impl Objects {
    pub(super) fn open(bucket: &Bucket, mut variables: Variables) -> Result<Self> {
        let client = settings::client(bucket, &mut variables)
            .map_err(|error| Error::unusable(variables.hide_secrets(error.to_string())))?;
        Ok(Self { bucket: bucket.clone(), client, variables })
    }

    fn key(&self, name: &str) -> Result<Path> {
        Path::parse(self.bucket.key(name)).map_err(|error| Error::unusable(error.to_string()))
    }

    fn explain<T>(&self, result: object_store::Result<T>) -> Result<T> {
        result.map_err(|error| {
            let error = explain::explain(&error);
            Error::new(error.kind, self.variables.hide_secrets(error.to_string()))
        })
    }

    async fn create(&self, key: &Path, bytes: Bytes) -> Result<()> {
        let put = self.client.put_opts(key, bytes.into(), PutMode::Create.into());
        self.explain(put.await).map(drop)
    }

    async fn delete_abandoned(&self) -> Result<()> {
        let top = self.explain(self.client.list_with_delimiter(Some(&self.key("")?)).await)?;
        for object in top.objects {
            let age = SystemTime::from(object.last_modified).elapsed().unwrap_or_default();
            let is_draft = object.location.filename().is_some_and(|it| it.starts_with(PARTIAL));
            if is_draft && age > ABANDONED {
                // The credentials may not allow it.
                let _ = self.client.delete(&object.location).await;
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Backend for Objects {
    fn patience(&self) -> Option<Duration> {
        Some(PATIENCE)
    }

    async fn prepare(self: Arc<Self>) -> Result<()> {
        if self.bucket.service == Service::Google {
            self.delete_abandoned().await?;
        }
        let text = "Balsa checks with this file that the store refuses to overwrite.\n";
        for _ in 0..2 {
            match self.create(&self.key(PROBE)?, text.into()).await {
                Err(error) if error.kind == Kind::Exists => return Ok(()),
                result => result?,
            }
        }
        Err(Error::unusable(
            "the server ignores conditional writes (If-None-Match), so files could be overwritten",
        ))
    }

    async fn list(self: Arc<Self>, folder: String, mut on_page: OnPage) -> Result<()> {
        let folder = self.key(&folder)?;
        let prefix = (!folder.as_ref().is_empty()).then(|| format!("{folder}/"));
        // Consoles and mounts mark a folder with an object of its name.
        let name = |key: &Path| key.filename().filter(|_| *key != folder).map(str::to_owned);
        let mut next = PaginatedListOptions { delimiter: Some("/".into()), ..Default::default() };
        loop {
            let page = self.client.list_paginated(prefix.as_deref(), next.clone()).await;
            let page = self.explain(page)?;
            let files = page.result.objects.iter();
            let files =
                files.filter_map(|it| Some(Entry { name: name(&it.location)?, size: it.size }));
            let folders = page.result.common_prefixes.iter().filter_map(name);
            on_page(Listing { files: files.collect(), folders: folders.collect() });
            next.page_token = page.page_token.filter(|token| !token.is_empty());
            if next.page_token.is_none() {
                return Ok(());
            }
        }
    }

    async fn size(self: Arc<Self>, name: String) -> Result<u64> {
        Ok(self.explain(self.client.head(&self.key(&name)?).await)?.size)
    }

    async fn read(self: Arc<Self>, name: String) -> Result<(u64, Chunks)> {
        let found = self.explain(self.client.get(&self.key(&name)?).await)?;
        Ok((found.meta.size, download::chunks(self, found)))
    }

    async fn draft(self: Arc<Self>, name: String) -> Result<Box<dyn Draft>> {
        Ok(Box::new(upload::Upload::new(self, &name)?))
    }

    async fn replace(self: Arc<Self>, name: String, bytes: Bytes) -> Result<()> {
        self.explain(self.client.put(&self.key(&name)?, bytes.into()).await).map(drop)
    }

    async fn delete(self: Arc<Self>, name: String) -> Result<()> {
        self.explain(self.client.delete(&self.key(&name)?).await)
    }
}
