//! `balsa module host`, and the SDK's wrapper of it. The scripts beside this file say what they
//! expect.

#![allow(clippy::unwrap_used, reason = "tests")]

mod backtraces;
mod profiles;
mod ranges;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use balsa_engine::testing::{Tape, module_wasm};
use serde_json::Value;

const TMP: &str = env!("CARGO_TARGET_TMPDIR");
const TESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests");

/// A directory with the program, and modules that are installed beside it. Tests may run in
/// processes of their own, so it is named after the first test of this one.
static INSTALLED: LazyLock<PathBuf> = LazyLock::new(|| {
    let dir = Path::new(TMP).join("scripts").join(std::thread::current().name().unwrap());
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir).unwrap();
    fs::hard_link(env!("CARGO_BIN_EXE_balsa"), dir.join("balsa")).unwrap();
    let install = |name: &str, wasm| fs::write(dir.join(format!("{name}.wasm")), wasm).unwrap();
    for package in "booking etcd ledger lock remit balsa-sdk-declared balsa-sdk-fixture".split(' ')
    {
        install(package.trim_start_matches("balsa-sdk-"), module_wasm(package));
    }
    let next = Tape { version: "0.2.0", ..Tape::default() };
    install("tape", Tape::default().wasm());
    install("tape-next", next.wasm());
    install("tape-renamed", Tape { service: "Other", ..next }.wasm());
    install("tape-trap", Tape { migrate: "trap", ..next }.wasm());
    install("tape-backfill", Tape { backfill: 3, ..next }.wasm());
    dir
});

fn balsa(verb: &str) -> Command {
    let mut balsa = Command::new(INSTALLED.join("balsa"));
    balsa.args(["module", verb]).env("BALSA_TEST_COMPILED", format!("{TMP}/compiled"));
    balsa
}

/// Returns standard output and error.
#[track_caller]
fn ends(command: &mut Command, code: i32) -> [String; 2] {
    let output = command.output().unwrap();
    let [out, err] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
    assert_eq!(output.status.code(), Some(code), "{out}{err}");
    [out, err]
}

fn script(text: impl AsRef<[u8]>) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new_in(&*INSTALLED).unwrap();
    fs::write(&file, text).unwrap();
    file
}

#[track_caller]
fn play(text: impl AsRef<[u8]>, code: i32) -> [String; 2] {
    ends(balsa("host").arg(script(text).path()), code)
}

/// The first block of code in a document after `heading`.
fn block(document: &str, heading: &str) -> String {
    let text = fs::read_to_string(format!("{TESTS}/../../docs/{document}")).unwrap();
    let block = text.split_once(heading).unwrap().1.split("```").nth(1).unwrap();
    block.split_once('\n').unwrap().1.into()
}

macro_rules! scripts {
    ($($name:ident),*) => {$(
        #[test]
        fn $name() {
            ends(balsa("host").arg(format!("{TESTS}/scripts/{}.jsonl", stringify!($name))), 0);
        }
    )*};
}

scripts!(backup, calls, effects, findings, streams, upgrades);

#[test]
fn the_example_gives_the_same_replies_however_it_was_saved() {
    let example = block("reference/sdks.md", "## The test harness");
    let printed = play(&example, 0);
    assert_eq!(printed[0].lines().count(), 6);
    let windows = format!("\u{feff}{}", example.trim_end().replace('\n', " \r\n\r\n\t"));
    assert_eq!(play(windows, 0), printed);
    assert!(play(example.replace('\n', "\r"), 2)[1].contains("line 1: lines must end with"));
    let wide: Vec<_> = example.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert!(play(wide, 2)[1].contains("line 1: it is not text in UTF-8"));
    assert!(play("# nothing\n", 2)[1].contains("no steps"));
}

#[test]
fn a_script_stops_with_the_line_and_the_cause() {
    for case in fs::read_to_string(format!("{TESTS}/scripts/errors.txt")).unwrap().lines() {
        let [code, line, cause] = case.split(" | ").collect::<Vec<_>>()[..] else {
            panic!("{case}")
        };
        let text = format!("{{\"activate\":\"tape.wasm\"}}\n\n{line}\n{{\"elect\":true}}");
        let [out, err] = play(text, code.parse().unwrap());
        assert!(err.contains(", line 3: ") && err.contains(cause), "{case}: {err}");
        assert_eq!(out.lines().count(), 2, "{case}");
    }
}

#[test]
fn standard_input_goes_on_after_errors() {
    let lines =
        script("nonsense\n{\"activate\":\"tape\"}\n{\"call\":\"Trap\"}\n{\"call\":\"Now\"}");
    let [out, err] = ends(balsa("host").stdin(File::open(&lines).unwrap()), 2);
    let replies: Vec<Value> = out.lines().map(|it| serde_json::from_str(it).unwrap()).collect();
    assert!(replies[0]["error"].is_string() && replies[2]["failed"].is_string(), "{out}");
    assert_eq!((replies[3]["code"].as_str(), &*err), (Some("OK"), ""));
}

#[test]
fn compiled_code_is_kept_for_the_user() {
    let (cache, script) = (tempfile::tempdir().unwrap(), script(r#"{"activate":"kvstore"}"#));
    let mut host = balsa("host");
    host.env_remove("BALSA_TEST_COMPILED").env("XDG_CACHE_HOME", cache.path());
    ends(host.arg(script.path()), 0);
    assert_eq!(fs::read_dir(cache.path().join("balsa/compiled")).unwrap().count(), 1);
}

#[test]
fn a_project_tests_its_present_code_on_the_engine() {
    ends(balsa("new").arg("shop").current_dir(&*INSTALLED), 0);
    let project = INSTALLED.join("shop");
    let tests = fs::read_to_string(format!("{TESTS}/scripts/wrapper.rs.in")).unwrap();
    let tests = tests.replace("{{manual}}", &block("modules/testing.md", "## On the real engine"));
    fs::write(project.join("src/tests.rs"), tests).unwrap();
    let target = Path::new(TMP).with_file_name("module-new");
    let [mut cargo, mut host] = [Command::new("cargo"), balsa("host")];
    for command in [&mut cargo, &mut host] {
        command
            .current_dir(&project)
            .env("CARGO_TARGET_DIR", &target)
            .env("CARGO_NET_OFFLINE", "true");
    }
    cargo.env("BALSA_TEST_COMPILED", format!("{TMP}/compiled"));
    let [out, _] = ends(cargo.arg("test").env("BALSA_BIN", INSTALLED.join("balsa")), 0);
    assert!(out.contains("as_in_the_manual ... ok"), "{out}");

    // The last build is still there, and must not be taken.
    fs::write(project.join("src/lib.rs"), "compile_error!(\"unfinished\");").unwrap();
    let [_, err] = ends(host.arg(script(r#"{"activate":"./shop"}"#).path()), 2);
    assert!(err.contains("the build failed") && err.contains("unfinished"), "{err}");
}
