//! The SDKs in this binary, for the copies that projects get.

use std::collections::BTreeMap;

use include_dir::{Dir, include_dir};
use serde_json::{Map, Value};

use super::language::Language;

macro_rules! sdk {
    ($file:literal) => {
        include_str!(concat!("../../../../sdk/", $file))
    };
}

const COMMON: [(&str, &str); 5] = [
    ("LICENSE", sdk!("../LICENSE")),
    // For modules that call these.
    ("modules/kvstore.proto", sdk!("../kvstore-wasm/proto/kvstore.proto")),
    ("modules/ledger.proto", sdk!("../modules/ledger/proto/ledger.proto")),
    ("modules/lock.proto", sdk!("../modules/lock/proto/lock.proto")),
    ("modules/queue.proto", sdk!("../modules/queue/proto/queue.proto")),
];

const BESIDE_CRATE: [(&str, &str); 5] = [
    // `cargo fmt --all` follows path dependencies.
    (".rustfmt.toml", "disable_all_formatting = true\n"),
    ("ABI.md", sdk!("ABI.md")),
    ("Cargo.toml", sdk!("Cargo.toml")),
    ("balsa.h", sdk!("balsa.h")),
    ("module.proto", sdk!("module.proto")),
];
static CRATE: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../../../sdk/src");

const PACKAGES: [(&str, &str); 2] = [
    ("client/package.json", sdk!("typescript/client/package.json")),
    ("module/package.json", sdk!("typescript/module/package.json")),
];
static CLIENT: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../../../sdk/typescript/client/src");
static MODULE: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../../../sdk/typescript/module/src");
static BUILD: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../../../sdk/typescript/module/build");
static RUNTIME: &[u8] = include_bytes!("../../../../sdk/typescript/module/runtime.wasm.zst");

/// Contents, by their paths in a copy.
type Files = BTreeMap<String, Vec<u8>>;

pub(super) fn files(language: Language) -> Files {
    let mut files = Files::from(COMMON.map(|(path, text)| (path.into(), text.into())));
    // Outside its workspace, an SDK does without what needs that.
    match language {
        Language::Rust => {
            for (path, text) in BESIDE_CRATE {
                let own = text.lines().filter(|line| !line.ends_with("workspace = true"));
                files.insert(path.into(), own.flat_map(|it| it.bytes().chain(*b"\n")).collect());
            }
            add(&CRATE, "src", &mut files);
        }
        Language::TypeScript => {
            for (path, text) in PACKAGES {
                let mut package: Map<_, _> = serde_json::from_str(text).expect("npm reads it");
                package.retain(|key, _| !matches!(&**key, "scripts" | "devDependencies" | "files"));
                files.insert(path.into(), format!("{:#}\n", Value::from(package)).into());
            }
            add(&CLIENT, "client/src", &mut files);
            add(&MODULE, "module/src", &mut files);
            add(&BUILD, "module/build", &mut files);
            files.insert("module/runtime.wasm.zst".into(), RUNTIME.into());
        }
    }
    files
}

fn add(folder: &Dir<'_>, root: &str, files: &mut Files) {
    folder.dirs().for_each(|folder| add(folder, root, files));
    for file in folder.files() {
        files.insert(format!("{root}/{}", file.path().display()), file.contents().into());
    }
}
