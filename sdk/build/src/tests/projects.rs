//! Projects with `.proto` files that were written for other servers.

use std::path::PathBuf;

use super::*;
use crate::{generate_api, generate_project, google};

const SHOP: &str = r#"syntax = "proto3";
package shop.v1;
// A thing.
message M {
  // Its café.
  string a = 1;
}
service Shop {
  rpc Put(M) returns (M);
  rpc Get(M) returns (M);
}
"#;
const OTHER: &str = r#"syntax = "proto3"; package other; message N {}
    service Other { rpc Do(N) returns (N); }"#;

/// Generates a project with these settings and these files in `proto/`.
fn project(settings: &str, files: &[(&str, &[u8])]) -> Result<(Crate, Vec<PathBuf>), String> {
    let crate_ = Crate::new(&[]);
    let root = crate_.protos.path();
    fs::write(root.join("Cargo.toml"), format!("[package.metadata.balsa]\n{settings}")).unwrap();
    for (name, bytes) in files {
        let path = root.join("proto").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    let overlooked =
        generate_project(root, crate_.out.path()).map_err(|error| error.to_string())?;
    Ok((crate_, overlooked))
}

fn shop(settings: &str, text: impl AsRef<[u8]>) -> Result<Crate, String> {
    project(settings, &[("shop/v1/shop.proto", text.as_ref())]).map(|(crate_, _)| crate_)
}

fn files(crate_: &Crate) -> Vec<prost_types::FileDescriptorProto> {
    FileDescriptorSet::decode(&*crate_.module("shop.v1").file_descriptor_set).unwrap().file
}

#[test]
fn services_in_folders_are_served_unless_they_were_only_imported_before() {
    let served = |settings, shop, other| {
        let files = [(shop, SHOP.as_bytes()), (other, OTHER.as_bytes())];
        let (crate_, overlooked) = project(settings, &files).unwrap();
        (crate_.module("shop.v1").methods.len(), overlooked)
    };
    assert_eq!(served("", "shop/v1/s.proto", "other/o.proto"), (3, vec![]));
    assert_eq!(served("", "shop/v1/s.proto", "google/o.proto"), (2, vec![]));
    assert_eq!(served("", "google/s.proto", "google/o.proto"), (3, vec![]));
    assert_eq!(served("", "s.proto", "other/o.proto"), (2, vec!["other/o.proto".into()]));
    assert_eq!(served("protos = ['s.proto', 'other']", "s.proto", "other/o.proto"), (3, vec![]));
    assert_eq!(served("protos = ['shop/']", "shop/v1/s.proto", "o.proto"), (2, vec![]));
}

#[test]
fn listed_methods_are_queries_in_the_table_and_in_the_descriptors() {
    let watch = r#"rpc Watch(M) returns (stream M) { option (google.api.http).get = "/v1/w"; }"#;
    let text = SHOP.replace("service Shop {", &format!("service Shop {{ {watch}"))
        + r#"import "google/api/annotations.proto";"#;
    assert!(shop("", &text).err().unwrap().contains("list it in `queries`"));
    let crate_ = shop("queries = ['shop.v1.Shop/Watch', 'Shop/Get']", &text).unwrap();
    let module = crate_.module("shop.v1");
    assert_eq!(module.methods.iter().map(|method| method.kind).collect::<Vec<_>>(), [2, 1, 2]);
    let methods = files(&crate_).pop().unwrap().service.remove(0).method;
    let levels = methods.into_iter().map(|method| method.options?.idempotency_level);
    assert_eq!(levels.collect::<Vec<_>>(), [Some(1), None, Some(1)]);
    assert!(module.file_descriptor_set.windows(5).any(|bytes| bytes == b"/v1/w"));
}

#[test]
fn the_code_names_the_version_of_the_projects_sdk() {
    let crate_ = shop("", SHOP).unwrap();
    assert_eq!(crate_.module("shop.v1").sdk, concat!("balsa-sdk ", env!("CARGO_PKG_VERSION")));

    generate_api(crate_.protos.path(), crate_.out.path(), "0.5.0").unwrap();
    assert_eq!(crate_.module("shop.v1").sdk, "balsa-sdk 0.5.0");
}

#[test]
fn the_setting_edition_changes_no_metadata() {
    let package = (&"shop".to_owned(), &"1.0.0".to_owned());
    let generated = |settings: &str| {
        let crate_ = shop(settings, SHOP).unwrap();
        let settings = settings.parse().unwrap();
        let made = crate::typescript::generate(crate_.protos.path(), package, &settings).unwrap();
        (crate_.text("shop.v1.rs"), made.metadata)
    };
    assert_eq!(generated("edition = 4"), generated(""));
}

#[test]
fn one_error_lists_all_streaming_commands_in_the_form_of_queries() {
    let watch = "rpc Watch(M) returns (stream M);";
    let text =
        SHOP.replace("rpc Get(", &format!("{watch} rpc Tail(M) returns (stream M); rpc Get("));
    let bare = format!("syntax = 'proto3'; message M {{}} service Shop {{ {watch} }}");
    let files = [("a.proto", text.as_bytes()), ("b.proto", bare.as_bytes())];

    let error = project("", &files).err().unwrap();
    let (advice, list) = error.split_once('\n').unwrap();
    assert!(advice.starts_with("3 methods return a stream"), "{error}");
    assert_eq!(list, "  \"shop.v1.Shop/Watch\",\n  \"shop.v1.Shop/Tail\",\n  \"Shop/Watch\"");
    project(&format!("queries = [{list}]"), &files).unwrap();
}

#[test]
fn typescript_names_the_parts_of_a_message_that_it_cannot_tell_apart() {
    let oneofs = "oneof paid_by { bool b = 2; } oneof paidBy { bool c = 3; } string a";
    let crate_ = shop("", SHOP.replace("string a", oneofs)).unwrap();
    let package = (&"shop".to_owned(), &"1.0.0".to_owned());
    let made = crate::typescript::generate(crate_.protos.path(), package, &toml::Table::new());
    let error = made.unwrap_err().to_string();
    assert!(
        error.contains("`paid_by` and `paidBy` of shop.v1.M would both be `paidBy`"),
        "{error}"
    );
}

#[test]
fn all_methods_with_a_get_path_can_be_listed_at_once() {
    let text = r#"syntax = "proto3"; package shop.v1; import "google/api/annotations.proto";
        message M {}
        service Shop {
          rpc Get(M) returns (M) { option (google.api.http).get = "/a"; }
          rpc Put(M) returns (M) { option (google.api.http).post = "/a"; }
          rpc Find(M) returns (M) {
            option (google.api.http) = { post: "/b" additional_bindings { get: "/b" } };
          }
          rpc Count(M) returns (M);
        }"#;
    for (settings, kinds) in [("", [1, 1, 1, 1]), ("queries = ['GET', 'Shop/Count']", [2, 1, 2, 2])]
    {
        let methods = shop(settings, text).unwrap().module("shop.v1").methods;
        assert_eq!(methods.iter().map(|method| method.kind).collect::<Vec<_>>(), kinds);
    }
}

#[test]
fn maps_in_options_give_the_same_code_each_time() {
    let entries = (0..20).map(|key| format!("parts {{ key: 'k{key}' value {{}} }}"));
    let entries = entries.collect::<Vec<_>>().join(" ");
    let text = format!(
        "{SHOP} import 'google/protobuf/descriptor.proto';
        message Page {{ map<string, Page> parts = 1; repeated string tags = 2; }}
        extend google.protobuf.FileOptions {{ Page page = 50000; }}
        option (page) = {{ {entries} parts {{ key: 'in' value {{ {entries} }} }} tags: ['z', 'a'] }};"
    );
    let set = || shop("", &text).unwrap().module("shop.v1").file_descriptor_set;
    let first = set();
    assert!(first == set());
    assert!(first.windows(6).any(|bytes| bytes == b"\x12\x01z\x12\x01a"), "lists keep their order");
}

#[test]
fn the_settings_can_give_the_module_another_name_than_that_of_its_package() {
    let crate_ = shop("name = 'till'", SHOP).unwrap();
    let code = crate_.text("shop.v1.rs");
    assert!(code.contains(r#"metadata: b"\x12\x04till\x08"#), "{code}");

    let package = (&"shop".to_owned(), &"1.0.0".to_owned());
    for (settings, name) in [("", "shop"), ("name = 'till'", "till")] {
        let settings = settings.parse().unwrap();
        let made = crate::typescript::generate(crate_.protos.path(), package, &settings).unwrap();
        assert!(made.metadata.ends_with(format!("\x12\x04{name}\x1a\x051.0.0").as_bytes()));
    }
}

#[test]
fn a_wrong_setting_is_named() {
    for (settings, why) in [
        ("queries = ['Shop/Gte']", "lists Shop/Gte, which names no method"),
        ("queries = 'Shop/Get'", "`queries` in [package.metadata.balsa] must be a list"),
        ("querys = []", "`querys` in [package.metadata.balsa] is unknown"),
        ("name = 'a shop'", "`name` in [package.metadata.balsa] must be a string of 1 to 64"),
        ("name = 7", "`name` in [package.metadata.balsa] must be a string"),
        ("protos = ['store']", "lists store, which is not in"),
    ] {
        let error = shop(settings, SHOP).err().unwrap();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn googles_common_imports_need_no_copy_and_get_code_only_for_their_messages() {
    let imports = google::FILES.iter().map(|(name, _)| format!("import \"{name}\";"));
    let text = SHOP.to_owned()
        + &imports.collect::<String>()
        + r#"message Book {
            option (google.api.resource) = { type: "shop/Book" pattern: "books/{book}" };
            string name = 1 [(google.api.field_behavior) = IDENTIFIER];
            google.api.HttpBody cover = 2;
            google.rpc.Status error = 3;
        }"#;
    let crate_ = shop("", text).unwrap();
    let api = crate_.text("google.api.rs");
    assert!(api.contains("struct HttpBody") && !api.contains("FieldBehavior"), "{api}");
    assert!(crate_.text("google.rpc.rs").contains("struct Status"));
    assert!(!crate_.text("mod.rs").contains("balsa_v1"));
}

#[test]
fn comments_are_left_out_on_request_or_if_nodes_would_refuse_their_size() {
    let count = |settings, text: &str| {
        let info = files(&shop(settings, text).unwrap()).remove(0).source_code_info;
        info.map_or(0, |info| info.location.len())
    };
    assert_eq!(count("", SHOP), 2);
    assert_eq!(count("comments = false", SHOP), 0);
    assert_eq!(count("", &SHOP.replace("A thing.", &"long".repeat(270_000))), 0);
}

#[test]
fn a_file_gives_the_same_code_however_windows_saves_it() {
    let expected = shop("", SHOP).unwrap().text("shop.v1.rs");
    let saved = format!("\u{feff}{}", SHOP.replace('\n', "\r\n"));
    let wide = |order: fn(u16) -> [u8; 2]| saved.encode_utf16().flat_map(order).collect();
    for bytes in [saved.as_bytes().to_vec(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
        assert_eq!(shop("", bytes).unwrap().text("shop.v1.rs"), expected);
    }
    let error = shop("", b"\n// caf\xe9\n").err().unwrap();
    assert_eq!(error, "shop/v1/shop.proto: line 2 is not UTF-8; save it as UTF-8");
}

#[test]
fn an_edition_is_refused_with_the_cause() {
    let error = shop("", SHOP.replace("syntax = \"proto3\"", "edition = \"2023\"")).err().unwrap();
    assert!(error.starts_with("shop/v1/shop.proto:1: editions are not supported"), "{error}");
}

#[test]
fn a_called_service_gets_a_client_and_is_not_served() {
    let more = "rpc Move(N) returns (N); rpc Tail(N) returns (stream N); rpc Do";
    let other = OTHER.replace("rpc Do", more);
    let both = [("shop/s.proto", SHOP.as_bytes()), ("o.proto", other.as_bytes())];
    let (crate_, overlooked) =
        project("clients = ['o.proto']\nqueries = ['Other/Do']", &both).unwrap();
    assert_eq!((crate_.module("shop.v1").methods.len(), overlooked), (2, vec![]));
    assert_eq!(files(&crate_).len(), 1);
    let code = fs::read_to_string(crate_.out.path().join("other.rs")).unwrap();
    let code: String = code.split_whitespace().collect();
    assert!(code.contains("fnr#move(ctx:&mut::balsa_sdk::Context,request:&N"));
    assert!(code.contains("fnr#do(ctx:&::balsa_sdk::View,request:&N"));
    assert!(code.contains("constMOVE:::balsa_sdk::Rpc<N,N>"));
    assert!(!code.contains("fntail") && !code.contains("TAIL") && !code.contains("OtherServer"));
}

#[test]
fn a_client_needs_a_file_with_a_service() {
    for (file, why) in [("o.proto", "not in any include"), ("google/type/date.proto", "no service")]
    {
        let error = shop(&format!("clients = ['{file}']"), SHOP).err().unwrap();
        assert!(error.contains(&format!("lists {file}: ")) && error.contains(why), "{error}");
    }
}
