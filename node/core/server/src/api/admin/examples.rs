//! Methods with example requests, for the console.

use balsa_engine::wasm::{Method, MethodKind};
use balsa_protocol::admin as pb;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor};

use super::bytes_places::BytesPlaces;

/// Bytes of names in one example. Descriptors can be large.
const NAMES_BYTES_MAX: usize = 4096;
/// Levels of nested messages.
const DEPTH_MAX: usize = 8;

/// Describes a method of the module called `module`.
pub(super) fn describe(module: &str, method: &Method) -> pb::Method {
    let request = method.descriptor.input();
    let example = Example { room: NAMES_BYTES_MAX }.message(&request, &[]);
    let bytes = BytesPlaces::of(request, method.descriptor.output());

    pb::Method {
        name: method.path.trim_start_matches('/').to_owned(),
        module: module.to_owned(),
        query: method.kind == MethodKind::Query,
        streaming: method.streaming,
        client_streaming: method.client_streaming,
        example,
        bytes: bytes.names.into_iter().collect(),
        places: bytes.types.into_iter().collect(),
    }
}

/// Builds an example.
struct Example {
    /// Bytes left for names.
    room: usize,
}

impl Example {
    /// A message in JSON with a value in each field, until `room` is used up. `outer` has the types
    /// of the messages around it, which are not repeated.
    fn message(&mut self, of: &MessageDescriptor, outer: &[&MessageDescriptor]) -> String {
        let (mut fields, outer) = (Vec::new(), [outer, &[of]].concat());
        for field in of.fields() {
            let Some(name) = self.quote(field.json_name()) else { break };
            let Some(value) = self.value(&field, &outer) else { continue };
            // A oneof can have only one field. A scalar is left out: even its default sets it.
            let first = field.containing_oneof().and_then(|oneof| oneof.fields().next());
            if first.is_some_and(|first| first != field || first.kind().as_message().is_none()) {
                continue;
            }
            fields.push(match () {
                () if field.is_map() => format!("{name}:{{}}"),
                () if field.is_list() => format!("{name}:[{value}]"),
                () => format!("{name}:{value}"),
            });
        }
        format!("{{{}}}", fields.join(","))
    }

    /// A value of a field, of an entry of a list, or under a key of a map.
    fn value(&mut self, field: &FieldDescriptor, outer: &[&MessageDescriptor]) -> Option<String> {
        let kind = match field.kind() {
            Kind::Message(entry) if entry.is_map_entry() => entry.map_entry_value_field().kind(),
            kind => kind,
        };
        Some(match &kind {
            Kind::Message(inner) if outer.contains(&inner) || outer.len() == DEPTH_MAX => {
                return None;
            }
            // These have JSON forms of their own. An empty `Any` has none.
            Kind::Message(inner) if inner.package_name() == "google.protobuf" => {
                serde_json::to_string(&DynamicMessage::new(inner.clone())).ok()?
            }
            Kind::Message(inner) => self.message(inner, outer),
            Kind::Enum(of) => self.quote(of.default_value().name())?,
            Kind::Bytes | Kind::String => r#""""#.into(),
            Kind::Bool => "false".into(),
            Kind::Int64 | Kind::Uint64 | Kind::Sint64 | Kind::Fixed64 | Kind::Sfixed64 => {
                r#""0""#.into()
            }
            _ => "0".into(),
        })
    }

    fn quote(&mut self, name: &str) -> Option<String> {
        self.room = self.room.checked_sub(name.len() + 1)?;
        Some(serde_json::Value::from(name).to_string())
    }
}

#[cfg(test)]
mod tests {
    use balsa_engine::testing::engine;
    use balsa_engine::wasm::{Module, embedded};
    use prost_reflect::DescriptorPool;
    use prost_types::field_descriptor_proto::{Label, Type};
    use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};

    use super::*;

    #[test]
    fn the_examples_of_the_default_module_are_valid_requests() {
        let module = Module::load(&engine(), embedded::KVSTORE).unwrap();
        for method in module.methods() {
            let told = describe("kv", method);
            let mut json = serde_json::Deserializer::from_str(&told.example);
            DynamicMessage::deserialize(method.descriptor.input(), &mut json).unwrap();
            json.end().unwrap();
            match &*told.name {
                "kvstore.v1.KvStore/Get" => {
                    assert!(told.query && !told.streaming);
                    assert_eq!((&*told.example, told.module), (r#"{"key":""}"#, "kv".into()));
                    assert_eq!(told.bytes, ["key", "value"]);
                }
                "kvstore.v1.KvStore/Watch" => assert!(told.query && told.streaming),
                "kvstore.v1.KvStore/Put" => {
                    assert!(!told.query);
                    let expected = r#"{"key":"","value":"","prevKv":false,"ttlMs":"0"}"#;
                    assert_eq!(told.example, expected, "a condition would hold for some keys only");
                }
                _ => {}
            }
        }
    }

    #[test]
    fn an_example_of_a_message_in_itself_ends() {
        let field = |number: i32, name: String| FieldDescriptorProto {
            name: Some(name),
            number: Some(number),
            label: Some(Label::Repeated.into()),
            r#type: Some(Type::Message.into()),
            type_name: Some(format!(".t.M{}", number % 40)),
            ..Default::default()
        };
        let message = |of: usize| DescriptorProto {
            name: Some(format!("M{of}")),
            field: (1..100).map(|number| field(number, format!("f{number}"))).collect(),
            ..Default::default()
        };
        let mut pool = DescriptorPool::new();
        pool.add_file_descriptor_proto(FileDescriptorProto {
            name: Some("t.proto".into()),
            package: Some("t".into()),
            syntax: Some("proto3".into()),
            message_type: (0..40).map(message).collect(),
            ..Default::default()
        })
        .unwrap();
        let mut example = Example { room: NAMES_BYTES_MAX };
        let json = example.message(&pool.get_message_by_name("t.M0").unwrap(), &[]);
        assert!(serde_json::from_str::<serde_json::Value>(&json).unwrap()["f1"][0].is_object());
        assert!(json.len() < 20_000, "{json}");
    }
}
