//! What decoding needs to know of a message type, and the types of its columns.

use balsa_protojson::Plain;
use prost::encoding::WireType;
use prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};

use crate::{Column, Source, Type, cell};

/// Decodes the values of one table.
#[derive(Debug, Clone)]
pub(crate) struct Decoder {
    /// The shape of the values, then the shapes of all messages in them.
    pub(super) shapes: Vec<Shape>,
    /// Of each field of the values, or of the whole value.
    pub(super) spellings: Vec<Spelling>,
    /// Whether the whole value is one column.
    pub(super) is_whole: bool,
}

/// What a column has in place of the usual cell for its field.
#[derive(Debug, Clone, Copy)]
pub(super) enum Spelling {
    Usual,
    Plain(Plain),
    Uuid,
}

#[derive(Debug, Clone)]
pub(super) struct Shape {
    pub(super) form: Form,
    /// Ascending by number.
    pub(super) fields: Vec<Field>,
}

/// How a message is written.
#[derive(Debug, Clone)]
pub(super) enum Form {
    Object,
    Time,
    Duration,
    Wrapper,
    /// The rarer well-known types, which `balsa-protojson` writes.
    Dynamic(MessageDescriptor),
}

#[derive(Debug, Clone)]
pub(super) struct Field {
    pub(super) number: u32,
    /// `"name":`
    pub(super) label: String,
    pub(super) of: Of,
    pub(super) count: Count,
    /// Of one value.
    pub(super) wire_type: WireType,
    /// The numbers of the other fields of its oneof.
    pub(super) alternatives: Vec<u32>,
}

#[derive(Debug, Clone)]
pub(super) enum Of {
    Scalar(Kind),
    /// The position of its shape.
    Message(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Count {
    /// If it is not stored, it has its default.
    One,
    Optional,
    List,
    Map,
}

impl Decoder {
    pub(crate) fn new(message: &MessageDescriptor, columns: &[Column]) -> Self {
        let mut messages = vec![message.clone()];
        let mut shapes = Vec::new();
        while let Some(message) = messages.get(shapes.len()) {
            let (form, message) = form(message);
            let fields = message.fields().map(|it| Field::new(&it, &mut messages)).collect();
            shapes.push(Shape { form, fields });
        }
        let own = columns.iter().filter(|it| matches!(it.source, Source::Field(_) | Source::Value));
        let spellings = own.map(|column| match (column.kind, &column.plain) {
            (Type::Uuid, _) => Spelling::Uuid,
            (Type::Json, _) | (_, None) => Spelling::Usual,
            (_, Some((plain, _))) => Spelling::Plain(*plain),
        });
        let is_whole = columns.iter().any(|it| it.source == Source::Value);
        Self { shapes, spellings: spellings.collect(), is_whole }
    }
}

impl Field {
    /// Adds its type to `messages`, if that is a new one.
    fn new(field: &FieldDescriptor, messages: &mut Vec<MessageDescriptor>) -> Self {
        let of = match field.kind() {
            Kind::Message(message) => {
                Of::Message(messages.iter().position(|it| *it == message).unwrap_or_else(|| {
                    messages.push(message);
                    messages.len() - 1
                }))
            }
            kind => Of::Scalar(kind),
        };
        let count = match field.supports_presence() {
            _ if field.is_map() => Count::Map,
            _ if field.is_list() => Count::List,
            true => Count::Optional,
            false => Count::One,
        };
        let mut label = String::new();
        cell::push_json_text(&mut label, field.name());
        label.push(':');
        let oneof = field.containing_oneof();
        let alternatives = oneof.iter().flat_map(|it| it.fields()).filter(|it| it != field);
        let alternatives = alternatives.map(|it| it.number()).collect();
        let wire_type =
            if field.is_group() { WireType::StartGroup } else { field.kind().wire_type() };
        Self { number: field.number(), label, of, count, wire_type, alternatives }
    }
}

/// Also returns the type with its fields: a module's copy of a well-known one is not trusted.
fn form(message: &MessageDescriptor) -> (Form, MessageDescriptor) {
    let Some(known) = DescriptorPool::global().get_message_by_name(message.full_name()) else {
        return (Form::Object, message.clone());
    };
    let form = match known.name() {
        "Timestamp" => Form::Time,
        "Duration" => Form::Duration,
        "Any" | "FieldMask" | "ListValue" | "Struct" | "Value" => Form::Dynamic(message.clone()),
        _ if known.parent_file().name() == "google/protobuf/wrappers.proto" => Form::Wrapper,
        _ => return (Form::Object, message.clone()),
    };
    (form, known)
}

/// The type of the one column for a well-known message. `None` for an object with fields.
pub(crate) fn type_of_whole(message: &MessageDescriptor) -> Option<Type> {
    match form(message) {
        (Form::Object, _) => None,
        (Form::Time, _) => Some(Type::Time),
        (Form::Duration, _) => Some(Type::Duration),
        (Form::Wrapper, known) => known.get_field(1).as_ref().map(type_of),
        (Form::Dynamic(_), _) => Some(Type::Json),
    }
}

pub(crate) fn type_of(field: &FieldDescriptor) -> Type {
    let integer = |bits, is_signed| Type::Integer { bits, is_signed };
    match field.kind() {
        _ if field.is_list() || field.is_map() => Type::Json,
        Kind::Message(message) => type_of_whole(&message).unwrap_or(Type::Json),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => integer(32, true),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => integer(64, true),
        Kind::Uint32 | Kind::Fixed32 => integer(32, false),
        Kind::Uint64 | Kind::Fixed64 => integer(64, false),
        Kind::Float => Type::Float,
        Kind::Double => Type::Double,
        Kind::Bool => Type::Bool,
        Kind::String => Type::Text,
        Kind::Bytes => Type::Bytes,
        Kind::Enum(_) => Type::Enum,
    }
}
