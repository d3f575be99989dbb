//! The module `till` in both languages, with variants that have a bug.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{env, fs};

use balsa_engine::testing::append_section;

use crate::harness::projects::{BUILD, new_project, target_dir};
use crate::harness::{balsa, program};

/// The project in Rust. Its source describes the variants.
pub(super) async fn project_in_rust() -> PathBuf {
    let project = new_project("till").await;
    fs::write(project.join("src/lib.rs"), include_str!("till.rs.in")).unwrap();
    project
}

/// A build of the project in Rust that behaves as this variant, which has four letters.
pub(super) fn variant(built: &[u8], name: &str) -> Vec<u8> {
    const MARK: &[u8] = b"variant=none";
    let end = built.windows(MARK.len()).position(|bytes| bytes == MARK).unwrap() + MARK.len();
    let mut wasm = built.to_vec();
    wasm[end - 4..end].copy_from_slice(name.as_bytes());
    wasm
}

/// The same code with another hash.
pub(super) fn salted(wasm: &[u8], salt: &str) -> Vec<u8> {
    let mut wasm = wasm.to_vec();
    append_section(&mut wasm, "salt", salt.as_bytes());
    wasm
}

/// The packages that a project in TypeScript needs, if they are installed.
pub(super) fn node_packages() -> Option<PathBuf> {
    let packages = root().join("sdk/typescript/node_modules");
    packages.join(".ready").exists().then_some(packages)
}

/// Creates a new project in TypeScript in the empty directory `project`.
pub(super) async fn create_in_typescript(project: &Path, packages: &Path) {
    balsa(project, &["module", "new", "till", "--lang", "ts", "--dir", "."]).await.ends(0);

    // In place of `npm install`, which needs a registry.
    let installed = project.join("node_modules");
    fs::create_dir(&installed).unwrap();
    symlink("../balsa-sdk/module", installed.join("balsa-sdk")).unwrap();
    symlink(packages.join("esbuild"), installed.join("esbuild")).unwrap();
}

/// Gives the project in TypeScript the bug of the variant `adds`.
pub(super) fn plant_bug_in_typescript(project: &Path) {
    let function = r#"function applyDiscount(name: string) {
        if (name.endsWith("-49")) throw new Error(`no discount for ${name}`);
    }"#;
    edit(project, "src/index.ts", "const service", &format!("{function}\nconst service"));
    edit(project, "src/index.ts", "return { total };", "applyDiscount(name); return { total };");
}

pub(super) fn edit(project: &Path, file: &str, old: &str, new: &str) {
    let text = fs::read_to_string(project.join(file)).unwrap();
    assert!(text.contains(old), "{file} lacks {old:?}");
    fs::write(project.join(file), text.replace(old, new)).unwrap();
}

/// Builds the project's module, and compiles the module once for all nodes. On a busy machine,
/// compiling the runtime of TypeScript takes longer than a test waits for a node.
pub(super) async fn build(project: &Path) -> Vec<u8> {
    let files = balsa_module(project, &["build"]).await;
    let file = files.lines().next().unwrap();
    balsa_module(project, &["check", file]).await;
    fs::read(project.join(file)).unwrap()
}

/// Runs `balsa module`, which may take minutes, and returns its output.
async fn balsa_module(project: &Path, arguments: &[&str]) -> String {
    // Where no Node.js was installed, it is beside Python.
    let path = format!("{}:{}/target/venv/bin", env::var("PATH").unwrap(), root().display());
    let mut balsa = program();
    balsa.arg("module").args(arguments).current_dir(project).env("PATH", path).kill_on_drop(true);
    balsa.env("CARGO_TARGET_DIR", target_dir()).env("CARGO_NET_OFFLINE", "true");

    let ran = tokio::time::timeout(BUILD, balsa.output()).await.expect("it ends").unwrap();
    assert!(ran.status.success(), "{ran:?}");
    String::from_utf8(ran.stdout).unwrap()
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}
