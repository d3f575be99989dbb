//! Fields of a request that are text in a URL, and what they are in JSON.

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value};

use super::masks;

/// Levels of nested messages whose fields a URL can set.
const DEPTH_MAX: usize = 16;

/// A field by its name in the `.proto`, or by that in JSON.
pub(crate) fn find(message: &MessageDescriptor, name: &str) -> Result<FieldDescriptor, String> {
    let field = message.get_field_by_name(name).or_else(|| message.get_field_by_json_name(name));
    field.ok_or_else(|| format!("{} has no field {name}", message.full_name()))
}

/// The fields on the way to `field` or `field.field`, and that one.
pub(super) fn resolve(
    message: &MessageDescriptor,
    path: &str,
) -> Result<Vec<FieldDescriptor>, String> {
    let mut fields = Vec::<FieldDescriptor>::new();
    for name in path.split('.') {
        if fields.len() == DEPTH_MAX {
            return Err(format!("a URL can set fields of at most {DEPTH_MAX} levels"));
        }
        let Some(outer) = fields.last() else {
            fields.push(find(message, name)?);
            continue;
        };
        match outer.kind() {
            // As JSON, a wrapper is its value.
            Kind::Message(inner) if name == "value" && wrapped(&inner).is_some() => {}
            Kind::Message(inner) if !outer.is_list() => fields.push(find(&inner, name)?),
            _ => return Err(format!("{} has no fields that a URL can set", outer.name())),
        }
    }
    Ok(fields)
}

/// The value of a wrapper, such as `google.protobuf.BoolValue`.
pub(super) fn wrapped(message: &MessageDescriptor) -> Option<FieldDescriptor> {
    let is_wrapper = is_well_known(message) && message.name().ends_with("Value");
    let value = message.get_field_by_name("value").filter(|_| is_wrapper);
    value.filter(|value| value.kind().as_message().is_none())
}

/// Whether its JSON can be something else than an object with its fields.
pub(crate) fn is_well_known(message: &MessageDescriptor) -> bool {
    message.package_name() == "google.protobuf"
}

/// Whether text can be a value of this field.
pub(super) fn takes_text(field: &FieldDescriptor) -> bool {
    let Kind::Message(message) = field.kind() else { return true };
    let is_text = matches!(message.name(), "Timestamp" | "Duration" | "FieldMask" | "Value");
    (is_well_known(&message) && is_text) || wrapped(&message).is_some()
}

/// Sets `field` or `field.field` to a text of the URL, or appends that to a list. Returns
/// whether that has replaced another value.
pub(crate) fn set(
    mut message: &mut Map<String, Value>,
    descriptor: &MessageDescriptor,
    path: &str,
    text: &str,
) -> Result<bool, String> {
    let fields = resolve(descriptor, path)?;
    let (field, outer) = fields.split_last().expect("a path has at least one name");
    for outer in outer {
        let inner = slot(message, outer, Map::new().into()).as_object_mut();
        message = inner.ok_or_else(|| format!("{} is not an object", outer.name()))?;
    }
    let value = value(&field.kind(), text);
    if field.is_list() {
        let list = slot(message, field, Value::Array(Vec::new())).as_array_mut();
        list.ok_or_else(|| format!("{} is not a list", field.name()))?.push(value);
        return Ok(false);
    }

    let slot = slot(message, field, Value::Null);
    let replaces = !slot.is_null() && *slot != value;
    *slot = value;
    Ok(replaces)
}

/// The value of a field, for which the body can use either name. If it uses both, both stay, and
/// the request is rejected when it is read.
fn slot<'a>(
    message: &'a mut Map<String, Value>,
    field: &FieldDescriptor,
    empty: Value,
) -> &'a mut Value {
    if !message.contains_key(field.json_name())
        && let Some(value) = message.remove(field.name())
    {
        message.insert(field.json_name().to_owned(), value);
    }
    let slot = message.entry(field.json_name()).or_insert(Value::Null);
    if slot.is_null() {
        *slot = empty;
    }
    slot
}

/// JSON accepts text for all but booleans and the numbers of enums.
fn value(kind: &Kind, text: &str) -> Value {
    match kind {
        Kind::Bool if text.eq_ignore_ascii_case("true") => true.into(),
        Kind::Bool if text.eq_ignore_ascii_case("false") => false.into(),
        Kind::Enum(_) => text.parse::<i32>().map_or_else(|_| text.into(), Value::from),
        // A `+` of base64 that was not percent-encoded.
        Kind::Bytes => text.replace(' ', "+").into(),
        Kind::Message(message) if masks::is_mask(message) => masks::of_text(text),
        Kind::Message(message) => match wrapped(message) {
            Some(inner) => value(&inner.kind(), text),
            None => text.into(),
        },
        _ => text.into(),
    }
}

/// Removes what is not a field.
pub(super) fn drop_unknown(object: &mut Map<String, Value>, message: &MessageDescriptor) {
    object.retain(|name, _| kind_of(message, name).is_some());
}

/// Of a field that has both of its names, keeps the one in the `.proto`, unless that is null.
pub(super) fn drop_second_names(object: &mut Map<String, Value>, message: &MessageDescriptor) {
    for field in message.fields().filter(|field| field.name() != field.json_name()) {
        if let Some(value) = object.get(field.name()) {
            let dropped = if value.is_null() { field.name() } else { field.json_name() };
            object.remove(dropped);
        }
    }
}

/// Changes the object of a message, and those of all messages in it.
pub(super) fn at_all_levels(
    object: &mut Map<String, Value>,
    message: &MessageDescriptor,
    change: fn(&mut Map<String, Value>, &MessageDescriptor),
) {
    if is_well_known(message) && message.name() != "Empty" {
        return;
    }
    change(object, message);

    for (name, value) in object {
        let Some(Kind::Message(inner)) = kind_of(message, name) else { continue };
        let values = match value {
            Value::Array(list) => &mut list[..],
            one => std::slice::from_mut(one),
        };
        for object in values.iter_mut().filter_map(Value::as_object_mut) {
            at_all_levels(object, &inner, change);
        }
    }
}

/// What a member of a message's object is. For a map, `message` is its entry.
fn kind_of(message: &MessageDescriptor, name: &str) -> Option<Kind> {
    if message.is_map_entry() {
        return Some(message.map_entry_value_field().kind());
    }
    let own = find(message, name).ok().map(|field| field.kind());
    own.or_else(|| Some(message.get_extension_by_json_name(name)?.kind()))
}
