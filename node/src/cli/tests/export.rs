//! Exports of backups and archives. `node/tests/databases` loads some into real databases.

use std::fs;

use balsa_engine::testing::install;
use balsa_engine::testing::shelf::{self, stored};
use balsa_engine::wasm::embedded;
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::kvstore::PutRequest;
use balsa_sdk::abi::{self, Change};
use prost::Message;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::archive::{Recorder, with_an_effect};
use super::*;

type Stored = (Vec<u8>, Vec<u8>);

/// A `ShelfText` of the version 2.
const ANN: &[u8] = b"\xc0\xa3\x09\x02\x0a\x03ann";

/// An archive in which the module `shelf` stores rows, the first at index 5.
struct Shelf {
    archive: TempDir,
    out: TempDir,
    recorder: Recorder,
}

impl Shelf {
    fn with(rows: impl IntoIterator<Item = Stored>) -> Self {
        let archive = TempDir::new().unwrap();
        let mut recorder = Recorder::begin(archive.path(), "a");
        let puts = rows.into_iter().map(|(key, value)| {
            let request = shelf::put(&key, &value).into();
            Kind::Call(pb::Call { method: shelf::PUT.into(), request, ..Default::default() })
        });
        recorder.file(install("shelf", &shelf::wasm(), 0).chain(puts));
        Self { archive, out: TempDir::new().unwrap(), recorder }
    }

    fn run(&self, flags: &str) -> Ran {
        let line = format!("export {} -o json {flags}", self.out.path().display());
        Shell::new(&line.split_whitespace().collect::<Vec<_>>()).run()
    }

    fn export(&mut self, flags: &str) -> Ran {
        self.out = TempDir::new().unwrap();
        self.run(&format!("--archive {} {flags}", self.archive.path().display()))
    }

    fn file(&self, name: &str) -> String {
        fs::read_to_string(self.out.path().join(format!("shelf.{name}"))).unwrap()
    }
}

fn seat(row: &str, number: u16, value: &[u8]) -> Stored {
    (stored("seats", &(row.to_owned(), number)), value.into())
}

fn total(name: &str, total: u64) -> Stored {
    (stored("totals", &name.to_owned()), total.encode_to_vec())
}

/// A number of each table in a manifest.
fn counts(manifest: &Value, of: &str) -> Value {
    let tables = manifest["tables"].as_array().unwrap().iter();
    tables.map(|it| (it["collection"].as_str().unwrap(), it[of].clone())).collect()
}

#[test]
fn each_kind_of_collection_has_a_table_also_when_its_module_is_stopped() {
    let text = String::from;
    let part = |name, number: u64, part: i8, bytes: &[u8]| {
        (stored(name, &(9_u64, number, part)), bytes.to_vec().encode_to_vec())
    };
    let change = |value| Change { key: b"a\0\0\x01"[..].into(), value }.encode_to_vec();
    let failed = |seat: u16| stored(abi::FAILED, &(text("holds"), 7_u64, text("a"), seat));
    let mut shelf = Shelf::with([
        (b"count\0".to_vec(), vec![]),
        total("", u64::MAX),
        seat("a", 1, ANN),
        (stored("owners", &(text("ann"), text("a"), 1_u16)), vec![]),
        part("changes", 0, 0, &change(Some(ANN.into()))),
        part("changes", 1, 0, &change(None)),
        part("events", 0, -1, b"\x0a\x02a"),
        part("events", 0, 0, b"b"),
        part("events", 1, 0, b""),
        (stored("pages", &(0_u8, text("here"))), b"\x08\x07\x12\x03\x0a\x01x".to_vec()),
        (stored("pages", &(0_u8, text("gone"))), b"\x08\x07".to_vec()),
        (stored("pages", &(1_u8, text("gone"), 7_u64)), b"\x08\x06\x12\0".to_vec()),
        (stored("holds", &(7_u64, text("a"), 1_u16)), vec![]),
        (failed(1), vec![]),
        (failed(2), vec![]),
        (stored("lease", &3_u64), vec![]),
        (stored("blobs", &1_u8), vec![255]),
        (b"?".to_vec(), b"!".to_vec()),
    ]);
    let check = |shelf: &mut Shelf| {
        shelf.export("").exits(Exit::Ok);
        for (name, lines) in [
            ("count", "value,_stored 0,"),
            ("totals", "key,value,_stored \"\",18446744073709551615,"),
            ("seats", "key_1,key_2,text,_stored a,1,ann,"),
            ("owners", "key,entry_1,entry_2 ann,a,1"),
            (
                "changes",
                "index,number,key_1,key_2,removed,text,_stored 9,0,a,1,false,ann, 9,1,a,1,true,,",
            ),
            ("events", "index,number,text,_stored 9,0,ab, 9,1,\"\","),
            ("pages", "key,since,text,_stored here,7,x,"),
            ("holds", "time_ms,key_1,key_2,time 7,a,1,@ 7,a,2,@"),
            ("lease", "running_ms 3"),
            ("blobs", "key,_stored 1,\\xff"),
            ("_raw", "key,value \\x3f,\\x21"),
        ] {
            let lines = lines.replace(' ', "\n").replace('@', "1970-01-01T00:00:00.007Z");
            assert_eq!(shelf.file(&format!("{name}.csv")), lines + "\n");
        }
    };
    check(&mut shelf);
    let stop =
        pb::Deactivate { name: "shelf".into(), expected_generation: 4, ..Default::default() };
    shelf.recorder.file([Kind::Deactivate(stop)]);
    assert!(shelf.recorder.state.machine.reader().registry().get("shelf").is_none());
    check(&mut shelf);
}

#[test]
fn an_export_is_of_one_index_and_replaces_nothing() {
    let mut shelf = Shelf::with([total("a", 1), total("a", 0)]);
    let backup = format!("--backup {}", shelf.recorder.back_up().display());
    assert_eq!(shelf.run(&backup).exits(Exit::Ok).json()["index"], 6);
    assert!(shelf.run(&backup).exits(Exit::Usage).err.contains("is not empty"));
    assert_eq!(shelf.file("totals.csv"), "key,value,_stored\na,0,\n");
    assert_eq!(shelf.export("--until 5 --format jsonl").exits(Exit::Ok).json()["index"], 5);
    assert_eq!(shelf.file("totals.jsonl"), "{\"key\":\"a\",\"value\":\"1\",\"_stored\":null}\n");
}

#[test]
fn rows_that_do_not_decode_are_kept_and_reported() {
    let mut shelf = Shelf::with([
        seat("more", 1, &[ANN, b"\x78\x01"].concat()),
        seat("old", 1, b"\x0a\x01x"),
        seat("torn", 1, &ANN[..6]),
        (b"seats\x01?".to_vec(), vec![]),
    ]);
    let manifest = shelf.export("").exits(Exit::No).json();
    let lines = "more,1,ann,\\xc0a309020a03616e6e7801\nold,1,,\\x0a0178\ntorn,1,,\\xc0a309020a03\n";
    assert_eq!(shelf.file("seats.csv").split_once('\n').unwrap().1, lines);
    assert_eq!(shelf.file("_raw.csv"), "key,value\n\\x7365617473013f,\\x\n");
    let warning = "shelf.seats, 1 row, first at the key old, 1: the value has another version";
    assert!(manifest["warnings"].to_string().contains(warning), "{manifest}");

    let manifest = shelf.export("--table seats --where text=ann").exits(Exit::No).json();
    assert_eq!(counts(&manifest, "rows"), json!({ "seats": 1 }));
    assert_eq!(counts(&manifest, "undecoded"), json!({ "seats": 3 }));
}

#[test]
fn conditions_leave_out_the_tables_that_they_do_not_fit() {
    let seats = [seat("a", 1, ANN), seat("a", 2, ANN), seat("ab", 1, ANN), seat("b", 1, ANN)];
    let mut shelf = Shelf::with(seats.into_iter().chain([total("a", 1), total("b", 1)]));
    for (flags, rows) in [
        ("--where key_1=a --where text=ann", json!({ "seats": 2, "changes": 0 })),
        ("--where seats.key_1^=a --where shelf.totals.key=a", json!({ "seats": 3, "totals": 1 })),
        ("--table seats --where key_1=a --where key_1=b --where key_2=01", json!({ "seats": 2 })),
        ("--table totals --table count --where key=b", json!({ "totals": 1, "count": 0 })),
    ] {
        assert_eq!(counts(&shelf.export(flags).exits(Exit::Ok).json(), "rows"), rows, "{flags}");
    }
    let manifest = shelf.export("--table seats --where text=Ann").exits(Exit::Ok).json();
    assert_eq!(manifest["warnings"], json!(["no row meets the conditions"]));
    for (flags, why) in [
        ("--where removed=f", "cannot have this value"),
        ("--table seat", "no module or table 'seat'"),
        ("--table seats --where txt=a", "shelf.seats (key_1, key_2, text, _stored)"),
        ("--table seats --table totals --where text=a", "do not fit shelf.totals"),
    ] {
        let err = shelf.export(flags).exits(Exit::Usage).err;
        assert!(err.contains(why), "{err}");
    }
}

#[test]
fn effects_that_stay_behind_are_counted() {
    let archive = TempDir::new().unwrap();
    with_an_effect(archive.path());
    let ran = Shell::new(&["export", "out", "--archive", archive.path().to_str().unwrap()]).run();
    let err = ran.exits(Exit::Ok).err;
    assert!(err.contains("do not move with the rows: the target mail has 2 "), "{err}");
}

#[test]
fn the_store_has_a_table_without_its_expired_keys() {
    let put = |(key, ttl_ms): (&'static str, u64)| {
        let request = PutRequest { key: key.into(), ttl_ms, ..PutRequest::default() };
        let method = "/kvstore.v1.KvStore/Put".into();
        Kind::Call(pb::Call { method, request: request.encode_to_vec().into(), ..<_>::default() })
    };
    let mut shelf = Shelf::with([]);
    let puts = [("a", 1), ("b", 1000), ("c", 0), ("c", 0)].map(put);
    shelf.recorder.file(install(embedded::NAME, embedded::KVSTORE, 0).chain(puts));
    let manifest = shelf.export("--table kvstore-wasm").exits(Exit::Ok).json();
    assert_eq!(counts(&manifest, "rows"), json!({ "entries": 2 }));
    let file = fs::read_to_string(shelf.out.path().join("kvstore-wasm.entries.csv")).unwrap();
    let rows = "\\x62,\\x,1,9,9,2009,1970-01-01T00:00:02.009Z,\n\\x63,\\x,2,10,11,,,\n";
    assert_eq!(file.split_once('\n').unwrap().1, rows);
}
