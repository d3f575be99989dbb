//! Makes the tables from a `FileDescriptorSet`. `prost-types` would add its code to each module.

use std::cell::RefCell;

use super::fault::{Fault, Result};
use super::scalar;
use super::table::{Field, Kind, Label, Member, Message, Missing, words};
use super::wire::{Raw, Reader};
use crate::js::{Js, Name, Shape};

// Numbers in `descriptor.proto`.
const NAME: u32 = 1;
const SET_FILE: u32 = 1;
const FILE_PACKAGE: u32 = 2;
const FILE_MESSAGE: u32 = 4;
const FILE_ENUM: u32 = 5;
const FILE_SYNTAX: u32 = 12;
const MESSAGE_FIELD: u32 = 2;
const MESSAGE_MESSAGE: u32 = 3;
const MESSAGE_ENUM: u32 = 4;
const MESSAGE_OPTIONS: u32 = 7;
const MESSAGE_ONEOF: u32 = 8;
const FIELD_NUMBER: u32 = 3;
const FIELD_LABEL: u32 = 4;
const FIELD_TYPE: u32 = 5;
const FIELD_TYPE_NAME: u32 = 6;
const FIELD_DEFAULT: u32 = 7;
const FIELD_OPTIONS: u32 = 8;
const FIELD_ONEOF: u32 = 9;
const FIELD_PROTO3_OPTIONAL: u32 = 17;
const ENUM_VALUE: u32 = 2;
const VALUE_NUMBER: u32 = 2;
const OPTION_PACKED: u32 = 2;
const OPTION_JSTYPE: u32 = 6;
const OPTION_MAP_ENTRY: u32 = 7;
const LABEL_REQUIRED: u64 = 2;
const LABEL_REPEATED: u64 = 3;
const JS_STRING: u64 = 1;

/// So many prefixes of a message get a shape, since their memory grows with the square.
const PREFIXES_MAX: usize = 12;

/// Returns the messages of `set` that `known` lacks. They refer to each other as if appended to it.
pub(super) fn read(known: &[Message], set: &[u8]) -> Result<Vec<Message>> {
    // Once at the build, and not in each call.
    words();
    let mut types = Types { known, messages: Vec::new(), enums: Vec::new() };
    for file in Record::parse(set)?.records(SET_FILE)? {
        let is_proto3 = match file.text(FILE_SYNTAX) {
            "proto3" => true,
            "proto2" | "" => false,
            _ => return Err(Fault::invalid("only proto2 and proto3 are supported")),
        };
        types.declare(file.text(FILE_PACKAGE), &file, (FILE_MESSAGE, FILE_ENUM), is_proto3)?;
    }
    types.messages.iter().map(|message| types.message(message)).collect()
}

/// The fields of a descriptor.
struct Record<'a>(Vec<(u32, Raw<'a>)>);

impl<'a> Record<'a> {
    fn parse(bytes: &'a [u8]) -> Result<Self> {
        let (mut reader, mut fields) = (Reader(bytes), Vec::new());
        while !reader.0.is_empty() {
            let (number, wire) = reader.key()?;
            fields.push((number, reader.content(number, wire, 0)?));
        }
        Ok(Self(fields))
    }

    fn get(&self, number: u32) -> Option<Raw<'a>> {
        self.0.iter().rfind(|field| field.0 == number).map(|field| field.1)
    }

    fn number(&self, number: u32) -> u64 {
        self.get(number).unwrap_or_default().bits
    }

    fn text(&self, number: u32) -> &'a str {
        str::from_utf8(self.get(number).unwrap_or_default().bytes).unwrap_or_default()
    }

    fn record(&self, number: u32) -> Result<Self> {
        Self::parse(self.get(number).unwrap_or_default().bytes)
    }

    fn records(&self, number: u32) -> Result<Vec<Self>> {
        let fields = self.0.iter().filter(|field| field.0 == number);
        fields.map(|field| Self::parse(field.1.bytes)).collect()
    }
}

struct Declared<'a> {
    name: String,
    record: Record<'a>,
    is_proto3: bool,
    is_entry: bool,
}

struct Types<'a> {
    known: &'a [Message],
    messages: Vec<Declared<'a>>,
    enums: Vec<(String, Record<'a>)>,
}

impl<'a> Types<'a> {
    /// Notes the types within a file or a message.
    fn declare(
        &mut self,
        scope: &str,
        parent: &Record<'a>,
        (messages, enums): (u32, u32),
        is_proto3: bool,
    ) -> Result<()> {
        let dot = if scope.is_empty() { "" } else { "." };
        let name_of = |record: &Record<'_>| format!("{scope}{dot}{}", record.text(NAME));
        for record in parent.records(enums)? {
            self.enums.push((name_of(&record), record));
        }
        for record in parent.records(messages)? {
            let name = name_of(&record);
            self.declare(&name, &record, (MESSAGE_MESSAGE, MESSAGE_ENUM), is_proto3)?;
            if self.index(&name).is_none() {
                let is_entry = record.record(MESSAGE_OPTIONS)?.number(OPTION_MAP_ENTRY) != 0;
                self.messages.push(Declared { name, record, is_proto3, is_entry });
            }
        }
        Ok(())
    }

    fn index(&self, name: &str) -> Option<usize> {
        let known = self.known.iter().map(|message| &message.name);
        known.chain(self.messages.iter().map(|message| &message.name)).position(|each| each == name)
    }

    fn message(&self, declared: &Declared<'_>) -> Result<Message> {
        let mut records: Vec<Record<'_>> = Vec::new();
        for record in declared.record.records(MESSAGE_FIELD)? {
            let number = record.number(FIELD_NUMBER);
            let at = records.partition_point(|other| other.number(FIELD_NUMBER) < number);
            records.insert(at, record);
        }
        let oneofs = declared.record.records(MESSAGE_ONEOF)?;
        let (mut fields, mut members) = (Vec::new(), Vec::<Member>::new());
        for record in &records {
            let mut field = self.field(declared, record)?;
            let oneof = oneofs.get(record.number(FIELD_ONEOF) as usize);
            let named = oneof.filter(|_| field.label == Label::Oneof).unwrap_or(record);
            let name = Name::new(&property(named.text(NAME)));
            let twin = members.iter().position(|member| member.name == name);
            field.member = twin.unwrap_or(members.len());
            let is_case = |field: &Field| field.label == Label::Oneof;
            match twin {
                None => members.push(Member { name, field: fields.len() }),
                Some(at) if is_case(&field) && is_case(&fields[members[at].field]) => {}
                Some(_) => {
                    let name = name.shown();
                    let reason = format!("two fields of {} would be named {name}", declared.name);
                    return Err(Fault::invalid(&reason));
                }
            }
            fields.push(field);
        }
        let prototype = self.prototype(&fields)?;
        let has_shapes = declared.is_proto3 && !declared.is_entry && !is_rare(&declared.name);
        let prefixes = prefixes(if has_shapes { &members } else { &[] })?;
        let is_usual = !prefixes.is_empty()
            && fields.len() <= Missing::BITS as usize
            && fields.iter().all(Field::is_usual);
        let whole = is_usual.then(|| shape(&members)).transpose()?;
        let shapes = RefCell::new(Vec::from_iter(whole.map(|it| (0, it))));
        let name = declared.name.clone();
        Ok(Message { name, fields, members, prototype, prefixes, shapes, is_usual })
    }

    fn field(&self, parent: &Declared<'_>, record: &Record<'_>) -> Result<Field> {
        let type_name = record.text(FIELD_TYPE_NAME).trim_start_matches('.');
        let (kind, wire) = Kind::of(record.number(FIELD_TYPE)).ok_or_else(|| missing(type_name))?;
        let (number, options) = (record.number(FIELD_NUMBER) as u32, record.record(FIELD_OPTIONS)?);
        // prost takes a field with any other option as not packed. All readers accept both forms.
        let is_packed = match record.get(FIELD_OPTIONS) {
            Some(_) => options.number(OPTION_PACKED) != 0,
            None => parent.is_proto3,
        };
        let is_entry = |message: &Declared<'_>| message.is_entry && message.name == type_name;
        let label = match record.number(FIELD_LABEL) {
            _ if parent.is_entry => Label::Plain,
            LABEL_REQUIRED => Label::Required,
            LABEL_REPEATED if self.messages.iter().any(is_entry) => Label::Map,
            LABEL_REPEATED if is_packed && kind.is_packable() => Label::Packed,
            LABEL_REPEATED => Label::Repeated,
            _ if record.number(FIELD_PROTO3_OPTIONAL) != 0 => Label::Optional,
            _ if record.get(FIELD_ONEOF).is_some() => Label::Oneof,
            _ if kind == Kind::Message => Label::Optional,
            _ if parent.is_proto3 => Label::Plain,
            _ => Label::Inherited,
        };
        let is_unboxed = match type_name.strip_prefix("google.protobuf.") {
            Some("Struct") => parent.name != "google.protobuf.Value",
            Some(
                "DoubleValue" | "FloatValue" | "Int64Value" | "UInt64Value" | "Int32Value"
                | "UInt32Value" | "BoolValue" | "StringValue" | "BytesValue",
            ) => matches!(label, Label::Optional | Label::Required),
            _ => false,
        };
        let is_key = parent.is_entry && number == 1 && !matches!(kind, Kind::String | Kind::Bool);
        let (name, default) = (record.text(NAME), record.text(FIELD_DEFAULT));
        let name = if label == Label::Oneof { camel_case(name) } else { property(name) };
        Ok(Field {
            name: Name::new(&name),
            number,
            kind,
            wire,
            key: number << 3 | wire,
            label,
            member: 0,
            message: match kind {
                Kind::Message => self.index(type_name).ok_or_else(|| missing(type_name))?,
                _ => 0,
            },
            is_unboxed,
            is_digits: is_key || kind.is_long() && options.number(OPTION_JSTYPE) == JS_STRING,
            default_bits: self.default_bits(kind, type_name, default)?,
            default_bytes: match kind {
                Kind::Bytes => unescape(default.as_bytes()).into(),
                _ => default.as_bytes().into(),
            },
        })
    }

    fn default_bits(&self, kind: Kind, type_name: &str, text: &str) -> Result<u64> {
        let bits = match kind {
            Kind::Int32 if !type_name.is_empty() => {
                let found = self.enums.iter().find(|(name, _)| name == type_name);
                let values = found.ok_or_else(|| missing(type_name))?.1.records(ENUM_VALUE)?;
                let value = values.iter().find(|value| text.is_empty() || value.text(NAME) == text);
                value.map(|value| value.number(VALUE_NUMBER))
            }
            _ if text.is_empty() || !kind.is_packable() => Some(0),
            Kind::Bool => Some((text == "true").into()),
            Kind::Double | Kind::Float => {
                let number = match text {
                    "inf" => f64::INFINITY,
                    "-inf" => f64::NEG_INFINITY,
                    _ => Js::global().get("Number")?.call([&Js::text(text)?])?.to_number()?,
                };
                Some(scalar::float_bits(kind, number))
            }
            _ => scalar::digits(text.as_bytes())
                .and_then(|integer| scalar::integer_bits(kind, integer).ok()),
        };
        bits.ok_or_else(|| Fault::invalid(&format!("the default {text} is invalid")))
    }

    fn prototype(&self, fields: &[Field]) -> Result<Option<Js>> {
        let (prototype, mut is_used) = (Js::empty(None)?, false);
        for field in fields.iter().filter(|field| field.label == Label::Inherited) {
            prototype.define(&field.name, scalar::read(field, field.default())?)?;
            is_used = true;
        }
        Ok(is_used.then_some(prototype))
    }
}

fn missing(name: &str) -> Fault {
    Fault::invalid(&format!("the type {name} is missing"))
}

fn camel_case(name: &str) -> String {
    let (mut camel, mut previous) = (String::new(), ' ');
    for letter in name.chars() {
        if letter != '_' {
            camel.push(if previous == '_' { letter.to_ascii_uppercase() } else { letter });
        }
        previous = letter;
    }
    camel
}

fn property(name: &str) -> String {
    let name = camel_case(name);
    let is_reserved = matches!(&*name, "constructor" | "toString" | "toJSON" | "valueOf");
    if is_reserved { name + "$" } else { name }
}

/// Undoes the escapes with which compilers write the default of a `bytes` field.
fn unescape(mut text: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    loop {
        let (byte, length) = match *text {
            [] => return bytes,
            [b'\\', high @ b'0'..=b'3', middle, low, ..] => {
                ((high & 7) << 6 | (middle & 7) << 3 | low & 7, 4)
            }
            [b'\\', b'n', ..] => (b'\n', 2),
            [b'\\', b'r', ..] => (b'\r', 2),
            [b'\\', b't', ..] => (b'\t', 2),
            [b'\\', byte, ..] => (byte, 2),
            [byte, ..] => (byte, 1),
        };
        bytes.push(byte);
        text = &text[length..];
    }
}

/// Google's files are mostly imported for options, whose messages are never decoded.
fn is_rare(message: &str) -> bool {
    message.strip_prefix("google.").is_some_and(|name| {
        !matches!(name, "protobuf.Timestamp" | "protobuf.Duration") && !name.starts_with("type.")
    })
}

fn prefixes(members: &[Member]) -> Result<Vec<Shape>> {
    let mut prefixes = Vec::new();
    for count in 1..=members.len().min(PREFIXES_MAX) {
        prefixes.push(shape(&members[..count])?);
    }
    Ok(prefixes)
}

fn shape(members: &[Member]) -> Result<Shape> {
    Ok(Shape::new(members.iter().map(|member| &member.name))?)
}
