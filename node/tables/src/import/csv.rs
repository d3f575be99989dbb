//! The records of a CSV file. As in PostgreSQL, nothing is an unset cell, and `""` an empty one.

use super::Flaw;
use super::cells::Cells;
use super::lines::{Lines, ROW_BYTES_MAX};

const LINE_ENDS: [char; 2] = ['\r', '\n'];

pub(super) struct Csv {
    separator: u8,
    /// A quoted cell without its quotes.
    cell: String,
}

impl Csv {
    /// Finds the separator in the first `line`, and leaves the header there.
    pub(super) fn new(line: &mut String, lines: &mut Lines<'_>) -> Result<Self, Flaw> {
        let hint = line.trim_end_matches(LINE_ENDS).trim_matches('"').strip_prefix("sep=");
        let separator = if let Some(&[separator]) = hint.map(str::as_bytes) {
            lines.read(line)?;
            separator
        } else {
            let unquoted = || line.split('"').step_by(2).flat_map(str::bytes);
            let count = |it: &u8| unquoted().filter(|byte| byte == it).count();
            b"|\t;,".iter().copied().max_by_key(count).expect("there are four")
        };
        Ok(Self { separator, cell: String::new() })
    }

    /// Reads the record that begins with `line`.
    pub(super) fn record(
        &mut self,
        line: &mut String,
        lines: &mut Lines<'_>,
        record: &mut Cells,
    ) -> Result<(), Flaw> {
        record.clear();
        let mut at = 0;
        loop {
            let column = record.count();
            let is_quoted = line[at..].starts_with('"');
            if is_quoted {
                at = self.quoted(at + 1, line, lines).map_err(|flaw| flaw.in_column(column + 1))?;
            }
            let rest = &line[at..];
            let end = rest.bytes().position(|byte| byte == self.separator);
            let plain = end.map_or_else(|| rest.trim_end_matches(LINE_ENDS), |end| &rest[..end]);
            let flaw = |why| Err(Flaw::at(lines.number, why).in_column(column + 1));
            match plain {
                "" => record.set(column, is_quoted.then_some(&*self.cell)),
                _ if is_quoted => {
                    return flaw("text follows the closing quote; inside quotes, write \" as \"\"");
                }
                "\\N" if self.separator == b'\t' => {
                    return flaw("\\N is of PostgreSQL's text format; copy with (format csv)");
                }
                _ => record.set(column, Some(plain)),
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
                if at > ROW_BYTES_MAX || !lines.append(line)? {
                    return Err(Flaw::at(first_line, "the quote is never closed"));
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
}
