//! Invariants on archives and backups.

use std::path::Path;

use balsa_engine::testing::{COMMAND, ModuleSection, QUERY, append_section, install, relay, shelf};
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_sdk::abi::{self, Declaration};
use prost::Message;

use super::archive::Recorder;
use super::*;

/// The key `x` must be absent.
const RULE: &str = r#"(data (i32.const 3000) "x")
  (func (export "balsa_check") (result i32)
    (i32.mul (i32.const 13) (i64.ge_s
      (call $get (i32.const 3000) (i32.const 1) (i32.const 0) (i32.const 0)) (i64.const 0))))"#;
/// It queries `b`, and fails whatever the answer is.
const ASKS_B: &str = r#"(data (i32.const 3000) "<balsa.calls /relay.v1.B/Q>")
  (func (export "balsa_check") (result i32)
    (drop (call $invoke (i32.const 3013) (i32.const 13)
      (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0)))
    (i32.const 13))"#;
const ENDLESS: &str = r#"(func (export "balsa_check") (result i32) (loop (br 0)) (i32.const 0))"#;
const BAD_MIGRATION: &str = r#"(func (export "balsa_migrate") (param i32) (result i32)
    (call $put (i32.const 3000) (i32.const 1) (i32.const 3000) (i32.const 1)) (i32.const 0))"#;

fn command(steps: &str) -> Kind {
    let (method, request) = relay::request(&format!("AC{steps}"));
    Kind::Call(pb::Call { method, request, caller: "token:ann".into(), ..Default::default() })
}

/// A version without the rule is active from index 4 on.
fn recorder(dir: &Path) -> Recorder {
    let mut recorder = Recorder::begin(dir, "a");
    recorder.file(install("a", &relay::wasm("a", "A", ""), 0));
    recorder
}

fn audit(dir: &Path, rule: &str, more: &str) -> Ran {
    audit_with(dir, &relay::wasm("a", "A", rule), more)
}

fn audit_with(dir: &Path, wasm: &[u8], more: &str) -> Ran {
    let words = ["audit", "--archive", dir.to_str().unwrap(), "--invariant", "a.wasm"];
    let words: Vec<_> = words.into_iter().chain(more.split_whitespace()).collect();
    Shell::new(&words).file("a.wasm", wasm).run()
}

/// `place` is an archive or a backup.
fn dry_run(place: &Path, code: &str, more: &str) -> Ran {
    let option = if place.is_dir() { "--replay" } else { "--backup" };
    let words = ["module", "dry-run", "a.wasm", option, place.to_str().unwrap()];
    let words: Vec<_> = words.into_iter().chain(more.split_whitespace()).collect();
    Shell::new(&words).file("a.wasm", &relay::wasm("a", "A", code)).run()
}

/// It prints these parts, in their order.
#[track_caller]
fn prints(ran: Ran, exit: Exit, parts: &[&str]) {
    let ran = ran.exits(exit);
    let rest = parts.iter().try_fold(ran.text(), |rest, part| Some(rest.split_once(part)?.1));
    assert!(rest.is_some(), "{}", ran.text());
}

fn call(method: &str, request: Vec<u8>) -> Kind {
    Kind::Call(pb::Call { method: method.into(), request: request.into(), ..Default::default() })
}

/// A version of `shelf` with this code, and with more fields in its section.
fn shelf_rule(code: &str, fields: &[(u32, Vec<u8>)]) -> Vec<u8> {
    let text = format!(
        r#"(module
          (import "balsa_v1" "get" (func $get (param i32 i32 i32 i32) (result i64)))
          (import "balsa_v1" "invoke" (func $invoke (param i32 i32 i32 i32 i32 i32) (result i64)))
          (import "balsa_v1" "running" (func (result i64)))
          (memory (export "memory") 1)
          (func (export "balsa_abi_1"))
          (func (export "balsa_call") (param i32 i32) (result i32) (i32.const 0))
          {code})"#
    );
    let mut wasm = wat::parse_str(text).unwrap();
    let section = ModuleSection::of_service("shelf", "Shelf", &[("Put", COMMAND)], false);
    let declaration = Some(shelf::declaration().encode_to_vec());
    let mut section = ModuleSection { declaration, ..section }.encode_to_vec();
    for (number, bytes) in fields {
        prost::encoding::bytes::encode(*number, bytes, &mut section);
    }
    append_section(&mut wasm, "balsa.module", &section);
    wasm
}

/// A version of `shelf` with another declaration.
fn shelf_with(change: impl FnOnce(&mut Declaration)) -> Vec<u8> {
    let mut declaration = shelf::declaration();
    change(&mut declaration);
    shelf::version("0.0.9", &declaration, &[])
}

fn shelf_with_other_keys() -> Vec<u8> {
    shelf_with(|it| it.collections[1].key = "u32".into())
}

fn put(key: &[u8], value: &[u8]) -> Kind {
    call(shelf::PUT, shelf::put(key, value))
}

#[test]
fn a_rule_of_today_names_the_command_that_broke_it() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    recorder(dir).file((5..=1500).map(|index| match index {
        10 | 1234 => command("+x1"),
        11 => command("-x"),
        _ => command("+a1"),
    }));
    // With the largest distance, the second replay has two blocks.
    for (more, index) in [("", "1234"), ("--every 5000", "1234"), ("--every 1", "10")] {
        let found = audit(dir, RULE, &format!("-o json {more}")).exits(Exit::No).json();
        assert_eq!(found["ranges"][1]["message"], "a is not active");
        assert_eq!(found["ranges"].as_array().unwrap().last().unwrap()["last"], "1500");
        let found = &found["broken_by"];
        assert_eq!([&found["index"], &found["before"]["verdict"]], [index, "holds"]);
        let entry = &found["entry"];
        assert_eq!([&entry["caller"], &entry["rows"][0]["row"]], ["token:ann", "x"]);
    }
    let held = audit(dir, RULE, "--from 20 --to 1233").exits(Exit::Ok);
    assert!(held.text().contains("index 19 to 1233: holds\none state in"), "{}", held.text());
    let late = audit(dir, RULE, "--from 1300").exits(Exit::No);
    assert!(late.text().starts_with("index 1299: broken") && !late.text().contains("entry"));
    assert!(late.err.contains("no culprit is named"), "{}", late.err);
    assert!(audit(dir, RULE, "--to 3").exits(Exit::No).text().contains("not checked"));
    assert!(audit(dir, "", "").exits(Exit::Usage).err.contains("has no invariant"));
}

#[test]
fn an_audit_goes_on_past_a_breach_that_healed_and_names_the_one_that_lasts() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    recorder(dir).file(["+x1", "+a1", "-x", "+x1", "-x", "+a2", "+x1", "+a3"].map(command));
    let healed = ["index 5: broken", "up to index 6", "healed by index 7", "index 7 to 7: holds"];
    let lasting = ["index 11: broken", "this breach lasts"];
    let causes = ["has healed:\nbefore entry 5: holds", "that lasts:\nbefore entry 11: holds"];
    prints(audit(dir, RULE, ""), Exit::No, &[&healed[..], &lasting, &causes].concat());
    let json = audit(dir, RULE, "-o json").json();
    let lasting = &json["lasting"];
    assert_eq!([&json["broken_by"]["index"], &lasting["broken_by"]["index"]], ["5", "11"]);
    assert_eq!([&lasting["first"], &lasting["last"]], ["11", "12"]);

    let json = audit(dir, RULE, "--to 10 -o json").exits(Exit::No).json();
    let ends = json["ranges"].as_array().unwrap().iter().filter_map(|it| it["healed_by"].as_str());
    assert_eq!(ends.collect::<Vec<_>>(), ["7", "9"]);
    assert!(json.get("lasting").is_none(), "{json}");
    // The first breach has no culprit here.
    prints(audit(dir, RULE, "--from 6"), Exit::No, &["index 5: broken", causes[1]]);
}

#[test]
fn the_fuel_of_a_rule_grows_with_the_state_and_still_ends() {
    let dir = tempfile::tempdir().unwrap();
    recorder(dir.path()).file(["K", "+a1", "+a2"].map(command));
    let rest = "index 6 to 7: not checked: the search has stopped";
    let parts = ["index 5 to 5: not checked", "the limit is 20202", rest];
    prints(audit(dir.path(), ENDLESS, "--from 6"), Exit::No, &parts);
}

#[test]
fn a_dry_run_fails_if_its_migration_leaves_the_rule_broken() {
    let dir = tempfile::tempdir().unwrap();
    let mut recorder = recorder(dir.path());
    let migrating = [RULE, BAD_MIGRATION].concat();
    let backup = recorder.back_up();
    prints(dry_run(&backup, RULE, "--require-invariant"), Exit::Ok, &["check: holds", "\nOK\n"]);
    prints(dry_run(&backup, &migrating, ""), Exit::No, &["check: broken"]);
    recorder.file([command("+x1")]);
    recorder.file(install("a", &relay::wasm("a", "A", RULE), 4));
    prints(dry_run(&recorder.back_up(), &migrating, ""), Exit::Ok, &["rows changed: 1", "OK, but"]);
}

#[test]
fn a_rule_that_held_counts_whatever_the_active_version_says() {
    let version = |code: &str| {
        let text = format!(
            r#"(module
              (import "balsa_v1" "get" (func $get (param i32 i32 i32 i32) (result i64)))
              (import "balsa_v1" "put" (func $put (param i32 i32 i32 i32)))
              (memory (export "memory") 1)
              (func (export "balsa_abi_1"))
              (func (export "balsa_call") (param i32 i32) (result i32) (i32.const 0))
              {code})"#
        );
        let mut wasm = wat::parse_str(text).unwrap();
        let section = ModuleSection::of_service("a", "A", &[("Put", COMMAND)], false);
        append_section(&mut wasm, "balsa.module", &section.encode_to_vec());
        wasm
    };

    let dir = tempfile::tempdir().unwrap();
    let mut recorder = Recorder::begin(dir.path(), "a");
    let wrong = r#"(func (export "balsa_check") (result i32) (i32.const 13))"#;
    recorder.file(install("a", &version(wrong), 0));
    let backup = recorder.back_up();

    let wasm = version(&[RULE, BAD_MIGRATION].concat());
    let words = ["module", "dry-run", "a.wasm", "--backup", backup.to_str().unwrap()];
    prints(Shell::new(&words).file("a.wasm", &wasm).run(), Exit::No, &["check: broken"]);
}

#[test]
fn a_dry_run_ends_with_its_doubt_and_fails_on_it_by_an_option() {
    let dir = tempfile::tempdir().unwrap();
    let mut recorder = recorder(dir.path());
    recorder.file([command("+x1")]);
    let backup = recorder.back_up();
    let broken = "\nOK, but an invariant is broken\n";
    for (place, code, more, line, last) in [
        (&*backup, RULE, "", "check: broken", broken),
        (&*backup, ASKS_B, "", "check: not checked", "\nOK, but the state was not checked\n"),
        (dir.path(), RULE, "--from 5", "check after the replay: broken", broken),
    ] {
        prints(dry_run(place, code, more), Exit::Ok, &[line, last]);
        let required = dry_run(place, code, &format!("{more} --require-invariant"));
        prints(required, Exit::No, &[line, "\nNOT OK\n"]);
    }
    let json = dry_run(dir.path(), RULE, "--from 5 -o json").json();
    assert_eq!(json["check"]["verdict"], "holds");
    assert_eq!(json["replay"]["check"]["verdict"], "broken");
    dry_run(&backup, "", "--require-invariant").exits(Exit::Usage);
}

#[test]
fn a_callee_that_is_absent_or_lacks_a_field_breaks_no_rule() {
    let dir = tempfile::tempdir().unwrap();
    let mut recorder = Recorder::begin(dir.path(), "a");
    recorder.file(install("shelf", &shelf::wasm(), 0));
    recorder.file(install("b", &relay::wasm("b", "B", ""), 0));
    let served =
        ModuleSection::of_service("relay", "B", &[("Q", QUERY)], false).file_descriptor_set;
    let mut later = prost_types::FileDescriptorSet::decode(&*served).unwrap();
    let fields = &mut later.file[0].message_type[0].field;
    fields.push(prost_types::FieldDescriptorProto {
        name: Some("sum".into()),
        number: Some(2),
        json_name: None,
        ..fields[0].clone()
    });
    let audit = |callee| audit_with(dir.path(), &shelf_rule(ASKS_B, &[(13, callee)]), "");
    let absent = "index 4 to 5: not checked";
    prints(audit(served), Exit::No, &[absent, "no active module serves", "index 6: broken"]);
    let unfit = "index 6 to 6: not checked: shelf calls relay.v1.B/Q, and b lacks";
    prints(audit(later.encode_to_vec()), Exit::No, &[absent, unfit]);
}

#[test]
fn ranges_with_other_types_or_an_unfinished_index_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let mut recorder = Recorder::begin(dir.path(), "a");
    let work = |phase: abi::Phase| {
        let work = abi::Work { phase: phase.into(), ..Default::default() };
        put(&shelf::stored(abi::WORK, &"owners".to_owned()), &work.encode_to_vec())
    };
    let unindexed = shelf_with(|it| it.collections.retain(|it| it.name != "owners"));
    recorder.file(install("shelf", &shelf_with_other_keys(), 0));
    recorder.file(install("shelf", &unindexed, 4));
    recorder.file(install("shelf", &shelf::wasm(), 6));
    recorder.file([work(abi::Phase::Fill), put(b"x", b"1"), work(abi::Phase::Unspecified)]);
    let audit = |more| audit_with(dir.path(), &shelf_rule(RULE, &[]), more);
    let parts = [
        "index 4 to 5: not checked: the rows are those of 0.0.9: ",
        "totals",
        "index 6 to 7: not checked: the rows are those of 0.0.9: `owners` is not built",
        "index 8 to 8: holds",
        "index 9 to 10: not checked: an index is being built",
        "index 11: broken",
        "an earlier entry may have caused it",
    ];
    prints(audit(""), Exit::No, &parts);
    assert_eq!(audit("-o json").json()["first_seen"]["index"], "11");
    audit("--to 8").exits(Exit::Ok);
    audit("--to 10").exits(Exit::No);
}

#[test]
fn an_unchecked_range_hides_no_culprit_before_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut recorder = Recorder::begin(dir.path(), "a");
    recorder.file(install("shelf", &shelf::wasm(), 0));
    recorder.file([b"a", b"x", b"b"].map(|key| put(key, b"1")));
    recorder.file(install("shelf", &shelf_with_other_keys(), 4));
    let ran = audit_with(dir.path(), &shelf_rule(RULE, &[]), "--every 100 -o json");
    assert_eq!(ran.exits(Exit::No).json()["broken_by"]["index"], "6");
}

#[test]
fn a_breach_in_rows_that_migrate_may_convert_is_doubted() {
    let dir = tempfile::tempdir().unwrap();
    let mut recorder = Recorder::begin(dir.path(), "a");
    recorder.file(install("shelf", &shelf_with(|_| ()), 0).chain([put(b"x", b"1")]));
    let migrate = r#"(func (export "balsa_migrate") (param i32) (result i32) (i32.const 0))"#;
    for more in ["", migrate] {
        let ran = audit_with(dir.path(), &shelf_rule(&[RULE, more].concat(), &[]), "");
        assert_eq!(ran.exits(Exit::No).text().contains("a false alarm if"), more == migrate);
    }
}

#[test]
fn a_culprit_is_named_only_once_a_digest_agrees() {
    let dir = tempfile::tempdir().unwrap();
    let mut recorder = recorder(dir.path());
    recorder.is_wrong = true;
    recorder.file(["+a1", "+x1", "+a2"].map(command));
    assert!(audit(dir.path(), RULE, "").exits(Exit::Usage).err.contains("agree up to index 4"));
    recorder.is_wrong = false;
    recorder.file([command("+a3")]);
    prints(audit(dir.path(), RULE, ""), Exit::No, &["before entry 6: holds"]);
}

#[test]
fn a_breach_that_a_restore_has_discarded_shows_only_in_its_own_folder() {
    let dir = tempfile::tempdir().unwrap();
    let mut old = recorder(dir.path());
    old.file(["+a1", "+x1", "+a2"].map(command));
    let mut new = Recorder::begin(dir.path(), "b");
    new.file(install("a", &relay::wasm("a", "A", ""), 0).chain([command("+a1")]));
    new.restore();
    let parts = ["index 6 to 7: not checked: a restore has discarded", "index 100 to 100: holds"];
    for more in ["", "--from 7"] {
        prints(audit(dir.path(), RULE, more), Exit::Ok, &parts);
    }
    prints(audit(&old.folder, RULE, ""), Exit::No, &["before entry 6: holds"]);
}

#[test]
fn what_lies_before_the_first_backup_is_named() {
    let dir = tempfile::tempdir().unwrap();
    recorder(dir.path());
    for (from, first) in [("1", 1), ("1970-01-01T00:00:01Z", 0)] {
        let line = format!("index {first} to 1: not checked: before the first backup");
        prints(audit(dir.path(), RULE, &format!("--from {from}")), Exit::Ok, &[&line]);
    }
    assert!(!audit(dir.path(), RULE, "--from 2").exits(Exit::Ok).text().contains("backup"));
}

#[test]
fn a_backup_that_is_ahead_of_the_log_is_checked_too() {
    let dir = tempfile::tempdir().unwrap();
    let mut recorder = recorder(dir.path());
    recorder.log(command("+a1"));
    recorder.log(command("+a2"));
    recorder.back_up();
    let parts = ["index 5 to 5: not checked: the archive lacks", "index 6 to 6: holds"];
    prints(audit(dir.path(), RULE, ""), Exit::Ok, &parts);
    recorder.log(command("+x1"));
    recorder.back_up();
    let parts = ["index 5 to 6: not checked", "index 7: broken", "breach lasts\nNOT OK"];
    prints(audit(dir.path(), RULE, ""), Exit::No, &parts);
    audit(dir.path(), RULE, "--to 4").exits(Exit::Ok);
}

#[test]
fn a_rule_about_effects_is_named_as_left_out() {
    let dir = tempfile::tempdir().unwrap();
    let backup = recorder(dir.path()).back_up();
    let effects = r#"(func (export "balsa_check_effects") (param i32) (result i32) (unreachable))"#;
    let code = [RULE, effects].concat();
    let both = |more| [audit(dir.path(), &code, more), dry_run(&backup, &code, more)];
    for (text, json) in both("").into_iter().zip(both("-o json")) {
        prints(text, Exit::Ok, &[balsa_host::EFFECTS_UNCHECKED]);
        assert_eq!(json.json()["effects_unchecked"], true);
    }
}

mod long {
    use std::ops::ControlFlow;

    use balsa_engine::storage::keys;
    use balsa_engine::testing::module_wasm;
    use prost_reflect::DynamicMessage;
    use serde_json::{Value, json};

    use super::*;

    fn call_ledger(recorder: &mut Recorder, method: &str, request: Value) {
        let path = format!("/ledger.v1.Ledger/{method}");
        let registry = recorder.state.machine.reader().registry();
        let input = registry.resolve(&path).unwrap().2.descriptor.input();
        let request = DynamicMessage::deserialize(input, request).unwrap();
        recorder.log(call(&path, request.encode_to_vec()));
        recorder.state.machine.checkpoint_if_due().unwrap();
    }

    #[test]
    #[ignore = "long"]
    fn the_rule_of_the_ledger_reads_a_million_rows_and_an_endless_one_ends() {
        let dir = tempfile::tempdir().unwrap();
        let mut recorder = recorder(dir.path());
        let ledger = module_wasm("ledger");
        recorder.file(install("ledger", &ledger, 0));
        let account = |number: u32| format!("customer-{}", number % 1000);
        for number in 0..1000 {
            let limits = json!({ "least": -1000 });
            let request = json!({ "name": account(number), "unit": "EUR", "limits": limits });
            call_ledger(&mut recorder, "OpenAccount", request);
        }
        // A row for each posting, one for the transfer, and one in its index.
        for number in 0..62_500 {
            let posting = |(at, amount)| json!({ "account": account(at), "amount": amount });
            let postings: Value = (number..).zip([-1, 1].repeat(7)).map(posting).collect();
            let request = json!({ "postings": postings, "reference": number.to_string() });
            call_ledger(&mut recorder, "Transfer", request);
        }
        recorder.file([]);
        recorder.back_up();
        let view = recorder.state.machine.reader().view();
        let prefix = keys::state_prefix("ledger");
        let mut rows = 0;
        let counted = view.state().each(&prefix, keys::after_prefix(&prefix).as_deref(), |_, _| {
            rows += 1;
            ControlFlow::Continue(())
        });
        assert!(counted.is_ok() && rows > 1_000_000, "{rows}");
        recorder.file((0..100).map(|_| command("+a1")));

        let from = format!("-o json --from {}", view.index() + 1);
        let once = format!("{from} --to {}", view.index());
        let held = audit_with(dir.path(), &ledger, &once).exits(Exit::Ok).json();
        let ended = audit(dir.path(), ENDLESS, &from).exits(Exit::No).json();
        eprintln!("{rows} rows\n{held}\n{ended}");
        assert!(ended["ranges"][0]["message"].as_str().unwrap().contains("fuel"));
        assert_eq!(ended["ranges"][1]["message"], "the search has stopped");
    }
}
