//! What modules do by themselves, as the status shows it.

use balsa_protocol::admin::Task;
use balsa_protocol::command::command::Kind;
use balsa_sdk::abi::{self, Failure, Phase, Work};
use prost::Message;

use crate::inspect::extent::Extent;
use crate::state_machine::View;
use crate::testing::harness::{apply, call, command, open, set_alarm};
use crate::testing::shelf::{self, stored};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{Tape, install, on_a_wasm_thread};

/// All entries but the last have the log time 1000.
const NOW_MS: u64 = 100_000;

fn tasks_after(kinds: impl Iterator<Item = Kind>) -> Vec<Task> {
    read_after(kinds, |view| view.tasks().unwrap())
}

fn read_after<T: Send>(kinds: impl Iterator<Item = Kind>, read: fn(&View) -> T) -> T {
    let mut log: Vec<_> = (1..).zip(kinds).map(|(at, kind)| command(at, 1_000, kind)).collect();
    log.push(command(log.len() as u64 + 1, NOW_MS, Kind::Tick(Default::default())));
    on_a_wasm_thread(|| {
        let mut machine = open(&SimDisk::default());
        apply(&mut machine, &log).unwrap();
        read(&machine.reader().view())
    })
}

fn tasks_of(rows: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>) -> Vec<Task> {
    let put =
        |(key, value): (Vec<u8>, Vec<u8>)| call(shelf::PUT, shelf::put(&key, &value).into(), "");
    tasks_after(install("shelf", &shelf::wasm(), 0).chain(rows.into_iter().map(put)))
}

fn text(text: &str) -> String {
    text.to_owned()
}

#[test]
fn work_is_shown_with_its_progress_and_its_duplicates() {
    let row = |seat: u16| stored("owners", &(text("ann"), text("a"), seat)).into();
    let work = |phase: Phase| Work {
        phase: phase.into(),
        rows: 7,
        progress_ms: 40_000,
        ..Work::default()
    };
    let rows = [
        ("owners", Work { duplicates: vec![row(1), row(2)], failures: 1, ..work(Phase::Verify) }),
        ("seats", Work { error: text("two\nlines"), ..work(Phase::Rewrite) }),
    ];
    let tasks =
        tasks_of(rows.map(|(name, work)| (stored(abi::WORK, &text(name)), work.encode_to_vec())));
    let [index, rewrite] = &tasks[..] else { panic!("{tasks:?}") };
    assert_eq!([&index.module, &index.kind, &index.collection], ["shelf", "index", "owners"]);
    assert_eq!((&*index.phase, index.count, index.late_ms), ("verify", 7, 60_000));
    assert_eq!(index.detail, r#"the entries ["a",1] and ["a",2] both have the key "ann""#);
    assert_eq!((&*rewrite.kind, &*rewrite.detail), ("rewrite", r"two\nlines"));
    assert!(index.stalled && !rewrite.stalled);
}

#[test]
fn the_first_entry_of_each_schedule_is_shown_in_log_time() {
    let keys = [
        stored("holds", &(90_000_u64, text("a"), 2_u16)),
        stored("holds", &(95_000_u64, text("a"), 1_u16)),
        stored("lease", &5_000_u64),
        stored(abi::ALARM, &u64::MAX),
    ];
    let tasks = tasks_of(keys.map(|key| (key, Vec::new())));
    let shown = tasks.iter().map(|it| (&*it.kind, &*it.collection, it.time_ms, it.late_ms));
    // Running time has advanced by two seconds.
    let expected = [
        ("timer", "holds", 90_000, 10_000),
        ("timer", "lease", 102_000, 0),
        ("alarm", "", u64::MAX, 0),
    ];
    assert_eq!(shown.collect::<Vec<_>>(), expected);
    assert_eq!(tasks[0].detail, r#"key ["a",2]"#);
}

#[test]
fn failing_entries_are_counted_up_to_a_limit() {
    for (entries, count, has_more) in [(100, 100, false), (101, 100, true)] {
        let tasks = tasks_of((0..entries).map(|seat: u16| {
            let failures = if seat < 5 { 1 } else { 4 };
            let failure = Failure {
                failures,
                retry_ms: NOW_MS + 1,
                error: "x".repeat(1000),
                ..Failure::default()
            };
            (stored(abi::FAILED, &(text("holds"), 7_u64, text("a"), seat)), failure.encode_to_vec())
        }));
        let [task] = &tasks[..] else { panic!("{tasks:?}") };
        assert_eq!((&*task.collection, task.failures), ("holds", 4));
        assert_eq!((task.count, task.has_more), (count, has_more));
        assert_eq!(task.detail, format!(r#"key ["a",5]: {}..."#, "x".repeat(300)));
    }
}

#[test]
fn rows_that_do_not_decode_are_no_tasks() {
    let names = [abi::WORK, abi::FAILED, abi::ALARM, "holds"];
    let rows =
        names.map(|name| [(stored(name, &1_u8), vec![]), (stored(name, &text("a")), vec![9])]);
    assert_eq!(tasks_of(rows.concat()), []);
}

#[test]
fn a_module_without_a_declaration_shows_its_alarm_or_its_backfill() {
    for (backfill, kind, time_ms) in [(0, "alarm", 30_000), (3, "backfill", 1_000)] {
        let tape = Tape { alarm: true, backfill, ..Tape::default() }.wasm();
        let tasks = tasks_after(install("tape", &tape, 0).chain([set_alarm("Tape", 30_000)]));
        let [task] = &tasks[..] else { panic!("{tasks:?}") };
        assert_eq!((&*task.kind, task.time_ms, task.late_ms), (kind, time_ms, NOW_MS - time_ms));
    }
}

/// Each task as "KIND DONE/TOTAL", in a state with 100 seats, 30 owners, 20 totals and this work.
fn progress_of(name: &str, work: Work) -> Vec<String> {
    let mut declaration = shelf::declaration();
    let totals = declaration.collections.iter_mut().find(|it| it.name == "totals").unwrap();
    totals.copy_of = text("seats");
    let wasm = shelf::version("0.1.0", &declaration, &[]);

    let maps = [("seats", 100_u16), ("owners", 30), ("totals", 20)];
    let keys = maps.into_iter().flat_map(|(map, rows)| (0..rows).map(move |at| stored(map, &at)));
    let work = (stored(abi::WORK, &text(name)), work.encode_to_vec());
    let rows = keys.map(|key| (key, Vec::new())).chain([work]);
    let puts = rows.map(|(key, value)| call(shelf::PUT, shelf::put(&key, &value).into(), ""));

    read_after(install("shelf", &wasm, 0).chain(puts), |view| {
        let progress = |task: &Task| {
            let Some(cursor) = view.cursor(task).unwrap() else { return task.kind.clone() };
            let mut extent = Extent::new(cursor.clone());
            while !view.count_batch(&mut extent).unwrap() {}
            format!("{} {}/{}", task.kind, extent.done_rows(&cursor), extent.total_rows(&cursor))
        };
        view.tasks().unwrap().iter().map(progress).collect()
    })
}

#[test]
fn the_total_of_a_phase_is_its_rows_so_far_and_those_after_its_cursor() {
    // Three of the first ten rows were added after the phase had passed their place.
    let work = |phase: Phase, map: &str| Work {
        phase: phase.into(),
        rows: 7,
        after: stored(map, &9_u16).into(),
        ..Work::default()
    };
    let check = Work { is_check: true, ..work(Phase::Fill, "seats") };
    for (name, work, expected) in [
        ("owners", work(Phase::Sweep, "owners"), "index 7/27"),
        ("owners", work(Phase::Fill, "seats"), "index 7/97"),
        ("owners", Work { phase: Phase::Fill.into(), ..Work::default() }, "index 0/100"),
        ("owners", work(Phase::Verify, "owners"), "index 7/27"),
        ("totals", work(Phase::Sweep, "totals"), "copy 7/17"),
        ("totals", work(Phase::Fill, "seats"), "copy 7/97"),
        (
            "totals",
            Work { end: stored("seats", &50_u16).into(), ..work(Phase::Fill, "seats") },
            "copy 7/47",
        ),
        ("seats", work(Phase::Rewrite, "seats"), "rewrite 7/97"),
        ("seats", work(Phase::Delete, "seats"), "delete 7/97"),
        ("seats", Work { phase: Phase::Delete.into(), ..Work::default() }, "delete"),
        ("seats", work(Phase::Rewrite, "another-map"), "rewrite"),
        ("owners?", Work { follows_conversion: true, ..check.clone() }, "check 7/97"),
        ("owners?", check, "check"),
    ] {
        assert_eq!(progress_of(name, work), [expected]);
    }
}
