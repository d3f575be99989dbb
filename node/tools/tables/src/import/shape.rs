//! What the flags and the start of a file say: its encoding, its syntax, and where its table begins.

use std::cmp::Reverse;
use std::io::Read;

use encoding_rs::{Encoding, UTF_8};

use super::{Flaw, Style, csv, lines, reader};
use crate::Table;

/// The header must begin within so many bytes, and so many lines that are not blank.
const HEAD_BYTES: u64 = 256 << 10;
const HEAD_LINES: usize = 30;

pub(super) struct Shape {
    pub(super) encoding: &'static Encoding,
    pub(super) has_byte_order_mark: bool,
    /// Titles, comments and blank lines.
    pub(super) skipped_lines: usize,
    pub(super) syntax: Syntax,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    /// If it is padded, spaces around a cell are no part of the cell.
    Csv {
        delimiter: u8,
        is_padded: bool,
    },
    JsonLines,
    JsonArray,
}

/// A line that is not blank, and how many lines are before it.
type Line<'a> = (usize, &'a str);

impl Shape {
    pub(super) fn of(file: impl Read, table: &Table, style: &Style) -> Result<Self, Flaw> {
        let mut bytes = Vec::new();
        file.take(HEAD_BYTES).read_to_end(&mut bytes).map_err(Flaw::new)?;
        let marked = Encoding::for_bom(&bytes).map(|(encoding, _)| encoding);
        if let [b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..] | [0x1f, 0x8b, ..] = bytes[..]
        {
            return Err(Flaw::new("this is a workbook or a compressed file; save it as CSV"));
        }

        // The head may end within a character. Reading the rows checks all bytes.
        let encoding = marked.or(style.encoding).unwrap_or(UTF_8);
        let mut head = Vec::new();
        lines::decoded(&bytes[..], encoding).read_to_end(&mut head).map_err(Flaw::new)?;
        if head.iter().take(2).any(|byte| *byte == 0) {
            let why = "it has zero bytes; save it as UTF-8, or name its encoding, as in";
            return Err(Flaw::new(format_args!("{why} --encoding utf-16le")));
        }
        let head = String::from_utf8_lossy(&head).replace("\r\n", "\n");

        let is_filler = |character: char| character.is_whitespace() || ",;".contains(character);
        let lines = head.split(['\r', '\n']).enumerate().skip(style.skipped_lines);
        let lines = lines.filter(|(_, line)| !line.chars().all(is_filler)).take(HEAD_LINES);
        let (skipped_lines, syntax) = start(&lines.collect::<Vec<_>>(), table, style)?;
        Ok(Self { encoding, has_byte_order_mark: marked.is_some(), skipped_lines, syntax })
    }
}

/// How many lines are before the table, and how the table is written.
fn start(lines: &[Line<'_>], table: &Table, style: &Style) -> Result<(usize, Syntax), Flaw> {
    // Excel's first line, such as `sep=;`.
    let hint = lines.first().and_then(|&(at, line)| {
        let &[delimiter] = line.trim_matches('"').strip_prefix("sep=")?.as_bytes() else {
            return None;
        };
        Some((at + 1, delimiter))
    });
    let first = hint.map_or(style.skipped_lines, |(next, _)| next);
    let delimiter = style.delimiter.or(hint.map(|(_, delimiter)| delimiter));
    let lines = &lines[usize::from(hint.is_some())..];

    // Without a header, nothing would reveal a wrong delimiter.
    if let Some(names) = &style.header {
        let usual = (style.has_escapes == Some(true)).then_some(b'\t');
        let delimiter = delimiter.or(usual).or((names.len() == 1).then_some(b','));
        let why = "--header needs the character between the cells, as in --delimiter , or \
                   --delimiter tab";
        let delimiter = delimiter.ok_or_else(|| Flaw::new(why))?;
        return Ok((first, Syntax::Csv { delimiter, is_padded: style.is_padded == Some(true) }));
    }

    if let Some(&(at, line)) = lines.iter().find(|(_, line)| !is_comment(line)) {
        let line = line.trim();
        let element = line.strip_prefix('[').map(|rest| rest.trim_start().chars().next());
        if line.starts_with('{') {
            return Ok((at, Syntax::JsonLines));
        } else if matches!(element, Some(None | Some('{' | ']'))) {
            return Ok((at, Syntax::JsonArray));
        }
    }

    let usual = if style.has_escapes == Some(true) { b"\t,;|" } else { b",;\t|" };
    let delimiters = delimiter.as_ref().map_or(&usual[..], std::slice::from_ref);
    let Some(header) = header(lines, delimiters, table, style) else {
        return Ok((first, Syntax::JsonLines));
    };

    let (at, line) = header.line;
    let is_padded = style.is_padded.unwrap_or_else(|| has_padding(line, header.delimiter));
    Ok((at, Syntax::Csv { delimiter: header.delimiter, is_padded }))
}

/// Whether a space follows each delimiter of the header, or precedes each.
fn has_padding(header: &str, delimiter: u8) -> bool {
    let names: Vec<_> = header.split(char::from(delimiter)).filter(|it| !it.is_empty()).collect();
    let [_, later @ ..] = &names[..] else { return false };
    let is_before = names[..later.len()].iter().all(|name| name.ends_with(' '));
    !later.is_empty() && (is_before || later.iter().all(|name| name.starts_with(' ')))
}

/// A line that is read as the header.
#[derive(Clone, Copy)]
struct Header<'a> {
    line: Line<'a>,
    delimiter: u8,
    names: usize,
    /// Names of the table's columns, and names in `--column` or `--ignore`.
    known_names: usize,
}

/// The line with the most known names, if only titles and comments are above that line. Otherwise
/// the first line, whose unknown names then explain what is wrong.
fn header<'a>(
    lines: &[Line<'a>],
    delimiters: &[u8],
    table: &Table,
    style: &Style,
) -> Option<Header<'a>> {
    let mut candidates = Vec::new();
    for &line in lines {
        let readings = delimiters.iter().map(|&delimiter| {
            let cells = csv::cells_of(line.1, delimiter);
            let names = || (0..cells.count()).filter_map(|at| cells.get(at));
            let known = names().filter(|name| reader::filled_by(table, style, name).is_ok());
            Header { line, delimiter, names: names().count(), known_names: known.count() }
        });
        let best = readings.min_by_key(|header| Reverse((header.known_names, header.names)))?;
        candidates.push(best);
        if best.names > 1 && best.known_names == best.names {
            break;
        }
    }

    let rank = |header: &&Header<'_>| Reverse((header.known_names, !is_comment(header.line.1)));
    let best = *candidates.iter().min_by_key(rank)?;
    let above: Vec<_> = candidates.iter().take_while(|other| other.line.0 < best.line.0).collect();
    let is_set_apart = above.last().is_some_and(|last| last.line.0 + 1 < best.line.0);
    let row = above.into_iter().find(|other| !is_set_apart && !is_title(other.line.1, &best));
    Some(*row.unwrap_or(&best))
}

/// Whether a line above the header cannot be one of the table's rows.
fn is_title(line: &str, header: &Header<'_>) -> bool {
    let cells = csv::cells_of(line, header.delimiter);
    // Spreadsheets fill up a title with empty cells.
    let is_alone = header.names > 1 && (1..cells.count()).all(|at| cells.get(at).is_none());
    let is_prose = line.contains(", ") && !header.line.1.contains(", ");
    is_comment(line) || is_alone || is_prose || cells.count() < header.names
}

fn is_comment(line: &str) -> bool {
    line.starts_with('#') || line.starts_with("//")
}
