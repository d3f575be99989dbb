//! Cells with two readings. Each is an error that names the flags which choose a reading.

use balsa_protojson::{Plain, is_currency};
use prost_reflect::{EnumDescriptor, Kind};

use super::cells::Cells;
use super::nested::{self, Expected};
use super::reader::Reader;
use super::spelling::{self, is_not, shown};
use super::style::ZERO_DATE;
use super::survey::Fit;
use super::{Doubt, Flaw, Style, csv, numbers, plain, rounding};
use crate::{Column, Source, Table, Type};

/// What MySQL, pandas and spreadsheets write for no value.
const NULLS: [&str; 8] = ["\\N", "NULL", "nan", "NaN", "<NA>", "NaT", "#N/A", "#NV"];
const TRIM_REMEDY: &str = "pass --trim to drop spaces around cells, or --trim=false to keep them";
/// Bytes take twice their room in a cell, and NUL three times.
const CELL_BYTES_MAX: usize = 4 * balsa_protocol::limits::STORED_VALUE_BYTES_MAX;

/// Looks at the cells of one file.
pub(super) struct Doubts<'a> {
    table: &'a Table,
    style: &'a Style,
    columns: Vec<Seen>,
}

#[derive(Default)]
struct Seen {
    /// Texts like `12.0`, as pandas writes integers if one is missing.
    floats: Pattern,
    /// Texts after a space, which may belong to the delimiter.
    padded: Pattern,
    currency_sign: Option<char>,
}

/// A spelling that is only doubtful if all texts of a column have it.
#[derive(Default)]
struct Pattern {
    /// With its line.
    first: Option<(u64, String)>,
    is_broken: bool,
}

impl Pattern {
    fn add(&mut self, fits: bool, line: u64, cell: &str) {
        self.is_broken |= !fits;
        if !self.is_broken {
            self.first.get_or_insert_with(|| (line, shown(cell)));
        }
    }

    fn example(self) -> Option<(u64, String)> {
        self.first.filter(|_| !self.is_broken)
    }
}

impl<'a> Doubts<'a> {
    pub(super) fn new(table: &'a Table, style: &'a Style) -> Self {
        Self { table, style, columns: table.columns.iter().map(|_| Seen::default()).collect() }
    }

    /// Looks at a row before it is encoded, which could round its numbers or take much memory.
    pub(super) fn check_values(&self, cells: &Cells, from: &Reader<'_>) -> Result<(), Flaw> {
        for (at, column) in self.table.columns.iter().enumerate() {
            let Some(cell) = cells.get(at).filter(|_| column.source != Source::Info) else {
                continue;
            };
            let is_exact = matches!(column.kind, Type::Integer { .. } | Type::Text | Type::Time);
            if is_exact && column.plain.is_none() && cell.len() <= CELL_BYTES_MAX {
                continue;
            }
            // An export has a number only for a value without a name.
            if column.kind == Type::Enum && from.is_export() && !is_named_number(column, cell) {
                continue;
            }
            of_value(self.table, column, cell, self.style)
                .map_err(|flaw| flaw.in_column(&column.name))?;
        }
        Ok(())
    }

    /// Looks at a row that can be encoded, for what its writer may have meant.
    pub(super) fn check_meanings(
        &mut self,
        line: u64,
        cells: &Cells,
        from: &Reader<'_>,
    ) -> Result<(), Flaw> {
        for (at, (column, seen)) in self.table.columns.iter().zip(&mut self.columns).enumerate() {
            let Some(cell) = cells.get(at).filter(|_| column.source != Source::Info) else {
                continue;
            };
            if matches!(column.kind, Type::Integer { .. }) && numbers::is_digits(cell) {
                continue;
            }

            let is_quoted = cells.is_quoted(at);
            let may_be_float = column.kind == Type::Text && !seen.floats.is_broken;
            if may_be_float && !cell.is_empty() && (is_quoted || !is_like_null(cell)) {
                let whole = cell.strip_suffix(".0").filter(|_| !is_quoted);
                seen.floats.add(whole.is_some_and(|it| it.parse::<i64>().is_ok()), line, cell);
            }
            if matches!(column.kind, Type::Text | Type::Bytes) && doubts_spaces(self.style, from) {
                seen.padded.add(!is_quoted && cell.starts_with(' '), line, cell);
            }

            if !from.is_export() {
                of_code(column, cell, self.style).map_err(|flaw| flaw.in_column(&column.name))?;
            }
            of_text(column, cell, is_quoted, self.style, from)
                .and_then(|()| of_currency(self.table, at, cells, self.style))
                .and_then(|()| seen.check_number(column, cell, self.style, from))
                .map_err(|flaw| flaw.in_column(&column.name))?;
        }
        Ok(())
    }

    /// Adds the flag that would read a cell which cannot be encoded.
    pub(super) fn explained(&self, flaw: Flaw, cells: &Cells, from: &Reader<'_>) -> Flaw {
        let at = self.table.columns.iter().position(|it| Some(&it.name) == flaw.column.as_ref());
        let remedy = match at.and_then(|at| cells.get(at)).unwrap_or_default() {
            "\\N" => "if it stands for no value, pass --escapes".into(),
            cell if is_like_null(cell) => {
                format!("if it stands for no value, pass --null {}", shown(cell))
            }
            cell if from.may_have_escapes() && csv::may_have_escape(cell) => {
                csv::ESCAPES_REMEDY.into()
            }
            _ => return flaw,
        };
        flaw.with_remedy(&remedy)
    }

    /// About columns whose texts all have one doubtful spelling.
    pub(super) fn into_flaws(self) -> impl Iterator<Item = Flaw> {
        self.table.columns.iter().zip(self.columns).filter_map(|(column, seen)| {
            if let Some((line, cell)) = seen.padded.example() {
                let why = format!("{cell} and all other texts here begin with a space");
                return Some(Flaw::at(line, why).with_remedy(TRIM_REMEDY).in_column(&column.name));
            }
            let (line, cell) = seen.floats.example()?;
            let reading = format_args!("{cell} would be text, with its .0");
            let flaw = self.style.confirm(Doubt::NumbersAsText, reading).err()?;
            Some(flaw.in_line(line).in_column(&column.name))
        })
    }
}

impl Seen {
    fn check_number(
        &mut self,
        column: &Column,
        cell: &str,
        style: &Style,
        from: &Reader<'_>,
    ) -> Result<(), Flaw> {
        if !numbers::is_number(column) {
            return Ok(());
        }
        // In JSON and in an export, `1.234` is never 1234.
        let has_points = !from.is_csv() || from.is_export();
        if has_points
            && style.has_decimal_comma == Some(true)
            && cell.contains('.')
            && numbers::fit_of_comma(cell) == Some(Fit::Both)
        {
            return Err(is_not(cell, "a number such as 1234,5"));
        }

        let Some(sign) = numbers::currency_sign(cell).filter(|_| !is_money(column)) else {
            return Ok(());
        };
        match *self.currency_sign.get_or_insert(sign) {
            first if first == sign => Ok(()),
            first => style.confirm(
                Doubt::Currencies,
                format_args!(
                    "{} would lose its sign, as would the amounts in {first}",
                    shown(cell)
                ),
            ),
        }
    }
}

/// Fails if the type of its column would change a cell.
pub(super) fn of_value(
    table: &Table,
    column: &Column,
    cell: &str,
    style: &Style,
) -> Result<(), Flaw> {
    let field = if let Source::Field(field) = &column.source { Some(field) } else { None };
    let is_object = cell.trim_start().starts_with('{');
    let is_json = if column.plain.is_some() { is_object } else { column.kind == Type::Json };
    if cell.len() > CELL_BYTES_MAX && (!is_json || column.plain.is_some()) {
        return Err(spelling::too_large());
    }

    let whole =
        || table.message.clone().map_or(Expected::Free, |it| Expected::of(Kind::Message(it)));
    let expected = || field.map_or_else(whole, Expected::in_field);
    if is_json && is_object && field.is_some_and(|field| field.is_list()) {
        let expected = expected();
        spelling::array(cell)?.iter().try_for_each(|element| match &expected {
            Expected::Of(Kind::Message(_)) | Expected::Free => {
                nested::check(element, &expected, style)
            }
            _ => of_scalar(&expected, element, style),
        })
    } else if is_json {
        nested::check(cell, &expected(), style)
    } else if matches!(column.kind, Type::Float | Type::Double | Type::Enum) {
        of_scalar(&expected(), cell, style)
    } else {
        Ok(())
    }
}

fn of_scalar(expected: &Expected, cell: &str, style: &Style) -> Result<(), Flaw> {
    let number = || numbers::with_point(cell, style);
    match expected {
        Expected::Of(Kind::Float) => rounding::check::<f32>(&number()?, style),
        Expected::Of(Kind::Double) => rounding::check::<f64>(&number()?, style),
        Expected::Of(Kind::Enum(of)) if style.has_enum_labels.is_none() => {
            of_enum(of, cell).map_or(Ok(()), Err)
        }
        _ => Ok(()),
    }
}

fn of_enum(of: &EnumDescriptor, cell: &str) -> Option<Flaw> {
    let number = spelling::digits(cell).parse().ok()?;
    let label = spelling::labelled(of, number).next().filter(|value| value.number() != number)?;
    let read =
        of.get_value(number).map_or("without a name".into(), |value| value.name().to_owned());
    Some(Flaw::new(format!(
        "{} may be the value number {number}, {read}, or mean {}; write the name, or import with \
         --enum-labels, or for numbers with --enum-labels=false",
        shown(cell),
        label.name()
    )))
}

/// Whether the cell is the number of an enum's value that has a name.
fn is_named_number(column: &Column, cell: &str) -> bool {
    let Source::Field(field) = &column.source else { return false };
    cell.parse().ok().and_then(|number| field.kind().as_enum()?.get_value(number)).is_some()
}

/// A currency in a column of its own that may be mistyped, or may scale its amount like `kEUR`.
pub(super) fn of_code(column: &Column, cell: &str, style: &Style) -> Result<(), Flaw> {
    if column.source != Source::Currency || cell.is_empty() || is_currency(cell) {
        return Ok(());
    }
    let reading =
        format_args!("{} is no plain code such as EUR, and would be the currency", shown(cell));
    style.confirm(Doubt::Currencies, reading)
}

/// A sign that may not be that of the amount's currency, or a currency that no amount keeps.
pub(super) fn of_currency(
    table: &Table,
    at: usize,
    cells: &Cells,
    style: &Style,
) -> Result<(), Flaw> {
    let column = &table.columns[at];
    if column.source != Source::Currency && !is_money(column) {
        return Ok(());
    }

    let filled = |at: usize| cells.get(at).filter(|cell| !cell.trim().is_empty());
    let Some(cell) = filled(at) else { return Ok(()) };
    if column.source == Source::Currency {
        let mut amounts = (0..table.columns.len()).filter(|amount| table.has_currency(*amount));
        if amounts.any(|amount| filled(amount).is_some() && filled(amount + 1) == Some(cell)) {
            return Ok(());
        }
        let reading = format_args!("{} would be lost, since it has no amount", shown(cell));
        return style.confirm(Doubt::Currencies, reading);
    }

    let Some(sign) = numbers::currency_sign(cell) else { return Ok(()) };
    let beside = || filled(at + 1).filter(|_| table.has_currency(at)).map(String::from);
    let Some(code) = plain::own_currency(cell).or_else(beside) else { return Ok(()) };
    if numbers::is_sign_of(sign, &code) {
        return Ok(());
    }
    let reading = format_args!("{} would be an amount in {}", shown(cell), shown(&code));
    style.confirm(Doubt::Currencies, reading)
}

/// What the program that has written the file may have meant.
fn of_text(
    column: &Column,
    cell: &str,
    is_quoted: bool,
    style: &Style,
    from: &Reader<'_>,
) -> Result<(), Flaw> {
    let is_text = column.kind == Type::Text;
    let unclear = |why, remedy| Err(Flaw::new(format!("{} {why}; {remedy}", shown(cell))));
    if is_quoted {
        let needs_quotes = || cell.is_empty() || cell.contains(['\t', '\n', '\r', '"', ',', ';']);
        if is_text && from.may_have_quotes_as_text() && !needs_quotes() {
            return unclear("has quotes that may be text", csv::QUOTES_REMEDY);
        }
        return Ok(());
    }

    // No export has such a text. Another program has saved the file since.
    if is_text && is_shortened(cell) {
        let reading = format_args!("{} would be text, and may be a rounded number", shown(cell));
        return style.confirm(Doubt::NumbersAsText, reading);
    }
    if from.is_export() {
        return Ok(());
    }

    let is_own = cell == "NaN" && matches!(column.kind, Type::Float | Type::Double);
    if !style.names_null() && is_like_null(cell) && !is_own {
        let remedy = match cell {
            "\\N" => "if MySQL or COPY has written it, pass --escapes, or else --null ''",
            _ if style.has_escapes == Some(true) => {
                "name it with --null, or else pass --null '\\N'"
            }
            _ => "name it with --null, or else pass --null ''",
        };
        return unclear("may stand for no value", remedy);
    }
    if cell.starts_with(" \"") && doubts_spaces(style, from) && style.has_quotes != Some(false) {
        return unclear("has a space before its quote", TRIM_REMEDY);
    }
    if from.may_have_escapes() && csv::may_have_escape(cell) {
        return unclear("may have escapes", csv::ESCAPES_REMEDY);
    }
    Ok(())
}

/// Exports and databases put no spaces after their delimiters.
fn doubts_spaces(style: &Style, from: &Reader<'_>) -> bool {
    style.is_padded.is_none() && style.has_escapes != Some(true) && !from.is_export()
}

fn is_like_null(cell: &str) -> bool {
    NULLS.contains(&cell) || cell.starts_with(ZERO_DATE)
}

/// As spreadsheets and pandas write a long number: `1.23457E+17`.
fn is_shortened(cell: &str) -> bool {
    matches!(cell.as_bytes(), [b'1'..=b'9', b'.' | b',', .., b'E' | b'e', b'+', _, _])
        && cell.replace(',', ".").parse::<f64>().is_ok()
}

fn is_money(column: &Column) -> bool {
    matches!(column.plain, Some((Plain::Money, _)))
}
