//! Compresses with zstd and then encrypts with age, so that `age -d -i KEY | zstd -d` opens a file.

mod keys;
mod opening;
#[cfg(test)]
mod tests;

use std::io::{self, Write};
use std::sync::Arc;
use std::{fmt, mem};

use age::stream::StreamWriter;
use bytes::Bytes;
use parking_lot::Mutex;

pub(crate) use keys::has_private_key;
pub use keys::{Keys, Recipient};
pub use opening::{Opened, open};

/// Nodes compress beside their other work. This level needs about 1 MiB.
const LEVEL: i32 = 1;

/// The caller adds the name of the file that is being opened.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("it is encrypted; name the file of its private key with --decrypt-with")]
    NoKey,
    #[error("it is encrypted to another key than the one given")]
    WrongKey,
    #[error("it is damaged: {0}")]
    Damaged(String),
    #[error("it is compressed with a zstd dictionary; open it with `zstd -d -D DICTIONARY`")]
    Dictionary,
    /// A key or a recipient cannot be used.
    #[error("{0}")]
    Key(String),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// How files are written.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Seal {
    #[default]
    Plain,
    Compressed,
    /// Also compressed. The private key of any one recipient opens it.
    Encrypted(Vec<Recipient>),
}

impl Seal {
    /// Compresses, and encrypts if there are recipients.
    pub fn to(recipients: Vec<Recipient>) -> Self {
        if recipients.is_empty() { Self::Compressed } else { Self::Encrypted(recipients) }
    }

    pub fn suffix(&self) -> &'static str {
        match self {
            Self::Plain => "",
            Self::Compressed => ".zst",
            Self::Encrypted(_) => ".zst.age",
        }
    }

    /// Encrypting gives other bytes each time.
    pub fn whole(&self, plain: &[u8]) -> io::Result<Bytes> {
        let mut sealer = self.begin()?;
        sealer.write(plain)?;
        sealer.finish()
    }

    pub fn begin(&self) -> io::Result<Sealer> {
        let ready = Ready::default();
        let layers = match self {
            Self::Plain => Layers::None,
            Self::Compressed => Layers::Zstd(compress(ready.clone())?),
            Self::Encrypted(recipients) => {
                let age = keys::encryptor(recipients)?.wrap_output(ready.clone())?;
                Layers::Both(compress(age)?)
            }
        };
        Ok(Sealer { layers, ready })
    }
}

fn compress<W: Write>(into: W) -> io::Result<zstd::Encoder<'static, W>> {
    let mut encoder = zstd::Encoder::new(into, LEVEL)?;
    encoder.include_checksum(true)?;
    Ok(encoder)
}

/// Seals one file, piece by piece.
pub struct Sealer {
    layers: Layers,
    ready: Ready,
}

enum Layers {
    None,
    Zstd(zstd::Encoder<'static, Ready>),
    Both(zstd::Encoder<'static, StreamWriter<Ready>>),
}

impl Sealer {
    /// Returns the next bytes of the file, which may be none.
    pub fn push(&mut self, plain: &[u8]) -> io::Result<Bytes> {
        self.write(plain)?;
        Ok(self.ready.take())
    }

    /// Returns the last bytes of the file.
    pub fn finish(self) -> io::Result<Bytes> {
        let ready = match self.layers {
            Layers::None => self.ready,
            Layers::Zstd(zstd) => zstd.finish()?,
            Layers::Both(zstd) => zstd.finish()?.finish()?,
        };
        Ok(ready.take())
    }

    fn write(&mut self, plain: &[u8]) -> io::Result<()> {
        match &mut self.layers {
            Layers::None => self.ready.write_all(plain),
            Layers::Zstd(zstd) => zstd.write_all(plain),
            Layers::Both(zstd) => zstd.write_all(plain),
        }
    }
}

impl fmt::Debug for Sealer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sealer").finish_non_exhaustive()
    }
}

/// Sealed bytes. They are shared, because age's writer gives no access to its output.
#[derive(Clone, Default)]
struct Ready(Arc<Mutex<Vec<u8>>>);

impl Ready {
    fn take(&self) -> Bytes {
        mem::take(&mut *self.0.lock()).into()
    }
}

impl Write for Ready {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
