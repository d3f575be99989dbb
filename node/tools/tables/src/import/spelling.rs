//! Values as export, PostgreSQL and spreadsheets spell them. What is ambiguous is refused.

use std::any::type_name;
use std::borrow::Cow;
use std::str::FromStr;

use balsa_protocol::limits::STORED_VALUE_BYTES_MAX;
use prost_reflect::{EnumDescriptor, EnumValueDescriptor};

use super::survey::Fit;
use super::{Flaw, Style, numbers};
use crate::cell;

/// A double holds each number with so many digits.
const EXACT_DIGITS: usize = 15;
/// Of an array's text. It leaves room for long names of enums.
const ARRAY_BYTES_MAX: usize = 24 * STORED_VALUE_BYTES_MAX;

/// The start of a cell, for a message.
pub(super) fn shown(cell: &str) -> String {
    let more = if cell.chars().nth(60).is_some() { "..." } else { "" };
    format!("'{cell:.60}{more}'")
}

pub(super) fn is_not(cell: &str, what: impl std::fmt::Display) -> Flaw {
    Flaw::new(format!("{} is not {what}", shown(cell)))
}

pub(super) fn too_large() -> Flaw {
    Flaw::new(format!("it is too large; the limit of a value is {STORED_VALUE_BYTES_MAX} bytes"))
}

/// A name without case, and without what separates its words.
pub(super) fn squashed(name: &str) -> String {
    name.to_lowercase().replace(|it: char| it.is_whitespace() || it == '_' || it == '-', "")
}

/// A whole number without `.0` or `.00`. Three zeros may mean thousands, and a long number with
/// them may have been rounded.
pub(super) fn digits(cell: &str) -> &str {
    let cell = cell.trim();
    match cell.split_once(['.', ',']) {
        Some((whole, "0" | "00")) if whole.len() <= EXACT_DIGITS => whole,
        _ => cell,
    }
}

/// Also without separators of thousands. A currency's sign stays, since the column may count cents.
pub(super) fn plain_digits<'a>(cell: &'a str, style: &Style) -> Result<Cow<'a, str>, Flaw> {
    if numbers::is_digits(cell) {
        return Ok(cell.into());
    }
    let plain = digits(cell);
    if plain.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-') || cell.contains(['e', 'E'])
    {
        return Ok(plain.into());
    }
    if numbers::currency_sign(cell).is_some() {
        return Err(is_not(cell, "a whole number; the type for an amount is Decimal"));
    }
    let may_be_thousands = cell.contains('.') && numbers::fit_of_comma(cell) == Some(Fit::Both);
    if may_be_thousands && style.has_decimal_comma != Some(true) {
        return Err(is_not(cell, "a whole number; if that is thousands, pass --decimal-comma"));
    }
    Ok(digits(&numbers::with_point(cell, style)?).to_owned().into())
}

pub(super) fn integer<T: FromStr>(cell: &str, style: &Style) -> Result<T, Flaw> {
    cell.parse().or_else(|_| {
        plain_digits(cell, style)?.parse().map_err(|_| no_integer(cell, type_name::<T>()))
    })
}

pub(super) fn no_integer(cell: &str, of_type: &str) -> Flaw {
    if cell.contains(['e', 'E']) && cell.trim().replace(',', ".").parse::<f64>().is_ok() {
        return is_not(cell, "exact: a spreadsheet may have rounded it; write all its digits");
    }
    is_not(cell, format_args!("a whole number of the type {of_type}, in plain digits"))
}

pub(super) fn float<T>(cell: &str, style: &Style) -> Result<T, Flaw>
where
    T: FromStr + Into<f64> + Copy,
{
    let text = numbers::with_point(cell, style)?;
    let number: T = text.parse().map_err(|_| is_not(cell, "a number"))?;
    if Into::<f64>::into(number).is_infinite() && cell.bytes().any(|it| it.is_ascii_digit()) {
        return Err(is_not(cell, format_args!("in the range of {}", type_name::<T>())));
    }
    Ok(number)
}

pub(super) fn flag(cell: &str) -> Result<bool, Flaw> {
    let word = digits(cell);
    let is_among = |words: [&str; 7]| words.iter().any(|it| it.eq_ignore_ascii_case(word));
    if is_among(["false", "f", "0", "no", "n", "falsch", "nein"]) {
        return Ok(false);
    }
    is_among(["true", "t", "1", "yes", "y", "wahr", "ja"])
        .then_some(true)
        .ok_or_else(|| is_not(cell, "true or false"))
}

/// In an enum `Status`, `paid` also stands for `PAID` or `STATUS_PAID`.
pub(crate) fn variant(cell: &str, of: &EnumDescriptor) -> Result<i32, Flaw> {
    let exact = of.get_value_by_name(cell).map(|it| it.number());
    if let Some(number) = exact.or_else(|| digits(cell).parse().ok()) {
        return Ok(number);
    }
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|it| !b" _-".contains(it)).map(|it| it.to_ascii_lowercase())
    }
    let mut like = of.values().filter(|it| {
        letters(it.name()).eq(letters(cell))
            || letters(it.name()).eq(letters(of.name()).chain(letters(cell)))
    });
    like.next().filter(|_| like.next().is_none()).map(|it| it.number()).ok_or_else(|| {
        let names: Vec<_> = of.values().map(|it| it.name().to_owned()).collect();
        is_not(cell, format_args!("one of {}", names.join(", ")))
    })
}

/// As [`variant`], but a number may be a label: `3` for `MONTHS_3`.
pub(super) fn variant_in(cell: &str, of: &EnumDescriptor, style: &Style) -> Result<i32, Flaw> {
    let has_labels =
        || style.has_enum_labels == Some(true) && of.values().any(|it| label(&it).is_some());
    let Some(number) = digits(cell).parse().ok().filter(|_| has_labels()) else {
        return variant(cell, of);
    };
    let mut like = labelled(of, number);
    let only = like.next().filter(|_| like.next().is_none()).map(|it| it.number());
    only.ok_or_else(|| is_not(cell, format_args!("the end of exactly one name in {}", of.name())))
}

pub(super) fn labelled(
    of: &EnumDescriptor,
    number: i32,
) -> impl Iterator<Item = EnumValueDescriptor> {
    of.values().filter(move |it| label(it) == Some(number))
}

/// The number at the end of its name.
fn label(value: &EnumValueDescriptor) -> Option<i32> {
    let name = value.name();
    name[name.trim_end_matches(|it: char| it.is_ascii_digit()).len()..].parse().ok()
}

/// `\x00ff`, or a UUID.
pub(super) fn bytes(cell: &str) -> Result<Vec<u8>, Flaw> {
    let text = cell.trim();
    let bytes = cell::bytes(text).or_else(|| {
        let is_bare = text.is_empty() || text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
        cell::bytes(&format!("\\x{}", text.replace('-', ""))).filter(|_| is_bare)
    });
    bytes.ok_or_else(|| is_not(cell, "bytes such as \\x00ff"))
}

/// The elements of an array of PostgreSQL, such as `{a,"b c"}`.
pub(super) fn array(cell: &str) -> Result<Vec<String>, Flaw> {
    let wrong = || is_not(cell, "a list in JSON, or an array of one dimension without NULL");
    let inner = cell.trim().strip_prefix('{').and_then(|it| it.strip_suffix('}'));
    let mut rest = inner.ok_or_else(wrong)?.trim_ascii();
    let mut elements = Vec::new();
    while !rest.is_empty() {
        if !elements.is_empty() {
            rest = rest.strip_prefix(',').ok_or_else(wrong)?.trim_ascii_start();
        }
        elements.push(element(&mut rest).ok_or_else(wrong)?);
        if elements.len() > STORED_VALUE_BYTES_MAX || cell.len() > ARRAY_BYTES_MAX {
            return Err(too_large());
        }
    }
    Ok(elements)
}

fn element(rest: &mut &str) -> Option<String> {
    let Some(quoted) = rest.strip_prefix('"') else {
        let (text, after) =
            rest.split_at(rest.find([',', '{', '}', '"', '\\']).unwrap_or(rest.len()));
        *rest = after;
        let text = text.trim_ascii();
        return (!text.is_empty() && !text.eq_ignore_ascii_case("null")).then(|| text.into());
    };
    let mut text = String::new();
    let mut characters = quoted.chars();
    loop {
        match characters.next()? {
            '"' => break,
            '\\' => text.push(characters.next()?),
            other => text.push(other),
        }
    }
    *rest = characters.as_str().trim_ascii_start();
    Some(text)
}
