//! Where `balsa backup` writes: a plain file, which is replaced once the new one is whole, a
//! stream, or a new object in a bucket.

use std::fs::{self, File, Metadata};
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use balsa_archive::seal::Seal;
use balsa_archive::store::{Place, Store};
use balsa_archive::temporary::{DraftFile, TemporaryDir};
use balsa_archive::{Archive, BackupHeader, Writer};
use balsa_engine::clock::wall_clock_ms;

use super::sink::{Output, Sink};
use crate::common::{Error, file_error};

pub(super) struct Target {
    /// Of others than plain files, only for messages.
    path: PathBuf,
    seal: Seal,
    /// `None`: it is a plain file.
    stream: Option<Output>,
    /// The plain file until it is whole.
    draft: Option<DraftFile>,
    /// Then nothing else may be printed there.
    pub(super) is_stdout: bool,
}

impl Target {
    /// Waits for a reader, if `place` is a named pipe. `data_dir` must not change.
    pub(super) fn open(
        here: &Path,
        place: &Place,
        seal: Seal,
        data_dir: Option<&Path>,
    ) -> Result<Self, Error> {
        let Some(name) = place.path() else { return Self::in_bucket(place, seal) };
        let refuse = |why: &str| Error::Unusable { path: name.into(), why: why.into() };
        let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let (path, id) = (here.join(name), |it: Metadata| (it.dev(), it.ino()));
        let is_stdout =
            name.as_os_str() == "-" || path.metadata().ok().map(id) == Some(id(stdout.metadata()?));
        let (stream, path) = match path.metadata().map(|it| it.file_type()) {
            _ if is_stdout => (Some(stdout), "standard output".into()),
            // A link stays, and leads to the new file.
            Ok(kind) if kind.is_file() => {
                (None, path.canonicalize().map_err(file_error("open", &path))?)
            }
            Ok(kind) if kind.is_fifo() || kind.is_char_device() => {
                let stream = File::options().write(true).open(&path);
                (Some(stream.map_err(file_error("open", &path))?), path)
            }
            Ok(kind) if kind.is_dir() => {
                return Err(refuse(
                    "it is a directory; name a file, or use --follow for an archive",
                ));
            }
            Ok(_) => return Err(refuse("it is a socket or a disk; name a file, a pipe or `-`")),
            Err(error) if path.is_symlink() => {
                return Err(file_error("follow the link", path)(error));
            }
            Err(_) => (None, path),
        };
        if stream.as_ref().is_some_and(File::is_terminal) {
            return Err(refuse("it is a terminal; redirect the backup to a file or a pipe"));
        }
        let target = Self { path, seal, stream: stream.map(Output::File), draft: None, is_stdout };
        let data_dir = data_dir.and_then(|dir| here.join(dir).canonicalize().ok());
        let real = target.folder().canonicalize().ok().zip(data_dir);
        if real.is_some_and(|(folder, data_dir)| folder.starts_with(data_dir)) {
            let why = "it is inside the data directory, which must not change".into();
            return Err(Error::Unusable { path: target.folder(), why });
        }
        Ok(target)
    }

    fn in_bucket(place: &Place, seal: Seal) -> Result<Self, Error> {
        let path = PathBuf::from(place.to_string());
        let refuse = |why: &str| Error::Unusable { path: path.clone(), why: why.into() };
        let (Some((parent, name)), false) = (place.split(), Archive::is_at(place, <_>::default())?)
        else {
            return Err(refuse(
                "it is a folder; name a file in it, or use --follow for an archive",
            ));
        };
        let store = Store::open(&parent)?.blocking();
        let stream = Some(Output::Upload(store.create(&name)?.into()));
        Ok(Self { path, seal, stream, draft: None, is_stdout: false })
    }

    /// For temporary files.
    pub(super) fn folder(&self) -> PathBuf {
        match self.stream {
            Some(_) => std::env::temp_dir(),
            None => self.path.parent().unwrap_or(Path::new("/")).into(),
        }
    }

    pub(super) fn begin(
        &mut self,
        cluster: String,
        is_stale: bool,
        requires_peer_tls: bool,
    ) -> Result<Writer<Sink>, Error> {
        let output = match self.stream.take() {
            Some(stream) => stream,
            None => {
                let failed = || file_error("create a file in", self.folder());
                let draft = DraftFile::create(&self.folder()).map_err(failed())?;
                let file = draft.file().try_clone().map_err(failed())?;
                self.draft = Some(draft);
                Output::File(file)
            }
        };
        let sink = Sink::new(output, &self.seal).map_err(file_error("write", &self.path))?;
        let header = BackupHeader::new(cluster, wall_clock_ms(), is_stale);
        let header = BackupHeader { requires_peer_tls, ..header };
        Ok(Writer::begin(sink, &self.path.to_string_lossy(), header)?)
    }

    /// Makes a whole backup durable, gives it its name, and returns its hash.
    pub(super) fn finish(&mut self, sink: Sink) -> Result<blake3::Hash, Error> {
        let hash = sink.finish().map_err(|error| {
            error.downcast().map_or_else(file_error("write", &self.path), Error::Store)
        })?;
        let Some(draft) = self.draft.take() else { return Ok(hash) };

        // A link cannot replace a file, so the whole backup has another name for a moment.
        let prefix = format!("{}.partial-", self.path.file_name().unwrap_or_default().display());
        let directory = TemporaryDir::create(&self.folder(), &prefix);
        let directory = directory.map_err(file_error("create a directory in", self.folder()))?;
        let saved = draft.save_as(&directory, "backup").map_err(file_error("write", &self.path))?;
        fs::rename(saved, &self.path).map_err(file_error("rename", &self.path))?;

        let synced = File::open(self.folder()).and_then(|folder| folder.sync_all());
        synced.map(|()| hash).map_err(file_error("sync", self.folder()))
    }
}
