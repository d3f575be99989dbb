//! From encoded protobuf to JSON. `None` declines the message.

use std::io::Write;
use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::{WireType, decode_varint};
use prost_reflect::Kind;
use prost_reflect::prost_types::{Duration, Timestamp};
use serde::Serialize;

use super::{DEPTH_MAX, Field, Form, Message, Plan, Plans, Room};
use crate::is_null_value;
use crate::read::Shape;
use crate::write::{NANOS_MAX, not_finite};

/// The years 1 to 9999, and 10 000 years.
const TIMESTAMP_SECONDS: Range<i64> = -62_135_596_800..253_402_300_800;
const DURATION_SECONDS_MAX: u64 = 315_576_000_000;

impl Plan {
    /// Appends the JSON of `message` to `out`. If it declines, a part of that can be left there.
    pub fn write(
        &self,
        message: &[u8],
        has_proto_names: bool,
        room: &mut Room,
        out: &mut Vec<u8>,
    ) -> Option<()> {
        let found = Vec::with_capacity(64.min(message.len()));
        let mut writer = Writer { plans: &self.plans, has_proto_names, room, out, found, depth: 0 };
        writer.message(self.position, message)?;
        writer.check_size()
    }
}

/// A value on the wire: a number, or bytes.
#[derive(Clone, Copy, Default)]
struct Raw<'a> {
    bits: u64,
    bytes: &'a [u8],
}

/// A value in a message.
#[derive(Clone, Copy)]
struct Found<'a> {
    /// The position of its field.
    field: usize,
    wire_type: WireType,
    raw: Raw<'a>,
}

struct Writer<'a> {
    plans: &'a Plans,
    has_proto_names: bool,
    room: &'a mut Room,
    out: &'a mut Vec<u8>,
    /// The values of the message that is being written, behind those of the messages around it.
    found: Vec<Found<'a>>,
    depth: u32,
}

impl<'a> Writer<'a> {
    fn message(&mut self, position: usize, bytes: &'a [u8]) -> Option<()> {
        let message = self.plans.message(position);
        let own = self.enter(message, bytes)?;
        match message.form {
            Form::Object => self.object(message, own.clone())?,
            Form::Bare if message.fields[0].is_list() => {
                self.several(&message.fields[0], own.clone())?;
            }
            Form::Bare => {
                let [value] = self.singles(message, own.clone())?;
                self.value(&message.fields[0], value)?;
            }
            Form::Choice => self.choice(message, own.clone())?,
            Form::Timestamp | Form::Duration => self.time(message, own.clone())?,
            Form::Declined => return None,
        }
        self.leave(own);
        Some(())
    }

    /// Finds the values of a message, and returns where they are, in the order of their fields.
    fn enter(&mut self, message: &Message, mut bytes: &'a [u8]) -> Option<Range<usize>> {
        self.depth += 1;
        if self.depth > DEPTH_MAX + 1 {
            return None;
        }
        let (start, mut last, mut is_sorted) = (self.found.len(), 0, true);
        while !bytes.is_empty() {
            self.room.take_value()?;
            let key = u32::try_from(varint(&mut bytes)?).ok().filter(|key| *key >= 8)?;
            let wire_type = WireType::try_from(u64::from(key & 7)).ok()?;
            let raw = Raw::take(wire_type, &mut bytes)?;
            if let Some(field) = message.numbered(key >> 3) {
                (is_sorted, last) = (is_sorted && last <= field, field);
                self.found.push(Found { field, wire_type, raw });
            }
        }
        if !is_sorted {
            self.found[start..].sort_by_key(|found| found.field);
        }
        Some(start..self.found.len())
    }

    fn leave(&mut self, own: Range<usize>) {
        self.found.truncate(own.start);
        self.depth -= 1;
    }

    fn check_size(&self) -> Option<()> {
        (self.out.len() <= self.room.bytes).then_some(())
    }

    /// Ends a list or an object, each of whose parts is followed by a comma.
    fn close(&mut self, bracket: u8) {
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
    }

    fn object(&mut self, message: &Message, mut own: Range<usize>) -> Option<()> {
        self.out.push(b'{');
        let mut oneofs = 0;
        while !own.is_empty() {
            let first = self.found[own.start];
            let field = &message.fields[first.field];
            let count = self.found[own.clone()].iter().take_while(|it| it.field == first.field);
            let values = own.start..own.start + count.count();
            own.start = values.end;
            field.choose(&mut oneofs)?;

            let before = self.out.len();
            self.out.extend_from_slice(&field.labels[usize::from(self.has_proto_names)]);
            let is_shown = if field.is_list() {
                self.several(field, values)?
            } else if values.len() > 1 || first.wire_type != field.wire_type {
                return None;
            } else {
                self.value(field, first.raw)?;
                field.shows(first.raw)?
            };
            if is_shown {
                self.out.push(b',')
            } else {
                self.out.truncate(before)
            }
            self.check_size()?;
        }
        self.close(b'}');
        Some(())
    }

    /// Writes a list or a map, and returns whether there is anything in it.
    fn several(&mut self, field: &Field, values: Range<usize>) -> Option<bool> {
        let before = self.out.len();
        if field.is_map {
            self.map(field, values)?
        } else {
            self.list(field, values)?
        }
        Some(self.out.len() > before + "[]".len())
    }

    fn list(&mut self, field: &Field, values: Range<usize>) -> Option<()> {
        self.out.push(b'[');
        for at in values {
            let Found { wire_type, mut raw, .. } = self.found[at];
            if wire_type == field.wire_type {
                self.element(field, raw)?;
                continue;
            }
            if wire_type != WireType::LengthDelimited || field.encoding.is_group {
                return None;
            }
            while !raw.bytes.is_empty() {
                self.room.take_value()?;
                self.element(field, Raw::take(field.wire_type, &mut raw.bytes)?)?;
            }
        }
        self.close(b']');
        Some(())
    }

    fn element(&mut self, field: &Field, raw: Raw<'a>) -> Option<()> {
        self.value(field, raw)?;
        self.out.push(b',');
        self.check_size()
    }

    fn map(&mut self, field: &Field, values: Range<usize>) -> Option<()> {
        let entry = self.plans.message(field.message);
        let [key, value] = &entry.fields[..] else { return None };
        if [key, value].map(|it| (it.encoding.number, it.is_list())) != [(1, false), (2, false)] {
            return None;
        }
        let mut entries = Vec::with_capacity(values.len());
        for at in values {
            let found = Some(self.found[at]).filter(|it| it.wire_type == field.wire_type)?;
            let own = self.enter(entry, found.raw.bytes)?;
            let [name, raw] = self.singles(entry, own.clone())?;
            self.leave(own);
            entries.push(((integer(&key.encoding.kind, name.bits), name.bytes), name, raw));
        }
        entries.sort_by_key(|(order, ..)| *order);
        if entries.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return None;
        }

        self.out.push(b'{');
        self.depth += 1;
        for ((number, _), name, raw) in entries {
            match key.encoding.kind {
                Kind::String => self.text(name.bytes)?,
                Kind::Bool => self.quoted(name.bits != 0)?,
                _ => self.quoted(number?)?,
            }
            self.out.push(b':');
            self.element(value, raw)?;
        }
        self.depth -= 1;
        self.close(b'}');
        Some(())
    }

    /// The value of each field of a message that has `N`, and no lists.
    fn singles<const N: usize>(&self, of: &Message, own: Range<usize>) -> Option<[Raw<'a>; N]> {
        let mut values = [None; N];
        for found in &self.found[own] {
            let is_first = values[found.field].replace(found.raw).is_none();
            if !is_first || found.wire_type != of.fields[found.field].wire_type {
                return None;
            }
        }
        let has_zeros = of.fields.iter().all(|field| field.is_zero_default);
        has_zeros.then(|| values.map(Option::unwrap_or_default))
    }

    fn choice(&mut self, message: &Message, own: Range<usize>) -> Option<()> {
        let [Found { field, wire_type, raw }] = self.found[own] else { return None };
        let field = &message.fields[field];
        let is_json = field.encoding.kind != Kind::Double || f64::from_bits(raw.bits).is_finite();
        if wire_type == field.wire_type && is_json { self.value(field, raw) } else { None }
    }

    fn time(&mut self, message: &Message, own: Range<usize>) -> Option<()> {
        let [seconds, nanos] = self.singles(message, own)?;
        let (seconds, nanos) = (seconds.bits as i64, nanos.bits as i32);
        if message.form == Form::Timestamp {
            let is_valid = TIMESTAMP_SECONDS.contains(&seconds) && (0..=NANOS_MAX).contains(&nanos);
            return write!(self.out, "\"{}\"", is_valid.then_some(Timestamp { seconds, nanos })?)
                .ok();
        }
        let is_valid = seconds.unsigned_abs() <= DURATION_SECONDS_MAX
            && (-NANOS_MAX..=NANOS_MAX).contains(&nanos)
            && seconds.signum() * i64::from(nanos) >= 0;
        write!(self.out, "\"{}\"", is_valid.then_some(Duration { seconds, nanos })?).ok()
    }

    fn value(&mut self, field: &Field, Raw { bits, bytes }: Raw<'a>) -> Option<()> {
        match &field.encoding.kind {
            Kind::Message(_) if field.encoding.is_group => None,
            Kind::Message(_) => self.message(field.message, bytes),
            Kind::String => self.text(bytes),
            Kind::Bytes => self.base64(bytes),
            Kind::Bool => self.put(bits != 0),
            Kind::Float => self.float(f32::from_bits(bits as u32)),
            Kind::Double => self.float(f64::from_bits(bits)),
            kind @ Kind::Enum(_) if is_null_value(kind) => self.put(()),
            Kind::Enum(values) => match values.get_value(bits as i32) {
                Some(value) => self.text(value.name().as_bytes()),
                None => self.put(bits as i32),
            },
            Kind::Uint64 | Kind::Fixed64 => self.quoted(bits),
            kind if is_long(kind) => self.quoted(integer(kind, bits)? as i64),
            kind => self.put(integer(kind, bits)? as i64),
        }
    }

    fn put(&mut self, value: impl Serialize) -> Option<()> {
        serde_json::to_writer(&mut *self.out, &value).ok()
    }

    fn quoted(&mut self, value: impl Serialize) -> Option<()> {
        self.out.push(b'"');
        self.put(value)?;
        self.out.push(b'"');
        Some(())
    }

    fn float(&mut self, number: impl Serialize + Into<f64> + Copy) -> Option<()> {
        match number.into() {
            wide if wide.is_finite() => self.put(number),
            wide => self.put(not_finite(wide)),
        }
    }

    fn text(&mut self, text: &[u8]) -> Option<()> {
        let is_plain = |byte: u8| (b' '..0x80).contains(&byte) & (byte != b'"') & (byte != b'\\');
        // Without an early exit, the compiler tests many bytes at once.
        if !text.iter().fold(true, |all, byte| all & is_plain(*byte)) {
            // An escape has up to six bytes.
            let fits = self.out.len() + 6 * text.len() <= self.room.bytes;
            return self.put(str::from_utf8(text).ok().filter(|_| fits)?);
        }
        self.out.push(b'"');
        self.out.extend_from_slice(text);
        self.out.push(b'"');
        Some(())
    }

    fn base64(&mut self, bytes: &[u8]) -> Option<()> {
        let start = self.out.len() + 1;
        self.out.resize(start + base64::encoded_len(bytes.len(), true)? + 1, b'"');
        STANDARD.encode_slice(bytes, &mut self.out[start..]).ok().map(drop)
    }
}

impl Field {
    fn is_list(&self) -> bool {
        matches!(self.encoding.shape, Shape::List | Shape::Packed)
    }

    /// Whether JSON has a single value: it leaves out a default, unless the field has presence.
    fn shows(&self, Raw { bits, bytes }: Raw<'_>) -> Option<bool> {
        if matches!(self.encoding.shape, Shape::Explicit) {
            return Some(true);
        }
        let kind = &self.encoding.kind;
        let is_wide = is_long(kind) || matches!(kind, Kind::Bool | Kind::Double);
        let is_zero = bytes.is_empty() && if is_wide { bits == 0 } else { bits as u32 == 0 };
        self.is_zero_default.then_some(!is_zero)
    }
}

impl<'a> Raw<'a> {
    #[inline(always)]
    fn take(wire_type: WireType, rest: &mut &'a [u8]) -> Option<Self> {
        let bits = match wire_type {
            WireType::Varint => varint(rest)?,
            WireType::SixtyFourBit => u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?),
            WireType::ThirtyTwoBit => {
                u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?).into()
            }
            WireType::LengthDelimited => {
                let length = usize::try_from(varint(rest)?).ok()?;
                return Some(Self { bits: 0, bytes: rest.split_off(..length)? });
            }
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        Some(Self { bits, bytes: &[] })
    }
}

#[inline(always)]
fn varint(rest: &mut &[u8]) -> Option<u64> {
    match **rest {
        [small @ ..0x80, ..] => rest.split_off_first().map(|_| small.into()),
        _ => decode_varint(rest).ok(),
    }
}

fn is_long(kind: &Kind) -> bool {
    matches!(kind, Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 | Kind::Uint64 | Kind::Fixed64)
}

/// The value of a whole number or a boolean.
#[inline(always)]
fn integer(kind: &Kind, bits: u64) -> Option<i128> {
    let unzigzag = |bits: u64| (bits >> 1) as i64 ^ -((bits & 1) as i64);
    Some(match kind {
        Kind::Bool => (bits != 0).into(),
        Kind::Int32 | Kind::Sfixed32 => (bits as i32).into(),
        Kind::Uint32 | Kind::Fixed32 => (bits as u32).into(),
        Kind::Sint32 => unzigzag((bits as u32).into()).into(),
        Kind::Int64 | Kind::Sfixed64 => (bits as i64).into(),
        Kind::Uint64 | Kind::Fixed64 => bits.into(),
        Kind::Sint64 => unzigzag(bits).into(),
        _ => return None,
    })
}
