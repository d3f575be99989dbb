//! The service under test: its three versions, built as a user builds them, and its messages.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;
use std::{env, fs};

use bytes::Bytes;

use crate::harness::projects::target_dir;

const BALSA: &str = env!("CARGO_BIN_EXE_balsa");
/// More than an activation samples of an index, or tries of a migration.
pub(super) const FOUNDERS: u64 = 320;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub(super) struct Member {
    #[prost(uint64, tag = "1")]
    pub(super) id: u64,
    #[prost(string, tag = "2")]
    pub(super) mail: String,
    #[prost(uint32, tag = "3")]
    pub(super) cents: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Members {
    #[prost(message, repeated, tag = "1")]
    pub(super) members: Vec<Member>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) cursor: Bytes,
    #[prost(uint32, tag = "3")]
    pub(super) trial_ms: u32,
}

pub(super) fn path(method: &str) -> String {
    format!("/club.v1.Club/{method}")
}

/// As a language: Rust without loops over an index, which need apply version 12, and without names
/// for effects.
pub(super) const FOR_HELD: &str = "held";

/// The modules of versions 1 to 3 in `rust` or `ts`. Tests share them, until `balsa` or a source changes.
pub(super) fn versions(language: &str) -> [Vec<u8>; 3] {
    built("club", language)
}

/// Both versions of another service with the same name, which has only a map and its migration.
pub(super) fn order_lines(language: &str) -> [Vec<u8>; 2] {
    built("lines", language)
}

/// The four versions of a third one, whose values and keys change without a pause.
pub(super) fn shop(language: &str) -> [Vec<u8>; 4] {
    built("shop", language)
}

/// A fourth one, which only sends effects.
pub(super) fn payouts() -> [Vec<u8>; 1] {
    built("payouts", "rust")
}

/// The versions of the sources called `name`. All have one project, so cargo compiles one SDK.
fn built<const N: usize>(name: &str, language: &str) -> [Vec<u8>; N] {
    let dir = target_dir().with_file_name("module-new-projects").join(format!("life-{language}"));
    fs::create_dir_all(&dir).unwrap();
    let lock = fs::File::create(dir.join("lock")).unwrap();
    lock.lock().unwrap();

    let files = std::array::from_fn(|at| dir.join(format!("{name}-{}.wasm", at + 1)));
    let sources = ["proto", "rs", "ts"].map(|kind| source(&format!("{name}.{kind}.in")));
    let mut inputs = sources.iter().map(|it| &**it).chain([Path::new(BALSA)]);
    if inputs.any(|it| changed(it) > changed(&files[N - 1])) {
        build(&dir, name, language, &files);
    }
    files.map(|file: PathBuf| fs::read(file).unwrap())
}

fn changed(file: &Path) -> Option<SystemTime> {
    fs::metadata(file).and_then(|it| it.modified()).ok()
}

/// Version 4. A custom section makes another build of version 3.
pub(super) fn another_build(wasm: &[u8]) -> Vec<u8> {
    [wasm, &[0, 2, 1, b'x']].concat()
}

/// Version 1 as the module `clan`, which a renamed package would give. The service stays the same.
pub(super) fn renamed(wasm: &[u8]) -> Vec<u8> {
    // The name and the version in the module's metadata.
    let old = b"\x12\x04club\x1a\x050.1.0";
    let new = b"\x12\x04clan\x1a\x050.1.0";

    let mut wasm = wasm.to_vec();
    while let Some(at) = wasm.windows(old.len()).position(|bytes| bytes == old) {
        wasm[at..at + new.len()].copy_from_slice(new);
    }
    wasm
}

fn source(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cluster/life").join(name)
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn build(dir: &Path, name: &str, language: &str, files: &[PathBuf]) {
    let (language, reads_index) =
        if language == FOR_HELD { ("rust", false) } else { (language, true) };
    let (kind, file, manifest) = match language {
        "rust" => ("rs", "src/lib.rs", "Cargo.toml"),
        _ => ("ts", "src/index.ts", "package.json"),
    };

    let project = dir.join("club");
    let first_manifest = dir.join("first-manifest");
    if changed(Path::new(BALSA)) > changed(&first_manifest) {
        let _ = fs::remove_dir_all(&project);
        balsa(dir, &["module", "new", "club", "--lang", language]);
        if language != "rust" {
            link_packages(&project);
        }
        fs::copy(project.join(manifest), &first_manifest).unwrap();
    }
    fs::copy(source(&format!("{name}.proto.in")), project.join("proto/club.proto")).unwrap();

    let [code, settings] = [source(&format!("{name}.{kind}.in")), first_manifest]
        .map(|it| fs::read_to_string(it).unwrap());
    let code = code.replace("INDEX: bool = true", &format!("INDEX: bool = {reads_index}"));
    for (version, module) in (1..).zip(files) {
        fs::write(project.join(file), code.replace("{{version}}", &format!("{version}"))).unwrap();
        fs::write(project.join(manifest), settings.replace("0.1.0", &format!("0.{version}.0")))
            .unwrap();
        let built = balsa(&project, &["module", "build"]);
        fs::copy(project.join(built.lines().next().unwrap()), module).unwrap();
    }
}

/// In place of `npm install`, which needs a registry.
pub(super) fn link_packages(project: &Path) {
    let installed = project.join("node_modules");
    fs::create_dir(&installed).unwrap();
    symlink("../balsa-sdk/module", installed.join("balsa-sdk")).unwrap();
    for name in ["esbuild", "typescript"] {
        symlink(root().join("sdk/typescript/node_modules").join(name), installed.join(name))
            .unwrap();
    }
}

pub(super) fn balsa(dir: &Path, arguments: &[&str]) -> String {
    // Where no Node.js was installed, it is beside Python.
    let path = format!("{}:{}/target/venv/bin", env::var("PATH").unwrap(), root().display());
    let mut balsa = Command::new(BALSA);
    balsa.args(arguments).current_dir(dir).env("PATH", path);
    balsa.env("CARGO_TARGET_DIR", target_dir()).env("CARGO_NET_OFFLINE", "true");

    let output = balsa.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}
