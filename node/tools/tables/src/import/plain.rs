//! Amounts, days, times of day and UUIDs, as export, databases and spreadsheets spell them.

use balsa_engine::inspect::typed_keys::{uuid_bytes, uuid_text};
use balsa_protojson::{Plain, plain_decimal};
use prost_reflect::MessageDescriptor;

use super::spelling::{self, is_not};
use super::{Flaw, Style, fields, jsonl, numbers, times};
use crate::{Column, Row, Type, cell};

/// Encodes a message from its text, or from protobuf's JSON.
pub(super) fn message(
    of: &MessageDescriptor,
    plain: Plain,
    cell: &str,
    style: &Style,
) -> Result<Vec<u8>, Flaw> {
    let mut bytes = Vec::new();
    if cell.trim_start().starts_with('{') {
        return fields::json(of, cell, &mut bytes).map(|()| bytes);
    }
    let cell = jsonl::text(cell.trim())?;
    let text = match plain {
        Plain::Decimal => decimal(&cell, style)?,
        Plain::Money => {
            let (amount, currency) = split_currency(&cell);
            with_currency(amount, currency.ok_or_else(|| is_not(&cell, plain.expected()))?, style)?
        }
        Plain::Date => date(&cell, style)?,
        Plain::TimeOfDay => time_of_day(&cell)?,
    };
    plain.read(&text).ok_or_else(|| is_not(&cell, plain.expected()))
}

/// Encodes an amount with the cell of its currency.
pub(super) fn money(
    of: &MessageDescriptor,
    amount: &str,
    currency: Option<&str>,
    style: &Style,
) -> Result<Vec<u8>, Flaw> {
    match (own_currency(amount), currency) {
        (Some(own), Some(other)) if !other.is_empty() && own != other => {
            Err(is_not(amount, format_args!("in {}", spelling::shown(other))))
        }
        (Some(_), _) => message(of, Plain::Money, amount, style),
        (None, Some(currency)) => {
            Plain::read_money(&decimal(amount, style)?, &cell::text(currency))
                .ok_or_else(|| is_not(amount, Plain::Money.expected()))
        }
        (None, None) if amount.contains(char::is_alphabetic) => Err(is_not(
            amount,
            "an amount with a code of three capitals, such as 12.50 EUR; write any other currency \
             in the column that ends in _currency",
        )),
        (None, None) => Err(Flaw::new(format!(
            "{} has no currency; fill the column that ends in _currency, or write it like 12.50 \
             EUR. The type for an amount alone is Decimal",
            spelling::shown(amount)
        ))),
    }
}

/// The currency that the cell of an amount has in itself.
pub(super) fn own_currency(amount: &str) -> Option<String> {
    if !amount.trim_start().starts_with('{') {
        return split_currency(amount.trim()).1.map(Into::into);
    }
    let json: serde_json::Value = serde_json::from_str(amount).unwrap_or_default();
    let code = json.get("currency_code").or(json.get("currencyCode"));
    Some(code.and_then(|it| it.as_str()).unwrap_or_default().into())
}

fn with_currency(amount: &str, currency: &str, style: &Style) -> Result<String, Flaw> {
    Ok(format!("{} {}", decimal(amount, style)?, cell::text(currency)))
}

/// Of the signs, only that of the euro stands for one currency.
fn split_currency(cell: &str) -> (&str, Option<&str>) {
    match split_code(cell) {
        Some((amount, code)) => (amount.trim(), Some(code)),
        None => (cell, cell.contains('€').then_some("EUR")),
    }
}

/// The amount and the code of `12.50 EUR`, `12.50EUR` or `EUR 12.50`.
fn split_code(cell: &str) -> Option<(&str, &str)> {
    let is_code = |text: &str| text.len() == 3 && text.bytes().all(|it| it.is_ascii_uppercase());
    let is_edge = |it: char| it.is_whitespace() || it.is_ascii_digit();
    let last = cell.split_at_checked(cell.len().saturating_sub(3));
    let last = last.filter(|(amount, code)| is_code(code) && amount.ends_with(is_edge));
    let first = cell.split_at_checked(3).map(|(code, amount)| (amount, code));
    last.or(first.filter(|(amount, code)| is_code(code) && amount.starts_with(is_edge)))
}

/// Whether the text of an amount has a code such as `EUR`.
pub(super) fn has_code(cell: &str) -> bool {
    split_code(cell.trim()).is_some()
}

/// With all its decimals. PostgreSQL's type `money` prints `-$1,234.50`.
fn decimal(cell: &str, style: &Style) -> Result<String, Flaw> {
    let wrong = || is_not(cell, Plain::Decimal.expected());
    let text = numbers::with_point(cell, style)?;
    let plain = plain_decimal(&text).ok_or_else(wrong)?;
    if text.split_once(['e', 'E']).is_some_and(|(_, exponent)| !exponent.starts_with('-')) {
        return Err(is_not(cell, "exact: a spreadsheet may have rounded it; write all its digits"));
    }
    Ok(plain.into_owned())
}

fn date(cell: &str, style: &Style) -> Result<String, Flaw> {
    let date = times::only_day(cell, style)?;
    let date = date.and_then(|it| Plain::Date.respell(&it));
    date.ok_or_else(|| is_not(cell, Plain::Date.expected()))
}

fn time_of_day(cell: &str) -> Result<String, Flaw> {
    let respell = |text: &str| Plain::TimeOfDay.respell(text);
    let time = respell(cell.trim()).or_else(|| respell(&times::only_clock(cell.trim())?));
    time.ok_or_else(|| is_not(cell, Plain::TimeOfDay.expected()))
}

/// In any case, also without hyphens or as bytes.
pub(super) fn uuid(cell: &str) -> Result<[u8; 16], Flaw> {
    let text = cell.trim();
    let bare = || cell::bytes(text).or_else(|| cell::bytes(&format!("\\x{text}")))?.try_into().ok();
    let id = uuid_bytes(text).or_else(bare);
    id.ok_or_else(|| is_not(cell, "a UUID such as 0192f0c1-7a8b-7cde-af00-112233445566"))
}

/// As export spells a part of a key that is stored as text.
pub(super) fn in_key(kind: Type, cell: &str, style: &Style) -> Result<String, Flaw> {
    match kind {
        Type::Uuid => uuid(cell).map(uuid_text),
        Type::Date => date(cell, style),
        Type::TimeOfDay => time_of_day(cell),
        _ => Ok(cell::text(cell).into_owned()),
    }
}

/// What a cell of one of these types means. `2.5` and `2.50` mean the same.
#[derive(Debug, Clone)]
pub(crate) struct Meaning {
    value: String,
    /// `None` stands for any.
    currency: Option<String>,
}

impl Meaning {
    /// `None` for a column of another type.
    pub(crate) fn of(column: &Column, cell: &str, style: &Style) -> Option<Result<Self, Flaw>> {
        let value = match (&column.plain, column.kind) {
            (Some((Plain::Money, _)), _) if own_currency(cell).is_none() => {
                jsonl::text(cell).and_then(|cell| decimal(&cell, style))
            }
            (Some((plain, of)), _) => message(of, *plain, cell, style)
                .and_then(|it| plain.write(&it).ok_or_else(|| is_not(cell, plain.expected()))),
            (None, Type::Uuid | Type::Date | Type::TimeOfDay) => in_key(column.kind, cell, style),
            (None, _) => return None,
        };
        Some(value.map(|text| {
            let (value, currency) =
                text.split_once(' ').map_or((&*text, None), |(a, b)| (a, Some(b)));
            let value = match value.contains('.') {
                true => value.trim_end_matches('0').trim_end_matches('.'),
                false => value,
            };
            Self { value: value.into(), currency: currency.map(Into::into) }
        }))
    }

    /// Whether the row has it in this column, which is at the position `at`.
    pub(crate) fn is_in(&self, row: &Row, at: usize, column: &Column) -> bool {
        let found = row.get(at).and_then(|cell| Self::of(column, cell, &Style::default())?.ok());
        let Some(Self { value, currency }) = found else { return false };
        let currency = currency.as_deref().or(row.get(at + 1));
        value == self.value && self.currency.as_deref().is_none_or(|it| Some(it) == currency)
    }
}
