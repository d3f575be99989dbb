//! Settles what the flags leave open: the decimal mark, the order of day and month, and the `'` of
//! an export for spreadsheets. A reading must fit all cells of the file.

use std::io::Read;

use super::cells::Cells;
use super::reader::Reader;
use super::shape::{Shape, Syntax};
use super::spelling::shown;
use super::{Doubt, Flaw, Style, numbers, plain, times};
use crate::{Column, Table, Type};

/// What one cell says about a question with two answers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fit {
    Only(bool),
    /// Each answer gives the cell another meaning.
    Both,
}

/// The first cell of each [`Fit`], with its line and its column.
#[derive(Clone, Default)]
struct Evidence {
    no: Option<(u64, String, String)>,
    yes: Option<(u64, String, String)>,
    both: Option<(u64, String, String)>,
}

impl Evidence {
    fn add(&mut self, fit: Option<Fit>, line: u64, column: &str, cell: &str) {
        let first = match fit {
            None => return,
            Some(Fit::Only(false)) => &mut self.no,
            Some(Fit::Only(true)) => &mut self.yes,
            Some(Fit::Both) => &mut self.both,
        };
        first.get_or_insert_with(|| (line, column.into(), shown(cell)));
    }

    /// The only answer that fits all cells. Fails if none does.
    fn answer(&self, question: &str, flags: &str) -> Result<Option<bool>, Flaw> {
        if let (Some((line, _, cell)), Some((other_line, _, other))) = (&self.yes, &self.no) {
            let why = format!("{cell} and {other} in line {other_line} differ in {question}");
            return Err(Flaw::at(*line, format!("{why}; {flags} shows the cells to correct")));
        }
        Ok((self.yes.is_some() || self.no.is_some()).then_some(self.yes.is_some()))
    }
}

/// What the rows of a file have shown so far.
pub(super) struct Survey<'a> {
    table: &'a Table,
    flags: &'a Style,
    has_byte_order_mark: bool,
    has_commas: bool,
    is_export: bool,
    asks_comma: bool,
    asks_order: bool,
    asks_marks: bool,
    commas: Evidence,
    days_first: Evidence,
    dotted_days: Evidence,
    is_localized: bool,
    rows_with_text: u64,
    marked_rows: u64,
    /// Rows that it has seen, and that the next reader of the file will bring again.
    repeated_rows: u64,
    /// No further row can change the result.
    pub(super) is_complete: bool,
}

impl<'a> Survey<'a> {
    /// Looks at the first rows. To go on, [`add`](Self::add) all rows from the start of the file.
    pub(super) fn of(
        file: impl Read,
        shape: &Shape,
        table: &'a Table,
        flags: &'a Style,
        rows_max: u64,
    ) -> Result<Self, Flaw> {
        let mut reader = Reader::new(file, shape, table, flags)?;
        let mut survey = Self::new(&reader, shape, table, flags);

        let mut cells = Cells::default();
        let mut rows = 0;
        while rows < rows_max && !survey.is_complete {
            match reader.read(&mut cells)? {
                Some(line) => survey.add(line, &cells, &reader),
                None => survey.is_complete = true,
            }
            rows += 1;
        }
        survey.repeated_rows = rows;
        Ok(survey)
    }

    fn new(from: &Reader<'_>, shape: &Shape, table: &'a Table, flags: &'a Style) -> Self {
        Self {
            table,
            flags,
            has_byte_order_mark: shape.has_byte_order_mark,
            has_commas: from.has_commas(),
            is_export: from.is_export(),
            asks_comma: flags.has_decimal_comma.is_none() && from.is_csv(),
            asks_order: flags.is_day_first.is_none() && table.columns.iter().any(is_dated),
            asks_marks: flags.is_for_spreadsheets.is_none() && from.is_csv(),
            commas: Evidence::default(),
            days_first: Evidence::default(),
            dotted_days: Evidence::default(),
            is_localized: false,
            rows_with_text: 0,
            marked_rows: 0,
            repeated_rows: 0,
            is_complete: false,
        }
    }

    pub(super) fn add(&mut self, line: u64, cells: &Cells, from: &Reader<'_>) {
        if self.is_complete || self.repeated_rows > 0 {
            self.repeated_rows = self.repeated_rows.saturating_sub(1);
            return;
        }
        self.is_export = from.is_export();

        let mut first_text = None;
        for (at, column) in self.table.columns.iter().enumerate() {
            let Some(cell) = cells.get(at) else { continue };
            if column.kind == Type::Text {
                first_text = first_text.or(Some(cell));
            } else if self.asks_comma && numbers::is_number(column) {
                self.add_number(line, from.name_of(at), cell);
            } else if is_dated(column) {
                self.add_date(line, from.name_of(at), cell);
            }
        }
        self.rows_with_text += u64::from(first_text.is_some());
        self.marked_rows += u64::from(first_text.is_some_and(|text| text.starts_with('\'')));

        // An export has one spelling, and its manifest says whether it has marks.
        let asks_spelling = (self.asks_comma || self.asks_order) && !self.is_export;
        self.is_complete = !self.asks_marks && !asks_spelling;
    }

    fn add_number(&mut self, line: u64, column: &str, cell: &str) {
        if numbers::is_digits(cell) {
            return;
        }
        self.commas.add(numbers::fit_of_comma(cell), line, column, cell);
        self.is_localized |= numbers::currency_sign(cell).is_some_and(|sign| sign != '$');
        self.is_localized |= !self.is_export && plain::has_code(cell);
    }

    fn add_date(&mut self, line: u64, column: &str, cell: &str) {
        let is_dotted = times::is_dotted(cell);
        let evidence = if is_dotted { &mut self.dotted_days } else { &mut self.days_first };
        let fit = self.asks_order.then(|| times::fit_of_day_first(cell)).flatten();
        evidence.add(fit, line, column, cell);
        self.is_localized |= is_dotted;
    }

    /// The style so far, if a reader with it gives the cells that this survey needs to go on.
    pub(super) fn guess(&self) -> Option<Style> {
        self.style().ok().filter(|it| it.is_for_spreadsheets == self.flags.is_for_spreadsheets)
    }

    /// The flags, completed by what the rows show.
    pub(super) fn style(&self) -> Result<Style, Flaw> {
        let mut style = self.flags.clone();
        let remedy = "--decimal-comma or --decimal-comma=false";
        let comma = self.commas.answer("their decimal mark", remedy)?;
        style.has_decimal_comma = style.has_decimal_comma.or(comma);
        style.is_day_first = style.is_day_first.or(self.is_day_first()?);
        self.check_numbers_are_clear(comma)?;

        if self.is_export {
            style.accepted.push(Doubt::Rounding);
        }
        if self.asks_marks && self.has_marks()? {
            style.is_for_spreadsheets = Some(true);
        }
        Ok(style)
    }

    fn is_day_first(&self) -> Result<Option<bool>, Flaw> {
        // `01.02.2026` begins with the day. That rules out the other order, but proves none for
        // `3/4`.
        let mut days_first = self.days_first.clone();
        if days_first.no.is_some() && days_first.yes.is_none() {
            days_first.yes.clone_from(&self.dotted_days.yes);
        }
        days_first.answer("the order of day and month", "--date-order dmy or mdy")
    }

    /// Databases, and programs that put commas between cells, write decimal points. A comma in such
    /// a file may belong to one column of formatted money, so it decides nothing for other cells.
    /// But `5 €`, `5 EUR` or `27.12.2026` may come from a German spreadsheet, even with commas.
    fn check_numbers_are_clear(&self, comma: Option<bool>) -> Result<(), Flaw> {
        let has_points = self.is_export || self.has_commas || self.flags.has_escapes == Some(true);
        let is_unclear = match comma {
            Some(has_comma) => has_comma && has_points,
            None => !has_points || self.is_localized,
        };
        let Some((line, column, cell)) = self.commas.both.as_ref().filter(|_| is_unclear) else {
            return Ok(());
        };
        Err(Flaw::at(*line, format!("{cell} is not {}", numbers::UNCLEAR)).in_column(column))
    }

    fn has_marks(&self) -> Result<bool, Flaw> {
        if self.is_export && self.has_byte_order_mark && self.marked_rows == self.rows_with_text {
            return Ok(true);
        }
        if 2 * self.marked_rows > self.rows_with_text {
            return Err(Flaw::new(
                "most texts begin with ', as in an export for spreadsheets; --spreadsheet removes \
                 it, and --spreadsheet=false keeps it",
            ));
        }
        Ok(false)
    }
}

fn is_dated(column: &Column) -> bool {
    matches!(column.kind, Type::Time | Type::Date)
}

/// Tells the operator how a file is read.
pub(super) fn description(shape: &Shape, style: &Style) -> String {
    let syntax = match shape.syntax {
        Syntax::Csv { delimiter, .. } => format!("CSV with {:?}", char::from(delimiter)),
        Syntax::JsonLines => "JSON lines".into(),
        Syntax::JsonArray => "a JSON array".into(),
    };
    let mut text = format!("read as {syntax} in {}", shape.encoding.name());
    if shape.skipped_lines > 0 {
        text += &format!(", from line {}", shape.skipped_lines + 1);
    }

    let choices = [
        (
            matches!(shape.syntax, Syntax::Csv { is_padded: true, .. }),
            "spaces around cells dropped",
        ),
        (style.has_decimal_comma == Some(true), "decimal comma"),
        (style.has_decimal_comma == Some(false), "decimal point"),
        (style.is_day_first == Some(true), "day before month"),
        (style.is_day_first == Some(false), "month before day"),
        (style.is_for_spreadsheets == Some(true), "' before cells dropped"),
    ];
    for (_, choice) in choices.iter().filter(|(is_made, _)| *is_made) {
        text.extend([", ", choice]);
    }
    text
}
