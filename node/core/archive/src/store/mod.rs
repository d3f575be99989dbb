//! Where backups and archives are kept: a directory or a bucket.
//!
//! A file gets its name once it is whole and durable, and replaces none, so several processes may
//! write to one place. Names are relative, with `/` between their parts. Every step has a timeout.

mod background;
mod blocking;
mod bucket;
mod directory;
mod error;
mod memory;
mod place;
mod streams;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;
use std::{env, fmt};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use parking_lot::Mutex;

pub use blocking::{Blocking, BlockingReader, BlockingWriter, block_on};
pub use bucket::OnOutage;
pub use error::{Error, Kind};
pub use memory::{Fault, Memory, Operation};
pub use place::{Bucket, Place};
pub use streams::{Reader, Writer};

/// How the names of locks, probes and unfinished files begin. Listings leave them out.
const HIDDEN: &str = ".balsa-";
/// How the names of unfinished files begin.
const PARTIAL: &str = ".balsa-partial-";

type Result<T, E = Error> = std::result::Result<T, E>;
type OnPage = Box<dyn FnMut(Listing) + Send>;
type Chunks = BoxStream<'static, Result<Bytes>>;

/// What one folder contains, sorted by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    pub files: Vec<Entry>,
    pub folders: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// Without its folder.
    pub name: String,
    pub size: u64,
}

/// One kind of place. Its errors give only the cause; [`Store`] adds the action and the file.
#[async_trait]
trait Backend: Send + Sync {
    /// The timeout of a step on the background thread. Without one, steps run on the caller's.
    fn patience(&self) -> Option<Duration>;
    async fn prepare(self: Arc<Self>) -> Result<()>;
    async fn list(self: Arc<Self>, folder: String, on_page: OnPage) -> Result<()>;
    /// May end once it has listed the visible file whose name sorts first.
    async fn list_first(self: Arc<Self>, folder: String, on_page: OnPage) -> Result<()> {
        self.list(folder, on_page).await
    }
    async fn size(self: Arc<Self>, name: String) -> Result<u64>;
    async fn read(self: Arc<Self>, name: String) -> Result<(u64, Chunks)>;
    async fn draft(self: Arc<Self>, name: String) -> Result<Box<dyn Draft>>;
    async fn delete(self: Arc<Self>, name: String) -> Result<()>;
    async fn delete_folder(self: Arc<Self>, _folder: String) -> Result<()> {
        Ok(())
    }
}

/// A file that has no name yet. Dropping it discards it, and does not block.
#[async_trait]
trait Draft: Send {
    async fn write(self: Box<Self>, bytes: Bytes) -> Result<Box<dyn Draft>>;
    /// Fails with [`Kind::Exists`] if a durable file has the name, which may be this very file.
    async fn finish(self: Box<Self>) -> Result<()>;
    async fn abort(self: Box<Self>) -> Result<()>;
}

/// An open place. Its futures need no runtime, and do not block the thread that polls them.
#[derive(Clone)]
pub struct Store {
    place: Arc<Place>,
    backend: Arc<dyn Backend>,
}

impl Store {
    /// Reads the settings of a bucket from the environment. Nothing is sent yet.
    pub fn open(place: &Place) -> Result<Self> {
        Self::open_to_read(place, OnOutage::default())
    }

    /// The same for a reader that waits through outages of a bucket.
    pub fn open_to_read(place: &Place, on_outage: OnOutage) -> Result<Self> {
        let variables = env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Self::new(place, bucket::Variables::new(variables), on_outage)
    }

    /// With these variables in place of the environment.
    pub fn open_with(
        place: &Place,
        variables: impl IntoIterator<Item = (impl Into<String>, String)>,
    ) -> Result<Self> {
        Self::new(place, bucket::Variables::new(variables), OnOutage::default())
    }

    fn new(place: &Place, variables: bucket::Variables, on_outage: OnOutage) -> Result<Self> {
        let backend: Arc<dyn Backend> = match place {
            Place::Directory(path) => Arc::new(directory::Directory::new(path.clone())),
            Place::Bucket(bucket) => {
                let opened = bucket::Objects::open(bucket, variables, on_outage);
                Arc::new(opened.map_err(|error| error.during("use", place))?)
            }
        };
        Ok(Self { place: Arc::new(place.clone()), backend })
    }

    pub fn place(&self) -> &Place {
        &self.place
    }

    /// The path or URL of a file, for messages.
    pub fn show(&self, name: &str) -> String {
        self.place.join(name).to_string()
    }

    /// For writers: creates the directory, deletes abandoned drafts, and refuses a place where one
    /// writer could overwrite the file of another.
    pub async fn prepare(&self) -> Result<()> {
        self.step("write to", "", self.backend().prepare()).await
    }

    /// `""` is the top. A folder that does not exist is empty.
    pub async fn list(&self, folder: &str) -> Result<Listing> {
        let add = |all: &mut Listing, page: Listing| {
            all.files.extend(page.files);
            all.folders.extend(page.folders);
        };
        let mut listing = self.fold(folder, Listing::default(), add).await?;
        listing.files.sort();
        listing.folders.sort();
        listing.folders.dedup();
        Ok(listing)
    }

    /// Lists a folder in pages, in any order, and holds only one of them at a time.
    pub(crate) async fn fold<T: Send + 'static>(
        &self,
        folder: &str,
        first: T,
        add: fn(&mut T, Listing),
    ) -> Result<T> {
        let sum = Arc::new(Mutex::new(first));
        let shared = Arc::clone(&sum);
        let on_page = Box::new(move |mut page: Listing| {
            page.files.retain(|file| !file.name.starts_with(HIDDEN));
            add(&mut shared.lock(), page);
        });
        self.step("list", folder, self.backend().list(folder.into(), on_page)).await?;
        Ok(Arc::into_inner(sum).expect("the listing has ended").into_inner())
    }

    /// The first name among the visible files of a folder. A bucket needs one request for that.
    pub(crate) async fn first(&self, folder: &str) -> Result<Option<String>> {
        let firsts = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::clone(&firsts);
        let on_page = Box::new(move |page: Listing| {
            let names = page.files.into_iter().map(|file| file.name);
            shared.lock().extend(names.filter(|name| is_visible(name)).min());
        });
        self.step("list", folder, self.backend().list_first(folder.into(), on_page)).await?;
        Ok(firsts.lock().drain(..).min())
    }

    pub async fn size(&self, name: &str) -> Result<u64> {
        self.step("read", name, self.backend().size(name.into())).await
    }

    pub async fn read(&self, name: &str) -> Result<Reader> {
        let (size, chunks) = self.step("read", name, self.backend().read(name.into())).await?;
        Ok(Reader::new(self, name, size, chunks))
    }

    pub async fn get(&self, name: &str) -> Result<Bytes> {
        self.read(name).await?.whole().await
    }

    /// Creates a file and its folders. It is no error if the same bytes are there already, so a
    /// call with an unknown outcome can be repeated.
    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        let mut writer = Writer::begin(self, name).await?;
        writer.write(bytes).await?;
        writer.finish().await
    }

    /// Begins a file of any size. Fails at once if the name is known to be taken.
    pub async fn create(&self, name: &str) -> Result<Writer> {
        match self.step("write", name, self.backend().size(name.into())).await {
            Ok(_) => Err(Error::exists().during("write", &self.place.join(name))),
            // Credentials may allow nothing but writing.
            Err(Error { kind: Kind::Missing | Kind::Denied, .. }) => {
                Writer::begin(self, name).await
            }
            Err(error) => Err(error),
        }
    }

    /// It is no error if the file is missing.
    pub async fn delete(&self, name: &str) -> Result<()> {
        unless_missing(self.step("delete", name, self.backend().delete(name.into())).await)
    }

    /// Does nothing unless the folder is empty.
    pub async fn delete_folder(&self, folder: &str) -> Result<()> {
        let deleting = self.backend().delete_folder(folder.into());
        unless_missing(self.step("delete", folder, deleting).await)
    }

    fn backend(&self) -> Arc<dyn Backend> {
        Arc::clone(&self.backend)
    }

    async fn step<T: Send + 'static>(
        &self,
        action: &str,
        name: &str,
        step: BoxFuture<'static, Result<T>>,
    ) -> Result<T> {
        let result = match self.backend.patience() {
            Some(patience) => background::run(patience, step).await,
            None => step.await,
        };
        result.map_err(|error| error.during(action, &self.place.join(name)))
    }
}

fn is_visible(name: &str) -> bool {
    !name.starts_with('.')
}

fn unless_missing(result: Result<()>) -> Result<()> {
    result.or_else(|error| if error.kind == Kind::Missing { Ok(()) } else { Err(error) })
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.place)
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Store({self})")
    }
}
