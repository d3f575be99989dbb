//! The lines of a text file.

use std::io::{self, BufRead, BufReader, Read};

use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::DecodeReaderBytesBuilder;

use super::Flaw;

/// Of one row in a file. It bounds the memory that a quote without its end takes.
const ROW_BYTES_MAX: usize = 64 << 20;
const BUFFER_BYTES: usize = 1 << 16;

/// The text as UTF-8, without its byte order mark. UTF-8 passes unchecked. In another encoding,
/// invalid bytes become U+FFFD. [`Lines`] rejects both.
pub(super) fn decoded(input: impl Read, encoding: &'static Encoding) -> impl Read {
    DecodeReaderBytesBuilder::new()
        .encoding((encoding != UTF_8).then_some(encoding))
        .utf8_passthru(true)
        .strip_bom(true)
        .build(input)
}

pub(super) struct Lines<'a> {
    input: Box<dyn BufRead + 'a>,
    encoding: &'static Encoding,
    raw: Vec<u8>,
    /// Whether the last line ended with CR, so that an LF still belongs to it.
    pub(super) is_after_cr: bool,
    /// Of the last line, from 1.
    pub(super) number: u64,
}

impl<'a> Lines<'a> {
    pub(super) fn new(input: impl Read + 'a, encoding: &'static Encoding) -> Self {
        let input = Box::new(BufReader::with_capacity(BUFFER_BYTES, decoded(input, encoding)));
        Self { input, encoding, raw: Vec::new(), is_after_cr: false, number: 0 }
    }

    /// Appends the text up to and with the next CR or LF. Returns `false` at the file's end.
    pub(super) fn append(&mut self, text: &mut String) -> Result<bool, Flaw> {
        let start = text.len();
        self.append_until(text, |bytes| memchr::memchr2(b'\n', b'\r', bytes))?;

        let added = &text[start..];
        self.number += u64::from(!(added.is_empty() || (self.is_after_cr && added == "\n")));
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

    /// Appends the text up to and with the byte that `find_end` finds. It counts no lines.
    pub(super) fn append_until(
        &mut self,
        text: &mut String,
        mut find_end: impl FnMut(&[u8]) -> Option<usize>,
    ) -> Result<(), Flaw> {
        let flaw = |why| Flaw::at(self.number + 1, why);
        self.raw.clear();
        loop {
            let buffer = self.input.fill_buf().map_err(flaw)?;
            let end = find_end(buffer);
            let length = end.map_or(buffer.len(), |at| at + 1);
            self.raw.extend_from_slice(&buffer[..length]);
            self.input.consume(length);

            if text.len() + self.raw.len() > ROW_BYTES_MAX {
                return Err(flaw(io::Error::other(format!(
                    "the row is above {} MiB, or a quote before it is never closed",
                    ROW_BYTES_MAX >> 20
                ))));
            }
            if end.is_some() || length == 0 {
                break;
            }
        }

        let is_valid = |added: &&str| self.encoding == UTF_8 || !added.contains('\u{fffd}');
        text.push_str(str::from_utf8(&self.raw).ok().filter(is_valid).ok_or_else(|| {
            flaw(io::Error::other(format!(
                "this is not {}; save the file as UTF-8, or name its encoding, as in --encoding \
                 windows-1252",
                self.encoding.name()
            )))
        })?);
        Ok(())
    }
}
