//! What a file does not say about itself.

use crate::{Column, Source, Type};

/// MySQL's date that is none. A time may follow.
pub(super) const ZERO_DATE: &str = "0000-00-00";

#[derive(Debug, Clone, Default)]
pub struct Style {
    /// A column of the table, and the one of the file that fills it.
    pub columns: Vec<(String, String)>,
    /// Columns of the file.
    pub ignored: Vec<String>,
    /// The names of the columns, if the file does not begin with them.
    pub header: Option<Vec<String>>,
    /// Cells that stand for no value.
    pub nulls: Vec<String>,
    /// Whether `\` escapes the next character. `None` if it is not known, as with those below.
    pub has_escapes: Option<bool>,
    pub is_for_spreadsheets: Option<bool>,
    /// Whether a number in the column of an enum is the end of a name.
    pub has_enum_labels: Option<bool>,
    pub is_day_first: Option<bool>,
    pub is_windows_1252: bool,
    pub has_decimal_comma: bool,
    /// It is also assumed if neither is set, but then a comma may be either.
    pub has_decimal_point: bool,
    /// Of times without a zone.
    pub is_utc: bool,
}

impl Style {
    /// Whether the operator has said how the file spells NULL.
    pub(super) fn names_null(&self) -> bool {
        self.nulls.iter().any(|it| !it.starts_with(ZERO_DATE))
    }

    /// As in PostgreSQL, a word for NULL replaces the empty cell, and quotes keep it text.
    pub(super) fn unless_null<'a>(
        &self,
        column: &Column,
        cell: Option<&'a str>,
        is_quoted: bool,
    ) -> Option<&'a str> {
        let is_text =
            matches!(column.kind, Type::Text | Type::Bytes) && column.source != Source::Currency;
        let is_null = |cell| self.nulls.iter().any(|it| it == cell);
        match cell {
            Some(cell) if is_null(cell) && !(is_quoted && is_text) => None,
            None if self.names_null() && self.has_escapes != Some(true) => {
                (is_text && !is_null("")).then_some("")
            }
            _ => cell,
        }
    }
}
