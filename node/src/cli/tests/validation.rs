//! The warning that rules of validation are not enforced.

use std::fs;

use balsa_build::typescript;

use super::*;

const BUF: &str = r#"package buf.validate;
    import "google/protobuf/descriptor.proto";
    extend google.protobuf.FieldOptions { bool field = 1159; }
    extend google.protobuf.MessageOptions { bool message = 1159; }
    extend google.protobuf.OneofOptions { bool oneof = 1159; }"#;
const OLDER: &str = r#"package validate;
    import "google/protobuf/descriptor.proto";
    extend google.protobuf.FieldOptions { bool rules = 1071; }"#;
const SHOP: &str = r#"package shop;
    import "buf.proto";
    import "older.proto";
    message Order {
      option (buf.validate.message) = true;
      oneof payer { option (buf.validate.oneof) = true; string card = 1; }
      string id = 2 [(buf.validate.field) = true];
      map<string, Item> items = 3;
    }
    message Item { uint32 count = 1 [(validate.rules) = true]; Item part = 2; }
    message Unused { string id = 1 [(buf.validate.field) = true]; }
    service Shop { rpc Put(Order) returns (Order); }"#;
const WARNING: &str = "warning: rules of buf.validate and validate.rules are not enforced, so the \
    module's code must check: Item (count), Order (as a whole, payer, id)\n";

/// With the manifest of either language.
fn project(manifest: &str, text: &str) -> tempfile::TempDir {
    let project = tempfile::tempdir().unwrap();
    fs::write(project.path().join(manifest), text).unwrap();
    fs::create_dir(project.path().join("proto")).unwrap();
    for (name, text) in [("buf", BUF), ("older", OLDER), ("shop", SHOP)] {
        let path = project.path().join(format!("proto/{name}.proto"));
        fs::write(path, format!("syntax = 'proto3'; {text}")).unwrap();
    }
    project
}

#[test]
fn generate_names_the_rules_in_both_languages() {
    for (manifest, text) in [("Cargo.toml", ""), ("package.json", r#"{"name":"a","version":"1"}"#)]
    {
        let project = project(manifest, text);
        let shell = Shell::new(&["module", "generate", "--path", project.path().to_str().unwrap()]);
        assert_eq!(shell.run().exits(Exit::Ok).err, WARNING);
    }
}

#[test]
fn a_check_names_the_rules_and_passes() {
    let project = project("package.json", "");
    let label = (&"a".to_owned(), &"1".to_owned());
    let generated = typescript::generate(project.path(), label, &toml::Table::new()).unwrap();
    let section: Vec<_> = generated.metadata.iter().map(|byte| format!("\\{byte:02x}")).collect();
    let wasm = wat::parse_str(format!(
        r#"(module (memory (export "memory") 1) (func (export "balsa_abi_1"))
            (func (export "balsa_call") (param i32 i32) (result i32) unreachable)
            (@custom "balsa.module" "{}"))"#,
        section.concat()
    ));
    let shell = Shell::new(&["module", "check", "m.wasm"]).file("m.wasm", &wasm.unwrap());
    let ran = shell.run().exits(Exit::Ok);
    assert!(ran.text().contains(WARNING), "{}", ran.text());
}
