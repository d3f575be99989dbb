//! Text as editors and shells save it: UTF-8, or UTF-16 with a byte order mark. And text that is
//! safe to print.

use std::borrow::Cow;
use std::path::Path;
use std::{ascii, fs, io};

use encoding_rs::UTF_8;

/// Why bytes are not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A code page such as Windows-1252, or no text at all. Lines count from 1.
    #[error("line {0} is not UTF-8; save it as UTF-8")]
    NotUtf8(usize),
    /// It is cut off, or has half of a surrogate pair.
    #[error("it starts as UTF-16, but is not valid; save it as UTF-8")]
    NotUtf16,
    /// UTF-16 without a byte order mark, or UTF-32.
    #[error("it has zero bytes, so it is not text in UTF-8; save it as UTF-8")]
    ZeroBytes,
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

/// The text, without its byte order mark. Text without that mark is UTF-8.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, Error> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);

    if is_malformed && encoding != UTF_8 {
        return Err(Error::NotUtf16);
    }
    // Otherwise, a token in another encoding would be read as a different token.
    if text.contains('\0') {
        return Err(Error::ZeroBytes);
    }
    if is_malformed {
        let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        return Err(Error::NotUtf8(valid.split('\n').count()));
    }
    Ok(text)
}

/// Like [`decode`], but replaces malformed bytes. For files of other programs, whose comments may
/// be in any code page and whose values are ASCII.
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

/// A line with control characters escaped as in JSON: text from peers and modules must neither
/// control a terminal nor begin a line.
pub fn printable(line: &str) -> Cow<'_, str> {
    let hidden = |c: char| c.is_control() && c != '\t';
    if !line.contains(hidden) {
        return line.into();
    }
    let escaped = |c| match c {
        '\n' => "\\n".into(),
        c if hidden(c) => format!("\\u{:04x}", u32::from(c)),
        c => c.to_string(),
    };
    line.chars().map(escaped).collect()
}

/// Bytes as one line of printable text: `\n`, `\t`, `\r`, `\\`, and `\xNN` for all others that are
/// not printable UTF-8.
pub fn escape(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            if c.is_control() || c == '\\' {
                let mut buffer = [0; 4];
                let bytes = c.encode_utf8(&mut buffer).bytes().flat_map(ascii::escape_default);
                text.extend(bytes.map(char::from));
            } else {
                text.push(c);
            }
        }
        text += &chunk.invalid().escape_ascii().to_string();
    }
    text
}

/// `text` with Windows' line ends, in each form that [`decode`] reads. For tests.
#[doc(hidden)]
pub fn saved_forms(text: &str) -> Vec<Vec<u8>> {
    let plain = text.replace('\n', "\r\n");
    let marked = format!("\u{feff}{plain}");
    let wide = |order: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(order).collect();
    vec![wide(u16::to_le_bytes), wide(u16::to_be_bytes), marked.into_bytes(), plain.into_bytes()]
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
    fn bytes_that_are_neither_utf8_nor_utf16_are_refused_with_the_cause() {
        assert_eq!(decode(b"a\r\n# caf\xe9\r\n"), Err(Error::NotUtf8(2)));
        assert_eq!(decode(b"\xff\xfea\0b"), Err(Error::NotUtf16));
        assert_eq!(decode(b"\xff\xfe\0\xd8"), Err(Error::NotUtf16));
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(Error::ZeroBytes));
        assert_eq!(decode(b"\0\0\xfe\xff\0\0\0a"), Err(Error::ZeroBytes));
        assert_eq!(decode(b"a\0b\0"), Err(Error::ZeroBytes));
        assert_eq!(decode(b"\0a\0\xe9"), Err(Error::ZeroBytes));
    }

    #[test]
    fn whatever_is_not_printable_is_escaped_and_nothing_else() {
        assert_eq!(escape("plain \"ñ\" 木".as_bytes()), "plain \"ñ\" 木");
        assert_eq!(escape(b"a\\b\nc\td\re"), "a\\\\b\\nc\\td\\re");
        assert_eq!(escape(b"\x00\x1b[31m\xff\xc3"), "\\x00\\x1b[31m\\xff\\xc3");
        assert_eq!(escape("\u{85}".as_bytes()), "\\xc2\\x85");
    }

    #[test]
    fn no_control_character_of_others_is_printed() {
        let hostile = "a\x1b]0;t\x07\x1b[2J\u{9b}2J\r\x7f\nb\tc";
        assert_eq!(printable(hostile), r"a\u001b]0;t\u0007\u001b[2J\u009b2J\u000d\u007f\nb	c");
        assert!(matches!(printable("plain ñ\t木"), Cow::Borrowed(_)));
    }
}
