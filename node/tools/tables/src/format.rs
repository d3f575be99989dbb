//! Rows as lines of CSV or of JSON.

use serde::{Deserialize, Serialize};

use crate::cell::has_byte;
use crate::{Row, Table, Type};

/// Spreadsheets round longer numbers.
const DIGITS_MAX: usize = 15;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    #[default]
    Csv,
    Jsonl,
}

impl Format {
    /// Of its files.
    pub fn extension(self) -> &'static str {
        match self {
            Self::Csv => "csv",
            Self::Jsonl => "jsonl",
        }
    }
}

/// Writes the rows of one table.
#[derive(Debug, Clone)]
pub struct Lines {
    /// No name needs escapes.
    columns: Vec<(String, Type)>,
    format: Format,
    spreadsheet: bool,
}

impl Lines {
    /// With `spreadsheet`, CSV has `'` before each cell that one would run, convert or round.
    pub fn new(table: &Table, format: Format, spreadsheet: bool) -> Self {
        let columns = table.columns.iter().map(|it| (it.name.clone(), it.kind)).collect();
        Self { columns, format, spreadsheet }
    }

    /// Appends what comes before the first row.
    pub fn header(&self, out: &mut String) {
        if self.format == Format::Csv {
            // Without this mark, Excel does not read UTF-8.
            out.extend(self.spreadsheet.then_some('\u{feff}'));
            let names: Vec<_> = self.columns.iter().map(|(name, _)| &**name).collect();
            out.extend([&names.join(","), "\n"]);
        }
    }

    /// Appends a row, and the end of its line.
    pub fn push(&self, row: &Row, out: &mut String) {
        let is_json = self.format == Format::Jsonl;
        out.extend(is_json.then_some('{'));
        for (at, ((name, kind), cell)) in self.columns.iter().zip(row.cells()).enumerate() {
            if at > 0 {
                out.push(',');
            }
            if is_json {
                out.extend(["\"", name, "\":"]);
                push_json(out, *kind, cell);
            } else if let Some(cell) = cell {
                self.push_csv(out, *kind, cell);
            }
        }
        out.push_str(if is_json { "}\n" } else { "\n" });
    }

    fn push_csv(&self, out: &mut String, kind: Type, cell: &str) {
        let mark = if self.spreadsheet && is_spoiled(kind, cell) { "'" } else { "" };
        let is_special = |byte| matches!(byte, 0..=b' ' | b'"' | b',' | b';' | b'\\');
        let needs_quotes = matches!(kind, Type::Text | Type::Enum | Type::Json)
            && (cell.is_empty() || has_byte(cell, is_special) || is_like_float(kind, cell));
        if !needs_quotes {
            return out.extend([mark, cell]);
        }
        out.extend(["\"", mark]);
        let mut start = 0;
        for (at, _) in cell.bytes().enumerate().filter(|(_, byte)| *byte == b'"') {
            // The quote ends this piece, and begins the next.
            out.push_str(&cell[start..=at]);
            start = at;
        }
        out.extend([&cell[start..], "\""]);
    }
}

/// Without quotes, an import would take such a text for a number that a program has changed.
fn is_like_float(kind: Type, cell: &str) -> bool {
    kind == Type::Text && cell.contains('.') && cell.parse::<f64>().is_ok()
}

/// Whether a spreadsheet might not keep the cell as it is.
fn is_spoiled(kind: Type, cell: &str) -> bool {
    match kind {
        Type::Text | Type::Enum | Type::Date | Type::TimeOfDay => true,
        Type::Json => !cell.starts_with(['{', '[']),
        Type::Integer { .. } | Type::Float | Type::Double | Type::Decimal => {
            cell.bytes().filter(u8::is_ascii_digit).count() > DIGITS_MAX || cell == "-Infinity"
        }
        Type::Duration => cell.starts_with('-'),
        Type::Bool | Type::Bytes | Type::Time | Type::Uuid => false,
    }
}

fn push_json(out: &mut String, kind: Type, cell: Option<&str>) {
    let Some(cell) = cell else { return out.push_str("null") };
    match kind {
        Type::Bool | Type::Json | Type::Integer { bits: 0..=32, .. } => out.push_str(cell),
        Type::Float | Type::Double if cell.ends_with(|it: char| it.is_ascii_digit()) => {
            out.push_str(cell);
        }
        Type::Bytes => out.extend(["\"\\", cell, "\""]),
        _ if has_byte(cell, |byte| matches!(byte, 0..b' ' | b'"' | b'\\')) => {
            out.push_str(&serde_json::to_string(cell).expect("it is a string"));
        }
        _ => out.extend(["\"", cell, "\""]),
    }
}
