//! Values and messages on the command line: text, `@FILE`, or `-` for standard input.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Cursor, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use balsa_protocol::ids::unhex;
use balsa_protocol::text;
use bytes::Bytes;

use super::error::{Error, file_error};
use super::output::Terminal;

/// Reads `what`, which has at most `bytes_max` bytes.
pub(crate) fn read(
    what: &'static str,
    text: &OsStr,
    bytes_max: usize,
    terminal: &mut Terminal,
) -> Result<Bytes, Error> {
    let (from, mut bytes) = (open(text, terminal)?, Vec::new());
    let path = match text.as_bytes() {
        b"-" => OsStr::new("stdin"),
        text => OsStr::from_bytes(text.strip_prefix(b"@").unwrap_or(text)),
    };
    // One byte more shows that the value is too long.
    let read = from.take(bytes_max as u64 + 1).read_to_end(&mut bytes);
    read.map_err(file_error("read", path))?;
    if bytes.len() > bytes_max { Err(Error::TooLong { what, bytes_max }) } else { Ok(bytes.into()) }
}

/// Whether it stands for a file or the standard input.
pub(crate) fn is_elsewhere(text: &OsStr) -> bool {
    let text = text.as_bytes();
    text == b"-" || text.starts_with(b"@") && !text.starts_with(b"@@")
}

/// The bytes of pairs of hexadecimal digits.
pub(crate) fn from_hex(text: &OsStr) -> Result<Bytes, Error> {
    text.to_str().and_then(unhex).map(Bytes::from).ok_or_else(|| Error::Hex(text.to_owned()))
}

/// Opens a value of any length. `-` takes the standard input.
pub(crate) fn open(text: &OsStr, terminal: &mut Terminal) -> Result<Box<dyn Read + Send>, Error> {
    Ok(match text.as_bytes() {
        b"-" => std::mem::replace(&mut terminal.stdin, Box::new(io::empty())),
        [b'@', rest @ ..] if !rest.starts_with(b"@") => {
            let path = Path::new(OsStr::from_bytes(rest));
            let file = File::open(terminal.directory.join(path));
            Box::new(file.map_err(file_error("read", path))?)
        }
        text => Box::new(Cursor::new(text.strip_prefix(b"@").unwrap_or(text).to_vec())),
    })
}

/// Text of any length, in UTF-8 without a byte order mark. Only UTF-16 is read to its end first.
pub(crate) fn as_utf8(mut input: impl Read) -> io::Result<impl Read> {
    let mut start = Vec::new();
    input.by_ref().take(2).read_to_end(&mut start)?;
    let more = match start[..] {
        [0xef, 0xbb] => 1,
        [0xff, 0xfe] | [0xfe, 0xff] => u64::MAX,
        _ => return Ok(Cursor::new(start).chain(input)),
    };
    input.by_ref().take(more).read_to_end(&mut start)?;
    Ok(Cursor::new(text::decode(&start)?.into_owned().into_bytes()).chain(input))
}
