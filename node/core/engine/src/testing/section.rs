//! The metadata section of a module.

use prost::Message;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::method_options::IdempotencyLevel;
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet,
    MethodDescriptorProto, MethodOptions, ServiceDescriptorProto,
};
use wasm_encoder::{CustomSection, Section};

/// The custom section `balsa.module`; `sdk/ABI.md` documents it.
#[derive(Clone, PartialEq, Message)]
pub struct ModuleSection {
    #[prost(uint32, tag = "1")]
    pub abi: u32,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(string, tag = "3")]
    pub version: String,
    #[prost(bytes = "vec", tag = "4")]
    pub file_descriptor_set: Vec<u8>,
    #[prost(message, repeated, tag = "5")]
    pub methods: Vec<MethodRow>,
    #[prost(string, repeated, tag = "7")]
    pub request_metadata: Vec<String>,
    #[prost(bytes = "vec", optional, tag = "8")]
    pub declaration: Option<Vec<u8>>,
    #[prost(bool, tag = "11")]
    pub shares_index: bool,
}

/// A method of its table.
#[derive(Clone, PartialEq, Message)]
pub struct MethodRow {
    #[prost(string, tag = "1")]
    pub path: String,
    #[prost(uint32, tag = "2")]
    pub kind: u32,
}

/// Values of [`MethodRow::kind`].
pub const COMMAND: u32 = 1;
pub const QUERY: u32 = 2;

/// The request and response of all methods of [`super::tape()`] and [`super::board()`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Text {
    #[prost(string, tag = "1")]
    pub text: String,
}

impl ModuleSection {
    /// The section of a module with one service, whose methods have a [`Text`] in and out.
    pub fn of_service(
        module: &str,
        service: &str,
        methods: &[(&str, u32)],
        queries_stream: bool,
    ) -> Self {
        let row = |(method, kind): &(&str, u32)| MethodRow {
            path: format!("/{module}.v1.{service}/{method}"),
            kind: *kind,
        };
        let file = vec![proto(module, service, methods, queries_stream)];
        Self {
            abi: 1,
            name: module.into(),
            version: "0.1.0".into(),
            file_descriptor_set: FileDescriptorSet { file }.encode_to_vec(),
            methods: methods.iter().map(row).collect(),
            ..Self::default()
        }
    }

    /// Puts it at the end of a module.
    pub fn append_to(&self, wasm: &mut Vec<u8>) {
        append_section(wasm, "balsa.module", &self.encode_to_vec());
    }
}

/// Puts a custom section at the end of a module.
pub fn append_section(wasm: &mut Vec<u8>, name: &str, data: &[u8]) {
    CustomSection { name: name.into(), data: data.into() }.append_to(wasm);
}

fn proto(
    module: &str,
    service: &str,
    methods: &[(&str, u32)],
    queries_stream: bool,
) -> FileDescriptorProto {
    let message = format!("{service}Text");
    let method = |(method, kind): &(&str, u32)| {
        let is_query = *kind == QUERY;
        let level = match is_query {
            true => IdempotencyLevel::NoSideEffects,
            false => IdempotencyLevel::IdempotencyUnknown,
        };
        MethodDescriptorProto {
            name: Some((*method).into()),
            input_type: Some(format!(".{module}.v1.{message}")),
            output_type: Some(format!(".{module}.v1.{message}")),
            options: Some(MethodOptions {
                idempotency_level: Some(level.into()),
                ..Default::default()
            }),
            server_streaming: (is_query && queries_stream).then_some(true),
            ..Default::default()
        }
    };
    FileDescriptorProto {
        name: Some(format!("{module}/v1/{}.proto", service.to_lowercase())),
        package: Some(format!("{module}.v1")),
        message_type: vec![text_message(&message)],
        service: vec![ServiceDescriptorProto {
            name: Some(service.into()),
            method: methods.iter().map(method).collect(),
            ..Default::default()
        }],
        syntax: Some("proto3".into()),
        ..Default::default()
    }
}

/// The type of [`Text`], under another name.
pub fn text_message(name: &str) -> DescriptorProto {
    let text = FieldDescriptorProto {
        name: Some("text".into()),
        number: Some(1),
        label: Some(Label::Optional.into()),
        r#type: Some(Type::String.into()),
        json_name: Some("text".into()),
        ..Default::default()
    };
    DescriptorProto { name: Some(name.into()), field: vec![text], ..Default::default() }
}
