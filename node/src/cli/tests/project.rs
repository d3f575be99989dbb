//! What keeps a module's project up to date: `generate --check`, `upgrade`, and the warnings.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use balsa_build::NEWEST_EDITION;
use balsa_engine::wasm::embedded::KVSTORE;

use balsa_project::upgrade::warnings;

use super::*;

struct Project(tempfile::TempDir);

impl Project {
    fn new() -> Self {
        let project = Self(tempfile::tempdir().unwrap());
        let directory = project.0.path().display().to_string();
        Shell::new(&["module", "new", "shop", "--dir", &directory]).run().exits(Exit::Ok);
        project
    }

    /// `balsa module ARGUMENTS --path PROJECT`
    fn run(&self, arguments: &[&str]) -> Ran {
        let path = self.0.path().display().to_string();
        Shell::new(&[&["module"], arguments, &["--path", &path]].concat()).run()
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    fn write(&self, file: &str, text: &str) {
        fs::create_dir_all(self.path(file).parent().unwrap()).unwrap();
        fs::write(self.path(file), text).unwrap();
    }

    fn edit(&self, file: &str, edit: impl FnOnce(String) -> String) {
        self.write(file, &edit(fs::read_to_string(self.path(file)).unwrap()));
    }

    fn declare_edition(&self, line: &str) {
        self.edit("Cargo.toml", |text| text.replace(&format!("edition = {NEWEST_EDITION}"), line));
    }

    /// Gives the copy a file of another SDK.
    fn had(&self, file: &str, text: &str) {
        self.write(&format!("balsa-sdk/{file}"), text);
        let hash = blake3::hash(text.as_bytes()).to_hex();
        self.edit("balsa-sdk/copy.toml", |stamp| {
            let others = stamp.lines().filter(|line| !line.starts_with(&format!("{file:?}")));
            format!("{}\n{file:?} = {:?}\n", others.collect::<Vec<_>>().join("\n"), &hash[..16])
        });
    }

    fn files(&self) -> BTreeMap<PathBuf, String> {
        let (mut files, mut folders) = (BTreeMap::new(), vec![self.path("")]);
        while let Some(folder) = folders.pop() {
            for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
                match fs::read_to_string(&path) {
                    Ok(text) => drop(files.insert(path, text)),
                    Err(_) => folders.push(path),
                }
            }
        }
        files
    }

    fn warnings(&self) -> String {
        warnings(self.0.path()).concat()
    }

    /// The error of an upgrade that changes nothing.
    fn refusal(&self, arguments: &[&str], exit: Exit) -> String {
        let before = self.files();
        let ran = self.run(&[&["upgrade"], arguments].concat()).exits(exit);
        assert!(self.files() == before, "{}", ran.err);
        ran.err
    }
}

#[test]
fn a_check_of_the_generated_code_names_the_files_and_writes_nothing() {
    let project = Project::new();
    project.write("src/proto/mine.rs", "// Not generated.");
    project.run(&["generate", "--check"]).exits(Exit::Ok);
    project.edit("proto/shop.proto", |text| text.replace("shop.v1", "shop.v2"));
    let before = project.files();
    let ran = project.run(&["generate", "--check"]).exits(Exit::No);
    let files = ":\n  src/proto/mod.rs\n  src/proto/shop.v1.rs\n  src/proto/shop.v2.rs\n";
    assert!(ran.text().ends_with(files) && project.files() == before, "{}", ran.text());

    project.run(&["generate"]).exits(Exit::Ok);
    project.run(&["generate", "--check"]).exits(Exit::Ok);
    assert!(!project.path("src/proto/shop.v1.rs").exists());
    assert!(project.path("src/proto/mine.rs").exists());
    fs::remove_dir_all(project.path("src/proto")).unwrap();
    project.run(&["generate", "--check"]).exits(Exit::No);
    assert!(!project.path("src/proto").exists());
}

#[test]
fn a_checkout_with_crlf_is_up_to_date() {
    let project = Project::new();
    for (path, text) in project.files() {
        fs::write(path, text.replace('\n', "\r\n")).unwrap();
    }
    let before = project.files();
    assert_eq!(project.warnings(), "");
    project.run(&["generate", "--check"]).exits(Exit::Ok);
    assert!(project.run(&["upgrade"]).exits(Exit::Ok).text().ends_with(" is up to date\n"));
    assert!(project.files() == before);
}

#[test]
fn an_upgrade_makes_an_old_project_a_new_one_also_after_an_interruption() {
    let project = Project::new();
    let new = project.files();
    project.had("src/key.rs", "// Old.");
    project.had("src/lib.rs", "// Old.");
    project.had("src/gone/away.rs", "// Old.");
    fs::remove_file(project.path("balsa-sdk/src/item.rs")).unwrap();
    project.write("src/proto/mod.rs", "// Old.");
    // An earlier upgrade has replaced one file, and begun the next one.
    project.write("balsa-sdk/src/key.rs", &new[&project.path("balsa-sdk/src/key.rs")]);
    project.write("balsa-sdk/.draft", "// Half");
    assert!(project.warnings().ends_with("older than this balsa; run `balsa module upgrade`"));

    let ran = project.run(&["upgrade"]).exits(Exit::Ok);
    let end = "balsa-sdk: 1 changed, 1 added, 1 removed\nupdated src/proto/mod.rs\n";
    assert!(ran.text().ends_with(end), "{}", ran.text());
    assert!(project.files() == new && !project.path("balsa-sdk/src/gone").exists());
    assert_eq!(project.warnings(), "");
}

#[test]
fn templates_have_the_newest_edition() {
    for (template, key) in [
        (include_str!("../../../tools/project/templates/Cargo.toml.in"), "edition ="),
        (
            include_str!("../../../tools/project/templates/typescript/package.json.in"),
            "\"edition\":",
        ),
        (include_str!("../../../tools/project/templates/react/package.json.in"), "\"edition\":"),
    ] {
        assert!(template.contains(&format!("{key} {NEWEST_EDITION}")), "{template}");
    }
}

#[test]
fn an_upgrade_keeps_the_edition_by_which_a_project_behaves() {
    for (release, declared, kept) in [
        ("4", "", 1),
        ("4", "edition = 2", 1),
        ("5", "", 2),
        ("5", "edition = 1", 1),
        ("6", "", 1),
        ("6", "edition = 2", 2),
        ("damaged", "", 2),
        ("damaged", "edition = 1", 1),
    ] {
        let project = Project::new();
        project.declare_edition(declared);
        let stamped = format!("release = {release} #");
        project.edit("balsa-sdk/copy.toml", |stamp| stamp.replace("release = ", &stamped));

        for _ in 0..2 {
            project.run(&["upgrade"]).exits(Exit::Ok);
            let manifest = fs::read_to_string(project.path("Cargo.toml")).unwrap();
            assert!(manifest.contains(&format!("edition = {kept}\n")), "{release}: {manifest}");
        }
    }
}

#[test]
fn a_wrong_edition_is_named() {
    for (value, why) in [
        ("0", "must be a number from 1 to"),
        ("'2'", "must be a number from 1 to"),
        ("2024", "is 2024, but this Balsa has editions from 1 to"),
    ] {
        let project = Project::new();
        project.declare_edition(&format!("edition = {value}"));
        let error = project.refusal(&[], Exit::Usage);
        assert!(error.contains(&format!("`edition` in [package.metadata.balsa] {why}")), "{error}");
    }
}

#[test]
fn edits_are_replaced_only_by_force_and_are_saved() {
    let project = Project::new();
    project.write("balsa-sdk/src/lib.rs", "// Mine.");
    project.write("balsa-sdk/src/mine.rs", "// Mine.");
    assert_eq!(project.warnings(), "", "an edited copy is not old");
    assert!(project.refusal(&[], Exit::No).contains("has edits in src/lib.rs; pass --force"));
    let json = project.run(&["upgrade", "--force", "-o", "json"]).exits(Exit::Ok).json();
    let saved = Path::new(json["saved"].as_str().unwrap()).join("src/lib.rs");
    assert_eq!(fs::read_to_string(saved).unwrap(), "// Mine.");
    assert!(project.path("balsa-sdk/src/mine.rs").exists());
    project.run(&["upgrade"]).exits(Exit::Ok);
}

#[test]
fn a_copy_without_a_stamp_is_saved_and_keeps_its_other_folders() {
    let project = Project::new();
    fs::remove_file(project.path("balsa-sdk/copy.toml")).unwrap();
    assert_eq!(project.warnings(), "");
    project.write("balsa-sdk/src/gone.rs", "// Old, or mine.");
    project.write("balsa-sdk/notes/mine.md", "Mine.");
    assert!(project.warnings().contains("older"));
    let json = project.run(&["upgrade", "-o", "json"]).exits(Exit::Ok).json();
    assert_eq!(json["removed"], serde_json::json!(["src/gone.rs"]));
    assert!(Path::new(json["saved"].as_str().unwrap()).join("src/gone.rs").exists());
    assert!(project.path("balsa-sdk/notes/mine.md").exists());
}

#[test]
fn a_project_of_the_first_release_must_give_up_its_generator_first() {
    let project = Project::new();
    project.had("src/lib.rs", "// Old.");
    project.write("balsa-sdk/build/Cargo.toml", "package.name = 'balsa-build'");
    assert!(project.refusal(&["--force"], Exit::No).contains("replace `include_proto!`"));
}

#[test]
fn a_newer_copy_is_replaced_only_by_force() {
    let project = Project::new();
    let new = project.files();
    project.had("src/lib.rs", "// Newer.");
    project.edit("balsa-sdk/copy.toml", |stamp| stamp.replace("release = ", "release = 10"));
    assert!(project.warnings().ends_with("newer than this balsa; upgrade balsa"));
    assert!(project.refusal(&[], Exit::No).contains("is from a newer release"));
    project.run(&["upgrade", "--force"]).exits(Exit::Ok);
    assert!(project.files() == new);
}

#[test]
fn nothing_but_a_copy_is_replaced() {
    let project = Project::new();
    project.write("checkout/Cargo.toml", include_str!("../../../../sdk/Cargo.toml"));
    project.write("other/Cargo.toml", "package.name = 'other'");
    let manifest = fs::read_to_string(project.path("Cargo.toml")).unwrap();
    for (dependency, exit, why) in [
        ("balsa-sdk.path = 'checkout'", Exit::No, "is not a copy"),
        ("balsa-sdk.path = 'other'", Exit::No, "is not a copy"),
        ("balsa-sdk.git = 'file:///balsa'", Exit::No, "comes from git or a registry"),
        ("balsa-sdk = '0.1'", Exit::No, "comes from git or a registry"),
        ("balsa-sdk.path = 'absent'", Exit::Usage, "cannot read"),
        ("", Exit::Usage, "has no dependency on balsa-sdk"),
    ] {
        let own = r#"balsa-sdk = { path = "balsa-sdk" }"#;
        project.write("Cargo.toml", &manifest.replace(own, dependency));
        let error = project.refusal(&["--force"], exit);
        assert!(error.contains(why), "{error}");
        assert_eq!(project.warnings(), "");
    }
}

#[test]
fn a_mistake_in_a_proto_file_stops_an_upgrade_before_it_begins() {
    let project = Project::new();
    project.had("src/lib.rs", "// Old.");
    project.edit("proto/shop.proto", |text| text + "message M { Missing m = 1; }");
    assert!(project.refusal(&[], Exit::Usage).contains("shop.proto"));
}

#[test]
fn upgrade_dev_and_check_warn_of_a_project_without_overflow_checks() {
    let project = Project::new();
    let check = || {
        let shell = Shell::new(&["module", "check", "m.wasm"]).file("m.wasm", KVSTORE);
        let manifest = fs::read(project.path("Cargo.toml")).unwrap();
        shell.file("Cargo.toml", &manifest).run().exits(Exit::Ok).text().to_owned()
    };
    assert!(!check().contains("warning"));
    project.edit("Cargo.toml", |text| text.replace("overflow-checks = true", ""));
    let upgraded = project.run(&["upgrade"]).exits(Exit::Ok).text().to_owned();
    for text in [upgraded, project.warnings(), check()] {
        assert!(text.contains("set `overflow-checks = true` under [profile.release]"), "{text}");
    }
}
