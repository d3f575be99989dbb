//! `balsa module fuzz`: its report, its file and its errors.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use balsa_engine::testing::{COMMAND, ModuleSection, Tape, courier, install, module_wasm};
use balsa_protocol::command::{self as pb, command::Kind};
use base64::prelude::*;
use prost::Message;
use serde_json::json;

use super::*;

const OPEN: &str = "(call $output (i32.const 0) (i32.const 0)) (i32.const 0)";
const REFUSE: &str = "(call $output (i32.const 0) (i32.const 10)) (i32.const 9)";

/// A module `gate`, whose command `Pass` runs `code`. That ends with the status.
fn gate(code: &str) -> Vec<u8> {
    gate_with(code, "")
}

fn gate_with(code: &str, exports: &str) -> Vec<u8> {
    let text = format!(
        r#"(module
          (import "balsa_v1" "output" (func $output (param i32 i32)))
          (import "balsa_v1" "input_read" (func $read (param i32 i32 i32)))
          (memory (export "memory") 1)
          (data (i32.const 0) "\08\09\12\06closed")
          (data (i32.const 16) "\08\0d\12\04oops")
          (func (export "balsa_abi_1")) {exports}
          (func (export "balsa_call") (param i32 i32) (result i32) {code}))"#
    );
    let mut wasm = wat::parse_str(text).unwrap();
    ModuleSection::of_service("gate", "Gate", &[("Pass", COMMAND)], false).append_to(&mut wasm);
    wasm
}

/// A directory with modules, which outlasts a command.
struct Folder(tempfile::TempDir);

impl Folder {
    fn new() -> Self {
        let folder = Self(tempfile::tempdir().unwrap());
        let reply = |length, code| {
            gate(&format!("(call $output (i32.const 0) (i32.const {length})) (i32.const {code})"))
        };
        folder.write("open.wasm", reply(0, 0));
        folder.write("closed.wasm", reply(10, 9));
        folder.write("traps.wasm", gate("(unreachable)"));
        folder.write("tape.wasm", Tape::default().wasm());
        folder
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.0.path().join(name), content).unwrap();
    }

    /// `@` stands for the directory, and `~` for a space.
    fn fuzz(&self, arguments: &str) -> Ran {
        let line = format!("module fuzz --seed 1 --steps 300 --save @/found {arguments}");
        let words = line
            .split(' ')
            .map(|it| it.replace('~', " ").replace('@', self.0.path().to_str().unwrap()));
        let words: Vec<_> = words.collect();
        Shell::new(&words.iter().map(String::as_str).collect::<Vec<_>>()).run()
    }

    /// The file of the failure that a search finds, and its steps.
    fn find(&self, arguments: &str) -> (String, Vec<serde_json::Value>) {
        let ran = self.fuzz(&format!("{arguments} --output json")).exits(Exit::No);
        assert!(!ran.err.contains("warning"), "{}", ran.err);
        let failure = &ran.json()["failure"];
        (failure["file"].as_str().unwrap().into(), failure["steps"].as_array().unwrap().clone())
    }
}

fn replay(file: impl AsRef<Path>) -> Ran {
    Shell::new(&["module", "host", file.as_ref().to_str().unwrap()]).run()
}

#[test]
fn a_seed_repeats_a_search() {
    let folder = Folder::new();
    folder.write("lock.wasm", module_wasm("lock"));
    let [one, other] =
        [(); 2].map(|()| folder.fuzz("@/lock.wasm --output json").exits(Exit::Ok).json());
    assert_eq!((&one["steps"], &one["ok"]), (&300.into(), &true.into()));
    assert!(one["methods"][0]["succeeded"].as_u64().unwrap() > 0, "{one}");
    assert_eq!(one["methods"], other["methods"]);
    assert!(!folder.0.path().join("found").exists());
}

#[test]
fn a_search_that_gets_nowhere_says_so_and_why() {
    let ran = Folder::new().fuzz("@/closed.wasm").exits(Exit::No);
    for part in ["Gate/Pass", "FAILED_PRECONDITION: closed", "got nowhere: no command succeeded"] {
        assert!(ran.text().contains(part), "{}", ran.text());
    }
}

#[test]
fn successes_of_the_old_version_or_without_a_change_do_not_count() {
    let folder = Folder::new();
    let ran = folder.fuzz("@/closed.wasm --from @/open.wasm").exits(Exit::No);
    assert!(ran.text().contains("no command succeeded"), "{}", ran.text());
    // Without accounts, only its webhook succeeds, and ignores the events.
    folder.write("booking.wasm", module_wasm("booking"));
    folder.write("ledger.wasm", module_wasm("ledger"));
    folder.write("set-up", r#"{"call":"Ledger/OpenAccount","request":{"name":"box-office","unit":"c","limits":{"most":0}}}"#);
    let ran = folder.fuzz("@/booking.wasm --module @/ledger.wasm --setup @/set-up").exits(Exit::No);
    assert!(ran.text().contains("no command changed anything"), "{}", ran.text());
}

#[test]
fn a_search_tells_of_a_missing_invariant_and_of_a_refused_example() {
    let folder = Folder::new();
    folder.write("example", "{\"call\":\"Gate/Pass\"}");
    assert!(folder.fuzz("@/open.wasm").exits(Exit::Ok).text().contains("no invariant or index"));
    let ran = folder.fuzz("@/closed.wasm --examples @/example");
    assert!(ran.err.contains("step 1 is refused: FAILED_PRECONDITION: closed"), "{}", ran.err);
}

#[test]
fn the_file_fails_until_the_bug_is_mended_and_moves_with_its_module() {
    let (folder, parent) = (Folder::new(), tempfile::tempdir().unwrap());
    let (file, steps) = folder.find("@/traps.wasm");
    assert_eq!(steps.len(), 1);
    let moved = parent.path().join("moved");
    fs::rename(folder.0.path(), &moved).unwrap();
    let file = moved.join(Path::new(&file).strip_prefix(folder.0.path()).unwrap());
    replay(&file).exits(Exit::No);
    fs::copy(moved.join("open.wasm"), moved.join("traps.wasm")).unwrap();
    replay(&file).exits(Exit::Ok);
}

/// Replays a script that has lost its case, and adds to that line what the error advises.
fn accept_as_the_mend(file: &Path, cause: &str) {
    let error = replay(file).exits(Exit::No).err;
    assert!(error.contains(&format!("no longer reaches its case: {cause}")), "{error}");
    let between = |from, to| error.split_once(from).unwrap().1.split_once(to).unwrap().0;
    let mut lines: Vec<_> = fs::read_to_string(file).unwrap().lines().map(String::from).collect();
    let line = &mut lines[between("line ", ":").parse::<usize>().unwrap() - 1];
    line.insert_str(1, &format!("{},", between("mend, add ", " to this line")));
    fs::write(file, lines.join("\n")).unwrap();
    replay(file).exits(Exit::Ok);
}

#[test]
fn a_saved_call_that_is_now_refused_fails_until_that_is_expected() {
    let folder = Folder::new();
    let (file, _) = folder.find("@/traps.wasm");
    folder.fuzz(&format!("@/open.wasm --examples {file}")).exits(Exit::Ok);
    folder.write("traps.wasm", fs::read(folder.0.path().join("closed.wasm")).unwrap());
    accept_as_the_mend(file.as_ref(), "the call gets FAILED_PRECONDITION: closed");
    folder.write("traps.wasm", gate("(unreachable)"));
    replay(file).exits(Exit::No);
}

#[test]
fn a_saved_step_must_still_write_and_be_possible_up_to_the_mend() {
    let folder = Folder::new();
    folder.write("lock.wasm", module_wasm("lock"));
    let set_up = r#"{"activate":"lock.wasm"}
        {"call":"Lock/Acquire","request":{"name":"a","owner":"ann","ttlMs":5000}}
        {"advance":"5s"}"#;
    folder.write("set-up", set_up);
    let (file, _) = folder.find("@/traps.wasm --setup @/set-up");
    let saved = fs::read_to_string(&file).unwrap().replace("traps.wasm", "open.wasm");
    let saved =
        saved + "{\"target\":\"bank\"}\n" + r#"{"answer":"bank","status":200,"was":"written"}"#;
    for (script, cause) in
        [(saved.replace("5000", "9000"), "the step writes nothing"), (saved, "no effect waits")]
    {
        fs::write(&file, script).unwrap();
        accept_as_the_mend(file.as_ref(), cause);
    }
}

#[test]
fn an_internal_error_is_shown_beside_the_commonest_refusal() {
    let folder = Folder::new();
    folder.write("oops.wasm", gate("(call $output (i32.const 16) (i32.const 8)) (i32.const 13)"));
    // In one of the two orders, the other refusal is commoner.
    for arguments in ["@/oops.wasm --from @/closed.wasm", "@/closed.wasm --from @/oops.wasm"] {
        let ran = folder.fuzz(arguments);
        assert!(ran.text().contains("Gate/Pass returned INTERNAL: oops"), "{}", ran.text());
        let json = folder.fuzz(&format!("{arguments} --output json")).json();
        assert_eq!(json["methods"][0]["internal"], "INTERNAL: oops");
    }
}

#[test]
fn collections_alone_are_no_invariant() {
    let folder = Folder::new();
    for (module, lacks_one) in [("counter", true), ("lock", false)] {
        folder.write("module.wasm", module_wasm(module));
        let ran = folder.fuzz("@/module.wasm").exits(Exit::Ok);
        assert_eq!(ran.text().contains("has no invariant"), lacks_one, "{}", ran.text());
    }
}

#[test]
fn a_refusal_in_the_set_up_must_be_expected() {
    let folder = Folder::new();
    let arguments = "@/open.wasm --from @/closed.wasm --setup @/set-up";
    folder.write("set-up", "\n{\"call\":\"Pass\"}");
    let error = folder.fuzz(arguments).exits(Exit::Usage).err;
    assert!(error.contains("line 2: the call gets FAILED_PRECONDITION: closed"), "{error}");
    folder.write("set-up", r#"{"call":"Pass","expect":{"code":"FAILED_PRECONDITION"}}"#);
    folder.fuzz(arguments).exits(Exit::Ok);
}

#[test]
fn a_failure_is_saved_once_and_replaces_no_file() {
    let folder = Folder::new();
    let (file, _) = folder.find("@/traps.wasm");
    assert_eq!(folder.find("@/traps.wasm").0, file);
    fs::write(&file, "edited").unwrap();
    assert_ne!(folder.find("@/traps.wasm").0, file);
    assert_eq!(fs::read(&file).unwrap(), b"edited");
}

#[test]
fn a_failure_that_cannot_be_saved_is_reported() {
    let folder = Folder::new();
    folder.write("found", "not a directory");
    assert!(folder.fuzz("@/traps.wasm").exits(Exit::Usage).err.contains("is a file"));
    let found = folder.0.path().join("found");
    fs::remove_file(&found).unwrap();
    std::os::unix::fs::symlink("open.wasm/below", found).unwrap();
    let ran = folder.fuzz("@/traps.wasm").exits(Exit::No);
    assert!(ran.err.contains("cannot save in"), "{}", ran.err);
    assert!(ran.text().contains("gate traps in"), "{}", ran.text());
}

#[test]
fn the_upgrade_stays_although_the_old_version_has_the_bug_too() {
    let folder = Folder::new();
    folder.write("old.wasm", gate("(nop) (unreachable)"));
    let (file, steps) = folder.find("@/traps.wasm --from @/old.wasm");
    assert_eq!((steps.len(), steps[0]["activate"].as_str()), (2, Some("../traps.wasm")));
    replay(file).exits(Exit::No);
}

#[test]
fn the_file_has_the_backup_and_the_set_up() {
    let folder = Folder::new();
    folder.write("backup", dry_run::backup());
    let set_up = r#"{"activate":"open.wasm"}
        {"call":"Tape/Get","request":{"text":"b"},"expect":{"response":{"text":"2"}}}"#;
    folder.write("set-up", set_up);
    let (file, _) = folder.find("@/tape.wasm --backup @/backup --setup @/set-up");
    let text = fs::read_to_string(&file).unwrap();
    assert!(text.contains(r#"{"restore":"../backup"}"#) && text.contains("../open.wasm"), "{text}");
    replay(file).exits(Exit::No);
}

#[test]
fn a_bug_in_the_set_up_is_a_failure() {
    let folder = Folder::new();
    folder.write("set-up", "\n{\"call\":\"Gate/Pass\"}");
    let ran = folder.fuzz("@/traps.wasm --setup @/set-up --output json").exits(Exit::No);
    assert_eq!(ran.json()["failure"]["kind"], "trap");
    assert!(ran.err.contains("set-up: line 2"), "{}", ran.err);
}

#[test]
fn code_that_never_succeeds_is_named_and_fails_by_a_flag() {
    let folder = Folder::new();
    folder.write("lock.wasm", module_wasm("lock"));
    let json = folder.fuzz("@/lock.wasm --output json").json();
    assert!(json["tasks"][0]["succeeded"].as_u64() > Some(0), "{json}");
    let json = folder.fuzz("@/closed.wasm --from @/open.wasm --output json").json();
    assert_eq!(json["never_succeeded"], json!(["Gate/Pass"]));

    folder.fuzz("@/open.wasm --require-success").exits(Exit::Ok);
    let idle =
        gate_with(OPEN, r#"(func (export "balsa_answer") (param i32) (result i32) unreachable)"#);
    folder.write("idle.wasm", idle);
    for (flag, exit) in [("", Exit::Ok), (" --require-success", Exit::No)] {
        let ran = folder.fuzz(&format!("@/idle.wasm{flag}")).exits(exit);
        assert!(ran.text().contains("handler never succeeded"), "{}", ran.text());
    }
    folder.fuzz("@/idle.wasm --require-success --allow handler").exits(Exit::No);
    folder.fuzz("@/idle.wasm --require-success --allow handler~never~succeeded").exits(Exit::Ok);
}

#[test]
fn a_text_of_the_code_is_tried() {
    let folder = Folder::new();
    let code = format!(
        "(if (i32.eq (local.get 1) (i32.const 6)) (then
           (call $read (i32.const 64) (i32.const 2) (i32.const 4))
           (if (i32.eq (i32.load (i32.const 64)) (i32.const 0x646c6f67)) (then unreachable))))
         {REFUSE}"
    );
    folder.write("gold.wasm", gate(&code));
    assert_eq!(folder.find("@/gold.wasm").1[0]["request"]["text"], "gold");
}

#[test]
fn an_allowed_finding_is_counted_and_no_other_shrinks_into_it() {
    let folder = Folder::new();
    // An empty request divides by zero.
    let divide = "(drop (i32.div_u (i32.const 1) (local.get 1)))";
    folder.write("one.wasm", gate(&format!("{divide} {OPEN}")));
    let json = folder.fuzz("@/one.wasm --allow zero --output json").exits(Exit::Ok).json();
    assert!(json["allowed"][0]["count"].as_u64() > Some(1), "{json}");

    folder.write("two.wasm", gate(&format!("{divide} (unreachable)")));
    let (file, steps) = folder.find("@/two.wasm --allow zero");
    assert!(steps[0]["request"]["text"].is_string(), "{steps:?}");
    replay(&file).exits(Exit::No);
    folder.fuzz(&format!("@/one.wasm --examples {file}")).exits(Exit::No);
}

#[test]
fn an_allowed_invariant_hides_no_later_trap() {
    let folder = Folder::new();
    let check = format!(r#"(func (export "balsa_check") (result i32) {REFUSE})"#);
    folder.write("both.wasm", gate_with("(unreachable)", &check));
    let json = folder.fuzz("@/both.wasm --allow closed --output json").exits(Exit::No).json();
    assert_eq!(json["failure"]["kind"], "trap");
    assert!(json["failure"]["did"][0]["error"].is_string(), "{json}");
    assert!(replay(json["failure"]["file"].as_str().unwrap()).err.contains("gate traps in"));
}

#[test]
fn a_handler_with_a_known_trap_is_not_stuck_but_another_is() {
    let folder = Folder::new();
    folder.write("post.wasm", courier::listing("post", "0.1.0", &["trap", "error"]));
    let mut script = r#"{"known":"traps in handler trap"}
        {"target":"mail"}
        {"activate":"post.wasm"}"#
        .to_owned();
    for handler in ["trap", "error"] {
        let effect = BASE64_STANDARD.encode(courier::effect("mail", handler).encode_to_vec());
        let send = json!({ "call": "Send", "request_base64": effect });
        script += &format!("\n{send}\n{}", json!({ "answer": "mail", "status": 200 }));
    }
    folder.write("script", script);
    let error = replay(folder.0.path().join("script")).exits(Exit::No).err;
    assert!(error.contains("line 7: post is stuck in handler error"), "{error}");
}

#[test]
fn an_archive_gives_a_few_examples_whose_failure_git_ignores() {
    let folder = Folder::new();
    let archive = folder.0.path().join("archive");
    fs::create_dir(&archive).unwrap();
    let mut recorder = archive::Recorder::begin(&archive, "a");
    recorder.file(install("gate", &gate(OPEN), 0));
    let error = folder.fuzz("@/open.wasm --archive @/archive").exits(Exit::Usage).err;
    assert!(error.contains("no call of gate has succeeded"), "{error}");

    let rare = "DE893704004405320";
    let texts = (100..600).map(|it| it.to_string()).chain([rare.into()]);
    recorder.file(texts.map(|text| {
        let request = text.encode_to_vec().into();
        Kind::Call(pb::Call { method: "/gate.v1.Gate/Pass".into(), request, ..<_>::default() })
    }));
    let code = format!("(if (i32.eq (local.get 1) (i32.const 19)) (then unreachable)) {OPEN}");
    folder.write("new.wasm", gate(&code));
    folder.fuzz("@/new.wasm").exits(Exit::Ok);
    let ran = folder.fuzz("@/new.wasm --archive @/archive --output json").exits(Exit::No);
    assert!(ran.err.contains("examples from the archive: 5\n"), "{}", ran.err);
    let failure = &ran.json()["failure"];
    assert_eq!(failure["steps"][0]["request"]["text"], rare);
    let file = Path::new(failure["file"].as_str().unwrap());
    assert_eq!(fs::read(file.with_file_name(".gitignore")).unwrap(), b"*\n");
    assert_eq!(file.parent().unwrap().metadata().unwrap().permissions().mode() & 0o777, 0o700);
    replay(file).exits(Exit::No);
}

#[test]
fn bad_input_gets_its_cause() {
    let folder = Folder::new();
    folder.write("text.wasm", "text");
    folder.write("script", "# A comment\n{\"call\":\"Gate/Jump\"}\n");
    folder.write("restores", r#"{"restore":"./b"}"#);
    folder.write("replaces", r#"{"activate":"open.wasm"}"#);
    for (arguments, cause) in [
        ("@/traps.wasm --setup @/replaces", "replaces the module under test"),
        ("@/open.wasm --examples @", "is a directory; name a script"),
        ("@/open.wasm --setup @/open.wasm", "this is a module"),
        ("@", "no Cargo.toml"),
        ("@/absent.wasm", "absent.wasm"),
        ("@/text.wasm", "text.wasm"),
        ("@/open.wasm --module absent", "no module absent is installed"),
        ("@/open.wasm --from @/tape.wasm", "is the module tape, not gate"),
        ("@/open.wasm --from @/open.wasm", "the very module"),
        ("@/open.wasm --examples @/script", "script: line 2: "),
        ("@/open.wasm --setup @/script", "script: line 2: "),
        ("@/open.wasm --setup @/restores", "use --backup"),
        ("@/open.wasm --backup @/script", "script"),
        ("@/open.wasm --settings [1]", "not an object"),
        (r#"@/open.wasm --settings {"a":{}}"#, "`a` is no string"),
        (r#"@/open.wasm --settings {"a":1}"#, "settings"),
        ("@/open.wasm --allow ~", "would match every finding"),
        ("@/open.wasm --archive @/absent", "absent"),
        ("@/open.wasm --duration 0s", "more than 0"),
    ] {
        let ran = folder.fuzz(arguments).exits(Exit::Usage);
        assert!(ran.err.contains(cause), "{arguments}: {}", ran.err);
    }
}
