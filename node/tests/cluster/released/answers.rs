//! A project of each release gives the same answers after `balsa module upgrade` and a rebuild, and
//! needs hardly more fuel for them.
//!
//! A project is the release's template and SDK from git, with the cases in the files beside this
//! one. The name of a case that no release answers begins with "fails". The name begins with
//! "fallback" if only edition 1 answers the case, and with "misuse" if edition 3 rejects the case.

use std::fmt::Write as _;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{env, fs};

use serde_json::{Value, json};

use super::{Release, commits, current, root};
use crate::harness::projects::{BUILD, target_dir};
use crate::harness::{program_at, turn};

/// Where releases have the templates of projects, the newest first.
const TEMPLATES: [&str; 4] = [
    "node/tools/project/templates",
    "node/project/templates",
    "node/src/cli/module/project",
    FIRST_TEMPLATES,
];
/// The templates of the first release, whose projects generate their code in a build script.
const FIRST_TEMPLATES: &str = "node/templates/module";
/// The releases before 0.2.0.
const WITHOUT_TYPESCRIPT: usize = 3;
/// How much more fuel a case may need after the upgrade. Fuel is exact, so this covers no noise.
const MORE_FUEL_PERCENT: u64 = 5;
/// What a call may need on top of that, once, to warn of a later edition. A case whose name has
/// "loop" needs far more, so that this amount cannot hide a cost of each repetition.
const FUEL_FOR_WARNINGS: u64 = 500_000;

struct Project {
    commit: &'static str,
    /// Cargo tells packages in a shared target directory apart by their names and folders.
    name: String,
    dir: PathBuf,
}

impl Project {
    /// `None` in a shallow clone: the test is skipped.
    fn empty(commit: &'static str, language: &str) -> Option<Self> {
        let mut git = std::process::Command::new("git");
        let found = git.args(["cat-file", "-e", commit]).current_dir(root()).output();
        if !found.is_ok_and(|it| it.status.success()) {
            balsa_skip::skipped("the history");
            return None;
        }

        let name = format!("{language}_{}", &commit[..8]);
        let dir = target_dir().with_file_name("module-new-projects").join(&name);
        let _ = fs::remove_dir_all(&dir);
        Some(Self { commit, name, dir })
    }

    fn released(&self, path: &str) -> Vec<u8> {
        Release::git(&["show", &format!("{}:{path}", self.commit)])
    }

    /// The paths of the release's files at or below `path`.
    fn released_paths(&self, path: &str) -> Vec<String> {
        let listed = Release::git(&["ls-tree", "-r", "--name-only", self.commit, path]);
        String::from_utf8(listed).unwrap().lines().map(String::from).collect()
    }

    fn has_released(&self, path: &str) -> bool {
        !self.released_paths(path).is_empty()
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir.join(file)).unwrap()
    }

    fn write(&self, file: &str, contents: impl AsRef<[u8]>) {
        let path = self.dir.join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, contents).unwrap();
    }

    fn edit(&self, file: &str, old: &str, new: &str) {
        self.write(file, self.read(file).replace(old, new));
    }

    fn add_template(&self, file: &str, template: &str) {
        let folder = TEMPLATES.into_iter().find(|it| self.has_released(it)).unwrap();
        self.write(file, self.released(&format!("{folder}/{template}.in")));
        for (old, new) in [
            ("{{name}}", &*self.name),
            ("{{snake}}", "shop"),
            ("{{service}}", "Shop"),
            ("{{module}}", "shop::v1"),
            ("{{package}}", "shop.v1"),
            ("{{edition}}", "2024"),
            ("{{rust}}", "1.85"),
            ("message AddResponse {", "message AddResponse { string text = 2;"),
        ] {
            self.edit(file, old, new);
        }
    }

    /// Copies parts of the release's folder `from`, with a stamp if the release wrote one.
    fn add_sdk(&self, to: &str, from: &str, parts: &[&str]) {
        let number = commits().iter().position(|it| *it == self.commit).unwrap() + 1;
        let mut stamp = format!("release = {number}\n[files]\n");
        for path in parts.iter().flat_map(|part| self.released_paths(&format!("{from}/{part}"))) {
            let (file, mut contents) = (&path[from.len() + 1..], self.released(&path));
            if file.ends_with("Cargo.toml") {
                contents = outside_workspace(str::from_utf8(&contents).unwrap()).into();
            }
            writeln!(stamp, "{file:?} = {:?}", hash(&contents)).unwrap();
            self.write(&format!("{to}/{file}"), contents);
        }

        if self.has_released("node/src/cli/module/upgrade.rs") {
            self.write(&format!("{to}/copy.toml"), stamp);
        }
    }

    /// The output of `balsa module ARGUMENTS`, which must succeed.
    async fn run(&self, binary: &Path, arguments: &[&str]) -> String {
        // Where no Node.js was installed, it is beside Python.
        let path = format!("{}:{}/target/venv/bin", env::var("PATH").unwrap(), root().display());
        let mut balsa = program_at(binary);
        balsa.arg("module").args(arguments).current_dir(&self.dir).env("PATH", path);
        balsa.env("CARGO_TARGET_DIR", target_dir()).env("CARGO_NET_OFFLINE", "true");

        let output = tokio::time::timeout(BUILD, balsa.kill_on_drop(true).output()).await;
        let output = output.expect("it ends").unwrap();
        let (out, err) = (String::from_utf8(output.stdout).unwrap(), output.stderr);
        assert!(output.status.success(), "{}: {out}{}", self.name, String::from_utf8_lossy(&err));
        out
    }

    /// The release's own binary if it is at hand and can build, so that generators are compared too.
    fn first_builder(&self) -> PathBuf {
        let binary = env::var("BALSA_PREVIOUS_BINARY").unwrap_or_default();
        let can_build = self.has_released("node/src/cli/module/build.rs");
        if binary.contains(self.commit) && can_build { binary.into() } else { current().into() }
    }

    async fn build(&self, binary: &Path, file: &str) {
        let built = self.run(binary, &["build"]).await;
        fs::copy(self.dir.join(built.lines().next().unwrap()), self.dir.join(file)).unwrap();
    }

    /// Runs the cases in `source` with both builds, on the state that the old one has left. Returns
    /// the replies of the new one to the fallbacks.
    async fn assert_same_answers(&self, source: &str, edition: i64) -> Vec<Value> {
        let quoted = source.lines().filter_map(|line| line.trim_start().strip_prefix('"'));
        let names: Vec<_> = quoted.map(|line| line.split('"').next().unwrap()).collect();
        let calls = names.iter().map(|name| call(name, edition)).collect::<String>();
        let script = [
            r#"{"activate":"./old.wasm","command_fuel":1000000000}"#,
            &calls,
            r#"{"mark":true}"#,
            &calls,
            r#"{"reset":true}"#,
            r#"{"activate":"./new.wasm","command_fuel":1000000000}"#,
            &calls,
        ];
        self.write("script.jsonl", script.join("\n"));

        let replies = self.run(current(), &["host", "script.jsonl"]).await;
        let replies: Vec<Value> = replies.lines().map(|line| line.parse().unwrap()).collect();
        let (old, new) = (&replies[names.len() + 2..], &replies[2 * names.len() + 4..]);
        assert_eq!(new.len(), names.len());

        let mut fallbacks = Vec::new();
        let mut costlier = Vec::new();
        for ((name, old), new) in names.iter().zip(old).zip(new) {
            assert_eq!(answer(new), answer(old), "{}: {name}", self.name);
            assert_ne!(new["response"]["text"], "", "the template does not call the cases");
            fallbacks.extend(name.starts_with("fallback").then(|| new.clone()));
            if needs_more_fuel(old, new) {
                costlier.push(format!("{name}: from {} to {}", old["fuel"], new["fuel"]));
            }
        }
        assert!(costlier.is_empty(), "{}: these need more fuel: {costlier:#?}", self.name);
        fallbacks
    }
}

/// A line of a script.
fn call(name: &str, edition: i64) -> String {
    let traps = name.starts_with("fails")
        || name.starts_with("fallback") && edition >= 2
        || name.starts_with("misuse") && edition >= 3;
    let expect = match name {
        "fails with a status" => json!({ "code": "NOT_FOUND" }),
        _ if traps => json!({ "finding": { "kind": "trap" } }),
        _ => json!({ "code": "OK" }),
    };
    let step = json!({ "call": "Add", "request": { "name": name, "amount": 2 }, "expect": expect });
    format!("{step}\n")
}

/// What a client can rely on. The text of a trap may change.
fn answer(reply: &Value) -> Value {
    let message = reply["finding"].is_null().then_some(&reply["message"]);
    json!([reply["code"], reply["response"], message])
}

/// If so, a call that was within its limit in the release could now run out of fuel.
fn needs_more_fuel(old: &Value, new: &Value) -> bool {
    let [old, new] = [old, new].map(|reply| reply["fuel"].as_u64().unwrap());
    new > old + old * MORE_FUEL_PERCENT / 100 + FUEL_FOR_WARNINGS
}

fn outside_workspace(manifest: &str) -> String {
    let manifest = manifest.replace("edition.workspace = true", "edition = \"2024\"");
    manifest.split_inclusive('\n').filter(|line| !line.ends_with("workspace = true\n")).collect()
}

/// As in a stamp, which takes CRLF for LF.
fn hash(contents: &[u8]) -> String {
    let kept = (0..contents.len()).filter(|at| !contents[*at..].starts_with(b"\r\n"));
    blake3::hash(&kept.map(|at| contents[at]).collect::<Vec<_>>()).to_hex()[..16].into()
}

async fn compare_in_rust(commit: &'static str) {
    const CASES: &str = include_str!("answers.rs.in");
    let Some(project) = Project::empty(commit, "rust") else { return };
    let is_first = project.has_released(FIRST_TEMPLATES);
    let sdk = format!("{}_sdk", project.name);

    project.add_template("Cargo.toml", "Cargo.toml");
    project.add_template("proto/shop.proto", "module.proto");
    project.add_template("src/lib.rs", "lib.rs");
    project.add_sdk(&sdk, "sdk", &["Cargo.toml", "src"]);
    project.edit("Cargo.toml", "\"balsa-sdk", &format!("\"{sdk}"));
    if is_first {
        project.add_template("build.rs", "build.rs");
        project.add_sdk(&sdk, "sdk", &["build"]);
    } else {
        project.add_template(".cargo/config.toml", "config.toml");
        fs::create_dir(project.dir.join("src/proto")).unwrap();
    }

    let response = "AddResponse { total, text: cases::answer(ctx, &request.name)? }";
    project.write("src/cases.rs", CASES);
    project.edit("src/lib.rs", "struct Module;", "struct Module; mod cases;");
    project.edit("src/lib.rs", "[TOTALS]", "[TOTALS, cases::NOTE, cases::SEATS]");
    project.edit("src/lib.rs", "AddResponse { total }", response);

    let _turn = turn().await;
    project.build(&project.first_builder(), "old.wasm").await;
    if is_first {
        give_up_build_script(&project, &sdk).await;
    }
    project.run(current(), &["upgrade"]).await;
    project.build(current(), "new.wasm").await;

    let manifest: toml::Table = project.read("Cargo.toml").parse().unwrap();
    let edition = manifest["package"]["metadata"]["balsa"]["edition"].as_integer().unwrap();
    project.assert_same_answers(CASES, edition).await;
}

/// What `balsa module upgrade` asks of a project of the first release.
async fn give_up_build_script(project: &Project, sdk: &str) {
    fs::remove_dir_all(project.dir.join(sdk).join("build")).unwrap();
    fs::remove_file(project.dir.join("build.rs")).unwrap();
    project.edit("Cargo.toml", "balsa-build =", "#");
    project.run(current(), &["generate"]).await;
    let included = r#"balsa_sdk::include_proto!("shop.v1");"#;
    project.edit("src/lib.rs", included, "mod proto; use proto::shop::v1::*;");
}

async fn compare_in_typescript(commit: &'static str) {
    const CASES: &str = include_str!("answers.ts.in");
    let packages = root().join("sdk/typescript/node_modules");
    if !packages.join(".ready").exists() {
        return balsa_skip::skipped("Node.js");
    }
    let Some(project) = Project::empty(commit, "ts") else { return };

    project.add_template("package.json", "typescript/package.json");
    project.add_template("proto/shop.proto", "module.proto");
    project.add_template("src/index.ts", "typescript/index.ts");
    project.add_sdk("balsa-sdk", "sdk/typescript", &["module"]);

    // In place of `npm install`, which needs a registry.
    let installed = project.dir.join("node_modules");
    fs::create_dir(&installed).unwrap();
    symlink("../balsa-sdk/module", installed.join("balsa-sdk")).unwrap();
    symlink(packages.join("esbuild"), installed.join("esbuild")).unwrap();

    project.write("src/cases.ts", CASES);
    project.edit("src/index.ts", "import *", "import { answer } from './cases'; import *");
    project.edit("src/index.ts", "{ total };", "{ total, text: answer(ctx, name) };");

    let _turn = turn().await;
    project.build(&project.first_builder(), "old.wasm").await;
    let upgraded = project.run(current(), &["upgrade"]).await;
    project.build(current(), "new.wasm").await;

    let manifest: Value = project.read("package.json").parse().unwrap();
    let edition = manifest["balsa"]["edition"].as_i64().unwrap();
    let has_fallbacks = commit == commits()[WITHOUT_TYPESCRIPT];
    for reply in project.assert_same_answers(CASES, edition).await {
        let said = if has_fallbacks { &reply["logs"] } else { &reply["finding"] };
        assert_eq!(said.to_string().matches("edition 2").count(), 1, "{reply}");
    }
    assert_eq!(upgraded.contains("warning: in edition 1"), has_fallbacks, "{upgraded}");
}

#[tokio::test]
async fn the_newest_release_keeps_its_answers_in_rust() {
    compare_in_rust(commits().last().unwrap()).await;
}

#[tokio::test]
async fn each_release_keeps_its_answers_in_typescript() {
    for commit in &commits()[WITHOUT_TYPESCRIPT..] {
        compare_in_typescript(commit).await;
    }
}

mod long {
    #[tokio::test]
    #[ignore = "long"]
    async fn older_releases_keep_their_answers_in_rust() {
        for commit in super::commits().iter().rev().skip(1) {
            super::compare_in_rust(commit).await;
        }
    }
}
