//! The records of a CSV file. As in PostgreSQL, nothing is an unset cell, and `""` an empty one.

use super::cells::Cells;
use super::escapes::{self, Escaped};
use super::lines::Lines;
use super::{Flaw, Style};

const LINE_ENDS: [char; 2] = ['\r', '\n'];

pub(super) struct Csv {
    pub(super) separator: u8,
    escaped: Option<Escaped>,
    /// Whether the operator has left it open what `\N` is.
    refuses_null: bool,
    /// A quoted cell without its quotes.
    cell: String,
}

impl Csv {
    /// Finds the separator in the first `line`, and leaves the first record there.
    pub(super) fn new(
        line: &mut String,
        lines: &mut Lines<'_>,
        style: &Style,
    ) -> Result<Self, Flaw> {
        let hint = line.trim_end_matches(LINE_ENDS).trim_matches('"').strip_prefix("sep=");
        let separator = if let Some(&[separator]) = hint.map(str::as_bytes) {
            lines.read(line)?;
            separator
        } else {
            separator(line, style)
        };
        let escaped = Escaped { separator: separator.into(), has_crlf: None };
        Ok(Self {
            separator,
            escaped: (style.has_escapes == Some(true)).then_some(escaped),
            refuses_null: separator == b'\t' && style.has_escapes.is_none() && !style.names_null(),
            cell: String::new(),
        })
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
            let is_quoted = line[at..].starts_with('"');
            if is_quoted {
                at = self.quoted(at + 1, line, lines).map_err(|flaw| flaw.in_column(column + 1))?;
            }
            let rest = &line[at..];
            let end = rest.bytes().position(|byte| byte == self.separator);
            let plain = end.map_or_else(|| rest.trim_end_matches(LINE_ENDS), |end| &rest[..end]);
            let flaw = |why| Flaw::at(lines.number, why).in_column(column + 1);
            match plain {
                "" => record.push(is_quoted.then_some(&*self.cell), is_quoted)?,
                _ if is_quoted => {
                    let flaw =
                        flaw("text follows the closing quote; inside quotes, write \" as \"\"");
                    let may_be_escaped = self.separator == b'\t' || self.cell.ends_with('\\');
                    return Err(if may_be_escaped {
                        flaw.with_remedy(escapes::REMEDY)
                    } else {
                        flaw
                    });
                }
                "\\N" if self.refuses_null => {
                    return Err(flaw("\\N may be NULL").with_remedy(escapes::REMEDY));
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

/// The most frequent one. A row has others in its texts, so there it must fit the given names.
fn separator(line: &str, style: &Style) -> u8 {
    let unquoted = || line.split('"').step_by(2).flat_map(str::bytes);
    let count = |it: &u8| unquoted().filter(|byte| byte == it).count();
    let frequent = b"|\t;,".iter().copied().max_by_key(count).expect("there are four");
    let has_escapes = style.has_escapes == Some(true);
    let mut likely = if style.has_decimal_comma { b"\t;,|" } else { b"\t,;|" }.iter().copied();
    match style.header.as_ref().map(Vec::len) {
        _ if has_escapes && (count(&b'\t') > 0 || count(&frequent) == 0) => b'\t',
        None => frequent,
        Some(1) if !has_escapes => b',',
        // The row may go on in the next line.
        Some(names) => (likely.clone().find(|it| count(it) + 1 == names))
            .or_else(|| likely.find(|it| count(it) > 0))
            .unwrap_or(frequent),
    }
}
