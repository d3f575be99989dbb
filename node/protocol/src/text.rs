//! Text as editors and shells save it: UTF-8 or UTF-16, with or without a byte order mark.

use std::borrow::Cow;
use std::path::Path;
use std::{fs, io};

const MARK: char = '\u{feff}';

/// Why bytes are not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A code page such as Windows-1252, or no text at all. Lines count from 1.
    #[error("line {0} is not UTF-8; save it as UTF-8")]
    NotUtf8(usize),
    /// It is cut off, or has half of a surrogate pair.
    #[error("it starts as UTF-16, but is not valid; save it as UTF-8")]
    NotUtf16,
    /// Hardly any program writes this.
    #[error("it is in UTF-32; save it as UTF-8")]
    Utf32,
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Reads a text file.
pub fn read(path: &Path) -> io::Result<String> {
    Ok(decode(&fs::read(path)?)?.into_owned())
}

/// The text, without its byte order mark.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, Error> {
    if let [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] = bytes {
        return Err(Error::Utf32);
    }
    if let Some(unit) = utf16(bytes) {
        let (pairs, []) = bytes.as_chunks::<2>() else { return Err(Error::NotUtf16) };
        let units: Vec<_> = pairs.iter().copied().map(unit).collect();
        let text = String::from_utf16(&units).map_err(|_| Error::NotUtf16)?;
        return Ok(text.trim_start_matches(MARK).to_owned().into());
    }
    let text = str::from_utf8(bytes).map_err(|error| {
        Error::NotUtf8(bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count())
    })?;
    Ok(text.trim_start_matches(MARK).into())
}

/// Whether text with these first two bytes is in UTF-16.
pub fn is_utf16(start: &[u8]) -> bool {
    utf16(start).is_some()
}

/// The byte order, by its mark or by a first character in ASCII.
fn utf16(start: &[u8]) -> Option<fn([u8; 2]) -> u16> {
    match start {
        [0xff, 0xfe, ..] | [1..0x80, 0, ..] => Some(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..0x80, ..] => Some(u16::from_be_bytes),
        _ => None,
    }
}

/// `text` with Windows' line ends, in each form that [`decode`] reads. For tests.
#[doc(hidden)]
pub fn saved_forms(text: &str) -> Vec<Vec<u8>> {
    let plain = text.replace('\n', "\r\n");
    let forms = [format!("{MARK}{plain}"), plain].map(|text| {
        let wide = |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect();
        [wide(u16::to_le_bytes), wide(u16::to_be_bytes), text.as_bytes().to_vec()]
    });
    forms.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_encoding_gives_the_same_text() {
        assert_eq!(decode(b"\xff\xfea\0\xe9\0").unwrap(), "aé");
        assert_eq!(decode(b"\xef\xbb\xbf").unwrap(), "");
        for bytes in saved_forms("a é\n木 😀") {
            assert_eq!(decode(&bytes).unwrap(), "a é\r\n木 😀");
        }
    }

    #[test]
    fn other_bytes_are_refused_with_the_cause() {
        assert_eq!(decode(b"a\r\n# caf\xe9\r\n"), Err(Error::NotUtf8(2)));
        assert_eq!(decode(b"\xff\xfea\0b"), Err(Error::NotUtf16));
        assert_eq!(decode(b"\xff\xfe\0\xd8"), Err(Error::NotUtf16));
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(Error::Utf32));
    }
}
