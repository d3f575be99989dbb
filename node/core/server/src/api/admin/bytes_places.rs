//! Where the JSON of a method has bytes, so that the console can show them as text.
//!
//! Names do not tell that: a key of a map can have any name. Paths do not either, since a message
//! can contain itself. So the console gets the types, and follows them through the JSON.

use std::collections::{BTreeMap, BTreeSet};

use balsa_protojson::has_uuid_option;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

/// Numbers of types. The response follows the request, and other messages follow the response.
const BYTES: u32 = 1;
const REQUEST: u32 = 2;
/// Descriptors can be large. A method that exceeds one of these keeps all its bytes in base64.
const MEMBERS_MAX: usize = 1024;
const NAME_BYTES_MAX: usize = 256;

#[derive(Default)]
pub(super) struct BytesPlaces {
    /// The JSON names of the fields with bytes.
    pub(super) names: BTreeSet<String>,
    /// As `places` in `Method`. It has only the members that lead to bytes.
    pub(super) types: BTreeMap<String, u32>,
}

/// A field that has bytes or a message.
struct Member {
    owner: u32,
    field: FieldDescriptor,
    held: u32,
}

impl BytesPlaces {
    pub(super) fn of(request: MessageDescriptor, response: MessageDescriptor) -> Self {
        let mut members = members(vec![request, response]).unwrap_or_default();
        let mut places = Self::default();

        let mut open = vec![BYTES];
        while let Some(held) = open.pop() {
            for member in members.extract_if(.., |member| member.held == held) {
                open.push(member.owner);
                places.add(&member);
            }
        }
        places
    }

    fn add(&mut self, member: &Member) {
        let Member { owner, field, held } = member;
        if field.parent_message().is_map_entry() {
            self.types.insert(owner.to_string(), *held);
            return;
        }

        for name in [field.name(), field.json_name()] {
            self.types.insert(format!("{owner}.{name}"), *held);
        }

        let kind = match field.kind() {
            Kind::Message(entry) if entry.is_map_entry() => entry.map_entry_value_field().kind(),
            kind => kind,
        };
        if kind == Kind::Bytes {
            self.names.insert(field.json_name().to_owned());
        }
    }
}

/// Of these messages, and of all messages in them. `None` if they exceed a limit.
fn members(mut messages: Vec<MessageDescriptor>) -> Option<Vec<Member>> {
    let mut members = Vec::new();
    for (at, owner) in (REQUEST..).enumerate() {
        let Some(message) = messages.get(at).cloned() else { break };
        // These have JSON forms of their own.
        if message.package_name() == "google.protobuf" {
            continue;
        }

        for field in message.fields() {
            let held = match field.kind() {
                // A request can have the text of a UUID, which the node converts.
                Kind::Bytes if !has_uuid_option(&field) => BYTES,
                Kind::Message(inner) => number_of(inner, &mut messages),
                _ => continue,
            };

            let name_bytes = field.name().len().max(field.json_name().len());
            if members.len() == MEMBERS_MAX || name_bytes > NAME_BYTES_MAX {
                return None;
            }
            members.push(Member { owner, field, held });
        }
    }
    Some(members)
}

/// Adds the message if it is new.
fn number_of(message: MessageDescriptor, messages: &mut Vec<MessageDescriptor>) -> u32 {
    let at = messages.iter().position(|known| *known == message).unwrap_or(messages.len());
    if at == messages.len() {
        messages.push(message);
    }
    REQUEST + u32::try_from(at).expect("there are few members")
}

#[cfg(test)]
mod tests {
    use prost_reflect::DescriptorPool;

    use super::*;

    const PROTO: &str = r#"
        syntax = "proto3";
        import "balsa/v1/options.proto";
        import "google/protobuf/struct.proto";
        message Request {
          bytes raw_data = 1;
          map<string, string> labels = 2;
          map<string, bytes> files = 3;
          google.protobuf.Struct extra = 4;
          bytes id = 5 [(balsa_v1.field).uuid = true];
          repeated Request parts = 6;
        }
        message Response { string raw_data = 1; Request request = 2; }"#;

    #[test]
    fn only_a_field_of_the_type_bytes_has_bytes() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("t.proto"), PROTO).unwrap();
        let shipped = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../sdk/build/proto");
        let mut compiler = protox::Compiler::new([dir.path(), shipped.as_ref()]).unwrap();
        compiler.include_imports(true).open_file("t.proto").unwrap();
        let pool = DescriptorPool::decode(&*compiler.encode_file_descriptor_set()).unwrap();
        let message = |name: &str| pool.get_message_by_name(name).unwrap();
        let places = BytesPlaces::of(message("Request"), message("Response"));

        // As the console follows the members of JSON.
        let has_bytes = |root: u32, path: &str| {
            let step = |owner: u32, name: &str| {
                let of_field = places.types.get(&format!("{owner}.{name}"));
                of_field.or_else(|| places.types.get(&owner.to_string())).copied()
            };
            path.split('.').try_fold(root, step) == Some(BYTES)
        };
        for path in ["rawData", "raw_data", "files.labels", "parts.parts.parts.rawData"] {
            assert!(has_bytes(REQUEST, path), "{path}");
        }
        for path in ["labels.rawData", "labels.files", "extra.rawData", "id"] {
            assert!(!has_bytes(REQUEST, path), "{path}");
        }
        assert!(has_bytes(REQUEST + 1, "request.rawData") && !has_bytes(REQUEST + 1, "rawData"));
        assert_eq!(Vec::from_iter(places.names), ["files", "rawData"]);
    }
}
