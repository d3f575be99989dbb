//! Reads and writes files of any size in bounded memory.

use std::fmt;

use bytes::Bytes;
use futures::TryStreamExt;

use super::{Chunks, Draft, Error, Kind, Result, Store};

/// The most that one step writes, so that one timeout suits all files.
const STEP_BYTES: usize = 1 << 20;

/// A file that is being read. After a call has failed or was cancelled, all later ones fail.
pub struct Reader {
    store: Store,
    name: String,
    size: u64,
    left: u64,
    chunks: Option<Chunks>,
}

impl Reader {
    pub(super) fn new(store: &Store, name: &str, size: u64, chunks: Chunks) -> Self {
        Self { store: store.clone(), name: name.into(), size, left: size, chunks: Some(chunks) }
    }

    pub fn size(&self) -> u64 {
        self.size
    }

    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        if self.left == 0 {
            return Ok(None);
        }
        let chunks = self.chunks.take();
        let step = Box::pin(async move {
            let mut chunks = chunks.ok_or_else(interrupted)?;
            let chunk = chunks.try_next().await?;
            Ok((chunk.ok_or_else(|| Error::failed("it has become shorter"))?, chunks))
        });
        let (chunk, chunks) = self.store.step("read", &self.name, step).await?;
        self.chunks = Some(chunks);
        self.left = self.left.saturating_sub(chunk.len() as u64);
        Ok(Some(chunk))
    }

    /// All that has not been read yet.
    pub async fn whole(mut self) -> Result<Bytes> {
        let mut whole = Vec::new();
        while let Some(chunk) = self.next().await? {
            whole.extend_from_slice(&chunk);
        }
        Ok(whole.into())
    }
}

/// A file that is being written. Dropping it discards it in the background. After a call has
/// failed or was cancelled, all later ones fail: a file with a hole never gets its name.
pub struct Writer {
    store: Store,
    name: String,
    written: Box<blake3::Hasher>,
    draft: Option<Box<dyn Draft>>,
}

impl Writer {
    pub(super) async fn begin(store: &Store, name: &str) -> Result<Self> {
        let draft = Some(store.step("write", name, store.backend().draft(name.into())).await?);
        Ok(Self { store: store.clone(), name: name.into(), written: Box::default(), draft })
    }

    pub async fn write(&mut self, mut bytes: Bytes) -> Result<()> {
        let mut draft = self.take()?;
        while !bytes.is_empty() {
            let piece = bytes.split_to(bytes.len().min(STEP_BYTES));
            self.written.update(&piece);
            draft = self.store.step("write", &self.name, draft.write(piece)).await?;
        }
        self.draft = Some(draft);
        Ok(())
    }

    /// Makes the file durable and gives it its name, unless other content has that name.
    pub async fn finish(mut self) -> Result<()> {
        let draft = self.take()?;
        match self.store.step("write", &self.name, draft.finish()).await {
            // The answer to an earlier attempt may have been lost.
            Err(error) if error.kind == Kind::Exists => match self.finds_own_content().await {
                Ok(true) => Ok(()),
                Ok(false) | Err(Error { kind: Kind::Denied, .. }) => Err(error),
                Err(unknown) => Err(Error::failed(unknown.to_string())),
            },
            result => result,
        }
    }

    /// Discards the file, and waits for that: a process that ends would leave it behind.
    pub async fn abort(mut self) {
        let Some(draft) = self.draft.take() else { return };
        if let Err(error) = self.store.step("discard", &self.name, draft.abort()).await {
            tracing::warn!(%error, "an unfinished file is left behind");
        }
    }

    fn take(&mut self) -> Result<Box<dyn Draft>> {
        let draft = self.draft.take();
        draft.ok_or_else(|| interrupted().during("write", &self.store.place.join(&self.name)))
    }

    async fn finds_own_content(self) -> Result<bool> {
        let mut reader = self.store.read(&self.name).await?;
        if reader.size() != self.written.count() {
            return Ok(false);
        }
        let mut found = Box::new(blake3::Hasher::new());
        while let Some(chunk) = reader.next().await? {
            found.update(&chunk);
        }
        Ok(found.finalize() == self.written.finalize())
    }
}

fn interrupted() -> Error {
    Error::failed("the transfer was interrupted")
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reader({})", self.store.show(&self.name))
    }
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Writer({})", self.store.show(&self.name))
    }
}
