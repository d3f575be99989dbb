//! Numbers as spreadsheets show them: `1.234,50 €`, `$1,234.50`, `(5.00)`.

use std::borrow::Cow;

use super::spelling::is_not;
use super::{Flaw, Style};
use crate::cell::has_byte;

const CURRENCY_SIGNS: [char; 4] = ['$', '€', '£', '¥'];

pub(super) fn currency_sign(cell: &str) -> Option<char> {
    cell.chars().find(|it| CURRENCY_SIGNS.contains(it))
}

/// With a point before its decimals, and without separators of thousands or a currency's sign.
pub(super) fn with_point<'a>(cell: &'a str, style: &Style) -> Result<Cow<'a, str>, Flaw> {
    let text = cell.trim();
    if !style.has_decimal_comma && !has_byte(text, |it| matches!(it, b',' | b'$' | b'(' | 0x80..)) {
        return Ok(text.into());
    }
    let (minus, digits) = unframed(text).unwrap_or(("", text));
    // PostgreSQL's type `money` also prints this beside numbers of another kind.
    let has_cents = digits.rsplit_once('.').is_some_and(|(_, cents)| cents.len() == 2);
    let is_american = text.split_once('$').is_some_and(|(_, after)| after.contains(digits))
        && (has_cents || !style.has_decimal_comma);
    let has_comma = style.has_decimal_comma && !is_american;
    let (point, separator, expected) = match has_comma {
        true => (',', '.', "a number such as 1234,5 or 1.234,5"),
        false => ('.', ',', "a number such as 1234.5; for 1234,5 pass --decimal-comma"),
    };
    let (whole, fraction) = digits.split_at(digits.find(point).unwrap_or(digits.len()));
    if fraction.contains(separator) || (whole.contains(separator) && !is_grouped(whole, separator))
    {
        return Err(is_not(cell, expected));
    }
    if has_two_readings(digits, ',') && !(has_comma || is_american || style.has_decimal_point) {
        return Err(is_not(
            cell,
            "clear: pass --decimal-comma if its comma begins the decimals, or \
             --decimal-comma=false if it separates thousands",
        ));
    }
    Ok([minus, &whole.replace(separator, ""), &fraction.replace(point, ".")].concat().into())
}

/// Whether the only `mark` of a number may begin its decimals or separate its thousands.
pub(super) fn has_two_readings(cell: &str, mark: char) -> bool {
    cell.matches(mark).count() == 1 && unframed(cell).is_some_and(|(_, it)| is_grouped(it, mark))
}

/// The minus and the digits. Accountants put a negative number in brackets.
fn unframed(text: &str) -> Option<(&str, &str)> {
    let is_inside = |it: char| it.is_ascii_digit() || it == '.' || it == ',';
    let (start, end) = (text.find(is_inside)?, text.rfind(is_inside)? + 1);
    let frame = [&text[..start], "0", &text[end..]].concat();
    match &*frame.replace(char::is_whitespace, "").replacen(CURRENCY_SIGNS, "", 1) {
        "0" => Some(("", &text[start..end])),
        "-0" | "(0)" => Some(("-", &text[start..end])),
        _ => None,
    }
}

fn is_grouped(whole: &str, separator: char) -> bool {
    let mut groups = whole.split(separator);
    whole.chars().all(|it| it.is_ascii_digit() || it == separator)
        && groups.next().is_some_and(|it| (1..=3).contains(&it.len()) && !it.starts_with('0'))
        && groups.all(|it| it.len() == 3)
}
