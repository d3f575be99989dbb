//! One pass over a file that settles what the flags leave open: the decimal mark, the order of day
//! and month, and the `'` of an export for spreadsheets. A reading must fit all cells of the file.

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
#[derive(Default)]
struct Evidence<'a> {
    no: Option<(u64, &'a str, String)>,
    yes: Option<(u64, &'a str, String)>,
    both: Option<(u64, &'a str, String)>,
}

impl<'a> Evidence<'a> {
    fn add(&mut self, fit: Option<Fit>, line: u64, column: &'a str, cell: &str) {
        let first = match fit {
            None => return,
            Some(Fit::Only(false)) => &mut self.no,
            Some(Fit::Only(true)) => &mut self.yes,
            Some(Fit::Both) => &mut self.both,
        };
        first.get_or_insert_with(|| (line, column, shown(cell)));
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

/// The `flags`, completed by what the file shows.
pub(super) fn style(
    file: impl Read,
    shape: &Shape,
    table: &Table,
    flags: &Style,
) -> Result<Style, Flaw> {
    let mut reader = Reader::new(file, shape, table, flags)?;
    let asks_comma = flags.has_decimal_comma.is_none() && reader.is_csv();
    let is_dated = |column: &Column| matches!(column.kind, Type::Time | Type::Date);
    let asks_order = flags.is_day_first.is_none() && table.columns.iter().any(is_dated);
    let mut commas = Evidence::default();
    let mut days_first = Evidence::default();
    let mut dotted_days = Evidence::default();
    let mut is_localized = false;
    let mut rows_with_text = 0;
    let mut marked_rows = 0;

    let mut cells = Cells::default();
    while let Some(line) = reader.read(&mut cells)? {
        let mut first_text = None;
        for (at, column) in table.columns.iter().enumerate() {
            let Some(cell) = cells.get(at) else { continue };
            if column.kind == Type::Text {
                first_text = first_text.or(Some(cell));
            } else if asks_comma && numbers::is_number(column) {
                commas.add(numbers::fit_of_comma(cell), line, &column.name, cell);
                is_localized |= numbers::currency_sign(cell).is_some_and(|sign| sign != '$');
                is_localized |= !reader.is_export() && plain::has_code(cell);
            } else if is_dated(column) {
                let is_dotted = times::is_dotted(cell);
                let evidence = if is_dotted { &mut dotted_days } else { &mut days_first };
                let fit = asks_order.then(|| times::fit_of_day_first(cell)).flatten();
                evidence.add(fit, line, &column.name, cell);
                is_localized |= is_dotted;
            }
        }
        rows_with_text += u64::from(first_text.is_some());
        marked_rows += u64::from(first_text.is_some_and(|text| text.starts_with('\'')));

        // An export has one spelling, and its manifest says whether it has marks.
        let asks_marks = reader.is_csv() && flags.is_for_spreadsheets.is_none();
        if !asks_marks && (reader.is_export() || !(asks_comma || asks_order)) {
            break;
        }
    }

    let mut style = flags.clone();
    let comma = commas.answer("their decimal mark", "--decimal-comma or --decimal-comma=false")?;
    style.has_decimal_comma = flags.has_decimal_comma.or(comma);

    // `01.02.2026` begins with the day. That rules out the other order, but proves none for `3/4`.
    if days_first.no.is_some() {
        days_first.yes = days_first.yes.or(dotted_days.yes);
    }
    let day_first = days_first.answer("the order of day and month", "--date-order dmy or mdy")?;
    style.is_day_first = flags.is_day_first.or(day_first);

    // Databases, and programs that put commas between cells, write decimal points. A comma in such
    // a file may belong to one column of formatted money, so it decides nothing for other cells.
    // But `5 €`, `5 EUR` or `27.12.2026` may come from a German spreadsheet, even with commas.
    let has_points = reader.is_export() || reader.has_commas() || flags.has_escapes == Some(true);
    let is_unclear = match comma {
        Some(has_comma) => has_comma && has_points,
        None => !has_points || is_localized,
    };
    if let Some((line, column, cell)) = commas.both.filter(|_| is_unclear) {
        let flaw = Flaw::at(line, format!("{cell} is not {}", numbers::UNCLEAR));
        return Err(reader.in_its_words(flaw.in_column(column)));
    }

    if reader.is_export() {
        style.accepted.push(Doubt::Rounding);
    }
    if reader.is_csv() && flags.is_for_spreadsheets.is_none() {
        if reader.is_export() && shape.has_byte_order_mark && marked_rows == rows_with_text {
            style.is_for_spreadsheets = Some(true);
        } else if 2 * marked_rows > rows_with_text {
            return Err(Flaw::new(
                "most texts begin with ', as in an export for spreadsheets; --spreadsheet removes \
                 it, and --spreadsheet=false keeps it",
            ));
        }
    }
    Ok(style)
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
