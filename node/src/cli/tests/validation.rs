//! Rules of validation, which Balsa does not enforce.

use std::fs;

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
const RULES: &str = "does not enforce the rules of buf.validate and validate.rules in Item (count), \
    Order (as a whole, payer, id). Check them in the module's code";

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

fn module(command: &str, project: &tempfile::TempDir) -> Ran {
    Shell::new(&["module", command, "--path", project.path().to_str().unwrap()]).run()
}

#[test]
fn rules_fail_the_build_in_both_languages() {
    for (manifest, text, place) in [
        ("Cargo.toml", "", "[package.metadata.balsa]"),
        ("package.json", r#"{"name":"a","version":"1"}"#, "\"balsa\""),
    ] {
        let project = project(manifest, text);
        fs::create_dir_all(project.path().join("src/proto")).unwrap();
        let remedy = format!("set `validation` to \"in-code\" under {place} in {manifest}");

        for command in ["generate", "build"] {
            let err = module(command, &project).exits(Exit::Usage).err;
            assert!(err.contains(RULES) && err.contains(&remedy), "{err}");
        }
    }
}

#[test]
fn an_author_can_say_that_the_code_checks_the_rules() {
    for (manifest, text) in [
        ("Cargo.toml", "package.metadata.balsa.validation = 'in-code'"),
        ("package.json", r#"{"name":"a","version":"1","balsa":{"validation":"in-code"}}"#),
    ] {
        assert_eq!(module("generate", &project(manifest, text)).exits(Exit::Ok).err, "");

        let mistyped = project(manifest, &text.replace("in-code", "on"));
        let err = module("generate", &mistyped).exits(Exit::Usage).err;
        assert!(err.contains("must be \"in-code\""), "{err}");
    }
}
