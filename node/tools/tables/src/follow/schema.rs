//! What decides how a module's rows are printed.

use prost::Message;
use prost_reflect::DescriptorPool;
use prost_types::FileDescriptorProto;

use crate::Tables;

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
        let columns: Vec<_> = table.columns.iter().map(|it| (&it.name, it.kind)).collect();
        hasher.update(format!("{columns:?}").as_bytes());
    }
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
