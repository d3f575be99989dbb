//! Google's common imports and Balsa's options, so that modules need no copy of them.

use std::collections::BTreeSet;

use protox::Error;
use protox::file::{File, FileResolver};
use protox::prost_reflect::{
    DescriptorPool, FileDescriptor, Kind, MessageDescriptor, MethodDescriptor, Value,
};

const OPTIONS: &str = "balsa/v1/options.proto";

macro_rules! files {
    ($($name:literal,)*) => {
        &[$((
            concat!("google/", $name, ".proto"),
            include_str!(concat!("../proto/google/", $name, ".proto")),
        ),)* (OPTIONS, include_str!("../proto/balsa/v1/options.proto"))]
    };
}

/// Each file, by name.
pub(crate) const FILES: &[(&str, &str)] = files![
    "api/annotations",
    "api/client",
    "api/field_behavior",
    "api/field_info",
    "api/http",
    "api/httpbody",
    "api/launch_stage",
    "api/resource",
    "api/routing",
    "api/visibility",
    "longrunning/operations",
    "rpc/code",
    "rpc/error_details",
    "rpc/status",
    "type/color",
    "type/date",
    "type/datetime",
    "type/dayofweek",
    "type/decimal",
    "type/expr",
    "type/interval",
    "type/latlng",
    "type/localized_text",
    "type/money",
    "type/phone_number",
    "type/postal_address",
    "type/timeofday",
];

pub(crate) struct Common;

impl FileResolver for Common {
    fn open_file(&self, name: &str) -> Result<File, Error> {
        let file = FILES.iter().find(|(found, _)| *found == name);
        let (name, source) = file.ok_or_else(|| Error::file_not_found(name))?;
        File::from_source(name, source)
    }
}

/// Whether one of the method's REST rules is a `get:`.
pub(crate) fn has_get_path(method: &MethodDescriptor) -> bool {
    let options = method.options();
    options.extensions().any(|(of, rule)| of.full_name() == "google.api.http" && has_get(rule))
}

fn has_get(rule: &Value) -> bool {
    let Some(rule) = rule.as_message() else { return false };
    let others = rule.get_field_by_name("additional_bindings");
    let others = others.as_deref().and_then(Value::as_list).unwrap_or_default();
    rule.has_field_by_name("get") || others.iter().any(has_get)
}

/// The files that are imported only for their options, which the node reads. The module needs no
/// code for them. `own` has the names of the project's files.
pub(crate) fn only_options(pool: &DescriptorPool, own: &BTreeSet<String>) -> BTreeSet<String> {
    let has_options = |name: &str| match name.strip_prefix("google/api/") {
        Some("annotations.proto" | "http.proto") => true,
        rest => name == OPTIONS || rest.is_some() && !own.contains(name),
    };
    let mut unused = BTreeSet::new();
    let mut needed = BTreeSet::new();
    // A file comes after its imports.
    for file in pool.files().collect::<Vec<_>>().into_iter().rev() {
        if has_options(file.name()) && !needed.contains(file.name()) {
            unused.insert(file.name().to_owned());
        } else {
            needed.extend(types(&file).iter().filter_map(file_of));
        }
    }
    unused
}

/// The types of a file's fields, requests and responses.
fn types(file: &FileDescriptor) -> Vec<Kind> {
    let mut kinds = Vec::new();
    for service in file.services() {
        let messages = service.methods().flat_map(|method| [method.input(), method.output()]);
        kinds.extend(messages.map(Kind::Message));
    }
    let mut messages: Vec<MessageDescriptor> = file.messages().collect();
    while let Some(message) = messages.pop() {
        kinds.extend(message.fields().map(|field| field.kind()));
        messages.extend(message.child_messages());
    }
    kinds
}

fn file_of(kind: &Kind) -> Option<String> {
    match kind {
        Kind::Message(message) => Some(message.parent_file().name().to_owned()),
        Kind::Enum(values) => Some(values.parent_file().name().to_owned()),
        _ => None,
    }
}
