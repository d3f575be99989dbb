//! No part uses one above it, or the whole.

use std::fs;
use std::path::Path;

/// Each may use those in earlier rows.
const LAYERS: [&[&str]; 8] = [
    &["deploy", "desired", "readiness", "service", "stream", "target"],
    &["base"],
    &["health", "maintenance"],
    &["write", "read", "checks", "join", "rejoin"],
    &["leader"],
    &["admin"],
    &["peer_service"],
    &["Replica", "backend", "lib"],
];

fn layer(name: &str) -> usize {
    LAYERS
        .iter()
        .position(|names| names.contains(&name))
        .unwrap_or_else(|| panic!("{name} is in no layer"))
}

fn check(path: &Path, part: &str) {
    if path.file_stem().unwrap() == "tests" {
        return;
    }
    if path.is_dir() {
        return fs::read_dir(path).unwrap().for_each(|file| check(&file.unwrap().path(), part));
    }
    let text = fs::read_to_string(path).unwrap();
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let depth = path.iter().rev().position(|name| name == "src").unwrap();
    let to_root = "super::".repeat(depth - usize::from(path.ends_with("mod.rs")));
    assert!(!code.contains(&to_root), "{} reaches the root without `crate::`", path.display());
    for rest in code.split("crate::").skip(1) {
        let used = rest.split(|it: char| !it.is_alphanumeric() && it != '_').next().unwrap();
        let is_outermost = [0, LAYERS.len() - 1].contains(&layer(part));
        let is_allowed =
            layer(used) < layer(part) || used == part || is_outermost && layer(used) == layer(part);
        assert!(is_allowed, "{} uses {used}", path.display());
    }
}

#[test]
fn no_import_runs_upward() {
    for file in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src")).unwrap() {
        let path = file.unwrap().path();
        check(&path, path.file_stem().unwrap().to_str().unwrap());
    }
}
