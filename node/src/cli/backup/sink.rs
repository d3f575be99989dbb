//! Seals a backup on its way into a file, a pipe or a bucket.

use std::fs::File;
use std::io::{self, Write};

use balsa_archive::seal::{Seal, Sealer};
use balsa_archive::store::BlockingWriter;
use bytes::Bytes;

pub(super) enum Output {
    File(File),
    Upload(Box<BlockingWriter>),
}

pub(super) struct Sink {
    output: Output,
    sealer: Sealer,
    hasher: blake3::Hasher,
}

impl Sink {
    pub(super) fn new(output: Output, seal: &Seal) -> io::Result<Self> {
        Ok(Self { output, sealer: seal.begin()?, hasher: blake3::Hasher::new() })
    }

    /// Makes it durable, and returns the hash of what is stored.
    pub(super) fn finish(self) -> io::Result<blake3::Hash> {
        let Self { mut output, sealer, mut hasher } = self;
        let rest = sealer.finish()?;
        hasher.update(&rest);
        output.write(rest)?;
        match output {
            Output::File(file) if file.metadata()?.is_file() => file.sync_all()?,
            // Pipes and devices cannot be synced.
            Output::File(_) => {}
            Output::Upload(upload) => upload.finish()?,
        }
        Ok(hasher.finalize())
    }
}

impl Write for Sink {
    fn write(&mut self, plain: &[u8]) -> io::Result<usize> {
        let sealed = self.sealer.push(plain)?;
        self.hasher.update(&sealed);
        self.output.write(sealed).map(|()| plain.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Output {
    fn write(&mut self, bytes: Bytes) -> io::Result<()> {
        match self {
            Self::File(file) => file.write_all(&bytes),
            Self::Upload(upload) => Ok(upload.write(bytes)?),
        }
    }
}
