//! Orders of events that are hard to get from a module. The test `life::spared` has the SDK.

use std::ops::ControlFlow;
use std::sync::Arc;

use balsa_sdk::Map;
use balsa_sdk::abi::Migrated;

use super::*;
use crate::storage::Database;
use crate::testing::sim_disk::SimDisk;
use crate::wasm::{ScanRange, State};

/// Runs calls of a module whose maps `a`, `b` and `c` have rows, and returns what the migration `m`
/// has spared at its end. Calls are separated by `|`, and activations begin with `activate`.
fn spared(calls: &str) -> String {
    let database = Database::open(Arc::new(SimDisk::default()), "d".as_ref(), 1 << 20).unwrap();
    let mut txn = Txn::new(database.view().unwrap());
    let mut declaration = Declaration::default();
    for name in ["a", "b", "c"] {
        txn.put(Key::State { module: "app", key: &row_key(name) }.encode(), "1");
        declaration.collections.push(Collection { name: name.into(), ..Collection::default() });
    }

    for call in calls.split('|') {
        let mut state = txn.lend("app");
        state.trail = Some(Box::default());
        call.split_whitespace().for_each(|action| act(&mut state, action));
        txn.take_back(&mut *state);

        let export = if call.contains("activate") { Export::Migrate } else { Export::Backfill };
        let has_effects = call.contains("send");
        let watched = Watched { module: "app", declaration: &declaration, export, has_effects };
        watched.record(&mut txn, &state.trail.unwrap()).unwrap();
    }

    let row = txn.get(&Key::Footprints("app").encode()).unwrap().unwrap_or_default();
    let all = pb::Footprints::decode(&*row).unwrap().migrations;
    all.iter().filter(|it| it.is_finished).flat_map(|it| it.spared.clone()).collect()
}

fn row_key(map: &str) -> Vec<u8> {
    [map.as_bytes(), b"\x01key"].concat()
}

fn act(state: &mut ModuleState, action: &str) {
    let mut note = |is_pending, token: &'static str| {
        let row = Migrated { is_pending, token: token.into(), ..Migrated::default() };
        let key = Map::<String, Migrated>::new(abi::MIGRATIONS).stored_key("m");
        state.put(&key, &row.encode_to_vec()).unwrap();
    };
    match action.split_once(':').unwrap_or((action, "")) {
        ("activate" | "send", _) => {}
        ("plan", _) => note(true, ""),
        ("pause", _) => note(true, "next"),
        ("end", _) => note(false, ""),
        ("get", map) => drop(state.get(&row_key(map)).unwrap()),
        ("put", map) => state.put(&row_key(map), b"2").unwrap(),
        ("delete", map) => drop(state.delete(&row_key(map)).unwrap()),
        ("scan-from", map) => {
            let range = ScanRange { start: row_key(map), end: None, reverse: false };
            state.scan(&range, &mut |_, _| ControlFlow::Break(())).unwrap();
        }
        _ => panic!("{action}"),
    }
}

#[test]
fn all_steps_count_also_across_versions() {
    assert_eq!(spared("activate get:b plan | put:a end"), "bc");
    assert_eq!(spared("activate plan | delete:a pause | activate | get:b end"), "c");
    assert_eq!(spared("activate plan put:a end get:b put:c"), "b");
    assert_eq!(spared("activate plan | put:a pause"), "");
}

#[test]
fn a_migration_that_is_planned_again_begins_anew() {
    assert_eq!(spared("activate plan | get:b pause | activate plan | put:a end"), "bc");
}

#[test]
fn a_migration_that_was_not_watched_throughout_spares_nothing() {
    assert_eq!(spared("put:a pause | put:a end"), "");
    assert_eq!(spared("activate put:a end"), "");
    assert_eq!(spared("activate plan | activate put:a end"), "");
}

#[test]
fn a_migration_whose_reach_is_unknown_spares_nothing() {
    for action in ["scan-from:a", "send", "put:balsa.alarm"] {
        assert_eq!(spared(&format!("activate plan | put:a {action} end")), "", "{action}");
    }

    let reads: String = (0..5000).map(|number| format!("get:other{number} ")).collect();
    assert_eq!(spared(&format!("activate plan | put:a {reads} get:b end")), "");
}
