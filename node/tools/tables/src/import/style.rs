//! How the cells of a file are written: the flags, which the survey of the file completes.

use std::fmt::Display;

use encoding_rs::Encoding;

use super::Flaw;
use crate::{Column, Source, Type};

/// MySQL's date that is none. A time may follow.
pub(super) const ZERO_DATE: &str = "0000-00-00";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Style {
    /// A column of the table, and the one of the file that fills it.
    pub columns: Vec<(String, String)>,
    /// Columns of the file.
    pub ignored: Vec<String>,
    /// The names of the columns, if the file does not begin with them.
    pub header: Option<Vec<String>>,
    /// Cells that stand for no value.
    pub nulls: Vec<String>,
    /// Of a file without a byte order mark.
    pub encoding: Option<&'static Encoding>,
    pub delimiter: Option<u8>,
    pub skipped_lines: usize,
    pub accepted: Vec<Doubt>,
    /// Whether `\` escapes the next character. `None` if it is not known, as with those below.
    pub has_escapes: Option<bool>,
    /// Whether `"` encloses cells, or else is text.
    pub has_quotes: Option<bool>,
    /// Whether spaces around a cell are no part of the cell.
    pub is_padded: Option<bool>,
    pub is_for_spreadsheets: Option<bool>,
    /// Whether a number in the column of an enum is the end of a name.
    pub has_enum_labels: Option<bool>,
    pub is_day_first: Option<bool>,
    /// If it is not known, a point begins the decimals, and `1,234` is an error.
    pub has_decimal_comma: Option<bool>,
    /// Of times without a zone.
    pub is_utc: bool,
}

/// A reading that may change what a cell means, so that `--accept` must confirm it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Doubt {
    Rounding,
    ShortYears,
    Currencies,
    NumbersAsText,
    OddRows,
}

impl Doubt {
    pub const ALL: [Self; 5] =
        [Self::Rounding, Self::ShortYears, Self::Currencies, Self::NumbersAsText, Self::OddRows];

    pub fn name(self) -> &'static str {
        match self {
            Self::Rounding => "rounding",
            Self::ShortYears => "short-years",
            Self::Currencies => "currencies",
            Self::NumbersAsText => "numbers-as-text",
            Self::OddRows => "odd-rows",
        }
    }
}

impl Style {
    /// Fails unless the operator has accepted such a reading.
    pub(super) fn confirm(&self, doubt: Doubt, reading: impl Display) -> Result<(), Flaw> {
        if self.accepted.contains(&doubt) {
            return Ok(());
        }
        Err(Flaw::new(format!("{reading}; if that is right, pass --accept {}", doubt.name())))
    }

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
