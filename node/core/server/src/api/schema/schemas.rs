//! The JSON schemas of messages, with the comments in their `.proto`.

use std::collections::{BTreeSet, HashMap};

use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value, json};

use super::fields;

/// The comments of a file, by the paths of their definitions.
type Comments = HashMap<Vec<i32>, String>;

/// The schemas of messages, by their full names.
#[derive(Default)]
pub(super) struct Schemas {
    known: BTreeSet<String>,
    /// Messages without a schema yet. Recursion could overflow the stack.
    next: Vec<MessageDescriptor>,
    enums: Map<String, Value>,
    /// Two modules can have different files of the same name.
    files: Vec<(FileDescriptor, Comments)>,
}

pub(super) fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

impl Schemas {
    pub(super) fn message(&mut self, message: &MessageDescriptor) -> Value {
        let name = message.full_name();
        if let Some(value) = fields::wrapped(message) {
            return self.field(&value);
        }
        match name.strip_prefix("google.protobuf.") {
            Some("Timestamp") => return json!({ "type": "string", "format": "date-time" }),
            Some("Duration" | "FieldMask") => return json!({ "type": "string" }),
            Some("Struct" | "Any") => return json!({ "type": "object" }),
            Some("ListValue") => return json!({ "type": "array", "items": {} }),
            Some("Value") => return json!({}),
            _ => {}
        }
        if self.known.insert(name.to_owned()) {
            self.next.push(message.clone());
        }
        reference(name)
    }

    pub(super) fn field(&mut self, field: &FieldDescriptor) -> Value {
        let schema = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let values = self.field(&entry.map_entry_value_field());
                return json!({ "type": "object", "additionalProperties": values });
            }
            Kind::Message(message) => self.message(&message),
            Kind::Enum(kind) => {
                if !self.enums.contains_key(kind.full_name()) {
                    let names: Vec<_> = kind.values().map(|it| it.name().to_owned()).collect();
                    let schema = json!({ "type": "string", "enum": names });
                    let schema = self.describe(schema, kind.parent_file(), kind.path());
                    self.enums.insert(kind.full_name().to_owned(), schema);
                }
                reference(kind.full_name())
            }
            Kind::Bool => json!({ "type": "boolean" }),
            Kind::String => json!({ "type": "string" }),
            Kind::Bytes => json!({ "type": "string", "contentEncoding": "base64" }),
            Kind::Float | Kind::Double => json!({ "type": "number" }),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 | Kind::Uint64 | Kind::Fixed64 => {
                json!({ "type": "string", "pattern": "^-?[0-9]+$" })
            }
            _ => json!({ "type": "integer" }),
        };
        if field.is_list() { json!({ "type": "array", "items": schema }) } else { schema }
    }

    /// Adds the comment of the definition at `path`, if the descriptors have one.
    pub(super) fn describe(
        &mut self,
        mut object: Value,
        file: FileDescriptor,
        path: &[i32],
    ) -> Value {
        let at = self.files.iter().position(|(known, _)| *known == file).unwrap_or_else(|| {
            let comments = comments(&file);
            self.files.push((file, comments));
            self.files.len() - 1
        });
        if let Some(comment) = self.files[at].1.get(path) {
            object["description"] = comment.as_str().into();
        }
        object
    }

    /// All schemas, and that of errors.
    pub(super) fn finish(mut self) -> Map<String, Value> {
        let error = json!({
            "type": "object",
            "properties": {
                "code": { "type": "string" },
                "message": { "type": "string" },
                "details": { "type": "array", "items": { "type": "object" } },
            },
        });
        let mut all = Map::from_iter([("Error".to_owned(), error)]);
        while let Some(message) = self.next.pop() {
            let fields = message.fields().map(|field| {
                let schema = self.field(&field);
                let schema = self.describe(schema, field.parent_file(), field.path());
                (field.json_name().to_owned(), schema)
            });
            let schema = json!({ "type": "object", "properties": fields.collect::<Map<_, _>>() });
            let schema = self.describe(schema, message.parent_file(), message.path());
            all.insert(message.full_name().to_owned(), schema);
        }
        all.extend(self.enums);
        all
    }
}

fn comments(file: &FileDescriptor) -> Comments {
    let info = file.file_descriptor_proto().source_code_info.iter();
    let comments = info.flat_map(|info| &info.location).filter_map(|place| {
        let lines = place.leading_comments().lines();
        let lines: Vec<_> = lines.map(|line| line.strip_prefix(' ').unwrap_or(line)).collect();
        let text = lines.join("\n").trim().to_owned();
        (!text.is_empty()).then(|| (place.path.clone(), text))
    });
    comments.collect()
}
