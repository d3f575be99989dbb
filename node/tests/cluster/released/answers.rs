//! A project from the release's `balsa module new` builds and deploys unchanged. After
//! `balsa module upgrade` and a rebuild, it gives the same answers, for hardly more fuel.
//!
//! The cases are in the files beside this one. The name of a case that gets no answer begins with
//! "fails".

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{env, fs};

use serde_json::{Value, json};

use super::{Release, balsa_at, current, root};
use crate::harness::projects::{BUILD, target_dir};
use crate::harness::{Cluster, Setup, program_at, turn};

const RUST_CASES: &str = include_str!("answers.rs.in");
const TYPESCRIPT_CASES: &str = include_str!("answers.ts.in");
/// How much more fuel a case may need after the upgrade. Fuel is exact, so this covers no noise.
const MORE_FUEL_PERCENT: u64 = 5;

struct Project {
    /// The release's binary.
    released: PathBuf,
    dir: PathBuf,
}

impl Project {
    /// The release's template, whose response has a field for the text of a case.
    async fn new(release: Release, name: &str, language: &str) -> Self {
        let projects = target_dir().with_file_name("module-new-projects");
        let dir = projects.join(name);
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&projects).unwrap();
        let arguments = ["module", "new", name, "--lang", language];
        balsa_at(&release.binary, &projects, &arguments).await.ends(0);

        let project = Self { released: release.binary, dir };
        let response = "message AddResponse {";
        let with_text = format!("{response} string text = 2;");
        project.edit(&format!("proto/{name}.proto"), response, &with_text);
        project
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir.join(file)).unwrap()
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.dir.join(file), text).unwrap();
    }

    fn edit(&self, file: &str, old: &str, new: &str) {
        let text = self.read(file);
        assert!(text.contains(old), "{file} lacks {old}");
        self.write(file, &text.replace(old, new));
    }

    /// `balsa module ARGUMENTS`, which must end with `code`. Returns its output, or else its error.
    async fn run(&self, binary: &Path, arguments: &[&str], code: i32) -> String {
        // Where no Node.js was installed, it is beside Python.
        let path = format!("{}:{}/target/venv/bin", env::var("PATH").unwrap(), root().display());
        let mut balsa = program_at(binary);
        balsa.arg("module").args(arguments).current_dir(&self.dir).env("PATH", path);
        balsa.env("CARGO_TARGET_DIR", target_dir()).env("CARGO_NET_OFFLINE", "true");

        let output = tokio::time::timeout(BUILD, balsa.kill_on_drop(true).output()).await;
        let output = output.expect("it ends").unwrap();
        let [out, err] =
            [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {out}{err}");
        if code == 0 { out } else { err }
    }

    async fn build(&self, binary: &Path, file: &str) {
        let built = self.run(binary, &["build"], 0).await;
        fs::copy(self.dir.join(built.lines().next().unwrap()), self.dir.join(file)).unwrap();
    }

    /// Builds `old.wasm` with the release, and `unchanged.wasm` with this binary and the same SDK.
    async fn build_before_the_upgrade(&self) {
        self.build(&self.released, "old.wasm").await;
        // The changelog has this step, because the generated metadata has changed.
        self.run(current(), &["generate"], 0).await;
        self.build(current(), "unchanged.wasm").await;
    }

    async fn assert_it_deploys_and_keeps_its_answers(&self, service: &str, cases: &str) {
        self.build_before_the_upgrade().await;
        self.run(current(), &["upgrade"], 0).await;
        self.build(current(), "new.wasm").await;
        for file in ["unchanged.wasm", "new.wasm"] {
            self.assert_same_answers(cases, file).await;
        }

        let cluster = Cluster::start(Setup { replicas: 1, ..Setup::default() }).await;
        let (method, request) = (format!("{service}/Add"), r#"{"name":"item","amount":2}"#);
        for (file, total) in [("unchanged.wasm", "2"), ("new.wasm", "4")] {
            let path = self.dir.join(file);
            cluster.balsa(&["module", "push", path.to_str().unwrap()]).await.ends(0);
            assert_eq!(cluster.balsa(&["call", &method, request]).await.json()["total"], total);
        }
    }

    /// Runs the cases with `old.wasm` and with `file`, on the state that `old.wasm` has left.
    async fn assert_same_answers(&self, cases: &str, file: &str) {
        let quoted = cases.lines().filter_map(|line| line.trim_start().strip_prefix('"'));
        let names: Vec<_> = quoted.map(|line| line.split('"').next().unwrap()).collect();
        let calls = names.iter().map(|name| call(name)).collect::<String>();
        let script = [
            r#"{"activate":"./old.wasm","command_fuel":1000000000}"#,
            &calls,
            r#"{"mark":true}"#,
            &calls,
            r#"{"reset":true}"#,
            &format!(r#"{{"activate":"./{file}","command_fuel":1000000000}}"#),
            &calls,
        ];
        self.write("script.jsonl", &script.join("\n"));

        let replies = self.run(current(), &["host", "script.jsonl"], 0).await;
        let replies: Vec<Value> = replies.lines().map(|line| line.parse().unwrap()).collect();
        let old = &replies[names.len() + 2..];
        let new = &replies[2 * names.len() + 4..];
        assert_eq!(new.len(), names.len());

        let mut costlier = Vec::new();
        for ((name, old), new) in names.iter().zip(old).zip(new) {
            assert_eq!(answer(new), answer(old), "{file}: {name}");
            assert_ne!(new["response"]["text"], "", "the template does not call the cases");
            if needs_more_fuel(old, new) {
                costlier.push(format!("{name}: from {} to {}", old["fuel"], new["fuel"]));
            }
        }
        assert!(costlier.is_empty(), "{file}: these need more fuel: {costlier:#?}");
    }
}

/// A line of a script.
fn call(name: &str) -> String {
    let expect = match name {
        "fails with a status" => json!({ "code": "NOT_FOUND" }),
        _ if name.starts_with("fails") => json!({ "finding": { "kind": "trap" } }),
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
    new > old + old * MORE_FUEL_PERCENT / 100
}

/// `None` if the test is skipped.
async fn project_in_typescript(name: &str) -> Option<Project> {
    let release = Release::newest()?;
    let packages = root().join("sdk/typescript/node_modules");
    if !packages.join(".ready").exists() {
        balsa_skip::skipped("Node.js");
        return None;
    }
    let project = Project::new(release, name, "ts").await;

    // In place of `npm install`, which needs a registry.
    let installed = project.dir.join("node_modules");
    fs::create_dir(&installed).unwrap();
    symlink("../balsa-sdk/module", installed.join("balsa-sdk")).unwrap();
    symlink(packages.join("esbuild"), installed.join("esbuild")).unwrap();

    project.write("src/cases.ts", TYPESCRIPT_CASES);
    project.edit("src/index.ts", "import *", "import { answer } from './cases'; import *");
    project.edit("src/index.ts", "{ total };", "{ total, text: answer(ctx, name) };");
    Some(project)
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "long"]
    async fn a_project_in_rust_deploys_and_keeps_its_answers() {
        let Some(release) = Release::newest() else { return };
        let _turn = turn().await;
        let project = Project::new(release, "answers", "rust").await;

        // In the shared target directory, cargo tells one SDK from another by the name of its folder.
        fs::rename(project.dir.join("balsa-sdk"), project.dir.join("answers-sdk")).unwrap();
        project.edit("Cargo.toml", "\"balsa-sdk\"", "\"answers-sdk\"");

        let response = "AddResponse { total, text: cases::answer(ctx, &request.name)? }";
        project.write("src/cases.rs", RUST_CASES);
        project.edit("src/lib.rs", "struct Module;", "struct Module; mod cases;");
        project.edit("src/lib.rs", "[TOTALS]", "[TOTALS, cases::NOTE, cases::SEATS]");
        project.edit("src/lib.rs", "AddResponse { total }", response);
        project.assert_it_deploys_and_keeps_its_answers("Answers", RUST_CASES).await;
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn a_project_in_typescript_deploys_and_keeps_its_answers() {
        let Some(project) = project_in_typescript("replies").await else { return };
        let _turn = turn().await;
        project.assert_it_deploys_and_keeps_its_answers("Replies", TYPESCRIPT_CASES).await;
    }
}
