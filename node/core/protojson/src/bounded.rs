//! Writes an encoded message as JSON, within limits of size and depth.

use std::cell::Cell;
use std::io::{self, ErrorKind, Write};

use bytes::{BufMut, Bytes};
use prost_reflect::{DynamicMessage, MessageDescriptor};
use serde::Serialize;
use serde_json::ser::{Formatter, Serializer};

use crate::cost::{self, Refused};
use crate::{InParts, Shown};

/// Why a message is not written.
#[derive(Debug, PartialEq, Eq)]
pub enum Error {
    /// Its JSON has too many bytes, values or levels.
    TooLarge,
    /// It does not decode, or has a value without a form in JSON.
    Invalid(String),
}

impl Error {
    fn new(why: String, is_too_large: bool) -> Self {
        // prost's error for too many levels has no type.
        if is_too_large || why.ends_with("recursion limit reached") {
            return Self::TooLarge;
        }
        Self::Invalid(why)
    }
}

/// Writes a message in this `form`. The caller has checked its [`cost`].
pub fn at_once(
    message: Bytes,
    descriptor: &MessageDescriptor,
    bytes_max: usize,
    form: impl FnOnce(&DynamicMessage) -> Shown<'_>,
) -> Result<Vec<u8>, Error> {
    let depth = Depth::of(&message);
    let message = DynamicMessage::decode(descriptor.clone(), message);
    let message = message.map_err(|error| Error::new(error.to_string(), false))?;
    serialize(&form(&message), depth, bytes_max)
        .map_err(|error| Error::new(error.to_string(), error.is_io()))
}

/// Writes a message that costs too much memory as a whole.
pub fn in_parts(
    message: Bytes,
    descriptor: &MessageDescriptor,
    bytes_max: usize,
    has_proto_names: bool,
) -> Result<Vec<u8>, Error> {
    // This bounds the time.
    cost::check_messages([&message[..]], descriptor, bytes_max / 4)
        .map_err(|refused| Error::new("it is malformed".into(), refused == Refused::TooCostly))?;

    let is_costly = Cell::new(false);
    let fits = &|part: &[u8], descriptor: &MessageDescriptor, depth: u32| {
        // The parts around it are still in memory.
        let budget = cost::MAX.unbounded_shr(depth + 1);
        is_costly.set(cost::check_messages([part], descriptor, budget).is_err());
        !is_costly.get()
    };

    let depth = Depth::of(&message);
    let descriptor = descriptor.clone();
    let parts = InParts { message, descriptor, has_proto_names, depth: 0, fits };
    serialize(&parts, depth, bytes_max)
        .map_err(|error| Error::new(error.to_string(), error.is_io() || is_costly.get()))
}

fn serialize(
    value: &impl Serialize,
    depth: Depth,
    bytes_max: usize,
) -> serde_json::Result<Vec<u8>> {
    let mut json = Vec::<u8>::new().limit(bytes_max).writer();
    value.serialize(&mut Serializer::with_formatter(&mut json, depth))?;
    Ok(json.into_inner().into_inner())
}

/// How many more levels of objects are allowed. prost has the same limit for nested messages, but
/// counts anew in each `Any`, whose conversion copies its contents.
struct Depth(usize);

impl Depth {
    fn of(message: &[u8]) -> Self {
        Self(if message.len() > 1024 * 1024 { 32 } else { 100 })
    }
}

impl Formatter for Depth {
    fn begin_object<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0 = self.0.checked_sub(1).ok_or(ErrorKind::InvalidData)?;
        writer.write_all(b"{")
    }

    fn end_object<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0 += 1;
        writer.write_all(b"}")
    }
}
