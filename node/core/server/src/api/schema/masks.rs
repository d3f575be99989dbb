//! Field masks in requests to REST paths, as clients of grpc-gateway expect them.

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value, json};

use super::fields;

/// Of a derived mask. Each path repeats the names above it, so it could far exceed its body.
const BYTES_MAX: usize = 64 * 1024;

pub(super) fn is_mask(message: &MessageDescriptor) -> bool {
    message.full_name() == "google.protobuf.FieldMask"
}

/// The JSON of a mask whose paths are in snake case or in camel case.
pub(super) fn of_text(text: &str) -> Value {
    let paths = text.split(',').map(str::trim).filter(|path| !path.is_empty());
    json!({ "paths": paths.map(snake_case).collect::<Vec<_>>() })
}

fn snake_case(path: &str) -> String {
    if path.contains('_') {
        return path.into();
    }
    let mut snake = String::new();
    for letter in path.chars() {
        snake.extend(letter.is_ascii_uppercase().then_some('_'));
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}

/// The masks directly in a request.
fn fields_of(input: &MessageDescriptor) -> impl Iterator<Item = FieldDescriptor> {
    input.fields().filter(|it| !it.is_list() && it.kind().as_message().is_some_and(is_mask))
}

/// Lets the masks directly in a request be in snake case.
pub(super) fn allow_snake_case(request: &mut Map<String, Value>, input: &MessageDescriptor) {
    for field in fields_of(input) {
        for name in [field.name(), field.json_name()] {
            if let Some(mask) = request.get_mut(name)
                && let Some(text) = mask.as_str()
            {
                *mask = of_text(text);
            }
        }
    }
}

/// A request's only mask, and the type of its body.
#[derive(Debug, Clone)]
pub(super) struct Derived {
    mask: FieldDescriptor,
    body: MessageDescriptor,
}

impl Derived {
    /// `None` unless the request has one mask, and `body` names another message in it.
    pub(super) fn new(input: &MessageDescriptor, body: &str) -> Option<Self> {
        let [mask] = <[_; 1]>::try_from(fields_of(input).collect::<Vec<_>>()).ok()?;
        let body = with_paths(&fields::find(input, body).ok()?)?;
        Some(Self { mask, body })
    }

    /// The paths of all that a body sets, in ascending order.
    pub(super) fn paths(&self, body: Option<&Value>) -> Result<Vec<String>, String> {
        let mut paths = Paths::default();
        if let Some(Value::Object(body)) = body {
            paths.add(body, &self.body)?;
        }
        // For most APIs, an empty mask replaces everything.
        if paths.all.is_empty() {
            return Err(format!("the body has no fields, and there is no {}", self.mask.name()));
        }
        paths.all.sort();
        paths.all.dedup();
        Ok(paths.all)
    }

    /// Whether the URL has set the mask.
    pub(super) fn is_in(&self, request: &Map<String, Value>) -> bool {
        request.get(self.mask.json_name()).is_some_and(|mask| mask["paths"].get(0).is_some())
    }

    pub(super) fn set(&self, request: &mut Map<String, Value>, paths: &[String]) {
        request.insert(self.mask.json_name().into(), json!({ "paths": paths }));
    }
}

#[derive(Default)]
struct Paths {
    all: Vec<String>,
    bytes: usize,
    /// The path of the current object, with a dot after each name.
    prefix: String,
}

impl Paths {
    fn add(&mut self, object: &Map<String, Value>, of: &MessageDescriptor) -> Result<(), String> {
        let start = self.prefix.len();
        for (name, value) in object {
            let inner = if is_dynamic(of) {
                self.prefix.push_str(name);
                Some(of.clone())
            } else {
                let field = fields::find(of, name)?;
                self.prefix.push_str(field.name());
                with_paths(&field)
            };
            match (value, inner) {
                (Value::Object(object), Some(inner))
                    if is_dynamic(&inner) || !object.is_empty() =>
                {
                    self.prefix.push('.');
                    self.add(object, &inner)?;
                }
                _ => {
                    self.bytes += self.prefix.len();
                    self.all.push(self.prefix.clone());
                }
            }
            if self.bytes > BYTES_MAX {
                return Err(format!("the body's mask would exceed {BYTES_MAX} bytes; send a mask"));
            }
            self.prefix.truncate(start);
        }
        Ok(())
    }
}

/// The type of a field, if paths lead into it.
fn with_paths(field: &FieldDescriptor) -> Option<MessageDescriptor> {
    let Kind::Message(message) = field.kind() else { return None };
    let has_members = is_dynamic(&message) || !fields::is_well_known(&message);
    (has_members && !field.is_list() && !field.is_map()).then_some(message)
}

/// Whether its members can have any name.
fn is_dynamic(message: &MessageDescriptor) -> bool {
    matches!(message.full_name(), "google.protobuf.Struct" | "google.protobuf.Value")
}
