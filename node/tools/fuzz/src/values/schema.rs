//! The types of messages, in a form that is quick to walk.

use std::collections::BTreeMap;

use prost_reflect::{Cardinality, FieldDescriptor, Kind, MessageDescriptor};
use prost_types::field_descriptor_proto::Type as Wire;

use super::topics::Topics;

/// The messages that an `Any` is drawn from.
const PAYLOADS_MAX: usize = 16;

/// A position in a [`Schema`].
pub(crate) type TypeId = usize;

#[derive(Debug, Default)]
pub(crate) struct Schema {
    pub(super) types: Vec<Type>,
    /// Two versions of a module have different types with one name.
    named: BTreeMap<String, Vec<TypeId>>,
    fields: usize,
}

#[derive(Debug)]
pub(super) struct Type {
    pub(super) descriptor: MessageDescriptor,
    /// By number.
    pub(super) fields: Vec<Field>,
    /// The positions of the fields of each oneof.
    pub(super) oneofs: Vec<Vec<usize>>,
    pub(super) form: Form,
    /// The topics of its fields, and of theirs.
    pub(super) mask: u128,
}

/// Messages whose fields cannot have just any values, or have no JSON if they do.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Form {
    Plain,
    MapEntry,
    Timestamp,
    Duration,
    Value,
    /// With paths to choose from.
    FieldMask(Vec<String>),
    Any(Vec<TypeId>),
}

#[derive(Debug)]
pub(super) struct Field {
    /// Unique in the schema.
    pub(super) serial: usize,
    pub(super) number: u32,
    pub(super) wire: Wire,
    pub(super) message: Option<TypeId>,
    /// The numbers of its enum.
    pub(super) variants: Vec<i32>,
    pub(super) cardinality: Cardinality,
    pub(super) is_packed: bool,
    pub(super) has_presence: bool,
    pub(super) oneof: Option<usize>,
    pub(super) topics: Topics,
}

impl Schema {
    /// Adds a message, with all that it can contain.
    pub(crate) fn add(&mut self, descriptor: &MessageDescriptor) -> TypeId {
        let first = self.types.len();
        let (id, mut next) = (self.reserve(descriptor), first);
        while let Some(descriptor) = self.types.get(next).map(|it| it.descriptor.clone()) {
            let fields: Vec<_> = descriptor.fields().map(|field| self.field(&field)).collect();
            let members =
                |at| (0..fields.len()).filter(|it| fields[*it].oneof == Some(at)).collect();
            let oneofs = (0..descriptor.oneofs().len()).map(members).collect();
            let form = self.form(&descriptor);
            self.types[next] = Type { descriptor, fields, oneofs, form, mask: 0 };
            next += 1;
        }
        for id in (first..next).rev() {
            self.types[id].mask = self.types[id].fields.iter().fold(0, |mask, field| {
                mask | field.message.map_or(field.topics.mask(), |inner| self.types[inner].mask)
            });
        }
        id
    }

    fn reserve(&mut self, descriptor: &MessageDescriptor) -> TypeId {
        let namesakes = self.named.entry(descriptor.full_name().to_owned()).or_default();
        if let Some(id) = namesakes.iter().find(|id| self.types[**id].descriptor == *descriptor) {
            return *id;
        }
        namesakes.push(self.types.len());
        let (descriptor, form) = (descriptor.clone(), Form::Plain);
        self.types.push(Type { descriptor, fields: vec![], oneofs: vec![], form, mask: 0 });
        self.types.len() - 1
    }

    fn field(&mut self, field: &FieldDescriptor) -> Field {
        let (proto, kind) = (field.field_descriptor_proto(), field.kind());
        let (wire, variants) = match &kind {
            Kind::Enum(of) => (Wire::Enum, of.values().map(|it| it.number()).collect()),
            Kind::Message(_) if !field.is_group() => (Wire::Message, Vec::new()),
            _ => (proto.r#type(), Vec::new()),
        };
        let is_text = matches!(wire, Wire::String | Wire::Bytes);
        self.fields += 1;
        Field {
            serial: self.fields,
            number: field.number(),
            wire,
            message: kind.as_message().map(|inner| self.reserve(inner)),
            variants,
            cardinality: field.cardinality(),
            is_packed: field.is_packed(),
            has_presence: field.supports_presence(),
            oneof: proto.oneof_index.filter(|_| !proto.proto3_optional()).map(|at| at as usize),
            topics: Topics::of(field.parent_message().name(), field.name(), is_text),
        }
    }

    fn form(&mut self, descriptor: &MessageDescriptor) -> Form {
        let own = descriptor.parent_pool().all_messages().filter(|it| {
            let package = it.package_name();
            !it.is_map_entry() && !package.starts_with("google.") && package != "balsa_v1"
        });
        match (descriptor.full_name(), descriptor.fields().len()) {
            ("google.protobuf.Timestamp", 2) => Form::Timestamp,
            ("google.protobuf.Duration", 2) => Form::Duration,
            ("google.protobuf.Value", _) => Form::Value,
            ("google.protobuf.FieldMask", 1) => Form::FieldMask(paths(own, descriptor)),
            ("google.protobuf.Any", 2) => {
                Form::Any(own.take(PAYLOADS_MAX).map(|it| self.reserve(&it)).collect())
            }
            _ if descriptor.is_map_entry() => Form::MapEntry,
            _ => Form::Plain,
        }
    }
}

/// The names of the fields next to a mask, and of theirs.
fn paths(all: impl Iterator<Item = MessageDescriptor>, mask: &MessageDescriptor) -> Vec<String> {
    let mut paths = Vec::new();
    for message in all.filter(|it| it.fields().any(|it| it.kind().as_message() == Some(mask))) {
        for field in message.fields() {
            match field.kind() {
                Kind::Message(inner) if inner == *mask => {}
                Kind::Message(inner) => paths.extend(inner.fields().map(|it| it.name().to_owned())),
                _ => paths.push(field.name().to_owned()),
            }
        }
    }
    // JSON has them in camel case.
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|it| it.is_ascii_lowercase());
    paths.retain(|path| path.split('_').all(is_word));
    paths
}

impl Field {
    /// The least and the greatest value of an integer.
    pub(super) fn range(&self) -> Option<(i128, i128)> {
        Some(match self.wire {
            Wire::Int32 | Wire::Sint32 | Wire::Sfixed32 => (i32::MIN.into(), i32::MAX.into()),
            Wire::Int64 | Wire::Sint64 | Wire::Sfixed64 => (i64::MIN.into(), i64::MAX.into()),
            Wire::Uint32 | Wire::Fixed32 => (0, u32::MAX.into()),
            Wire::Uint64 | Wire::Fixed64 => (0, u64::MAX.into()),
            _ => return None,
        })
    }
}
