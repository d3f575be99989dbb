//! Numbers as spreadsheets show them: `1.234,50 €`, `$1,234.50`, `(5.00)`.

use std::borrow::Cow;

use balsa_protojson::Plain;

use super::spelling::is_not;
use super::survey::Fit;
use super::{Flaw, Style};
use crate::cell::has_byte;
use crate::{Column, Type};

/// Each sign, and the codes of the currencies that are written with it.
const CURRENCIES: [(char, &str); 5] = [
    ('$', "USD AUD CAD HKD NZD SGD TWD ARS CLP COP MXN"),
    ('€', "EUR"),
    ('£', "GBP"),
    ('¥', "JPY CNY"),
    ('₹', "INR"),
];
/// Separators of thousands that are a decimal mark nowhere.
const GROUP_MARKS: [char; 5] = [' ', '\u{a0}', '\u{202f}', '\'', '’'];

pub(super) const UNCLEAR: &str = "clear: pass --decimal-comma if a comma begins the decimals, or \
                                  --decimal-comma=false if a point does";

pub(super) fn is_number(column: &Column) -> bool {
    matches!(column.kind, Type::Integer { .. } | Type::Float | Type::Double)
        || matches!(column.plain, Some((Plain::Decimal | Plain::Money, _)))
}

/// Whether the cell has only digits. That has one reading, so most cells need no further look.
pub(super) fn is_digits(cell: &str) -> bool {
    cell.bytes().all(|byte| byte.is_ascii_digit())
}

/// Protobuf's JSON has none: it names the currency in a field.
pub(super) fn currency_sign(cell: &str) -> Option<char> {
    let may_have_one =
        has_byte(cell, |byte| matches!(byte, b'$' | 0x80..)) && !cell.starts_with('{');
    may_have_one.then(|| cell.chars().find(|character| is_sign(*character)))?
}

fn is_sign(character: char) -> bool {
    CURRENCIES.iter().any(|(sign, _)| *sign == character)
}

pub(super) fn is_sign_of(sign: char, code: &str) -> bool {
    CURRENCIES.iter().any(|(own, codes)| *own == sign && codes.split(' ').any(|own| own == code))
}

/// Whether a comma begins the decimals of a number.
pub(super) fn fit_of_comma(cell: &str) -> Option<Fit> {
    let mark = cell.bytes().rev().find(|byte| matches!(byte, b'.' | b','))?;
    let is_comma = mark == b',';
    let digits = cell.trim_matches(|it: char| !(it.is_ascii_digit() || it == '.' || it == ','));
    match digits.bytes().filter(|byte| *byte == mark).count() {
        _ if cell.starts_with('{') => None,
        1 if is_grouped(digits, mark.into()) => Some(Fit::Both),
        1 => Some(Fit::Only(is_comma)),
        _ => is_grouped(digits, mark.into()).then_some(Fit::Only(!is_comma)),
    }
}

/// With a point before its decimals, and without separators of thousands or a currency's sign.
pub(super) fn with_point<'a>(cell: &'a str, style: &Style) -> Result<Cow<'a, str>, Flaw> {
    let text = cell.trim();
    let has_decimal_comma = style.has_decimal_comma == Some(true);
    if !has_decimal_comma
        && !has_byte(text, |it| matches!(it, b',' | b'$' | b'(' | b' ' | b'\'' | 0x80..))
    {
        return Ok(text.into());
    }
    let (minus, digits) = unframed(text).unwrap_or(("", text));
    // PostgreSQL's type `money` also prints this beside numbers of another kind.
    let has_cents = digits.rsplit_once('.').is_some_and(|(_, cents)| cents.len() == 2);
    let is_american = text.split_once('$').is_some_and(|(_, after)| after.contains(digits))
        && (has_cents || !has_decimal_comma);
    let has_comma = has_decimal_comma && !is_american;
    let (point, separator, expected) = match has_comma {
        true => (',', '.', "a number such as 1234,5 or 1.234,5"),
        false => ('.', ',', "a number such as 1234.5; for 1234,5 pass --decimal-comma"),
    };
    let (whole, fraction) = digits.split_at(digits.find(point).unwrap_or(digits.len()));
    let mark = GROUP_MARKS.into_iter().find(|mark| is_grouped(whole, *mark));
    let whole = &*mark.map_or_else(|| whole.into(), |mark| whole.replace(mark, ""));
    if fraction.contains(separator) || (whole.contains(separator) && !is_grouped(whole, separator))
    {
        return Err(is_not(cell, expected));
    }
    let is_open = style.has_decimal_comma.is_none() && !is_american;
    if is_open && digits.contains(',') && fit_of_comma(digits) == Some(Fit::Both) {
        return Err(is_not(cell, UNCLEAR));
    }
    Ok([minus, &whole.replace(separator, ""), &fraction.replace(point, ".")].concat().into())
}

/// The minus and the digits. Accountants put a negative number in brackets.
fn unframed(text: &str) -> Option<(&str, &str)> {
    let is_inside = |it: char| it.is_ascii_digit() || it == '.' || it == ',';
    let (start, end) = (text.find(is_inside)?, text.rfind(is_inside)? + 1);
    let frame = [&text[..start], "0", &text[end..]].concat();
    match &*frame.replace(char::is_whitespace, "").replacen(is_sign, "", 1) {
        "0" | "+0" => Some(("", &text[start..end])),
        "-0" | "−0" | "(0)" => Some(("-", &text[start..end])),
        _ => None,
    }
}

fn is_grouped(whole: &str, separator: char) -> bool {
    let mut groups = whole.split(separator);
    whole.chars().all(|it| it.is_ascii_digit() || it == separator)
        && groups.next().is_some_and(|it| (1..=3).contains(&it.len()) && !it.starts_with('0'))
        && groups.all(|it| it.len() == 3)
}
