//! Changes of meaning in stored messages, and objections that depend on the rows of a state.

use balsa_engine::command::{APPLY_VERSION, Outcome, Refusal};
use balsa_engine::testing::harness::call;
use balsa_engine::testing::{install, on_a_wasm_thread, shelf};
use balsa_protocol::command::{self as pb, command};
use balsa_sdk::abi::{Collection, Declaration, Kind, Migrated, Record};
use prost::Message;

use super::Replica;
use super::succession::{descriptors, load};
use crate::compare::{Allowed, Change, add_late_losses, compare};

/// A shelf whose collection `rows` holds the `Row` of `proto`.
fn storing(version: &str, kind: Kind, proto: &str) -> Vec<u8> {
    let (name, value) = ("rows".into(), "stored.Row".into());
    let rows = Collection { name, kind: kind.into(), value, ..Collection::default() };
    let declaration = Declaration { collections: vec![rows], ..Declaration::default() };
    shelf::version(version, &declaration, &descriptors(proto))
}

fn ids(old: &str, new: &str) -> Vec<String> {
    let [old, new] = [("0.1.0", old), ("0.2.0", new)]
        .map(|(version, proto)| load(&storing(version, Kind::Map, proto)));
    compare(&Change::between(&old, &new)).unwrap().objections.iter().map(|it| it.id()).collect()
}

#[test]
fn each_change_of_meaning_is_an_objection_and_a_rename_is_none() {
    let old = "message Row { map<string, Line> lines = 1; repeated Row more = 2; }
        message Line { int64 net = 1; int64 tax = 2; State state = 3; Sum sum = 4;
            optional bool a = 5; optional bool b = 6; oneof by { bool c = 7; bool d = 8; }
            reserved 9; }
        message Sum { int64 cents = 1; } message Weight { int64 grams = 1; }
        enum State { STATE_OPEN = 0; STATE_PAID = 1; reserved 5; } enum Side { L = 0; R = 1; }";
    for (from, to, place) in [
        ("int64 tax = 2;", "int64 discount = 2; int64 tax = 10;", "Line.tax"),
        ("int64 tax = 2;", "reserved 2; int64 tax = 10;", "Line.tax"),
        ("STATE_PAID = 1;", "STATE_LATE = 1; STATE_PAID = 2;", "State.STATE_PAID"),
        ("STATE_PAID = 1;", "LATE = 1; PAID = 2;", "State.STATE_PAID"),
        ("optional bool a = 5; optional bool b = 6;", "oneof o { bool a=5; bool b=6; }", "Line.b"),
        ("optional bool a", "bool a", "Line.a"),
        ("int64 net", "optional int64 net", "Line.net"),
        ("reserved 9;", "bool e = 9;", "Line.e"),
        ("reserved 5;", "VOID = 5;", "State.VOID"),
        ("Sum sum", "Weight sum", "Sum"),
        ("State state", "Side state", "State"),
    ] {
        assert_eq!(ids(old, &old.replace(from, to)), [format!("misread:rows/{place}")], "{to}");
    }
    for (from, to) in [
        ("tax", "vat"),
        ("PAID", "SETTLED"),
        ("State", "Status"),
        ("Sum", "Money"),
        ("oneof by {", "oneof way { bool e = 10;"),
        ("optional bool a = 5;", "oneof o { bool a = 5; bool e = 10; }"),
    ] {
        assert_eq!(ids(old, &old.replace(from, to)), [""; 0], "{to}");
    }
}

#[test]
fn a_field_that_is_absent_keeps_its_value_in_proto2() {
    let old = r#"syntax = "proto2"; package stored; enum E { A = 1; B = 2; }
        message Row { optional int32 n = 1; optional E e = 2; }"#;
    for (from, to, field) in [
        ("n = 1", "n = 1 [default = 7]", "n"),
        ("A = 1; B = 2;", "B = 2; A = 1;", "e"),
        ("optional int32", "required int32", "n"),
        ("e = 2;", "e = 2; required bool r = 3;", "r"),
    ] {
        assert_eq!(ids(old, &old.replace(from, to)), [format!("misread:rows/Row.{field}")], "{to}");
    }
    assert_eq!(ids(old, &old.replace("e = 2", "e = 2 [default = A]")), [""; 0]);
}

#[test]
fn values_without_a_descriptor_are_unchecked() {
    let [old, new] = ["0.1.0", "0.2.0"].map(|version| load(&storing(version, Kind::Map, "")));
    let verdict = compare(&Change::between(&old, &new)).unwrap();
    assert_eq!(verdict.unchecked, ["the values of map `rows` have no descriptor"]);
}

struct Shelf(Replica);

impl Shelf {
    fn new(wasm: &[u8]) -> Self {
        let mut replica = Replica::new();
        for kind in install("shelf", wasm, 0) {
            assert!(matches!(replica.enter(kind), Outcome::Ok(_)));
        }
        Self(replica)
    }

    fn put(&mut self, key: &[u8], value: &[u8]) {
        let outcome = self.0.enter(call(shelf::PUT, shelf::put(key, value).into(), ""));
        assert!(matches!(outcome, Outcome::Ok(_)));
    }

    fn activate(&mut self, wasm: &[u8], checked: Option<pb::Checked>) -> Outcome {
        let generation = self.0.machine.reader().registry().row("shelf").unwrap().generation;
        let mut last = None;
        for mut kind in install("shelf", wasm, generation) {
            if let command::Kind::Activate(activate) = &mut kind {
                activate.checked = checked.clone();
            }
            last = Some(self.0.enter(kind));
        }
        last.unwrap()
    }

    /// Empty if it would be activated.
    fn refusal(&self, wasm: &[u8], allow: &[&str]) -> String {
        let (view, new) = (self.0.machine.reader().view(), load(wasm));
        let old = &view.registry().get("shelf").unwrap().module;
        let allowed = &Allowed { all: false, ids: allow.iter().map(|id| (*id).into()).collect() };
        let change = Change { view: Some(&view), allowed, ..Change::between(old, &new) };
        compare(&change).unwrap().refusal(&change).unwrap_or_default()
    }

    #[track_caller]
    fn refuses(&self, wasm: &[u8], allow: &[&str], words: &str) {
        let refusal = self.refusal(wasm, allow);
        assert!(refusal.contains(words), "{refusal}");
    }
}

const FIRST: &str = "message Row { repeated Row more = 1; repeated E e = 2; } enum E { A = 0; }";
const SECOND: &str =
    "message Row { repeated Row more = 1; repeated E e = 2; bool f = 3; } enum E { A=0; B=1; }";

#[test]
fn going_back_counts_the_rows_with_a_new_field_or_value_and_each_is_allowed_alone() {
    on_a_wasm_thread(|| {
        let mut shelf = Shelf::new(&storing("0.2.0", Kind::Map, SECOND));
        let first = storing("0.1.0", Kind::Map, FIRST);
        shelf.put(b"rows\x01a", b"\x12\x01\x00");
        assert_eq!(shelf.refusal(&first, &[]), "");
        shelf.refuses(&storing("0.3.0", Kind::Map, FIRST), &[], "it is in 0 of 1 row [");

        shelf.put(b"rows\x01b", b"\x0a\x02\x18\x01\x0a\x02\x18\x01");
        shelf.put(b"rows\x01c", b"\x12\x02\x00\x01\x18\x01");
        let (field, value) = ("lost:rows/Row.f", "lost:rows/E.B");
        shelf.refuses(&first, &[value], "would be lost; it is in 2 of 3 rows [lost:rows/Row.f]");
        shelf.refuses(&first, &[field], "not be known; it is in 1 of 3 rows [lost:rows/E.B]");
        assert_eq!(shelf.refusal(&first, &[field, value]), "");
        let refusal = shelf.refusal(&first, &[]);
        assert!(refusal.contains("`reserved 3;`") && !refusal.contains("newestV"), "{refusal}");

        shelf.put(b"rows\x01c", b"\x0a\x7f");
        shelf.refuses(&first, &[field], "it is in 0 of 3 rows, and 1 cannot be read");
    });
}

#[test]
fn going_back_over_a_switch_of_keys_gets_no_advice_that_cannot_help() {
    on_a_wasm_thread(|| {
        let map = |name: &str, copy_of: &str| {
            let (name, copy_of) = (name.into(), copy_of.into());
            Collection { name, copy_of, kind: Kind::Map.into(), ..Collection::default() }
        };
        let version = |version, collections| {
            shelf::version(version, &Declaration { collections, ..Declaration::default() }, &[])
        };
        let copying = version("0.2.0", vec![map("old", ""), map("new", "old")]);
        let mut shelf = Shelf::new(&version("0.3.0", vec![map("new", "")]));
        let (version, migrated_by) = ("0.3.0".into(), "0.3.0".into());
        let record = Record { version, migrated_by, ..Record::default() };
        shelf.put(b"balsa.record\0", &record.encode_to_vec());
        shelf.refuses(&copying, &[], "--allow converted:0.3.0");

        shelf.put(b"new\x01a", b"");
        let refusal = shelf.refusal(&copying, &[]);
        assert!(refusal.contains("map `new` has rows of its own"), "{refusal}");
        assert!(!refusal.contains("--allow") && !refusal.contains("understands"), "{refusal}");

        // The SDK's mark says that the rows are still only a copy.
        shelf.put(b"balsa.work\x01new=\0", b"");
        shelf.refuses(&copying, &[], "--allow converted:0.3.0");
    });
}

#[test]
fn fields_are_found_in_items_versions_and_the_parts_of_a_journal() {
    on_a_wasm_thread(|| {
        for (kind, rows) in [
            (Kind::Item, vec![(&b"rows\x00"[..], &b"\x18\x01"[..])]),
            (Kind::Versions, vec![(b"rows\x01\x00a", b"\x08\x07\x12\x02\x18\x01")]),
            (
                Kind::Journal,
                vec![(b"rows\x01a\x7f", b"\x0a\x01\x18"), (b"rows\x01a\x80", b"\x0a\x01\x01")],
            ),
        ] {
            let mut shelf = Shelf::new(&storing("0.2.0", kind, SECOND));
            rows.iter().for_each(|(key, value)| shelf.put(key, value));
            shelf.refuses(&storing("0.1.0", kind, FIRST), &[], "1 of 1 row [lost:rows/Row.f]");
        }
    });
}

#[test]
fn a_reserved_number_can_be_used_unless_a_row_has_it() {
    on_a_wasm_thread(|| {
        let mut shelf = Shelf::new(&storing("0.1.0", Kind::Map, "message Row { reserved 3; }"));
        let next = storing("0.2.0", Kind::Map, SECOND);
        assert_eq!(shelf.refusal(&next, &[]), "");
        shelf.put(b"rows\x01a", b"\x18\x01");
        shelf.refuses(&next, &[], "was reserved; it is in 1 of 1 row [misread:rows/Row.f]");
    });
}

#[test]
fn the_entries_of_a_schedule_are_counted_with_their_retries() {
    on_a_wasm_thread(|| {
        let mut shelf = Shelf::new(&storing("0.2.0", Kind::Schedule, ""));
        let earlier = shelf::version("0.1.0", &Declaration::default(), &[]);
        let deleting = Declaration { deleting: vec!["rows".into()], ..Declaration::default() };
        let later = shelf::version("0.3.0", &deleting, &[]);
        shelf.put(b"balsa.failed\x01rows-2\x00a", b"");
        assert_eq!([shelf.refusal(&earlier, &[]), shelf.refusal(&later, &[])], ["", ""]);
        shelf.put(b"balsa.failed\x01rows\x00a", b"");
        shelf.put(b"rows\x01b", b"");
        shelf.refuses(&earlier, &[], "2 pending entries would wait");
        shelf.refuses(&later, &[], "has 2 pending entries (1 to be retried) [pending:rows]");
        assert_eq!(shelf.refusal(&later, &["pending:rows"]), "");
    });
}

#[test]
fn a_timer_that_is_set_after_the_check_stops_the_deletion_of_its_schedule() {
    on_a_wasm_thread(|| {
        let old = storing("0.1.0", Kind::Schedule, "");
        let deleting = Declaration { deleting: vec!["rows".into()], ..Declaration::default() };
        let wasm = shelf::version("0.2.0", &deleting, &[]);
        for (key, is_timer) in [
            (&b"rows\x01a"[..], true),
            (b"balsa.failed\x01rows\x00a", true),
            (b"rows2\x01a", false),
        ] {
            let (mut shelf, old, new) = (Shelf::new(&old), load(&old), load(&wasm));
            let view = shelf.0.machine.reader().view();
            let change = Change { view: Some(&view), ..Change::between(&old, &new) };
            let empty = compare(&change).unwrap().empty;
            let checked = pb::Checked { index: view.index(), empty, ..pb::Checked::default() };
            shelf.put(key, b"");
            match shelf.activate(&wasm, Some(checked)) {
                Outcome::Ok(_) => assert!(!is_timer),
                other => {
                    assert!(is_timer && other == Outcome::Refused(Refusal::GenerationMismatch))
                }
            }
        }
    });
}

/// Has gone back from `SECOND` to `first`, with a row that has the field `f`.
fn rolled_back(first: &[u8]) -> Shelf {
    let mut shelf = Shelf::new(&storing("0.2.0", Kind::Map, SECOND));
    shelf.0.enter(command::Kind::UseVersion(pb::UseVersion { apply_version: APPLY_VERSION }));
    shelf.put(b"rows\x01a", b"\x18\x01");
    let generation = shelf.0.machine.reader().view().registry().row("shelf").unwrap().generation;
    for kind in install("shelf", first, generation) {
        assert!(matches!(shelf.0.enter(kind), Outcome::Ok(_)));
    }
    shelf
}

/// A version whose map has values of version `values`.
fn converting(version: &str, values: u32, keeps_type: bool, proto: &str) -> Vec<u8> {
    let rows = Collection {
        name: "rows".into(),
        kind: Kind::Map.into(),
        value: "stored.Row".into(),
        version: values,
        keeps_type,
        ..Collection::default()
    };
    let declaration = Declaration { collections: vec![rows], ..Declaration::default() };
    shelf::version(version, &declaration, &descriptors(proto))
}

#[test]
fn a_new_version_of_values_excuses_a_changed_field_only_if_the_module_converts_the_bytes() {
    let old = load(&storing("0.1.0", Kind::Map, "message Row { uint32 a = 1; }"));
    let ids = |keeps_type, fields| {
        let new = load(&converting("0.2.0", 1, keeps_type, &format!("message Row {{ {fields} }}")));
        let verdict = compare(&Change::between(&old, &new)).unwrap();
        verdict.objections.iter().map(|it| it.id()).collect::<Vec<_>>()
    };

    assert_eq!(ids(true, "uint64 a = 1; bool b = 2;"), [""; 0]);
    for fields in ["sint32 a = 1;", "uint32 a = 2;"] {
        assert!(ids(true, fields).contains(&"misread:rows/Row.a".into()), "{fields}");
        assert_eq!(ids(false, fields), [""; 0], "{fields}");
    }
}

#[test]
fn a_convert_function_cannot_replace_an_upgrade_function_before_the_end_of_its_rewrite() {
    use balsa_sdk::abi::{Phase, WORK, Work};

    on_a_wasm_thread(|| {
        let mut shelf = Shelf::new(&converting("0.2.0", 1, false, FIRST));
        let next = converting("0.3.0", 2, true, FIRST);
        assert_eq!(shelf.refusal(&next, &[]), "");

        let key = balsa_sdk::Map::<String, Work>::new(WORK).stored_key("rows");
        shelf.put(&key, &Work { phase: Phase::Rewrite.into(), ..Work::default() }.encode_to_vec());
        shelf.refuses(&next, &[], "still has values below version 1");
        assert_eq!(shelf.refusal(&converting("0.3.0", 2, false, FIRST), &[]), "");
    });
}

#[test]
fn a_convert_function_must_keep_the_fields_that_a_rolled_back_version_has_left() {
    on_a_wasm_thread(|| {
        let shelf = rolled_back(&storing("0.1.0", Kind::Map, FIRST));
        let next = converting("0.3.0", 1, true, &SECOND.replace("bool f", "sint32 f"));
        shelf.refuses(&next, &[], "was bool and is sint32");
    });
}

#[test]
fn what_a_rolled_back_version_has_left_keeps_its_meaning() {
    on_a_wasm_thread(|| {
        let third = |from: &str, to: &str| storing("0.3.0", Kind::Map, &SECOND.replace(from, to));
        let without_field = rolled_back(&storing("0.1.0", Kind::Map, FIRST));
        let without_map = rolled_back(&shelf::version("0.1.0", &Declaration::default(), &[]));
        for shelf in [&without_field, &without_map] {
            let moved = third("f = 3;", "g = 3; bool f = 4;");
            shelf.refuses(&moved, &[], "has rows of 0.2.0: field `f` of stored.Row had number 3");
            assert_eq!(shelf.refusal(&moved, &["misread:rows/Row.f"]), "");
            shelf.refuses(&third("bool f", "sint32 f"), &[], "was bool and is sint32");
            assert_eq!(shelf.refusal(&third("f = 3;", "f = 3; bool g = 4;"), &[]), "");
        }
        without_field.refuses(&third("bool f", "bool g"), &[], "Row.f would be read as `g`");
        // No row has `B`.
        assert_eq!(without_field.refusal(&third("B=1", "C=1"), &[]), "");
    });
}

#[test]
fn a_field_that_is_stored_after_the_check_of_a_rollback_is_reported() {
    on_a_wasm_thread(|| {
        let second = storing("0.2.0", Kind::Map, SECOND);
        let first = storing("0.1.0", Kind::Map, FIRST);
        let mut shelf = Shelf::new(&second);
        assert_eq!(shelf.refusal(&first, &[]), "");
        shelf.put(b"rows\x01a", b"\x18\x01");
        shelf.activate(&first, None);
        let view = shelf.0.machine.reader().view();
        let mut row = view.history(Some("shelf")).unwrap().pop().unwrap();
        let [old, new] = [second, first].map(|wasm| load(&wasm));
        let change = Change { view: Some(&view), ..Change::between(&old, &new) };
        add_late_losses(&change, &mut row).unwrap();
        let Some(pb::activation::Outcome::Activated(done)) = row.outcome else { panic!() };
        assert!(done.warning().contains("would be lost; it is in 1 of 1 row; activate 0.2.0"));
    });
}

/// The rows are those that the SDK of 0.2.0 writes.
#[test]
fn a_rollback_is_allowed_until_a_step_has_run_even_after_the_check() {
    on_a_wasm_thread(|| {
        let first = shelf::version("0.1.0", &Declaration::default(), &[]);
        let migrations = vec!["cents".to_owned()];
        let declaration = Declaration { migrations: migrations.clone(), ..Declaration::default() };
        let second = shelf::version("0.2.0", &declaration, &[]);
        let mut shelf = Shelf::new(&first);
        shelf.0.enter(command::Kind::UseVersion(pb::UseVersion { apply_version: APPLY_VERSION }));
        shelf.activate(&second, None);
        let record = Record {
            version: "0.2.0".into(),
            migrated_by: "0.2.0".into(),
            migrating: migrations,
            migrate_wrote: Some(false),
            ..Record::default()
        };
        shelf.put(b"balsa.record\0", &record.encode_to_vec());
        let key = b"balsa.migrations\x01cents\0";
        let row = Migrated { version: "0.2.0".into(), is_pending: true, ..Migrated::default() };
        shelf.put(key, &row.encode_to_vec());
        assert_eq!(shelf.refusal(&first, &[]), "");

        let view = shelf.0.machine.reader().view();
        let [old, new] = [&second, &first].map(|wasm| load(wasm));
        let verdict = compare(&Change { view: Some(&view), ..Change::between(&old, &new) });
        let checked = pb::Checked { rows: verdict.unwrap().rows, ..pb::Checked::default() };
        shelf.put(key, &Migrated { token: "a".into(), ..row }.encode_to_vec());
        let outdated = Outcome::Refused(Refusal::GenerationMismatch);
        assert_eq!(shelf.activate(&first, Some(checked)), outdated);
        shelf.refuses(&first, &[], "[converted:cents]");
    });
}
