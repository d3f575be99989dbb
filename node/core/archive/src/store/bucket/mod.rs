//! Files as objects in S3 and its likes, Google Cloud Storage or Azure Blob Storage.

mod checksum;
mod download;
mod explain;
mod http;
mod outages;
mod profile;
mod renewal;
mod settings;
mod upload;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode};
use parking_lot::Mutex;

use self::outages::Outages;
use self::renewal::Session;
use super::place::Service;
use super::{
    Backend, Bucket, Chunks, Draft, Entry, Error, Kind, Listing, OnPage, PARTIAL, Result,
    is_visible,
};
pub use outages::OnOutage;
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

/// How much of a folder is listed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    All,
    /// Up to the first visible file, in pages of one name. A server reads on until a page is full,
    /// and in a bucket with versioning, a week of delete markers can follow the last file.
    FirstFile,
}

pub(super) struct Objects {
    bucket: Bucket,
    session: Mutex<Session>,
    /// Without conditional writes, a name is only seen to be free just before it is taken.
    has_conditions: bool,
    on_outage: OnOutage,
    outages: Outages,
}

impl Objects {
    pub(super) fn open(bucket: &Bucket, variables: Variables, on_outage: OnOutage) -> Result<Self> {
        Ok(Self {
            bucket: bucket.clone(),
            has_conditions: bucket.service != Service::S3 || !variables.disables_conditions(),
            session: Mutex::new(Session::open(bucket, variables)?),
            on_outage,
            outages: Outages::default(),
        })
    }

    fn client(&self) -> Arc<dyn Client> {
        let mut session = self.session.lock();
        session.renew(&self.bucket);
        Arc::clone(&session.client)
    }

    fn key(&self, name: &str) -> Result<Path> {
        Path::parse(self.bucket.key(name)).map_err(|error| Error::unusable(error.to_string()))
    }

    fn explain<T>(&self, result: object_store::Result<T>) -> Result<T> {
        result.map_err(|error| {
            let error = explain::explain(&error);
            Error::new(error.kind, self.session.lock().variables.hide_secrets(error.to_string()))
        })
    }

    async fn create(&self, key: &Path, bytes: Bytes) -> Result<()> {
        if !self.has_conditions {
            self.expect_free(key).await?;
        }
        let mode = if self.has_conditions { PutMode::Create } else { PutMode::Overwrite };
        match self.explain(self.client().put_opts(key, bytes.into(), mode.into()).await) {
            // A server may look at its retention policy before the condition.
            Err(error) if error.kind == Kind::Retained => Err(Error::exists()),
            result => result.map(drop),
        }
    }

    /// Fails if the name is known to be taken. Credentials may allow nothing but writing.
    async fn expect_free(&self, key: &Path) -> Result<()> {
        match self.explain(self.client().head(key).await) {
            Ok(_) => Err(Error::exists()),
            Err(Error { kind: Kind::Missing | Kind::Denied, .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Lists a folder in the order of its names.
    async fn list_pages(&self, folder: &str, extent: Extent, mut on_page: OnPage) -> Result<()> {
        let folder = self.key(folder)?;
        let prefix = (!folder.as_ref().is_empty()).then(|| format!("{folder}/"));
        // Consoles and mounts mark a folder with an object of its name.
        let name = |key: &Path| key.filename().filter(|_| *key != folder).map(str::to_owned);
        let mut next = PaginatedListOptions { delimiter: Some("/".into()), ..Default::default() };
        next.max_keys = (extent == Extent::FirstFile).then_some(1);

        loop {
            let list =
                || async { self.client().list_paginated(prefix.as_deref(), next.clone()).await };
            let page = self.through_outages(list).await?;
            let files = page.result.objects.iter();
            let files =
                files.filter_map(|it| Some(Entry { name: name(&it.location)?, size: it.size }));
            let folders = page.result.common_prefixes.iter().filter_map(name);
            let listing = Listing { files: files.collect(), folders: folders.collect() };
            let has_file = listing.files.iter().any(|file| is_visible(&file.name));
            on_page(listing);
            next.page_token = page.page_token.filter(|token| !token.is_empty());
            if next.page_token.is_none() || extent == Extent::FirstFile && has_file {
                return Ok(());
            }
        }
    }

    async fn delete_abandoned(&self) -> Result<()> {
        let top = self.explain(self.client().list_with_delimiter(Some(&self.key("")?)).await)?;
        for object in top.objects {
            let age = SystemTime::from(object.last_modified).elapsed().unwrap_or_default();
            let is_draft = object.location.filename().is_some_and(|it| it.starts_with(PARTIAL));
            if is_draft && age > ABANDONED {
                // The credentials may not allow it.
                let _ = self.client().delete(&object.location).await;
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Backend for Objects {
    fn patience(&self) -> Option<Duration> {
        Some(PATIENCE + self.on_outage.timeout)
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
        Err(Error::unusable(format!("the server overwrites files{}", explain::NEEDS_CONDITIONS)))
    }

    async fn list(self: Arc<Self>, folder: String, on_page: OnPage) -> Result<()> {
        self.list_pages(&folder, Extent::All, on_page).await
    }

    async fn list_first(self: Arc<Self>, folder: String, on_page: OnPage) -> Result<()> {
        self.list_pages(&folder, Extent::FirstFile, on_page).await
    }

    async fn size(self: Arc<Self>, name: String) -> Result<u64> {
        let key = self.key(&name)?;
        Ok(self.through_outages(|| async { self.client().head(&key).await }).await?.size)
    }

    async fn read(self: Arc<Self>, name: String) -> Result<(u64, Chunks)> {
        let key = self.key(&name)?;
        let found = self.through_outages(|| async { self.client().get(&key).await }).await?;
        Ok((found.meta.size, download::chunks(self, found)))
    }

    async fn draft(self: Arc<Self>, name: String) -> Result<Box<dyn Draft>> {
        Ok(Box::new(upload::Upload::new(self, &name)?))
    }

    async fn delete(self: Arc<Self>, name: String) -> Result<()> {
        self.explain(self.client().delete(&self.key(&name)?).await)
    }
}
