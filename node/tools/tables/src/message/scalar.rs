//! Numbers, text, bytes and enums, as a cell or inside JSON.

use std::fmt;

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::Kind;

use super::Written;
use super::wire::Payload;
use crate::{Problem, cell};

/// Where a value is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Cell,
    Json,
}

impl Place {
    /// Appends what is a string in JSON, and needs no escapes.
    pub(super) fn push_word(self, out: &mut String, word: impl fmt::Display) {
        match self {
            Self::Cell => cell::push(out, word),
            Self::Json => cell::push(out, format_args!("\"{word}\"")),
        }
    }

    fn push_text(self, out: &mut String, text: &str) {
        match self {
            Self::Cell => cell::push_text(out, text),
            Self::Json => cell::push_json_text(out, text),
        }
    }

    fn push_float(self, out: &mut String, number: impl Into<f64> + fmt::Debug + Copy) {
        match number.into() {
            f64::INFINITY => self.push_word(out, "Infinity"),
            f64::NEG_INFINITY => self.push_word(out, "-Infinity"),
            wide if wide.is_nan() => self.push_word(out, "NaN"),
            _ => cell::push(out, format_args!("{number:?}")),
        }
    }
}

pub(super) fn push(out: &mut String, kind: &Kind, payload: Payload<'_>, place: Place) -> Written {
    let Payload { bits, bytes } = payload;
    let low = bits as u32;
    let zigzag = |bits: u64| (bits >> 1).cast_signed() ^ -(bits & 1).cast_signed();
    match kind {
        Kind::Bool => cell::push(out, bits != 0),
        Kind::Uint32 | Kind::Fixed32 => cell::push(out, low),
        Kind::Int32 | Kind::Sfixed32 => cell::push(out, low.cast_signed()),
        Kind::Sint32 => cell::push(out, zigzag(low.into())),
        Kind::Uint64 | Kind::Fixed64 => place.push_word(out, bits),
        Kind::Int64 | Kind::Sfixed64 => place.push_word(out, bits.cast_signed()),
        Kind::Sint64 => place.push_word(out, zigzag(bits)),
        Kind::Float => place.push_float(out, f32::from_bits(low)),
        Kind::Double => place.push_float(out, f64::from_bits(bits)),
        Kind::String => {
            place.push_text(out, str::from_utf8(bytes).map_err(|_| Problem::Malformed)?);
        }
        Kind::Bytes if place == Place::Cell => cell::push_bytes(out, bytes),
        Kind::Bytes => place.push_word(out, Base64Display::new(bytes, &STANDARD)),
        Kind::Enum(values) => match values.get_value(low.cast_signed()) {
            Some(value) => place.push_text(out, value.name()),
            None => cell::push(out, low.cast_signed()),
        },
        Kind::Message(_) => unreachable!("a message has a shape"),
    }
    Ok(())
}
