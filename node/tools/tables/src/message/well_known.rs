//! The messages that are not written as an object with their fields.

use std::io;
use std::ops::RangeInclusive;

use balsa_protojson::Shown;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use prost_types::{Duration, Timestamp};
use serde::Serialize;
use serde_json::ser::Formatter;
use serde_json::{Serializer, Value};

use super::scalar::Place;
use super::{READABLE_DEPTH_MAX, Written};
use crate::{Problem, Row, cell};

/// The years 1 to 9999.
const TIME_SECONDS: RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
/// 10 000 years.
const DURATION_SECONDS: RangeInclusive<i64> = -315_576_000_000..=315_576_000_000;
const NANOS_MAX: i64 = 999_999_999;

pub(super) fn time(seconds: i64, nanos: i64) -> Written<Timestamp> {
    let is_valid = TIME_SECONDS.contains(&seconds) && (0..=NANOS_MAX).contains(&nanos);
    is_valid.then_some(Timestamp { seconds, nanos: nanos as i32 }).ok_or(Problem::NoForm)
}

pub(super) fn duration(seconds: i64, nanos: i64) -> Written<Duration> {
    let is_valid = DURATION_SECONDS.contains(&seconds)
        && (-NANOS_MAX..=NANOS_MAX).contains(&nanos)
        && seconds.signum() * nanos >= 0;
    is_valid.then_some(Duration { seconds, nanos: nanos as i32 }).ok_or(Problem::NoForm)
}

/// Appends its JSON, and notes if that would be read as something else.
pub(super) fn push_dynamic(
    row: &mut Row,
    of: &MessageDescriptor,
    bytes: &[u8],
    place: Place,
) -> Written {
    let decode = |bytes: &[u8]| DynamicMessage::decode(of.clone(), bytes).ok();
    let message = decode(bytes).ok_or(Problem::Malformed)?;
    let json = json(&message).ok_or(Problem::NoForm)?;
    let again = balsa_protojson::read(of, &json).ok().and_then(|bytes| decode(&bytes));
    // JSON lines cannot tell it from a cell that is not set.
    if json.is_null() && place == Place::Cell {
        return Err(Problem::Inexact);
    }
    if again != Some(message) {
        row.note(Problem::Inexact);
    }
    cell::push_json(&mut row.text, &json.to_string());
    Ok(())
}

fn json(message: &DynamicMessage) -> Option<Value> {
    let mut text = Vec::new();
    let shown = Shown { message, has_defaults: true, has_proto_names: true };
    shown.serialize(&mut Serializer::with_formatter(&mut text, Shallow(0))).ok()?;
    let mut json: Value = serde_json::from_slice(&text).ok()?;
    // A `Struct` comes in the order of hashes.
    json.sort_all_objects();
    Some(json)
}

/// Limits the depth of objects: no decoder limits that of an `Any` in an `Any`.
struct Shallow(usize);

impl Formatter for Shallow {
    fn begin_object<W: ?Sized + io::Write>(&mut self, to: &mut W) -> io::Result<()> {
        self.0 += 1;
        if self.0 > READABLE_DEPTH_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        to.write_all(b"{")
    }

    fn end_object<W: ?Sized + io::Write>(&mut self, to: &mut W) -> io::Result<()> {
        self.0 -= 1;
        to.write_all(b"}")
    }
}
