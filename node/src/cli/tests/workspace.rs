//! `balsa module new` inside a Cargo workspace.

use std::fs;
use std::path::Path;
use std::process::Command;

use balsa_project::upgrade::warnings;

use super::*;

fn workspace(manifest: &str) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    let app = root.path().join("crates/app");
    fs::create_dir_all(app.join("src")).unwrap();
    fs::write(app.join("src/lib.rs"), "").unwrap();
    fs::write(app.join("Cargo.toml"), "package.name = 'app'").unwrap();
    fs::write(root.path().join("Cargo.toml"), manifest).unwrap();
    root
}

fn create(project: &Path, language: &str) -> Ran {
    let project = project.to_str().unwrap();
    Shell::new(&["module", "new", "shop", "--lang", language, "--dir", project]).run()
}

#[track_caller]
fn expect_one_member(folder: &Path) {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["metadata", "--no-deps", "--offline", "--format-version=1"]);
    let output = cargo.current_dir(folder).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(metadata["workspace_members"].as_array().unwrap().len(), 1);
}

#[test]
fn cargo_loads_the_workspace_and_each_new_module() {
    let root = workspace("[workspace]\nmembers = ['crates/*']");
    create(&root.path().join("crates/web"), "ts").exits(Exit::Ok);
    for folder in ["crates/shop", "crates/app/../stock", "crates/more/till"] {
        let project = root.path().join(folder);
        assert!(create(&project, "rust").exits(Exit::Ok).err.contains("`exclude`"));
        expect_one_member(&project);
        assert_eq!(warnings(&project).concat(), "", "overflow is checked");
    }
    expect_one_member(root.path());
}

#[test]
fn the_manifest_gets_only_the_entry_that_it_needs() {
    // What is added is between bars.
    for marked in [
        "\u{feff}[workspace]\r\nmembers = ['./*'] # All.|\r\nexclude = [\"shop\"]|\r\n",
        "[workspace]\nmembers = ['s*p']\nexclude = [|\"shop\", |'old']",
        "workspace.members = ['**']|\nworkspace.exclude = [\"shop\"]|",
        "workspace = { members = ['*']|, exclude = [\"shop\"]| }",
        "workspace = { members = ['*'], exclude = ['shop'] }",
        "workspace.members = ['.', 'crates/*', '*-api']",
    ] {
        let root = workspace(&marked.split('|').step_by(2).collect::<String>());
        create(&root.path().join("shop"), "ts").exits(Exit::Ok);
        let manifest = fs::read_to_string(root.path().join("Cargo.toml")).unwrap();
        assert_eq!(manifest, marked.replace('|', ""));
    }
}

#[test]
fn nothing_is_created_where_it_cannot_be_excluded() {
    for members in ["'crates/shop'", "'.', 'crates/*'"] {
        let root = workspace(&format!("workspace.members = [{members}]"));
        let project = root.path().join("crates/shop");
        assert!(create(&project, "rust").exits(Exit::Usage).err.contains("from `members`"));
        assert!(!project.exists());
    }
}
