//! From a large encoded message to JSON. Decoded, it would take many times its size, so the
//! messages in it are decoded one at a time.

use std::collections::BTreeMap;
use std::{fmt, iter};

use bytes::Bytes;
use prost::DecodeError;
use prost::encoding::{self, DecodeContext, WireType};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};
use serde::ser::{Error, Serialize, SerializeMap, Serializer};

use super::{Shown, WellKnown};

/// A message up to this size is decoded as a whole.
const WHOLE_BYTES: usize = 16 * 1024;

/// An encoded message that serializes as [`Shown`] would.
#[derive(Clone)]
pub struct InParts<'a> {
    pub message: Bytes,
    pub descriptor: MessageDescriptor,
    pub has_proto_names: bool,
    /// The number of messages around it.
    pub depth: u32,
    /// Whether what cannot be split further may be decoded at a depth.
    pub fits: &'a dyn Fn(&[u8], &MessageDescriptor, u32) -> bool,
}

impl fmt::Debug for InParts<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("InParts").field(&self.descriptor.full_name()).finish_non_exhaustive()
    }
}

impl Serialize for InParts<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let is_small = self.message.len() <= WHOLE_BYTES;
        let (rest, apart) = match is_small || WellKnown::of(&self.descriptor).is_some() {
            true => (self.message.clone(), Vec::new()),
            false => self.split().map_err(S::Error::custom)?,
        };
        if !is_small && !(self.fits)(&rest, &self.descriptor, self.depth) {
            return Err(Error::custom("it has too many values"));
        }
        let rest = DynamicMessage::decode(self.descriptor.clone(), rest);
        let rest = rest.map_err(S::Error::custom)?;
        let shown = Shown { has_proto_names: self.has_proto_names, ..Shown::of(&rest) };
        if apart.is_empty() {
            return shown.serialize(to);
        }
        let mut object = to.serialize_map(None)?;
        for field in self.descriptor.fields().filter(|field| shown.shows(field)) {
            let (number, is_list) = (field.number(), field.is_list());
            match field.kind() {
                Kind::Message(descriptor) if apart.contains(&number) => {
                    let value = Apart { outer: self, number, is_list, descriptor };
                    object.serialize_entry(shown.name(&field), &value)?;
                }
                _ => shown.entry(&field, &mut object)?,
            }
        }
        shown.extensions(&mut object)?;
        object.end()
    }
}

impl InParts<'_> {
    /// The message without the messages in it, and the numbers of their fields. Each of these
    /// keeps an empty one, so that decoding still tells which field of a `oneof` counts.
    fn split(&self) -> Result<(Bytes, Vec<u32>), DecodeError> {
        let mut counts = BTreeMap::<u32, usize>::new();
        for field in self.descriptor.fields().filter(|it| !it.is_map() && !it.is_group()) {
            counts.extend(field.kind().as_message().map(|_| (field.number(), 0)));
        }
        for field in fields(&self.message) {
            counts.entry(field?.number).and_modify(|count| *count += 1);
        }
        // Several values of a single field must be merged.
        let is_list = |number| self.descriptor.get_field(number).is_some_and(|it| it.is_list());
        counts.retain(|number, count| *count == 1 || is_list(*number));
        let (mut rest, mut apart) = (Vec::new(), Vec::new());
        for field in fields(&self.message) {
            let Encoded { number, whole, content } = field?;
            if content.is_none() || !counts.contains_key(&number) {
                rest.extend_from_slice(whole);
            } else if !apart.contains(&number) {
                encoding::bytes::encode(number, &Bytes::new(), &mut rest);
                apart.push(number);
            }
        }
        Ok((rest.into(), apart))
    }
}

/// The value of a field that was split off.
struct Apart<'a> {
    outer: &'a InParts<'a>,
    number: u32,
    is_list: bool,
    descriptor: MessageDescriptor,
}

impl Serialize for Apart<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let outer = self.outer;
        // `split` has found no error.
        let own = fields(&outer.message).map_while(Result::ok);
        let own = own.filter(|it| it.number == self.number).filter_map(|it| it.content);
        let mut messages = own.map(|content| InParts {
            message: outer.message.slice_ref(content),
            descriptor: self.descriptor.clone(),
            depth: outer.depth + 1,
            ..*outer
        });
        if self.is_list { to.collect_seq(messages) } else { messages.next().serialize(to) }
    }
}

/// A field in a message.
struct Encoded<'a> {
    number: u32,
    whole: &'a [u8],
    /// What follows its length, if it has one.
    content: Option<&'a [u8]>,
}

fn fields(mut message: &[u8]) -> impl Iterator<Item = Result<Encoded<'_>, DecodeError>> {
    iter::from_fn(move || (!message.is_empty()).then(|| take_field(&mut message)))
}

fn take_field<'a>(rest: &mut &'a [u8]) -> Result<Encoded<'a>, DecodeError> {
    let start = *rest;
    let (number, wire_type) = encoding::decode_key(rest)?;
    let mut value = *rest;
    encoding::skip_field(wire_type, number, rest, DecodeContext::default())?;
    let mut content = None;
    if wire_type == WireType::LengthDelimited {
        let length = encoding::decode_varint(&mut value)?;
        content = value.get(..length as usize);
    }
    Ok(Encoded { number, whole: &start[..start.len() - rest.len()], content })
}
