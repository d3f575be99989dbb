//! Amounts, days and times of day as text: `0.99`, `12.50 EUR`, `2026-12-27`, `08:30:00.5`.
//!
//! Protobuf's JSON has objects for these types of `google.type`. Databases and people do not.

use std::borrow::Cow;

use prost::Message;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use crate::currency::is_currency;

/// Of PostgreSQL's `numeric`, before and after the point.
const WHOLE_DIGITS_MAX: usize = 131_072;
const FRACTION_DIGITS_MAX: usize = 16_383;
const NANOS_DIGITS: usize = 9;
const NANOS_END: i32 = 1_000_000_000;

/// A message that has a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Plain {
    Decimal,
    /// The amount, a space, and the currency.
    Money,
    Date,
    TimeOfDay,
}

#[derive(Message)]
struct Decimal {
    #[prost(string, tag = "1")]
    value: String,
}

#[derive(Message)]
struct Money {
    #[prost(string, tag = "1")]
    currency_code: String,
    #[prost(int64, tag = "2")]
    units: i64,
    #[prost(int32, tag = "3")]
    nanos: i32,
}

#[derive(Message)]
struct Date {
    #[prost(int32, tag = "1")]
    year: i32,
    #[prost(int32, tag = "2")]
    month: i32,
    #[prost(int32, tag = "3")]
    day: i32,
}

#[derive(Message)]
struct TimeOfDay {
    #[prost(int32, tag = "1")]
    hours: i32,
    #[prost(int32, tag = "2")]
    minutes: i32,
    #[prost(int32, tag = "3")]
    seconds: i32,
    #[prost(int32, tag = "4")]
    nanos: i32,
}

impl Plain {
    /// A module's copy of such a type counts only if it has Google's fields.
    pub fn of(message: &MessageDescriptor) -> Option<Self> {
        use Kind::{Int32, Int64};
        let (plain, kinds): (_, &[Kind]) = match message.full_name().strip_prefix("google.type.")? {
            "Decimal" => (Self::Decimal, &[Kind::String]),
            "Money" => (Self::Money, &[Kind::String, Int64, Int32]),
            "Date" => (Self::Date, &[Int32, Int32, Int32]),
            "TimeOfDay" => (Self::TimeOfDay, &[Int32, Int32, Int32, Int32]),
            _ => return None,
        };
        let fields = message.fields().map(|it| (it.number(), it.kind(), it.is_list()));
        fields.eq((1..).zip(kinds).map(|(at, kind)| (at, kind.clone(), false))).then_some(plain)
    }

    /// What its text must be, for an error.
    pub fn expected(self) -> &'static str {
        match self {
            Self::Decimal => "a decimal number such as 1234.50",
            Self::Money => "an amount with its currency such as 12.50 EUR, with up to 9 decimals",
            Self::Date => "a date such as 2026-12-27, in the years 1 to 9999",
            Self::TimeOfDay => "a time of day such as 08:30:00, without a zone",
        }
    }

    /// Encodes the message. It never rounds.
    pub fn read(self, text: &str) -> Option<Vec<u8>> {
        Some(match self {
            Self::Decimal => {
                Digits::of(text)?;
                Decimal { value: text.into() }.encode_to_vec()
            }
            Self::Money => Money::read(text)?.encode_to_vec(),
            Self::Date => Date::read(text).filter(Date::is_valid)?.encode_to_vec(),
            Self::TimeOfDay => TimeOfDay::read(text).filter(TimeOfDay::is_valid)?.encode_to_vec(),
        })
    }

    /// Encodes money whose currency is given apart from the amount, and so can be any text.
    pub fn read_money(amount: &str, currency: &str) -> Option<Vec<u8>> {
        Some(Money::of(amount, currency)?.encode_to_vec())
    }

    /// The one text for what this one means.
    pub fn respell(self, text: &str) -> Option<String> {
        self.write(&self.read(text)?)
    }

    /// The text of an encoded message. `None` if it has none, such as a date without a year.
    pub fn write(self, bytes: &[u8]) -> Option<String> {
        match self {
            Self::Decimal => match &*Decimal::decode(bytes).ok()?.value {
                "" => Some("0".into()),
                value => plain_decimal(value).map(Cow::into_owned),
            },
            Self::Money => Money::decode(bytes).ok()?.text(),
            Self::Date => {
                let Date { year, month, day } = Date::decode(bytes).ok().filter(Date::is_valid)?;
                Some(format!("{year:04}-{month:02}-{day:02}"))
            }
            Self::TimeOfDay => {
                let time = TimeOfDay::decode(bytes).ok().filter(TimeOfDay::is_valid)?;
                let TimeOfDay { hours, minutes, seconds, nanos } = time;
                Some(format!("{hours:02}:{minutes:02}:{seconds:02}{}", fraction(nanos, 1)))
            }
        }
    }
}

/// Whether it has `(balsa_v1.field).uuid = true`.
pub fn has_uuid_option(field: &FieldDescriptor) -> bool {
    field.options().extensions().any(|(option, value)| {
        let uuid = || value.as_message()?.get_field_by_name("uuid")?.as_bool();
        option.full_name() == "balsa_v1.field" && uuid() == Some(true)
    })
}

/// A decimal number as PostgreSQL prints it: without `+`, an exponent or leading zeros, and with all
/// its decimals.
pub fn plain_decimal(text: &str) -> Option<Cow<'_, str>> {
    let Digits { is_negative, whole, fraction, exponent } = Digits::of(text)?;
    let digits = format!("{whole}{fraction}");
    let point = whole.len().cast_signed() + exponent;
    let before = "0".repeat(point.min(0).unsigned_abs());
    let after = "0".repeat(point.max(0).unsigned_abs().saturating_sub(digits.len()));
    let padded = [before, digits, after].concat();

    let (whole, fraction) = padded.split_at(point.max(0).unsigned_abs());
    let whole = Some(whole.trim_start_matches('0')).filter(|it| !it.is_empty()).unwrap_or("0");
    let sign = if is_negative && padded.bytes().any(|it| it != b'0') { "-" } else { "" };
    let plain = [sign, whole, if fraction.is_empty() { "" } else { "." }, fraction].concat();
    Some(if plain == text { text.into() } else { plain.into() })
}

/// The parts of `-12.50e3`.
struct Digits<'a> {
    is_negative: bool,
    whole: &'a str,
    fraction: &'a str,
    exponent: isize,
}

impl<'a> Digits<'a> {
    fn of(text: &'a str) -> Option<Self> {
        let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
        let (digits, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
        let exponent = isize::try_from(exponent.parse::<i32>().ok()?).ok()?;
        let is_valid = are_digits(whole)
            && are_digits(fraction)
            && whole.len() + fraction.len() > 0
            && whole.len().saturating_add_signed(exponent) <= WHOLE_DIGITS_MAX
            && fraction.len().saturating_add_signed(-exponent) <= FRACTION_DIGITS_MAX;
        is_valid.then_some(Self { is_negative: text.starts_with('-'), whole, fraction, exponent })
    }
}

impl Money {
    fn read(text: &str) -> Option<Self> {
        let (amount, currency) = text.split_once(' ')?;
        Self::of(amount, currency).filter(|_| currency.is_empty() || is_currency(currency))
    }

    fn of(amount: &str, currency: &str) -> Option<Self> {
        let Digits { is_negative, whole, fraction, exponent: 0 } = Digits::of(amount)? else {
            return None;
        };
        let sign = if is_negative { "-" } else { "" };
        let units = format!("{sign}0{whole}").parse().ok()?;
        let nanos = nanos(fraction).map(|it| if is_negative { -it } else { it })?;
        Some(Self { currency_code: currency.into(), units, nanos })
    }

    fn text(&self) -> Option<String> {
        let Self { currency_code, units, nanos } = self;
        if !(1 - NANOS_END..NANOS_END).contains(nanos) || units.signum() * i64::from(*nanos) < 0 {
            return None;
        }
        let sign = if *units < 0 || *nanos < 0 { "-" } else { "" };
        Some(format!("{sign}{}{} {currency_code}", units.unsigned_abs(), fraction(nanos.abs(), 2)))
    }
}

impl Date {
    fn read(text: &str) -> Option<Self> {
        let mut parts = text.split('-');
        let mut next = |length| number(parts.next()?, length);
        let date = Self { year: next(4)?, month: next(2)?, day: next(2)? };
        parts.next().is_none().then_some(date)
    }

    fn is_valid(&self) -> bool {
        let is_leap = self.year % 4 == 0 && (self.year % 100 != 0 || self.year % 400 == 0);
        let days = match self.month {
            2 => 28 + i32::from(is_leap),
            4 | 6 | 9 | 11 => 30,
            1..=12 => 31,
            _ => 0,
        };
        (1..=9999).contains(&self.year) && (1..=days).contains(&self.day)
    }
}

impl TimeOfDay {
    fn read(text: &str) -> Option<Self> {
        let (hours, rest) = text.split_once(':')?;
        let (minutes, rest) = rest.split_once(':').unwrap_or((rest, "00"));
        let (seconds, fraction) = rest.split_once('.').unwrap_or((rest, ""));
        Some(Self {
            hours: number(hours, 2).or_else(|| number(hours, 1))?,
            minutes: number(minutes, 2)?,
            seconds: number(seconds, 2)?,
            nanos: nanos(fraction)?,
        })
    }

    /// Databases have the end of a day, but no leap second.
    fn is_valid(&self) -> bool {
        let Self { hours, minutes, seconds, nanos } = *self;
        matches!(
            (hours, minutes, seconds, nanos),
            (0..24, 0..60, 0..60, 0..NANOS_END) | (24, 0, 0, 0)
        )
    }
}

fn are_digits(text: &str) -> bool {
    text.bytes().all(|it| it.is_ascii_digit())
}

fn number(text: &str, length: usize) -> Option<i32> {
    text.parse().ok().filter(|_| text.len() == length && are_digits(text))
}

/// Of the digits after a point.
fn nanos(fraction: &str) -> Option<i32> {
    number(&format!("{:0<NANOS_DIGITS$}", fraction.trim_end_matches('0')), NANOS_DIGITS)
}

/// The point and at least so many digits, or nothing for 0.
fn fraction(nanos: i32, digits_min: usize) -> String {
    match format!("{nanos:09}").trim_end_matches('0') {
        "" => String::new(),
        digits => format!(".{digits:0<digits_min$}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_comes_back_as_postgresql_prints_it() {
        for (plain, cases) in [
            (
                Plain::Decimal,
                "0.99|2.50|-7|+1>1|.5>0.5|5.>5|007>7|-0.00>0.00|2.5e3>2500|25E-4>0.0025",
            ),
            (Plain::Decimal, "123456789012345678901234567890.123456789012345678901234567890"),
            (
                Plain::Money,
                "12.50 EUR|12.5 EUR>12.50 EUR|500 JPY|-0.000000001 USD|1.0000000000 XXX>1 XXX",
            ),
            (Plain::Money, "-9223372036854775808.999999999 EUR|9223372036854775807 EUR|0 "),
            (Plain::Date, "0001-01-01|2024-02-29|2000-02-29|9999-12-31"),
            (Plain::TimeOfDay, "00:00:00|24:00:00|8:30>08:30:00|23:59:59.999999999|08:30:00.5"),
        ] {
            for case in cases.split('|') {
                let (text, back) = case.split_once('>').unwrap_or((case, case));
                let bytes = plain.read(text).unwrap_or_else(|| panic!("{text}"));
                assert_eq!(plain.write(&bytes).as_deref(), Some(back));
            }
        }
    }

    #[test]
    fn nothing_is_rounded_or_guessed() {
        for (plain, texts) in [
            (
                Plain::Decimal,
                "|.|-|NaN|Infinity|1,5|1.2.3|1e|--1|1e999999|1e-99999|1e-2147483648|٣",
            ),
            (Plain::Money, "12.50|0.0000000001 EUR|9223372036854775808 EUR|1e3 EUR|EUR 1"),
            (
                Plain::Date,
                "1900-02-29|2026-04-31|0000-01-01|2026-00-10|26-01-01|2026-01-01-01|infinity",
            ),
            (Plain::TimeOfDay, "24:00:01|23:59:60|08:30:00+01|08:30:00.1234567891|8|-1:00|08:30.5"),
        ] {
            for text in texts.split('|') {
                assert_eq!(plain.read(text), None, "{text}");
            }
        }
    }

    #[test]
    fn an_invalid_message_has_no_text() {
        let money = |units, nanos| Money { units, nanos, ..Money::default() }.encode_to_vec();
        for bytes in [money(1, -1), money(-1, 1), money(0, NANOS_END), money(0, i32::MIN)] {
            assert_eq!(Plain::Money.write(&bytes), None);
        }
        assert_eq!(Plain::Date.write(&Date { year: 0, month: 2, day: 14 }.encode_to_vec()), None);
        assert_eq!(Plain::Decimal.write(&Decimal { value: "a".into() }.encode_to_vec()), None);
    }
}
