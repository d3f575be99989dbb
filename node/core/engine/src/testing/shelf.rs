//! A module that declares collections of every kind, and stores whatever rows a test gives it.

use balsa_sdk::AsKey;
use balsa_sdk::abi::{Collection, Declaration, Kind};
use prost::Message;

use super::section::{COMMAND, ModuleSection};

/// Its only method. [`put`] makes a request.
pub const PUT: &str = "/shelf.v1.Shelf/Put";

const SHELF: &str = r#"(module
  (import "balsa_v1" "input_read" (func $input_read (param i32 i32 i32)))
  (import "balsa_v1" "output" (func $output (param i32 i32)))
  (import "balsa_v1" "put" (func $put (param i32 i32 i32 i32)))
  (import "balsa_v1" "running" (func $running (result i64)))
  (memory (export "memory") 20)
  (func (export "balsa_abi_1"))
  (func (export "balsa_call") (param $method i32) (param $len i32) (result i32)
    (local $value i32)
    (call $input_read (i32.const 0) (i32.const 0) (local.get $len))
    (local.set $value (i32.add (i32.const 4) (i32.load (i32.const 0))))
    (call $put (i32.const 4) (i32.load (i32.const 0))
      (local.get $value) (i32.sub (local.get $len) (local.get $value)))
    (call $output (i32.const 0) (i32.const 0))
    (i32.const 0)))"#;

/// The module `shelf`, with [`declaration`].
pub fn wasm() -> Vec<u8> {
    version("0.1.0", &declaration(), &[])
}

/// Another version of it. `files` is an encoded `FileDescriptorSet` with more messages.
pub fn version(version: &str, declaration: &Declaration, files: &[u8]) -> Vec<u8> {
    let mut wasm = wat::parse_str(SHELF).expect("it is a module");
    let mut section = ModuleSection::of_service("shelf", "Shelf", &[("Put", COMMAND)], false);
    section.version = version.into();
    section.declaration = Some(declaration.encode_to_vec());
    section.file_descriptor_set.extend(files);
    section.append_to(&mut wasm);
    wasm
}

/// Its collections.
pub fn declaration() -> Declaration {
    let of = |kind: Kind, name: &str, key: &str, value: &str| Collection {
        kind: kind.into(),
        name: name.into(),
        key: key.into(),
        value: value.into(),
        ..Collection::default()
    };
    let (text, number) = ("shelf.v1.ShelfText", "google.protobuf.UInt64Value");
    let collections = vec![
        of(Kind::Item, "count", "", number),
        of(Kind::Map, "totals", "string", number),
        Collection { version: 2, newest: 2, ..of(Kind::Map, "seats", "string, u16", text) },
        Collection { map: "seats".into(), unique: true, ..of(Kind::Index, "owners", "string", "") },
        Collection { map: "seats".into(), ..of(Kind::Feed, "changes", "", "") },
        of(Kind::Map, "types", "u8", "google.protobuf.Type"),
        of(Kind::Map, "blobs", "u8", ""),
        of(Kind::Versions, "pages", "string", text),
        of(Kind::Journal, "events", "", text),
        of(Kind::Schedule, "holds", "string, u16", ""),
        Collection { running: true, ..of(Kind::Timer, "lease", "", "") },
    ];
    Declaration { collections, ..Declaration::default() }
}

/// The stored key of an entry of a map, as the SDK encodes it.
pub fn stored<K: AsKey<K>>(map: &str, key: &K) -> Vec<u8> {
    let mut stored = [map.as_bytes(), &[1]].concat();
    key.write(&mut stored);
    stored
}

/// A request that stores this row.
pub fn put(key: &[u8], value: &[u8]) -> Vec<u8> {
    let length = u32::try_from(key.len()).expect("keys are short");
    [&length.to_le_bytes(), key, value].concat()
}
