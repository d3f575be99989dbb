//! What decides how a module's rows are printed.

use prost::Message;
use prost_reflect::DescriptorPool;
use prost_types::FileDescriptorProto;

use crate::{Selection, Tables, Type};

/// Columns would not do: cells also have the names of enums and of nested fields. Comments are left
/// out, and custom options count only through the columns that they change.
pub(super) fn add(hasher: &mut blake3::Hasher, module: &Tables, pool: &DescriptorPool) {
    hasher.update(module.module.as_bytes());
    for file in pool.file_descriptor_protos() {
        let file = FileDescriptorProto { source_code_info: None, ..file.clone() };
        hasher.update(&file.encode_length_delimited_to_vec());
    }
    for table in &module.tables {
        hasher.update(&table.collection.encode_length_delimited_to_vec());
        hasher.update(&(table.columns.len() as u64).to_le_bytes());
        for column in &table.columns {
            add_text(hasher, &column.name);
            add_type(hasher, column.kind);
        }
    }
}

/// Adds the chosen tables and rows, and the release, which decides how cells are spelled.
pub(super) fn add_selection(hasher: &mut blake3::Hasher, selection: &Selection) {
    add_text(hasher, env!("CARGO_PKG_VERSION"));
    hasher.update(&(selection.names.len() as u64).to_le_bytes());
    selection.names.iter().for_each(|name| add_text(hasher, name));
    hasher.update(&(selection.conditions.len() as u64).to_le_bytes());
    selection.conditions.iter().for_each(|condition| add_text(hasher, &condition.to_string()));
}

fn add_text(hasher: &mut blake3::Hasher, text: &str) {
    hasher.update(&(text.len() as u64).to_le_bytes()).update(text.as_bytes());
}

fn add_type(hasher: &mut blake3::Hasher, kind: Type) {
    let name = match kind {
        Type::Bool => "bool",
        Type::Integer { bits, is_signed: true } => &format!("int{bits}"),
        Type::Integer { bits, is_signed: false } => &format!("uint{bits}"),
        Type::Float => "float",
        Type::Double => "double",
        Type::Text => "text",
        Type::Enum => "enum",
        Type::Bytes => "bytes",
        Type::Time => "time",
        Type::Duration => "duration",
        Type::Decimal => "decimal",
        Type::Date => "date",
        Type::TimeOfDay => "time of day",
        Type::Uuid => "uuid",
        Type::Json => "json",
    };
    add_text(hasher, name);
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use balsa_sdk::abi::{Collection, Declaration, Kind};

    use super::*;

    const PROTO: &str = "syntax = 'proto3'; package t; import 'balsa/v1/options.proto';
        // An order.
        message M { string id = 1; State state = 2; } enum State { OPEN = 0; }";

    fn hash(source: &str) -> blake3::Hash {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("t.proto"), source).unwrap();
        let options = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../sdk/build/proto");
        let mut compiler = protox::Compiler::new([dir.path(), options.as_ref()]).unwrap();
        compiler.include_imports(true).include_source_info(true).open_file("t.proto").unwrap();
        let pool = DescriptorPool::decode(&*compiler.encode_file_descriptor_set()).unwrap();
        let (name, value) = ("m".into(), "t.M".into());
        let item = Collection { name, value, kind: Kind::Item.into(), ..Collection::default() };
        let declaration = Declaration { collections: vec![item], ..Declaration::default() };
        let mut hasher = blake3::Hasher::new();
        add(&mut hasher, &Tables::new("t", Some(&declaration), &pool), &pool);
        hasher.finalize()
    }

    #[test]
    fn each_selection_has_its_own_hash() {
        let hash = |names: &[&str], conditions: &[&str]| {
            let names = names.iter().map(|name| (*name).to_owned()).collect();
            let conditions = conditions.iter().map(|text| text.parse().unwrap()).collect();
            let mut hasher = blake3::Hasher::new();
            add_selection(&mut hasher, &Selection { names, conditions });
            *hasher.finalize().as_bytes()
        };
        let hashes = [
            hash(&[], &[]),
            hash(&["ab"], &[]),
            hash(&["a", "b"], &[]),
            hash(&["a=b"], &[]),
            hash(&[], &["a=b"]),
            hash(&[], &["a^=b"]),
            hash(&[], &["t.a=b"]),
        ];
        assert_eq!(std::collections::BTreeSet::from(hashes).len(), hashes.len());
    }

    #[test]
    fn all_that_changes_a_cell_counts_and_no_comment() {
        let with = |old, new| hash(&PROTO.replace(old, new));
        let before = hash(PROTO);
        assert_eq!(with("An order.", "What a customer\n// has ordered."), before);
        assert_ne!(with("OPEN", "NEW"), before);
        let is_uuid = |it| format!("id = 1 [(balsa_v1.field).uuid = {it}]");
        let (yes, no) = (is_uuid(true), is_uuid(false));
        assert_ne!(with("id = 1", &yes), with("id = 1", &no));
    }
}
