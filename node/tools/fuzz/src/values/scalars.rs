//! New numbers and texts: mostly a few small ones, so that calls meet, and sometimes extremes.

use bytes::Bytes;
use prost_types::field_descriptor_proto::Type as Wire;

use super::Draw;
use super::schema::Field;
use super::topics::Class;
use super::tree::Value;

pub(crate) const NAMES: [&str; 6] = ["ann", "bob", "cy", "dee", "eve", "flo"];
pub(crate) const DURATIONS_MS: [u64; 8] = [1, 10, 100, 1000, 1000, 5000, 60_000, 3_600_000];
/// Prefixes, separators, characters of several bytes, and common formats.
const ODD_TEXTS: [&str; 16] = [
    "",
    " ",
    "a",
    "Ann",
    "ann/bob",
    "ann\0",
    "..",
    "0",
    "1",
    "-1",
    "é€🌲é€",
    "EUR",
    "ann@example.com",
    "https://example.com/",
    "2026-01-31",
    "00000000-0000-4000-8000-000000000001",
];

impl Draw<'_> {
    pub(super) fn new_scalar(&mut self, field: &Field) -> Value {
        if let Some(range) = field.range() {
            return Value::Number(self.integer(range, field.topics.class));
        }
        match field.wire {
            Wire::Bool => Value::Number(self.dice.among([0, 1, 1])),
            Wire::Float => Value::Number((self.float() as f32).to_bits().into()),
            Wire::Double => Value::Number(self.float().to_bits().into()),
            // A newer client knows more variants.
            Wire::Enum if field.variants.len() > 1 && self.is_odd() => Value::Number(99),
            Wire::Enum => Value::Number(self.dice.pick(&field.variants).map_or(0, |it| *it).into()),
            Wire::Bytes if self.is_odd() => {
                let odd: [&[u8]; 4] = [b"\0", b"\xff", b"ann\xff\xff", &[0x80; 16]];
                Value::Text(Bytes::from_static(self.dice.among(odd)))
            }
            _ => Value::Text(self.text()),
        }
    }

    pub(super) fn integer(&mut self, (least, most): (i128, i128), class: Class) -> i128 {
        let size = if self.is_odd() {
            let power = 1 << self.dice.below(64);
            self.dice.among([0, most, most, most - 1, most / 2 + 1, least, power, power - 1])
        } else if class == Class::Time {
            let since = self.dice.among([self.now_ms, self.now_ms, self.now_ms / 1000]);
            let since = if self.dice.percent(15) { since } else { 0 };
            i128::from(since) + i128::from(self.dice.among(DURATIONS_MS))
        } else if self.dice.percent(self.taste.round) {
            self.dice.among([0, 5, 10, 50, 100, 1000, 10_000, 1_000_000])
        } else {
            1 + self.dice.below(self.taste.variety) as i128
        };
        let is_negative = least < 0 && self.dice.percent(self.taste.negative);
        (if is_negative { -size } else { size }).clamp(least, most)
    }

    fn float(&mut self) -> f64 {
        match self.is_odd() {
            true => self.dice.among([f64::NAN, f64::INFINITY, f64::MIN, f64::MAX, 1e-30, 1e30]),
            false => self.dice.among([0.0, 0.1, 0.5, 1.0, 2.0, 100.0, -1.0]),
        }
    }

    pub(super) fn text(&mut self) -> Bytes {
        if self.is_odd() {
            if self.dice.percent(85) {
                return self.dice.among(ODD_TEXTS).into();
            }
            let length = self.dice.among([32, 64, 128, 256, 1024, 4096]) + self.dice.below(2);
            return vec![b'x'; length].into();
        }
        if self.dice.percent(self.taste.missing)
            && let Some(name) = self.dice.pick(&self.memory.missing)
        {
            return name.clone();
        }
        NAMES[self.dice.below(self.taste.variety.min(NAMES.len()))].into()
    }
}
