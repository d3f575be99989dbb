//! The records of a file in which `\` escapes, as PostgreSQL's text format and MySQL write it.

use super::Flaw;
use super::cells::Cells;
use super::lines::Lines;

pub(super) const REMEDY: &str = "if MySQL or the text format of COPY has written the file, pass \
                                 --escapes, or else --escapes=false";

/// Whether a cell that was read without escapes has one that those programs write.
pub(super) fn may_have_one(cell: &str) -> bool {
    let is_escape =
        |rest: &str| rest.is_empty() || rest.starts_with(['b', 'f', 'n', 'r', 't', 'v', '0']);
    cell.split('\\').skip(1).any(is_escape)
}

pub(super) struct Escaped {
    pub(super) separator: char,
    /// Whether quotes can enclose a cell.
    pub(super) has_quotes: bool,
    /// As the first line ends. MySQL does not escape CR, so it ends no line by itself.
    pub(super) has_crlf: Option<bool>,
}

impl Escaped {
    /// Reads the record that begins with `line`. An escape counts as quotes.
    pub(super) fn record(
        &mut self,
        line: &mut String,
        lines: &mut Lines<'_>,
        record: &mut Cells,
    ) -> Result<(), Flaw> {
        let mut rest = Rest { line, lines, at: 0 };
        let mut cell = String::new();
        loop {
            let column = record.count();
            let start = rest.at;
            let end = self.cell(&mut rest, &mut cell).map_err(|it| it.in_column(column + 1))?;
            let written = &rest.line[start..rest.at];
            let is_null = cell == "N" && written.starts_with('\\');
            let is_quoted = written.starts_with('"') || written.contains('\\');
            record.push((!is_null).then_some(&*cell), is_quoted)?;
            if end != Some(self.separator) {
                return Ok(());
            }
        }
    }

    /// Returns the character that has ended it.
    fn cell(&mut self, rest: &mut Rest<'_, '_>, cell: &mut String) -> Result<Option<char>, Flaw> {
        cell.clear();
        let has_quotes = self.has_quotes && rest.skip('"')?;
        let mut is_in_quotes = has_quotes;
        loop {
            match rest.next()? {
                Some('\\') => cell.push(unescaped(rest.next()?)?),
                Some('"') if is_in_quotes => {
                    is_in_quotes = rest.skip('"')?;
                    cell.extend(is_in_quotes.then_some('"'));
                }
                Some(other) if is_in_quotes => cell.push(other),
                None if is_in_quotes => return Err(Flaw::new("the quote is never closed")),
                Some('\r') if self.has_crlf != Some(false) && rest.skip('\n')? => {
                    self.has_crlf = Some(true);
                    return Ok(Some('\n'));
                }
                Some('\n') if *self.has_crlf.get_or_insert(false) => {
                    return Err(Flaw::new("the line ends with LF, and the first with CR and LF"));
                }
                Some(end) if end == self.separator || end == '\n' => return Ok(Some(end)),
                Some(_) if has_quotes => return Err(Flaw::new("text follows the closing quote")),
                Some(other) => cell.push(other),
                None => return Ok(None),
            }
        }
    }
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

/// A record from a position on. It gets more lines as it needs them.
struct Rest<'a, 'b> {
    line: &'a mut String,
    lines: &'a mut Lines<'b>,
    at: usize,
}

impl Rest<'_, '_> {
    fn peek(&mut self) -> Result<Option<char>, Flaw> {
        if self.at == self.line.len() {
            self.lines.append(self.line)?;
        }
        Ok(self.line[self.at..].chars().next())
    }

    fn next(&mut self) -> Result<Option<char>, Flaw> {
        Ok(self.peek()?.inspect(|it| self.at += it.len_utf8()))
    }

    fn skip(&mut self, character: char) -> Result<bool, Flaw> {
        Ok(self.peek()? == Some(character) && self.next()?.is_some())
    }
}
