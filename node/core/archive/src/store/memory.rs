//! Files in memory, with faults, for tests and the simulator. It has no threads and no randomness,
//! and its only clock is that of the caller's runtime.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{Backend, Chunks, Draft, Entry, Error, Kind, Listing, OnPage, Place, Result, Store};

const PATIENCE: Duration = Duration::from_secs(20);
const CHUNK_BYTES: usize = 64 << 10;

type Files = BTreeMap<String, Bytes>;
type Faults = dyn Fn(Operation, &str) -> Option<Fault> + Send + Sync;

/// Clones share their files.
#[derive(Debug, Clone, Default)]
pub struct Memory(Arc<Mutex<Files>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    List,
    Read,
    /// A part of a file is written.
    Write,
    /// A file gets its name.
    Finish,
    Delete,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Fail,
    /// The step takes effect, and then fails.
    LoseAnswer,
    Delay(Duration),
    /// The step fails after a timeout.
    Hang,
    /// A retention policy refuses the step.
    Retained,
}

impl Memory {
    pub fn store(&self) -> Store {
        self.store_with(|_, _| None)
    }

    /// `faults` is asked before each step, with the name of the file or folder.
    pub fn store_with(
        &self,
        faults: impl Fn(Operation, &str) -> Option<Fault> + Send + Sync + 'static,
    ) -> Store {
        let backend = Arc::new(Faulty { memory: self.clone(), faults: Box::new(faults) });
        Store { place: Arc::new(Place::Directory("memory:".into())), backend }
    }

    pub fn files(&self) -> BTreeMap<String, Bytes> {
        self.0.lock().clone()
    }

    /// Replaces or removes a file, as damage would.
    pub fn set(&self, name: &str, bytes: Option<Bytes>) {
        match bytes {
            Some(bytes) => self.0.lock().insert(name.into(), bytes),
            None => self.0.lock().remove(name),
        };
    }
}

struct Faulty {
    memory: Memory,
    faults: Box<Faults>,
}

impl Faulty {
    async fn step<T>(
        &self,
        operation: Operation,
        name: &str,
        effect: impl FnOnce(&mut Files) -> T,
    ) -> Result<T> {
        match (self.faults)(operation, name) {
            None => {}
            Some(Fault::Delay(delay)) => sleep(delay).await,
            Some(Fault::Fail) => return Err(Error::failed("an injected fault")),
            Some(Fault::Retained) => return Err(Error::new(Kind::Retained, "it is retained")),
            Some(Fault::LoseAnswer) => {
                effect(&mut self.memory.0.lock());
                return Err(Error::failed("the answer was lost"));
            }
            Some(Fault::Hang) => {
                sleep(PATIENCE).await;
                return Err(Error::silent(PATIENCE));
            }
        }
        Ok(effect(&mut self.memory.0.lock()))
    }

    async fn file(&self, name: &str) -> Result<Bytes> {
        let found = self.step(Operation::Read, name, |files| files.get(name).cloned()).await?;
        found.ok_or_else(Error::missing)
    }
}

#[async_trait]
impl Backend for Faulty {
    fn patience(&self) -> Option<Duration> {
        None
    }

    async fn prepare(self: Arc<Self>) -> Result<()> {
        self.step(Operation::List, "", |_| ()).await
    }

    async fn list(self: Arc<Self>, folder: String, mut on_page: OnPage) -> Result<()> {
        let prefix = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        self.step(Operation::List, &folder, |files| {
            let mut listing = Listing::default();
            for (name, bytes) in files {
                let Some(name) = name.strip_prefix(&prefix) else { continue };
                let size = bytes.len() as u64;
                match name.split_once('/') {
                    Some((folder, _)) => listing.folders.push(folder.into()),
                    None => listing.files.push(Entry { name: name.into(), size }),
                }
            }
            on_page(listing);
        })
        .await
    }

    async fn size(self: Arc<Self>, name: String) -> Result<u64> {
        Ok(self.file(&name).await?.len() as u64)
    }

    async fn read(self: Arc<Self>, name: String) -> Result<(u64, Chunks)> {
        let file = self.file(&name).await?;
        let chunks: Vec<_> = file.chunks(CHUNK_BYTES).map(|it| Ok(file.slice_ref(it))).collect();
        Ok((file.len() as u64, stream::iter(chunks).boxed()))
    }

    async fn draft(self: Arc<Self>, name: String) -> Result<Box<dyn Draft>> {
        Ok(Box::new(Unnamed { store: self, name, bytes: Vec::new() }))
    }

    async fn delete(self: Arc<Self>, name: String) -> Result<()> {
        self.step(Operation::Delete, &name, |files| drop(files.remove(&name))).await
    }
}

struct Unnamed {
    store: Arc<Faulty>,
    name: String,
    bytes: Vec<u8>,
}

#[async_trait]
impl Draft for Unnamed {
    async fn write(mut self: Box<Self>, bytes: Bytes) -> Result<Box<dyn Draft>> {
        self.store.step(Operation::Write, &self.name, |_| ()).await?;
        self.bytes.extend_from_slice(&bytes);
        Ok(self)
    }

    async fn finish(self: Box<Self>) -> Result<()> {
        let Self { store, name, bytes } = *self;
        let naming = store.step(Operation::Finish, &name, |files| {
            if files.contains_key(&name) {
                return Err(Error::exists());
            }
            files.insert(name.clone(), bytes.into());
            Ok(())
        });
        naming.await?
    }

    async fn abort(self: Box<Self>) -> Result<()> {
        Ok(())
    }
}
