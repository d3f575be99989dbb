//! The records of a CSV file. As in PostgreSQL, nothing is an unset cell, and `""` an empty one.
//!
//! With escapes, as the text format of `COPY` and MySQL write them, only `\N` is unset.

use std::io;

use encoding_rs::UTF_8;

use super::cells::Cells;
use super::lines::Lines;
use super::{Flaw, Style};

const LINE_ENDS: [char; 2] = ['\r', '\n'];

pub(super) const ESCAPES_REMEDY: &str = "if MySQL or the text format of COPY has written the \
                                         file, pass --escapes, or else --escapes=false";
pub(super) const QUOTES_REMEDY: &str =
    "pass --quotes if quotes enclose cells, or else --quotes=false";
const AS_TEXT: &str = "if quotes are text, pass --quotes=false";

#[derive(Default)]
pub(super) struct Csv {
    pub(super) delimiter: u8,
    /// Whether spaces around a cell are dropped.
    is_padded: bool,
    has_quotes: bool,
    has_escapes: bool,
    /// As the first line ends, in a file with escapes.
    has_crlf: Option<bool>,
    /// The last cell, without its quotes and escapes.
    cell: String,
}

/// The cells of one line, up to the first that is malformed.
pub(super) fn cells_of(line: &str, delimiter: u8) -> Cells {
    let mut csv = Csv::new(delimiter, true, &Style::default());
    let mut cells = Cells::default();
    let _ = csv.record(&mut line.into(), &mut Lines::new(io::empty(), UTF_8), &mut cells);
    cells
}

/// Whether a cell that was read without escapes has one that databases write.
pub(super) fn may_have_escape(cell: &str) -> bool {
    let is_escape =
        |rest: &str| rest.is_empty() || rest.starts_with(['b', 'f', 'n', 'r', 't', 'v', '0']);
    cell.split('\\').skip(1).any(is_escape)
}

fn unescaped(character: Option<char>) -> Result<char, Flaw> {
    Ok(match character {
        Some('0') => '\0',
        Some('b') => '\u{8}',
        Some('f') => '\u{c}',
        Some('n') => '\n',
        Some('r') => '\r',
        Some('t') => '\t',
        Some('v') => '\u{b}',
        Some(other) if other == 'N' || !other.is_alphanumeric() => other,
        _ => return Err(Flaw::new("a \\ begins no escape of MySQL or COPY; leave out --escapes")),
    })
}

impl Csv {
    pub(super) fn new(delimiter: u8, is_padded: bool, style: &Style) -> Self {
        let has_escapes = style.has_escapes == Some(true);
        let has_quotes = style.has_quotes.unwrap_or(!has_escapes || delimiter != b'\t');
        Self { delimiter, is_padded, has_quotes, has_escapes, ..Self::default() }
    }

    /// Reads the record that begins with `line`, to which it appends further lines as needed.
    pub(super) fn record(
        &mut self,
        line: &mut String,
        lines: &mut Lines<'_>,
        record: &mut Cells,
    ) -> Result<(), Flaw> {
        if !self.is_padded && !self.has_escapes && memchr::memchr(b'"', line.as_bytes()).is_none() {
            return record.split(line.trim_end_matches(LINE_ENDS), self.delimiter);
        }

        record.clear();
        let mut start = 0;
        loop {
            if self.is_padded && self.delimiter != b' ' {
                start = line.len() - line[start..].trim_start_matches(' ').len();
            }
            let is_quoted = self.has_quotes && line[start..].starts_with('"');
            let end = self.read_cell(start, is_quoted, line, lines);
            let end = end.map_err(|flaw| flaw.in_column(record.count() + 1))?;

            // An escape marks a cell as text, as quotes do.
            let written = &line[start..end];
            let is_text = is_quoted || (self.has_escapes && written.contains('\\'));
            let is_unset = if self.has_escapes {
                self.cell == "N" && written.starts_with('\\')
            } else {
                self.cell.is_empty() && !is_quoted
            };
            record.push((!is_unset).then_some(&*self.cell), is_text)?;

            if line.as_bytes().get(end) != Some(&self.delimiter) {
                return Ok(());
            }
            start = end + 1;
        }
    }

    /// Returns the position of the delimiter or the line end after the cell.
    fn read_cell(
        &mut self,
        start: usize,
        is_quoted: bool,
        line: &mut String,
        lines: &mut Lines<'_>,
    ) -> Result<usize, Flaw> {
        self.cell.clear();
        let rest = if is_quoted { self.scan(start + 1, true, line, lines)? + 1 } else { start };
        let quoted_length = self.cell.len();
        let end = self.scan(rest, false, line, lines)?;
        if self.is_padded {
            self.cell.truncate(self.cell.trim_end_matches(' ').len().max(quoted_length));
        }

        if is_quoted && self.cell.len() > quoted_length {
            let why = "text follows the closing quote; inside quotes, write \" as \"\"";
            let may_be_escaped = self.cell[..quoted_length].ends_with('\\');
            let remedy = if may_be_escaped { ESCAPES_REMEDY } else { AS_TEXT };
            return Err(Flaw::at(lines.number, why).with_remedy(remedy));
        }
        Ok(end)
    }

    /// Appends to the cell up to the closing quote, or else up to the delimiter or the line end.
    /// Returns the position at which it has stopped.
    fn scan(
        &mut self,
        mut at: usize,
        is_in_quotes: bool,
        line: &mut String,
        lines: &mut Lines<'_>,
    ) -> Result<usize, Flaw> {
        let first_line = lines.number;
        loop {
            let is_special = |byte: u8| match byte {
                b'\\' if self.has_escapes => true,
                b'"' => is_in_quotes,
                b'\r' | b'\n' => !is_in_quotes,
                _ => byte == self.delimiter && !is_in_quotes,
            };
            let length = line[at..].bytes().position(is_special).unwrap_or(line.len() - at);
            self.cell.push_str(&line[at..at + length]);
            at += length;

            match line.as_bytes().get(at).copied() {
                None if lines.append(line)? => {}
                None if is_in_quotes => {
                    let flaw = Flaw::at(first_line, "the quote is never closed");
                    return Err(flaw.with_remedy(AS_TEXT));
                }
                Some(b'\\') if self.has_escapes => {
                    let character = unescaped(line[at + 1..].chars().next())?;
                    self.cell.push(character);
                    at += 1 + character.len_utf8();
                }
                Some(b'"') if line[at + 1..].starts_with('"') => {
                    self.cell.push('"');
                    at += 2;
                }
                // MySQL does not escape CR, so CR ends no line by itself.
                Some(b'\r') if self.has_escapes => {
                    lines.append(line)?;
                    if self.has_crlf != Some(false) && line[at..].starts_with("\r\n") {
                        self.has_crlf = Some(true);
                        return Ok(at);
                    }
                    self.cell.push('\r');
                    at += 1;
                }
                Some(b'\n') if *self.has_crlf.get_or_insert(false) => {
                    return Err(Flaw::new("the line ends with LF, and the first with CR and LF"));
                }
                _ => return Ok(at),
            }
        }
    }

    /// Fails if each line of a cell would be a whole row, were the cell's quotes text. Two stray
    /// quotes would merge those rows into one. A line with too many cells counts, since a program that
    /// leaves stray quotes does not protect delimiters either.
    pub(super) fn check_stray_quotes(&self, record: &Cells) -> Result<(), Flaw> {
        let last = record.count() - 1;
        for at in (0..=last).filter(|at| !self.has_escapes && record.is_quoted(*at)) {
            let cell = record.get(at).unwrap_or_default();
            let Some((start, rest)) = cell.split_once(LINE_ENDS) else { continue };
            let (middle, end) = rest.rsplit_once(LINE_ENDS).unwrap_or(("", rest));

            let count = |text: &str| text.bytes().filter(|byte| *byte == self.delimiter).count();
            let mut rows = middle.split(LINE_ENDS).filter(|row| !row.is_empty());
            if count(start) >= last - at && count(end) >= at && rows.all(|row| count(row) >= last) {
                let flaw = Flaw::new("the quotes enclose lines that look like rows");
                return Err(flaw.in_column(at + 1).with_remedy(QUOTES_REMEDY));
            }
        }
        Ok(())
    }
}
