//! Cells with two readings. The import goes on with one, and warns once for each column.

use balsa_protojson::Plain;
use prost_reflect::{EnumDescriptor, Kind};

use super::cells::Cells;
use super::nested::{self, Expected};
use super::reader::Reader;
use super::spelling::{self, is_not, shown};
use super::style::ZERO_DATE;
use super::{Flaw, Style, escapes, jsonl, numbers, plain, rounding, times};
use crate::{Column, Source, Table, Type};

/// What MySQL, pandas and spreadsheets write for no value.
const NULLS: [&str; 8] = ["\\N", "NULL", "nan", "NaN", "<NA>", "NaT", "#N/A", "#NV"];
/// Bytes take twice their room in a cell, and NUL three times.
const CELL_BYTES_MAX: usize = 4 * balsa_protocol::limits::STORED_VALUE_BYTES_MAX;

const IN_QUOTES: &str = "convert the column to text before the file is written; if the text is \
                         right, put it in quotes";
const FROM_FLOATS: &str = "pandas writes integers so if one is missing: use astype('Int64'); if \
                           the text is right, put it in quotes";

pub(super) struct Doubt {
    /// What becomes of the cell.
    pub(super) reading: String,
    /// It also tells the kinds of doubts apart.
    pub(super) remedy: &'static str,
}

impl Doubt {
    fn new(cell: &str, reading: impl std::fmt::Display, remedy: &'static str) -> Self {
        Self { reading: format!("{} {reading}", shown(cell)), remedy }
    }
}

impl std::fmt::Display for Doubt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}; {}", self.reading, self.remedy)
    }
}

/// The doubts about the cells of one file.
pub(super) struct Doubts<'a> {
    table: &'a Table,
    style: &'a Style,
    columns: Vec<Seen>,
}

#[derive(Default)]
struct Seen {
    /// The first of each kind, with its line, and the number of such cells.
    doubts: Vec<(Doubt, u64, u64)>,
    /// Whether a text is not like `12.0`.
    has_other_text: bool,
    currency_sign: Option<char>,
}

impl<'a> Doubts<'a> {
    pub(super) fn new(table: &'a Table, style: &'a Style) -> Self {
        Self { table, style, columns: table.columns.iter().map(|_| Seen::default()).collect() }
    }

    /// Looks at a row before it is encoded.
    pub(super) fn add(&mut self, line: u64, cells: &Cells, from: &Reader<'_>) -> Result<(), Flaw> {
        let mut found = Vec::new();
        for (at, (column, seen)) in self.table.columns.iter().zip(&mut self.columns).enumerate() {
            let Some(cell) = cells.get(at) else { continue };
            let checked = of_value(self.table, column, cell, self.style, &mut found)
                .and_then(|()| of_point(column, cell, self.style, from));
            found.extend(checked.map_err(|flaw| flaw.in_column(&column.name))?);
            if column.source == Source::Info {
                found.clear();
                continue;
            }
            // Of an export, only what it never has counts: another program has saved it since.
            if from.is_export() && !is_named_number(column, cell) {
                found.clear();
            }
            if !from.is_export() || is_shortened(cell) {
                found.extend(of_text(column, cell, cells.is_quoted(at), self.style, from));
            }
            found.extend(of_currency(self.table, at, cells));
            found.extend(seen.of_column(column, cell, cells.is_quoted(at)));
            for doubt in found.drain(..) {
                match seen.doubts.iter_mut().find(|(it, ..)| it.remedy == doubt.remedy) {
                    Some((.., count)) => *count += 1,
                    None => seen.doubts.push((doubt, line, 1)),
                }
            }
        }
        Ok(())
    }

    /// Adds the flag that would read the cell of a flaw.
    pub(super) fn explained(&self, flaw: Flaw, cells: &Cells, from: &Reader<'_>) -> Flaw {
        let at = self.table.columns.iter().position(|it| Some(&it.name) == flaw.column.as_ref());
        let remedy = match at.and_then(|at| cells.get(at)).unwrap_or_default() {
            "\\N" => "if it stands for no value, pass --escapes".into(),
            cell if is_like_null(cell) => {
                format!("if it stands for no value, pass --null {}", shown(cell))
            }
            cell if from.may_have_escapes() && escapes::may_have_one(cell) => {
                escapes::REMEDY.into()
            }
            _ => return flaw,
        };
        flaw.with_remedy(&remedy)
    }

    /// One for each column.
    pub(super) fn into_flaws(self) -> impl Iterator<Item = Flaw> {
        self.table.columns.iter().zip(self.columns).filter_map(|(column, mut seen)| {
            seen.doubts.retain(|(it, ..)| it.remedy != FROM_FLOATS || !seen.has_other_text);
            let first = seen.doubts.first()?.1;
            let texts = seen.doubts.iter().enumerate().map(|(at, (doubt, line, count))| {
                let place = if at == 0 { String::new() } else { format!("In line {line}, ") };
                let more =
                    if *count > 1 { format!(" ({count} such cells)") } else { String::new() };
                format!("{place}{}{more}; {}", doubt.reading, doubt.remedy)
            });
            Some(Flaw::at(first, texts.collect::<Vec<_>>().join(". ")).in_column(&column.name))
        })
    }
}

impl Seen {
    /// What depends on the other cells of the column.
    fn of_column(&mut self, column: &Column, cell: &str, is_quoted: bool) -> Option<Doubt> {
        if is_number(column) {
            let sign = numbers::currency_sign(cell).filter(|_| !is_money(column))?;
            let first = *self.currency_sign.get_or_insert(sign);
            let remedy = "give the currency a column of its own";
            return (sign != first).then(|| {
                Doubt::new(
                    cell,
                    format_args!("loses its sign, as do the amounts in {first}"),
                    remedy,
                )
            });
        }
        if column.kind != Type::Text || self.has_other_text || cell.is_empty() {
            return None;
        }
        let is_float = cell.strip_suffix(".0").is_some_and(|it| it.parse::<i64>().is_ok());
        self.has_other_text = is_quoted || !(is_float || is_like_null(cell));
        is_float.then(|| Doubt::new(cell, "is read as text, with its .0", FROM_FLOATS))
    }
}

/// What the type of its column does to a cell. Fails if that is surely wrong.
pub(super) fn of_value(
    table: &Table,
    column: &Column,
    cell: &str,
    style: &Style,
    found: &mut Vec<Doubt>,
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
    if is_json && is_object && field.is_some_and(|it| it.is_list()) {
        let expected = expected();
        for element in spelling::array(cell)? {
            match &expected {
                Expected::Of(Kind::Message(_)) | Expected::Free => {
                    nested::check(&element, &expected, found)?;
                }
                _ if found.is_empty() => found.extend(of_scalar(&expected, &element, style)?),
                _ => drop(of_scalar(&expected, &element, style)?),
            }
        }
    } else if is_json {
        nested::check(cell, &expected(), found)?;
    } else if matches!(column.kind, Type::Float | Type::Double | Type::Enum) {
        found.extend(of_scalar(&expected(), cell, style)?);
    } else if style.is_day_first.is_some() && is_dated(column) {
        let remedy = "write the years with four digits";
        let year = times::guessed_year(&jsonl::text(cell.trim())?);
        found.extend(year.map(|it| Doubt::new(cell, format_args!("is read as in {it}"), remedy)));
    }
    Ok(())
}

fn of_scalar(expected: &Expected, cell: &str, style: &Style) -> Result<Option<Doubt>, Flaw> {
    match expected {
        Expected::Of(Kind::Float) => rounding::check::<f32>(&numbers::with_point(cell, style)?),
        Expected::Of(Kind::Double) => rounding::check::<f64>(&numbers::with_point(cell, style)?),
        Expected::Of(Kind::Enum(of)) if style.has_enum_labels.is_none() => Ok(of_enum(of, cell)),
        _ => Ok(None),
    }
}

fn of_enum(of: &EnumDescriptor, cell: &str) -> Option<Doubt> {
    let number = spelling::digits(cell).parse().ok()?;
    let label = spelling::labelled(of, number).next().filter(|it| it.number() != number)?;
    let read = of.get_value(number).map_or("without a name".into(), |it| it.name().to_owned());
    Some(Doubt::new(
        cell,
        format_args!("is read as the value number {number}, {read}, and may mean {}", label.name()),
        "write the name, or import with --enum-labels, or for numbers with --enum-labels=false",
    ))
}

/// Whether the cell is the number of an enum's value that has a name.
fn is_named_number(column: &Column, cell: &str) -> bool {
    let Source::Field(field) = &column.source else { return false };
    let number = cell.parse().ok().filter(|_| column.kind == Type::Enum);
    number.and_then(|number| field.kind().as_enum()?.get_value(number)).is_some()
}

/// A sign that may not be that of the amount's currency, or a currency that no amount keeps.
pub(super) fn of_currency(table: &Table, at: usize, cells: &Cells) -> Option<Doubt> {
    let filled = |at: usize| cells.get(at).filter(|it| !it.trim().is_empty());
    let cell = filled(at)?;
    if table.columns[at].source == Source::Currency {
        let mut amounts = (0..table.columns.len()).filter(|it| table.has_currency(*it));
        let is_kept = amounts.any(|it| filled(it).is_some() && filled(it + 1) == Some(cell));
        let remedy = "leave it out, or hold the amount as a Decimal and the currency as a string";
        return (!is_kept).then(|| Doubt::new(cell, "is lost, since it has no amount", remedy));
    }
    let sign = numbers::currency_sign(cell).filter(|_| is_money(&table.columns[at]))?;
    let beside = || filled(at + 1).filter(|_| table.has_currency(at)).map(String::from);
    let code = plain::own_currency(cell).or_else(beside)?;
    let fits = matches!((sign, &*code), ('€', "EUR") | ('£', "GBP") | ('¥', "JPY" | "CNY"))
        || (sign == '$' && code.ends_with('D'));
    let reading = format!("is read as an amount in {}", shown(&code));
    (!fits).then(|| Doubt::new(cell, reading, "if that is right, remove the sign"))
}

/// `1.234` may be 1234 in the files of spreadsheets that have no commas between their cells, but
/// never in JSON or in an export.
fn of_point(
    column: &Column,
    cell: &str,
    style: &Style,
    from: &Reader<'_>,
) -> Result<Option<Doubt>, Flaw> {
    let may_be_wrong = match style.has_decimal_comma {
        true => !from.is_csv() || from.is_export(),
        false if style.has_decimal_point => false,
        false if from.separator() == Some(b'\t') => style.has_escapes.is_none(),
        false => from.separator() == Some(b';'),
    };
    if !(may_be_wrong && is_number(column) && numbers::has_two_readings(cell, '.')) {
        return Ok(None);
    }
    if style.has_decimal_comma {
        return Err(is_not(cell, "a number such as 1234,5"));
    }
    let remedy = "if the point separates thousands, pass --decimal-comma, or else \
                  --decimal-comma=false";
    Ok(Some(Doubt::new(cell, "is read with three decimals", remedy)))
}

/// What the program that has written the file may have meant.
fn of_text(
    column: &Column,
    cell: &str,
    is_quoted: bool,
    style: &Style,
    from: &Reader<'_>,
) -> Option<Doubt> {
    let is_text = column.kind == Type::Text;
    if is_quoted {
        let needs_quotes = || cell.is_empty() || cell.contains(['\t', '\n', '\r', '"', ',', ';']);
        return (is_text && from.may_have_quotes_as_text() && !needs_quotes())
            .then(|| Doubt::new(cell, "is read without its quotes", escapes::REMEDY));
    }
    let is_own = cell == "NaN" && matches!(column.kind, Type::Float | Type::Double);
    if !style.names_null() && is_like_null(cell) && !is_own {
        let remedy = match cell {
            "\\N" => "if MySQL has written it for NULL, pass --escapes, or else --null ''",
            _ if style.has_escapes == Some(true) => {
                "if it stands for no value, name it with --null, or else pass --null '\\N'"
            }
            _ => "if it stands for no value, name it with --null, or else pass --null ''",
        };
        return Some(Doubt::new(cell, "is read as a value", remedy));
    }
    if from.may_have_escapes() && escapes::may_have_one(cell) {
        return Some(Doubt::new(cell, "is read with its backslashes", escapes::REMEDY));
    }
    (is_text && is_shortened(cell))
        .then(|| Doubt::new(cell, "is read as text, and may be a rounded number", IN_QUOTES))
}

fn is_like_null(cell: &str) -> bool {
    NULLS.contains(&cell) || cell.starts_with(ZERO_DATE)
}

/// As spreadsheets and pandas write a long number: `1.23457E+17`.
fn is_shortened(cell: &str) -> bool {
    matches!(cell.as_bytes(), [b'1'..=b'9', b'.' | b',', .., b'E' | b'e', b'+', _, _])
        && cell.replace(',', ".").parse::<f64>().is_ok()
}

fn is_number(column: &Column) -> bool {
    matches!(column.kind, Type::Integer { .. } | Type::Float | Type::Double)
        || matches!(column.plain, Some((Plain::Decimal | Plain::Money, _)))
}

fn is_money(column: &Column) -> bool {
    matches!(column.plain, Some((Plain::Money, _)))
}

fn is_dated(column: &Column) -> bool {
    matches!(column.kind, Type::Time | Type::Date) || matches!(column.plain, Some((Plain::Date, _)))
}
