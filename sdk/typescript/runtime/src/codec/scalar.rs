//! Converts single numbers, strings and bytes. Nothing is coerced, wrapped around or cut.

use super::fault::{Cause, Fault, Result};
use super::table::{Field, Kind, Label};
use super::wire::{self, Raw};
use crate::js::{Js, SAFE_MAX};

/// [`read`] for a varint, with the usual ones inlined.
#[inline(always)]
pub(super) fn number(field: &Field, bits: u64) -> Result<Js> {
    match field.kind {
        Kind::Int32 | Kind::Uint32 if bits < 1 << 31 && !field.is_digits => {
            Ok(Js::int(bits as i32))
        }
        _ => read(field, Raw { bits, bytes: &[] }),
    }
}

#[inline(never)]
pub(super) fn read(field: &Field, Raw { bits, bytes }: Raw<'_>) -> Result<Js> {
    let value = match field.kind {
        Kind::Double => Js::from(f64::from_bits(bits)),
        Kind::Float => Js::from(f64::from(f32::from_bits(bits as u32))),
        Kind::Int32 => Js::int(bits as i32),
        Kind::Uint32 => Js::from(f64::from(bits as u32)),
        Kind::Sint32 => Js::int(unzigzag((bits as u32).into()) as i32),
        Kind::Int64 => Js::signed_big(bits as i64)?,
        Kind::Uint64 => Js::big(bits)?,
        Kind::Sint64 => Js::signed_big(unzigzag(bits))?,
        Kind::Bool => Js::from(bits != 0),
        Kind::String => Js::utf8(bytes).ok_or_else(|| Fault::invalid("invalid UTF-8"))??,
        Kind::Bytes | Kind::Message => Js::bytes(bytes)?,
    };
    Ok(if field.is_digits { Js::text(&value.shown()?)? } else { value })
}

/// Writes a field with its key, if it is ASCII or a small natural number, as most are. Returns
/// false for any other value.
#[inline(always)]
pub(super) fn write_usual(field: &Field, value: &Js, out: &mut Vec<u8>) -> bool {
    let small = match field.kind {
        Kind::String => {
            let Some(text) = value.as_ascii() else { return false };
            if !text.is_empty() || field.label != Label::Plain {
                wire::put_pair(out, field.key, text.len() as u32);
                out.extend_from_slice(text);
            }
            return true;
        }
        Kind::Int32 | Kind::Uint32 => value.as_int(),
        Kind::Int64 | Kind::Uint64 => value.as_small(),
        _ => None,
    };
    let (Some(number @ 0..), wire::VARINT) = (small, field.wire) else { return false };
    if number as u64 != field.default_bits || field.label != Label::Plain {
        wire::put_pair(out, field.key, number as u32);
    }
    true
}

/// Writes a value without a key. Returns whether it is the default of a plain field.
pub(super) fn write(field: &Field, value: &Js, out: &mut Vec<u8>) -> Result<bool> {
    let expected = |what| Fault::expected(what, value);
    let bits = match field.kind {
        Kind::String => {
            if !value.is_text() {
                return Err(expected("a string"));
            }
            let text = value.wtf8()?;
            if str::from_utf8(&text).is_err() {
                let reason = "the string has half of a character (a lone surrogate), as when \
                              slice() cuts an emoji; cut [...text], or call toWellFormed()";
                return Err(Fault::new(Cause::Range, reason));
            }
            wire::put_bytes(out, &text);
            return Ok(text.is_empty());
        }
        Kind::Bytes | Kind::Message => {
            let bytes = value.as_bytes().ok_or_else(|| expected("a Uint8Array"))?;
            wire::put_bytes(out, &bytes);
            return Ok(bytes.is_empty());
        }
        Kind::Double | Kind::Float => {
            let number = value.as_number().ok_or_else(|| expected("a number"))?;
            let stored = if field.kind == Kind::Float { (number as f32).into() } else { number };
            if stored.is_infinite() && number.is_finite() {
                return Err(Fault::range(value, "does not fit a float"));
            }
            wire::put_number(out, field.wire, float_bits(field.kind, stored));
            return Ok(stored == 0.0);
        }
        Kind::Bool => value.as_bool().ok_or_else(|| expected("a boolean"))?.into(),
        kind => integer_bits(kind, integer(field, value)?)
            .map_err(|name| Fault::range(value, &format!("does not fit {name}")))?,
    };
    wire::put_number(out, field.wire, bits);
    Ok(bits == field.default_bits)
}

#[inline(always)]
fn integer(field: &Field, value: &Js) -> Result<i128> {
    if let Some(small) = value.as_int() {
        return Ok(small.into());
    }
    let is_long = field.kind.is_long();
    if is_long && let Some(big) = value.as_big()? {
        return Ok(big);
    }
    if field.is_digits && value.is_text() {
        return digits(&value.wtf8()?).ok_or_else(|| Fault::range(value, "is not an integer"));
    }
    match value.as_number() {
        None if field.is_digits => Err(Fault::expected("a string", value)),
        None => Err(Fault::expected(if is_long { "a bigint" } else { "a number" }, value)),
        Some(number) if number.fract() != 0.0 => Err(Fault::range(value, "is not an integer")),
        Some(number) if is_long && number.abs() > SAFE_MAX => {
            Err(Fault::range(value, "may have been rounded; use a bigint"))
        }
        Some(number) => Ok((number as i64).into()),
    }
}

/// Parses an integer as JavaScript prints it, so that no two keys of a map mean the same.
pub(super) fn digits(text: &[u8]) -> Option<i128> {
    let (sign, rest) = match text {
        b"0" => return Some(0),
        [b'-', b'1'..=b'9', ..] => (-1, &text[1..]),
        [b'1'..=b'9', ..] => (1, text),
        _ => return None,
    };
    // What is too large for any field stays too large.
    let add = |sum: i128, digit: &u8| {
        digit.is_ascii_digit().then(|| sum.min(1 << 64) * 10 + i128::from(digit - b'0'))
    };
    Some(sign * rest.iter().try_fold(0, add)?)
}

/// Returns an integer as it is written, or the name of the type that it does not fit.
#[inline(always)]
pub(super) fn integer_bits(kind: Kind, integer: i128) -> std::result::Result<u64, &'static str> {
    let (fits, name) = match kind {
        Kind::Int32 | Kind::Sint32 => (i32::try_from(integer).is_ok(), "an int32"),
        Kind::Uint32 => (u32::try_from(integer).is_ok(), "a uint32"),
        Kind::Uint64 => (u64::try_from(integer).is_ok(), "a uint64"),
        _ => (i64::try_from(integer).is_ok(), "an int64"),
    };
    let low = integer as i64;
    match kind {
        _ if !fits => Err(name),
        Kind::Sint32 | Kind::Sint64 => Ok(((low << 1) ^ (low >> 63)) as u64),
        _ => Ok(low as u64),
    }
}

pub(super) fn float_bits(kind: Kind, number: f64) -> u64 {
    if kind == Kind::Float { (number as f32).to_bits().into() } else { number.to_bits() }
}

fn unzigzag(bits: u64) -> i64 {
    (bits >> 1) as i64 ^ -((bits & 1) as i64)
}
