//! Finds the commit for `balsa --version`, and sets how a static binary is linked.
//!
//! Only this crate knows the commit, so a new one compiles no other crate again.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

/// `git archive` replaces this with the commit (.gitattributes).
const ARCHIVED: &str = "$Format:%H$";
/// Named explicitly, because git would also find a repository that only contains these sources.
const GIT_DIR: &str = "../.git";

fn main() {
    let commit = given().or_else(|| abbreviate(ARCHIVED)).or_else(checked_out);
    let commit = commit.as_deref().unwrap_or("unknown");
    println!("cargo::rustc-env=BALSA_BUILT_FROM={commit}");
    println!("cargo::rerun-if-changed=build.rs");
    // The addresses that a static binary corrects when it starts are a list of a megabyte, of which
    // this leaves some 30 KB. C's start-up code knows that form since glibc 2.36, and a static
    // binary has it in itself, so it does not matter where it runs.
    let features = env::var("CARGO_CFG_TARGET_FEATURE").unwrap_or_default();
    if features.split(',').any(|feature| feature == "crt-static") {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
        // `perf` finds the symbol file by this id. Not every system's C compiler asks for one.
        println!("cargo::rustc-link-arg-bins=-Wl,--build-id=sha1");
    }
}

/// The commit in `BALSA_COMMIT`, for sources without their repository, as in a Docker build.
fn given() -> Option<String> {
    println!("cargo::rerun-if-env-changed=BALSA_COMMIT");
    let given = env::var("BALSA_COMMIT").ok().filter(|given| !given.is_empty())?;
    let commit = abbreviate(&given);
    if commit.is_none() {
        println!("cargo::error=BALSA_COMMIT is {given:?}, but a commit has 7 or more hex digits");
    }
    commit
}

fn checked_out() -> Option<String> {
    // All branches, because the current one has no file while it is packed. A missing path would
    // cause a new build each time.
    for name in ["HEAD", "refs/heads", "reftable"] {
        let path = rev_parse(&["--git-path", name]).unwrap_or(format!("{GIT_DIR}/{name}"));
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    abbreviate(&rev_parse(&["HEAD"]).or_else(read_head)?)
}

fn rev_parse(arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    git.args(["--git-dir", GIT_DIR, "rev-parse"]).args(arguments);
    let output = git.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim_end().into())
}

/// `cargo install --git` also works on machines without the program git.
fn read_head() -> Option<String> {
    let read = |name: &str| fs::read_to_string(Path::new(GIT_DIR).join(name)).ok();
    let head = read("HEAD")?;
    match head.strip_prefix("ref: ") {
        Some(branch) => read(branch.trim_end()),
        None => Some(head),
    }
}

/// The first 12 digits, or `None` if `commit` is not a hash.
fn abbreviate(commit: &str) -> Option<String> {
    let commit = commit.trim();
    let is_hash = commit.len() >= 7 && commit.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hash.then(|| commit[..commit.len().min(12)].to_ascii_lowercase())
}
