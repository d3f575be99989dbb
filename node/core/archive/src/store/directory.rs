//! Files in a directory, which several hosts may have mounted. Only their owner can read them.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use rustix::io::Errno;
use tempfile::NamedTempFile;
use tokio::sync::Semaphore;

use super::background::RUNTIME;
use super::{Backend, Chunks, Draft, Entry, Error, Listing, OnPage, PARTIAL, Result};

const PATIENCE: Duration = Duration::from_secs(120);
/// The most calls that wait for a mount that hangs.
const THREADS: usize = 4;
const CHUNK_BYTES: usize = 256 << 10;
/// Bounds the time that one sync takes.
const UNSYNCED_BYTES: usize = 16 << 20;
/// Where no lock tells, a draft that has not changed for this long is abandoned.
const ABANDONED: Duration = Duration::from_secs(3600);

pub(super) struct Directory {
    top: PathBuf,
    threads: Arc<Semaphore>,
}

impl Directory {
    pub(super) fn new(top: PathBuf) -> Self {
        Self { top, threads: Arc::new(Semaphore::new(THREADS)) }
    }

    /// Calls `work` with the path of `name`, on a thread that may block.
    pub(super) async fn at<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Path) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let path = self.top.join(name);
        let permit = Arc::clone(&self.threads).acquire_owned().await;
        let thread = RUNTIME.spawn_blocking(move || {
            let _permit = permit;
            work(&path)
        });
        thread.await.map_err(io::Error::other)?
    }
}

#[async_trait]
impl Backend for Directory {
    fn patience(&self) -> Option<Duration> {
        Some(PATIENCE)
    }

    async fn prepare(self: Arc<Self>) -> Result<()> {
        self.at("", |top| {
            list(top, |page| {
                for file in page.files.iter().filter(|it| it.name.starts_with(PARTIAL)) {
                    // It may belong to another user, or be gone by now.
                    let _ = delete_if_abandoned(&top.join(&file.name));
                }
            })?;
            let probe = new_draft(top)?;
            let path = probe.path().with_extension("probe");
            give_name(probe, &path)?;
            Ok(fs::remove_file(path)?)
        })
        .await
    }

    async fn list(self: Arc<Self>, folder: String, on_page: OnPage) -> Result<()> {
        self.at(&folder, |path| list(path, on_page)).await
    }

    async fn size(self: Arc<Self>, name: String) -> Result<u64> {
        self.at(&name, size).await
    }

    async fn read(self: Arc<Self>, name: String) -> Result<(u64, Chunks)> {
        let open = |path: &Path| {
            // Opening a pipe would block. The size is asked again, as the file may be replaced.
            size(path)?;
            let file = File::open(path)?;
            Ok((file.metadata()?.len(), Open(Some(file))))
        };
        let (size, file) = self.at(&name, open).await?;
        let chunks = stream::try_unfold((self, file), |(directory, mut file)| async move {
            let reading = directory.at("", move |_| {
                let mut chunk = Vec::with_capacity(CHUNK_BYTES);
                file.get().take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
                Ok((Bytes::from(chunk), file))
            });
            let (chunk, file) = reading.await?;
            Ok((!chunk.is_empty()).then_some((chunk, (directory, file))))
        });
        Ok((size, chunks.boxed()))
    }

    async fn draft(self: Arc<Self>, name: String) -> Result<Box<dyn Draft>> {
        let file = self.at("", |top| Ok(Open(Some(new_draft(top)?)))).await?;
        Ok(Box::new(Unnamed { directory: self, name, file, unsynced: 0 }))
    }

    async fn delete(self: Arc<Self>, name: String) -> Result<()> {
        // Synced, so that after a crash files are gone in the order in which they were deleted.
        self.at(&name, |path| Ok(fs::remove_file(path).and_then(|()| sync_parent(path))?)).await
    }

    async fn delete_folder(self: Arc<Self>, folder: String) -> Result<()> {
        self.at(&folder, |path| match fs::remove_dir(path) {
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => Ok(()),
            result => Ok(result?),
        })
        .await
    }
}

struct Unnamed {
    directory: Arc<Directory>,
    name: String,
    file: Open<NamedTempFile>,
    unsynced: usize,
}

#[async_trait]
impl Draft for Unnamed {
    async fn write(mut self: Box<Self>, bytes: Bytes) -> Result<Box<dyn Draft>> {
        let directory = Arc::clone(&self.directory);
        let writing = directory.at("", move |_| {
            // After an error, the draft is gone before the caller hears of it.
            let file = self.file.take();
            file.as_file().write_all(&bytes)?;
            self.unsynced += bytes.len();
            if self.unsynced >= UNSYNCED_BYTES {
                file.as_file().sync_data()?;
                self.unsynced = 0;
            }
            self.file = Open(Some(file));
            Ok(self as Box<dyn Draft>)
        });
        writing.await
    }

    async fn finish(self: Box<Self>) -> Result<()> {
        let Self { directory, name, mut file, .. } = *self;
        directory.at(&name, move |path| give_name(file.take(), path)).await
    }

    async fn abort(self: Box<Self>) -> Result<()> {
        let Self { directory, mut file, .. } = *self;
        directory.at("", move |_| Ok(file.take().close()?)).await
    }
}

/// A file that is closed on another thread, because closing can hang too.
struct Open<T: Send + 'static>(Option<T>);

impl<T: Send> Open<T> {
    fn get(&mut self) -> &mut T {
        self.0.as_mut().expect("the file is open")
    }

    fn take(&mut self) -> T {
        self.0.take().expect("the file is open")
    }
}

impl<T: Send> Drop for Open<T> {
    fn drop(&mut self) {
        if let Some(file) = self.0.take() {
            RUNTIME.spawn_blocking(move || drop(file));
        }
    }
}

/// As many as in a page of S3.
const PAGE_FILES: usize = 1000;

fn list(folder: &Path, mut on_page: impl FnMut(Listing)) -> Result<()> {
    let mut listing = Listing::default();
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        match fs::metadata(entry.path()) {
            Ok(found) if found.is_dir() => listing.folders.push(name),
            Ok(found) => listing.files.push(Entry { name, size: found.len() }),
            // Deleted meanwhile, by this host or by another.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) if error.kind() == ErrorKind::StaleNetworkFileHandle => {}
            Err(error) => return Err(error.into()),
        }
        if listing.files.len() == PAGE_FILES {
            on_page(std::mem::take(&mut listing));
        }
    }
    on_page(listing);
    Ok(())
}

fn size(path: &Path) -> Result<u64> {
    let found = fs::metadata(path)?;
    if found.is_file() { Ok(found.len()) } else { Err(Error::unusable("it is not a plain file")) }
}

fn new_draft(top: &Path) -> io::Result<NamedTempFile> {
    create_folder(top)?;
    let draft = NamedTempFile::with_prefix_in(PARTIAL, top)?;
    // Not all mounts have locks. If another writer deletes this draft, only this write fails.
    let _ = draft.as_file().try_lock();
    Ok(draft)
}

fn delete_if_abandoned(path: &Path) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let found = file.metadata()?;
    let is_old = found.modified()?.elapsed().is_ok_and(|age| age > ABANDONED);
    // An empty one may not be locked yet.
    let is_abandoned = match (found.len() > 0).then(|| file.try_lock()) {
        Some(Ok(())) => true,
        Some(Err(TryLockError::WouldBlock)) => false,
        Some(Err(TryLockError::Error(_))) | None => is_old,
    };
    if is_abandoned { fs::remove_file(path) } else { Ok(()) }
}

fn give_name(draft: NamedTempFile, path: &Path) -> Result<()> {
    draft.as_file().sync_all()?;
    create_folder(parent(path))?;
    let named = match draft.persist_noclobber(path).map_err(|failed| failed.error) {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Err(Error::exists()),
        Err(error) => return Err(explain_naming(&error)),
    };
    // Also if it exists: whoever has named it may not have come this far.
    sync_parent(path)?;
    named
}

/// Naming needs a rename that does not replace, or else a hard link. Mounted buckets have neither.
fn explain_naming(error: &io::Error) -> Error {
    let lacking = [Errno::PERM, Errno::NOSYS, Errno::NOTSUP, Errno::OPNOTSUPP, Errno::INVAL];
    let hint = "if this is a mounted bucket, use its URL instead: s3://BUCKET/PATH, \
                gs://BUCKET/PATH or az://CONTAINER/PATH";
    match Errno::from_io_error(error) {
        Some(code) if lacking.contains(&code) => Error::unusable(format!(
            "the file system cannot name a file without the risk of replacing another; {hint}"
        )),
        // This is how rclone refuses a link, but the disk may also be broken.
        Some(Errno::IO) => Error::unusable(format!("a file cannot be named: {error}; {hint}")),
        _ => Error::failed(error.to_string()),
    }
}

fn create_folder(folder: &Path) -> io::Result<()> {
    let is_new = |it: &&Path| !it.as_os_str().is_empty() && !it.exists();
    let new: Vec<_> = folder.ancestors().take_while(is_new).collect();
    fs::create_dir_all(folder)?;
    new.into_iter().try_for_each(sync_parent)
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(parent(path))?.sync_all()
}
