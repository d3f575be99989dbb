//! What the codec knows about a type of message.

use std::cell::RefCell;

use super::wire::{self, Raw};
use crate::js::{Js, Name, Shape};

/// A bit for each optional field that an object lacks, by the position of the field.
pub(super) type Missing = u64;

pub(super) struct Message {
    pub(super) name: String,
    /// In the order of their numbers.
    pub(super) fields: Vec<Field>,
    /// The properties of its objects, in the order in which prost writes them.
    pub(super) members: Vec<Member>,
    /// Holds the defaults of proto2.
    pub(super) prototype: Option<Js>,
    /// The shapes with the first one, two, ... properties. A literal in the order of the fields
    /// passes through these too, so QuickJS need not make them anew for it.
    pub(super) prefixes: Vec<Shape>,
    /// The shape with all properties, and others that this call has needed.
    pub(super) shapes: RefCell<Vec<(Missing, Shape)>>,
    /// Whether [`usual`](super::usual) knows all its fields. Then each is the member at its position.
    pub(super) is_usual: bool,
}

impl Message {
    #[inline(always)]
    pub(super) fn field(&self, number: u32) -> Option<&Field> {
        match self.fields.get(number as usize - 1) {
            Some(field) if field.number == number => Some(field),
            _ => {
                let at = self.fields.binary_search_by_key(&number, |field| field.number).ok()?;
                self.fields.get(at)
            }
        }
    }
}

/// The properties of a oneof's object.
pub(super) struct Words {
    pub(super) case: Name,
    pub(super) value: Name,
}

pub(super) fn words() -> &'static Words {
    thread_local! {
        static WORDS: &'static Words =
            Box::leak(Box::new(Words { case: Name::new("case"), value: Name::new("value") }));
    }
    WORDS.with(|words| *words)
}

/// A property: one field, or a oneof.
pub(super) struct Member {
    pub(super) name: Name,
    /// The index of its first field.
    pub(super) field: usize,
}

pub(super) struct Field {
    pub(super) name: Name,
    pub(super) number: u32,
    pub(super) kind: Kind,
    pub(super) wire: u32,
    /// Its number and its wire type, as they are written.
    pub(super) key: u32,
    pub(super) label: Label,
    /// The index of its member.
    pub(super) member: usize,
    /// The index of its type, if that is a message.
    pub(super) message: usize,
    /// Its message is represented by the only member, and so are all messages within. This turns a
    /// wrapper into a scalar, and a `Struct` into JSON.
    pub(super) is_unboxed: bool,
    /// An integer that is represented by its digits.
    pub(super) is_digits: bool,
    pub(super) default_bits: u64,
    pub(super) default_bytes: Box<[u8]>,
}

impl Field {
    pub(super) fn is_usual(&self) -> bool {
        matches!(self.label, Label::Plain | Label::Optional | Label::Repeated | Label::Packed)
            && !self.is_unboxed
            && self.wire != wire::GROUP
    }

    #[inline(always)]
    pub(super) fn is_list(&self) -> bool {
        matches!(self.label, Label::Repeated | Label::Packed)
    }

    pub(super) fn default(&self) -> Raw<'_> {
        Raw { bits: self.default_bits, bytes: &self.default_bytes }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Label {
    /// Always in the object, and written unless it has its default.
    Plain,
    /// Always in the object, and always written.
    Required,
    /// In the object if it is set.
    Optional,
    /// Likewise, but otherwise the prototype has its default.
    Inherited,
    Oneof,
    Repeated,
    Packed,
    Map,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Double,
    Float,
    Int32,
    Uint32,
    Sint32,
    Int64,
    Uint64,
    Sint64,
    Bool,
    String,
    Bytes,
    Message,
}

impl Kind {
    /// The kind and the wire type of a `FieldDescriptorProto.Type`. An enum is an `int32`.
    pub(super) fn of(code: u64) -> Option<(Self, u32)> {
        Some(match code {
            1 => (Self::Double, wire::FIXED_64),
            2 => (Self::Float, wire::FIXED_32),
            3 => (Self::Int64, wire::VARINT),
            4 => (Self::Uint64, wire::VARINT),
            5 | 14 => (Self::Int32, wire::VARINT),
            6 => (Self::Uint64, wire::FIXED_64),
            7 => (Self::Uint32, wire::FIXED_32),
            8 => (Self::Bool, wire::VARINT),
            9 => (Self::String, wire::DELIMITED),
            10 => (Self::Message, wire::GROUP),
            11 => (Self::Message, wire::DELIMITED),
            12 => (Self::Bytes, wire::DELIMITED),
            13 => (Self::Uint32, wire::VARINT),
            15 => (Self::Int32, wire::FIXED_32),
            16 => (Self::Int64, wire::FIXED_64),
            17 => (Self::Sint32, wire::VARINT),
            18 => (Self::Sint64, wire::VARINT),
            _ => return None,
        })
    }

    pub(super) fn is_packable(self) -> bool {
        !matches!(self, Self::String | Self::Bytes | Self::Message)
    }

    pub(super) fn is_long(self) -> bool {
        matches!(self, Self::Int64 | Self::Uint64 | Self::Sint64)
    }
}
