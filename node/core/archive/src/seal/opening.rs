//! Opens a file by its content, and tells damage from a wrong key and from a failure to read.

use std::fmt;
use std::io::{self, BufReader, Cursor, ErrorKind, Read};

use age::{DecryptError, Decryptor};
use balsa_engine::wasm::binary::is_zstd;

use super::{Error, Keys};

pub(super) const AGE: &str = "age-encryption.org/";
/// The window of `zstd --long=31`. Only the part of a window that a file fills takes memory.
const WINDOW_LOG_MAX: u32 = 31;

type Input<'a> = Box<dyn Read + Send + 'a>;

/// The plain content of a file. Damage is [`ErrorKind::InvalidData`], and may show only at the
/// end. Errors of the source pass unchanged.
pub struct Opened<'a> {
    plain: Input<'a>,
    is_sealed: bool,
}

/// A file that is neither encrypted nor compressed is read as it is.
pub fn open<'a>(from: impl Read + Send + 'a, keys: &Keys) -> Result<Opened<'a>, Error> {
    let (first, mut input) = peek(Box::new(Source(from)), AGE.len())?;
    let is_encrypted = first == AGE.as_bytes();
    if is_encrypted {
        input = decrypt(input, keys)?;
    }
    let (first, mut plain) = peek(input, 4)?;
    let is_compressed = is_zstd(&first);
    if is_compressed {
        let mut decoder = zstd::Decoder::new(plain)?;
        decoder.window_log_max(WINDOW_LOG_MAX)?;
        plain = Box::new(decoder);
    }
    Ok(Opened { plain, is_sealed: is_encrypted || is_compressed })
}

/// The first bytes, which stay to be read.
fn peek(mut input: Input<'_>, count: usize) -> Result<(Vec<u8>, Input<'_>), Error> {
    let mut first = Vec::new();
    input.by_ref().take(count as u64).read_to_end(&mut first).map_err(blame)?;
    Ok((first.clone(), Box::new(Cursor::new(first).chain(input))))
}

fn decrypt<'a>(input: Input<'a>, keys: &Keys) -> Result<Input<'a>, Error> {
    let explain = |error| match error {
        DecryptError::NoMatchingKeys if keys.is_empty() => Error::NoKey,
        DecryptError::NoMatchingKeys => Error::WrongKey,
        DecryptError::Io(error) => blame(error),
        _ => Error::Damaged("the header of its encryption is not valid".into()),
    };
    let file = Decryptor::new_buffered(BufReader::new(input)).map_err(explain)?;
    if file.is_scrypt() {
        return Err(Error::Key("it is encrypted with a passphrase; open it with `age -d`".into()));
    }
    Ok(Box::new(file.decrypt(keys.identities()).map_err(explain)?))
}

impl Opened<'_> {
    pub fn is_sealed(&self) -> bool {
        self.is_sealed
    }
}

impl Read for Opened<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if buffer.is_empty() {
            return Ok(0);
        }
        self.plain.read(buffer).map_err(|error| match blame(error) {
            Error::Io(error) => error,
            damage => io::Error::new(ErrorKind::InvalidData, damage),
        })
    }
}

impl fmt::Debug for Opened<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Opened").field("is_sealed", &self.is_sealed).finish_non_exhaustive()
    }
}

/// Marks its errors, so that they are known when they have passed through age and zstd.
struct Source<R>(R);

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct Unread(io::Error);

impl<R: Read> Read for Source<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.0.read(buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => return read.map_err(|error| io::Error::other(Unread(error))),
            }
        }
    }
}

fn blame(error: io::Error) -> Error {
    match error.downcast() {
        Ok(Unread(error)) => Error::Io(error),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
            Error::Damaged("its end is missing".into())
        }
        // The library gives only the name of an error.
        Err(error) if error.to_string() == "Dictionary mismatch" => Error::Dictionary,
        Err(error) => Error::Damaged(error.to_string()),
    }
}
