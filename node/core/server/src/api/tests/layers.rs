//! No part uses one above it or beside it, or the whole.

use std::fs;
use std::path::Path;

/// Each may use those in earlier rows.
const LAYERS: [&[&str]; 5] = [&["wire"], &["auth", "schema"], &["admin"], &["grpc"], &["web"]];

fn layer(name: &str) -> Option<usize> {
    LAYERS.iter().position(|names| names.contains(&name))
}

fn check(path: &Path, part: &str) {
    if path.file_stem().unwrap() == "tests" {
        return;
    }
    if path.is_dir() {
        return fs::read_dir(path).unwrap().for_each(|file| check(&file.unwrap().path(), part));
    }
    let own = layer(part).unwrap_or_else(|| panic!("{part} is in no layer"));
    let text = fs::read_to_string(path).unwrap();
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let depth = path.iter().rev().position(|name| name == "api").unwrap();
    let to_root = "super::".repeat(depth - usize::from(path.ends_with("mod.rs")));
    assert!(!code.contains(&to_root), "{} leaves its part without `crate::`", path.display());
    for rest in code.split("crate::api::").skip(1) {
        let used = rest.split(|it: char| !it.is_alphanumeric() && it != '_').next().unwrap();
        let is_allowed = used == part || layer(used).is_some_and(|used| used < own);
        assert!(is_allowed, "{} uses {used}", path.display());
    }
}

#[test]
fn no_import_runs_upward() {
    for file in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/api")).unwrap() {
        let path = file.unwrap().path();
        if !path.ends_with("mod.rs") && !path.ends_with("entry.rs") {
            check(&path, path.file_stem().unwrap().to_str().unwrap());
        }
    }
}
