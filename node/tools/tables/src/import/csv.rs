//! The records of a CSV file. As in PostgreSQL, nothing is an unset cell, and `""` an empty one.

use std::io;

use encoding_rs::UTF_8;

use super::cells::Cells;
use super::escapes::{self, Escaped};
use super::lines::Lines;
use super::{Flaw, Style};

const LINE_ENDS: [char; 2] = ['\r', '\n'];

pub(super) const QUOTES_REMEDY: &str =
    "pass --quotes if quotes enclose cells, or else --quotes=false";
const AS_TEXT: &str = "if quotes are text, pass --quotes=false";

#[derive(Default)]
pub(super) struct Csv {
    pub(super) delimiter: u8,
    /// Whether spaces around a cell are dropped.
    is_padded: bool,
    has_quotes_as_text: bool,
    escaped: Option<Escaped>,
    /// A quoted cell without its quotes.
    cell: String,
}

/// The cells of one line, up to the first that is malformed.
pub(super) fn cells_of(line: &str, delimiter: u8) -> Cells {
    let mut csv = Csv { delimiter, is_padded: true, ..Csv::default() };
    let mut cells = Cells::default();
    let _ = csv.record(&mut line.into(), &mut Lines::new(io::empty(), UTF_8), &mut cells);
    cells
}

impl Csv {
    pub(super) fn new(delimiter: u8, is_padded: bool, style: &Style) -> Self {
        let escaped = (style.has_escapes == Some(true)).then(|| Escaped {
            separator: delimiter.into(),
            has_quotes: style.has_quotes.unwrap_or(delimiter != b'\t'),
            has_crlf: None,
        });
        let has_quotes_as_text = style.has_quotes == Some(false);
        Self { delimiter, is_padded, has_quotes_as_text, escaped, cell: String::new() }
    }

    /// Reads the record that begins with `line`.
    pub(super) fn record(
        &mut self,
        line: &mut String,
        lines: &mut Lines<'_>,
        record: &mut Cells,
    ) -> Result<(), Flaw> {
        record.clear();
        if let Some(escaped) = &mut self.escaped {
            return escaped.record(line, lines, record);
        }
        let mut at = 0;
        loop {
            let column = record.count();
            if self.is_padded && self.delimiter != b' ' {
                at = line.len() - line[at..].trim_start_matches(' ').len();
            }
            let is_quoted = !self.has_quotes_as_text && line[at..].starts_with('"');
            if is_quoted {
                at = self.quoted(at + 1, line, lines).map_err(|flaw| flaw.in_column(column + 1))?;
            }
            let rest = &line[at..];
            let end = rest.bytes().position(|byte| byte == self.delimiter);
            let plain = end.map_or_else(|| rest.trim_end_matches(LINE_ENDS), |end| &rest[..end]);
            let plain = if self.is_padded { plain.trim_end_matches(' ') } else { plain };
            match plain {
                "" => record.push(is_quoted.then_some(&*self.cell), is_quoted)?,
                _ if is_quoted => {
                    let why = "text follows the closing quote; inside quotes, write \" as \"\"";
                    let remedy = if self.cell.ends_with('\\') { escapes::REMEDY } else { AS_TEXT };
                    return Err(Flaw::at(lines.number, why)
                        .in_column(column + 1)
                        .with_remedy(remedy));
                }
                _ => record.push(Some(plain), false)?,
            }
            let Some(end) = end else { return Ok(()) };
            at += end + 1;
        }
    }

    /// Reads a cell from after its opening quote. Returns the position after the closing one.
    fn quoted(
        &mut self,
        mut at: usize,
        line: &mut String,
        lines: &mut Lines<'_>,
    ) -> Result<usize, Flaw> {
        self.cell.clear();
        let first_line = lines.number;
        loop {
            let Some((text, after)) = line[at..].split_once('"') else {
                self.cell.push_str(&line[at..]);
                at = line.len();
                if !lines.append(line)? {
                    return Err(Flaw::at(
                        first_line,
                        format!("the quote is never closed; {AS_TEXT}"),
                    ));
                }
                continue;
            };
            self.cell.push_str(text);
            at += text.len() + 1;
            if !after.starts_with('"') {
                return Ok(at);
            }
            self.cell.push('"');
            at += 1;
        }
    }

    /// Fails if each line of a cell would be a whole row, were the cell's quotes text. Two stray
    /// quotes would merge those rows into one.
    pub(super) fn check_stray_quotes(&self, record: &Cells) -> Result<(), Flaw> {
        let last = record.count() - 1;
        for at in (0..=last).filter(|at| self.escaped.is_none() && record.is_quoted(*at)) {
            // A quote within the cell was doubled, which only a writer of CSV does.
            let cell = record.get(at).filter(|cell| !cell.contains('"')).unwrap_or_default();
            let Some((start, rest)) = cell.split_once(LINE_ENDS) else { continue };
            let (middle, end) = rest.rsplit_once(LINE_ENDS).unwrap_or(("", rest));

            let count = |text: &str| text.bytes().filter(|byte| *byte == self.delimiter).count();
            let mut rows = middle.split(LINE_ENDS).filter(|row| !row.is_empty());
            if count(start) == last - at && count(end) == at && rows.all(|row| count(row) == last) {
                let flaw = Flaw::new("the quotes enclose lines that look like rows");
                return Err(flaw.in_column(at + 1).with_remedy(QUOTES_REMEDY));
            }
        }
        Ok(())
    }
}
