//! The lines of a text file, in the encodings that databases and spreadsheets write.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use super::Flaw;

/// Of one row in a file. It bounds the memory that a quote without its end takes.
const ROW_BYTES_MAX: usize = 64 << 20;

/// The bytes 0x80 to 0x9f. All others are as in Unicode.
const WINDOWS_1252: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";

#[derive(Clone, Copy)]
enum Encoding {
    Utf8,
    Utf16(fn([u8; 2]) -> u16),
    Windows1252,
}

pub(super) struct Lines<'a> {
    input: Box<dyn BufRead + 'a>,
    encoding: Encoding,
    raw: Vec<u8>,
    /// Whether the last line ended with CR, so that an LF still belongs to it.
    is_after_cr: bool,
    /// Whether the file begins with UTF-8's mark.
    pub(super) has_utf8_mark: bool,
    /// Of the last line, from 1.
    pub(super) number: u64,
}

impl<'a> Lines<'a> {
    pub(super) fn new(mut input: impl Read + 'a, is_windows_1252: bool) -> Result<Self, Flaw> {
        let mut start = Vec::new();
        input.by_ref().take(4).read_to_end(&mut start).map_err(|error| Flaw::at(1, error))?;
        let (mark, encoding) = match start[..] {
            [0xef, 0xbb, 0xbf, ..] => (3, Encoding::Utf8),
            [0xff, 0xfe, ..] => (2, Encoding::Utf16(u16::from_le_bytes)),
            [0xfe, 0xff, ..] => (2, Encoding::Utf16(u16::from_be_bytes)),
            [1..=255, 0, 1..=255, 0] => (0, Encoding::Utf16(u16::from_le_bytes)),
            [0, 1..=255, 0, 1..=255] => (0, Encoding::Utf16(u16::from_be_bytes)),
            [b'P', b'K', 3, 4] | [0xd0, 0xcf, 0x11, 0xe0] | [0x1f, 0x8b, ..] => {
                return Err(Flaw::at(1, "this is a workbook or a compressed file; save it as CSV"));
            }
            _ if is_windows_1252 => (0, Encoding::Windows1252),
            _ => (0, Encoding::Utf8),
        };
        let input = Cursor::new(start.split_off(mark)).chain(input);
        let input = Box::new(BufReader::with_capacity(1 << 16, input));
        Ok(Self {
            input,
            encoding,
            raw: Vec::new(),
            is_after_cr: false,
            has_utf8_mark: mark == 3,
            number: 0,
        })
    }

    /// Appends the text up to and with the next CR or LF. Returns `false` at the file's end.
    pub(super) fn append(&mut self, text: &mut String) -> Result<bool, Flaw> {
        let start = text.len();
        let decoded = self.decode(text).and_then(|()| check_length(text.len()));
        decoded.map_err(|error| Flaw::at(self.number + 1, error))?;
        let added = &text[start..];
        self.number += u64::from(!(self.is_after_cr && added == "\n"));
        self.is_after_cr = added.ends_with('\r');
        Ok(!added.is_empty())
    }

    /// Replaces `text` by the next line. Returns `false` at the file's end.
    pub(super) fn read(&mut self, text: &mut String) -> Result<bool, Flaw> {
        let last = self.number;
        while self.number == last {
            text.clear();
            if !self.append(text)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn decode(&mut self, text: &mut String) -> io::Result<()> {
        match self.encoding {
            Encoding::Utf8 => {
                let why = "this is not UTF-8; save the file as UTF-8, or pass --windows-1252";
                text.push_str(str::from_utf8(self.bytes()?).map_err(|_| io::Error::other(why))?);
            }
            Encoding::Windows1252 => text.extend(self.bytes()?.iter().map(|&byte| {
                let own = byte.checked_sub(0x80).and_then(|at| WINDOWS_1252.chars().nth(at.into()));
                own.unwrap_or(byte.into())
            })),
            Encoding::Utf16(unit) => {
                let mut units = Vec::new();
                while !matches!(units.last(), Some(10 | 13)) && !self.input.fill_buf()?.is_empty() {
                    let mut pair = [0; 2];
                    self.input.read_exact(&mut pair)?;
                    units.push(unit(pair));
                    check_length(units.len())?;
                }
                text.push_str(&String::from_utf16(&units).map_err(io::Error::other)?);
            }
        }
        Ok(())
    }

    fn bytes(&mut self) -> io::Result<&[u8]> {
        self.raw.clear();
        loop {
            let buffer = self.input.fill_buf()?;
            let end = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let length = end.map_or(buffer.len(), |at| at + 1);
            self.raw.extend_from_slice(&buffer[..length]);
            self.input.consume(length);
            check_length(self.raw.len())?;
            if end.is_some() || length == 0 {
                return Ok(&self.raw);
            }
        }
    }
}

fn check_length(length: usize) -> io::Result<()> {
    if length > ROW_BYTES_MAX {
        let limit = ROW_BYTES_MAX >> 20;
        let why = format!("the row is above {limit} MiB, or a quote before it is never closed");
        return Err(io::Error::other(why));
    }
    Ok(())
}
