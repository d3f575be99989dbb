//! What keeps a module's project up to date: `generate --check`, `upgrade`, and the warnings.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use balsa_engine::wasm::embedded::KVSTORE;

use balsa_project::upgrade::warnings;

use super::*;

const SINCE: &str = r#""since": "0.6.0""#;

struct Project(tempfile::TempDir);

impl Project {
    fn new() -> Self {
        Self::in_language("rust")
    }

    fn in_language(language: &str) -> Self {
        let project = Self(tempfile::tempdir().unwrap());
        let directory = project.0.path().display().to_string();
        let arguments = ["module", "new", "shop", "--lang", language, "--dir", &directory];
        Shell::new(&arguments).run().exits(Exit::Ok);
        project
    }

    /// A project in TypeScript with this text in place of `since`, and a copy of this version.
    fn older_in_typescript(settings: &str, version: &str) -> Self {
        let project = Self::in_language("ts");
        project.edit("package.json", |text| text.replace(SINCE, settings));
        project.had("module/package.json", &format!(r#"{{"version":"{version}"}}"#));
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

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap()
    }

    fn edit(&self, file: &str, edit: impl FnOnce(String) -> String) {
        self.write(file, &edit(self.read(file)));
    }

    /// Makes the copy's stamp one of an earlier release.
    fn stamp_release(&self, release: u32) {
        self.edit("balsa-sdk/copy.toml", |stamp| {
            format!("release = {release}\n{}", &stamp[stamp.find("[files]").unwrap()..])
        });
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
                match fs::read(&path) {
                    Ok(bytes) => drop(files.insert(path, String::from_utf8_lossy(&bytes).into())),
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
fn an_edition_in_rust_is_ignored() {
    for edition in 1..=4 {
        let project = Project::new();
        project.edit("Cargo.toml", |text| format!("{text}edition = {edition}\n"));
        let before = project.files();
        project.run(&["generate", "--check"]).exits(Exit::Ok);
        project.run(&["upgrade"]).exits(Exit::Ok);
        assert!(project.files() == before);
    }
}

#[test]
fn generated_code_names_the_version_of_the_copy_until_the_upgrade() {
    let project = Project::new();
    let new = project.files();
    project.stamp_release(8);
    project.edit("balsa-sdk/copy.toml", |stamp| format!("version = '0.6.0'\n{stamp}"));
    project.edit("src/proto/shop.v1.rs", |code| {
        code.replace(concat!("balsa-sdk ", env!("CARGO_PKG_VERSION")), "balsa-sdk 0.6.0")
    });
    project.run(&["generate", "--check"]).exits(Exit::Ok);

    project.run(&["upgrade"]).exits(Exit::Ok);
    assert!(project.files() == new);
}

#[test]
fn a_copy_that_is_too_old_for_the_generator_must_be_upgraded() {
    let stamped = Project::new();
    stamped.stamp_release(7);
    let unstamped = Project::new();
    for file in ["balsa-sdk/copy.toml", "balsa-sdk/src/fields.rs"] {
        fs::remove_file(unstamped.path(file)).unwrap();
    }

    for project in [stamped, unstamped] {
        for command in [&["generate"][..], &["generate", "--check"], &["build"]] {
            let error = project.run(command).exits(Exit::Usage).err;
            assert!(error.trim_end().ends_with("generates; run `balsa module upgrade`"), "{error}");
        }
        project.run(&["upgrade"]).exits(Exit::Ok);
        project.run(&["generate", "--check"]).exits(Exit::Ok);
    }
}

#[test]
fn an_edition_that_the_old_sdk_has_ignored_stops_an_upgrade() {
    let project = Project::older_in_typescript(r#""edition": 4"#, "0.3.0");
    for arguments in [&[][..], &["--force"]] {
        assert!(project.refusal(arguments, Exit::No).contains("npm pkg delete balsa.edition"));
    }

    project.edit("package.json", |text| text.replace(r#""edition": 4"#, ""));
    project.run(&["upgrade"]).exits(Exit::Ok);
}

#[test]
fn a_project_in_typescript_with_edition_3_or_4_upgrades_with_its_manifest_unchanged() {
    for (settings, version) in [(r#""edition": 3"#, "0.4.0"), (r#""edition": 4"#, "0.5.0")] {
        let project = Project::older_in_typescript(settings, version);
        let manifest = project.read("package.json");
        assert!(project.run(&["upgrade"]).exits(Exit::Ok).text().starts_with("upgraded "));
        assert!(project.run(&["upgrade"]).exits(Exit::Ok).text().ends_with(" is up to date\n"));
        assert_eq!(project.read("package.json"), manifest);
    }
}

#[test]
fn an_sdk_that_could_store_other_keys_builds_no_project() {
    for settings in [SINCE, "", r#""edition": 4"#] {
        let project = Project::older_in_typescript(settings, "0.5.0");
        project.write("node_modules/balsa-sdk/package.json", r#"{"version":"0.5.0"}"#);
        let error = project.run(&["build"]).exits(Exit::Usage).err;
        assert!(error.contains("needs balsa-sdk 0.6.0 or newer"), "{error}");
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
