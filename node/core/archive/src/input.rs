//! One file that is being read, decrypted and expanded as its content requires.

use std::fmt;
use std::fs::File;
use std::io::{Chain, Cursor, Read};
use std::path::Path;

use crate::Error;
use crate::error::file_error;
use crate::seal::{self, Keys, Opened};
use crate::store::{OnOutage, Place, Store};

/// Memory that a read takes before its bytes have arrived, since a length may be damaged.
const RESERVED_BYTES_MAX: u64 = 1024 * 1024;

pub struct Input {
    pub(crate) place: String,
    /// Of the plain content, if that is known.
    pub(crate) size: Option<u64>,
    /// What was only looked at, and the rest.
    content: Chain<Cursor<Vec<u8>>, Opened<'static>>,
}

impl Input {
    /// A plain file, a named pipe or an object.
    pub fn open(place: &Place, keys: &Keys, on_outage: OnOutage) -> Result<Self, Error> {
        if let Some(path) = place.path() {
            return Self::of_file(path, File::open(path).map_err(file_error("open", path))?, keys);
        }
        let (parent, name) = place.split().ok_or_else(|| Error::NotABackup(place.to_string()))?;
        Self::stored(&Store::open_to_read(&parent, on_outage)?, &name, keys)
    }

    pub fn of_file(path: &Path, file: File, keys: &Keys) -> Result<Self, Error> {
        let size = file.metadata().ok().filter(|it| it.is_file()).map(|it| it.len());
        Self::new(path.display().to_string(), size, file, keys)
    }

    pub(crate) fn stored(store: &Store, name: &str, keys: &Keys) -> Result<Self, Error> {
        let reader = store.blocking().read(name)?;
        Self::new(store.show(name), Some(reader.size()), reader, keys)
    }

    pub(crate) fn new(
        place: String,
        size: Option<u64>,
        from: impl Read + Send + 'static,
        keys: &Keys,
    ) -> Result<Self, Error> {
        match seal::open(from, keys) {
            Ok(opened) => {
                let size = size.filter(|_| !opened.is_sealed());
                Ok(Self { place, size, content: Cursor::new(Vec::new()).chain(opened) })
            }
            Err(seal::Error::NoKey) => Err(Error::NoKey(place)),
            Err(seal::Error::Io(error)) => Err(file_error("read", place)(error)),
            Err(error) => Err(Error::Unusable { place, why: error.to_string() }),
        }
    }

    /// Looks at the first bytes, which stay to be read.
    pub(crate) fn begins_with(&mut self, magic: &[u8]) -> Result<bool, Error> {
        let (first, rest) = self.content.get_mut();
        let read = rest.take(magic.len() as u64).read_to_end(first.get_mut());
        read.map(|_| first.get_ref() == magic).map_err(file_error("read", &self.place))
    }

    /// The next bytes; fewer only at the end.
    pub(crate) fn next(&mut self, count: u64) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::with_capacity(count.min(RESERVED_BYTES_MAX) as usize);
        let read = (&mut self.content).take(count).read_to_end(&mut bytes);
        read.map(|_| bytes).map_err(file_error("read", &self.place))
    }
}

impl fmt::Debug for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Input").field("place", &self.place).finish_non_exhaustive()
    }
}
