//! Migrations that convert many rows in one call, compared with the same ones in single rows.

use balsa_engine::state_machine::{Options, StateMachine};
use balsa_engine::testing::{engine, install};
use balsa_engine::wasm::on_a_deep_stack;
use balsa_host::{Activation, Call, Code, Host, Mark, Outcome, Run, START_MS, entries};
use balsa_protocol::command::{self as pb, command::Kind};
use bytes::Bytes;
use prost::Message;

use super::club;

const ROWS: u32 = 3000;
/// Beyond the steps that an activation tries.
const FIRST_ODD: u32 = 1010;

#[derive(Message)]
struct Lines {
    #[prost(uint32, tag = "1")]
    first: u32,
    #[prost(uint32, tag = "2")]
    end: u32,
    #[prost(uint32, tag = "3")]
    first_odd: u32,
    #[prost(string, tag = "4")]
    quirk: String,
}

/// The requests that store all rows.
fn fills(quirk: &str) -> impl Iterator<Item = Bytes> {
    let fill = |first| Lines { first, end: first + 200, first_odd: FIRST_ODD, quirk: quirk.into() };
    (0..ROWS).step_by(200).map(move |first| fill(first).encode_to_vec().into())
}

/// The same code, declared as an earlier SDK does.
fn without_batches(wasm: &[u8]) -> Vec<u8> {
    // In the declaration, `takes_batches` follows the migration and its empty `performed_by`.
    let name = wasm.windows(7).rposition(|bytes| bytes == b"prices\x2a").unwrap();
    let field = wasm[name..name + 12].windows(2).position(|bytes| bytes == b"\x30\x01").unwrap();

    let mut wasm = wasm.to_vec();
    wasm[name + field + 1] = 0;
    wasm
}

/// What a migration has done until its end, or until it has stopped.
struct Migrated {
    entries: u32,
    runs: Vec<Run>,
    /// Without the rows of the SDK, which have log indexes.
    rows: Vec<(Bytes, Bytes)>,
    /// As the status shows them.
    failures: Vec<String>,
}

impl Migrated {
    fn fuel_per_row(&self) -> u64 {
        self.runs.iter().map(|run| run.fuel).sum::<u64>() / u64::from(ROWS)
    }

    fn failed_runs(&self) -> usize {
        self.runs.iter().filter(|run| !matches!(run.outcome, Outcome::Ok(_))).count()
    }
}

struct Stage {
    host: Host,
    empty: Mark,
    /// The second version with batches, and without.
    versions: [Code; 2],
}

impl Stage {
    fn new([first, second]: &[Vec<u8>; 2]) -> Self {
        let mut host = Host::new(engine(), 0).unwrap();
        let load = |wasm| Code::load(host.engine(), wasm).unwrap();
        let versions = [second.clone(), without_batches(second)].map(load);
        host.activate(&load(first.clone()), &Activation::default()).unwrap();
        Self { empty: host.mark().unwrap(), host, versions }
    }

    /// Migrates in batches and in single rows, and checks that the results are the same.
    fn migrate(&mut self, quirk: &str) -> [Migrated; 2] {
        let host = &mut self.host;
        host.reset(&self.empty).unwrap();
        for request in fills(quirk) {
            let call = Call { method: club::path("Fill"), request, ..Call::default() };
            assert!(matches!(host.call(&call).unwrap().outcome, Outcome::Ok(_)));
        }

        let filled = host.mark().unwrap();
        let max_bytes = (quirk == "quota").then_some(2 * 1024 * 1024);
        let limits = Some(pb::ModuleLimits { max_bytes, ..<_>::default() });
        let [batched, single] = self.versions.each_ref().map(|code| {
            host.reset(&filled).unwrap();
            host.activate(code, &Activation { limits, ..Activation::default() }).unwrap();
            run_steps(host)
        });
        assert!(batched.rows == single.rows, "{quirk}: the rows differ");
        assert_eq!(batched.failures, single.failures, "{quirk}");
        [batched, single]
    }
}

fn run_steps(host: &mut Host) -> Migrated {
    host.take_runs();
    let mut entries = 0;
    while host.step().unwrap() {
        entries += 1;
    }

    let mut rows = host.rows("club").unwrap();
    rows.retain(|(key, _)| !key.starts_with(b"balsa."));
    let tasks = host.view().tasks().unwrap().into_iter();
    let failures = tasks.filter(|task| task.failures > 0).map(|task| task.detail).collect();
    Migrated { entries, runs: host.take_runs(), rows, failures }
}

/// Batches need at most `percent` of the fuel and of the entries that single rows need.
fn batches_do_what_single_rows_do(language: &str, percent: u32) {
    let files = club::order_lines(language);
    let compare = || {
        let mut stage = Stage::new(&files);
        let [batched, single] = stage.migrate("");
        for (way, it) in [("batches", &batched), ("single rows", &single)] {
            let (fuel, calls) = (it.fuel_per_row(), it.runs.len());
            println!("{way}: {fuel} fuel a row, {calls} calls, {} entries", it.entries);
        }
        assert_eq!((batched.rows.len(), single.runs.len()), (ROWS as usize, ROWS as usize));
        assert!(batched.fuel_per_row() * 100 <= single.fuel_per_row() * u64::from(percent));
        assert!(batched.entries * 100 <= single.entries * percent);

        // Each of these rows fits a call, and five of them do not.
        for quirk in ["fuel", "memory", "writes"] {
            let [batched, single] = stage.migrate(quirk);
            let heaviest = single.runs.iter().max_by_key(|run| run.fuel).unwrap();
            assert!(quirk != "fuel" || 4 * heaviest.fuel > heaviest.fuel_limit, "{heaviest:?}");
            assert_eq!((batched.failed_runs(), batched.failures), (0, vec![]), "{quirk}");
        }

        for (quirk, row) in [("status", FIRST_ODD), ("trap", FIRST_ODD), ("quota", FIRST_ODD + 2)] {
            let [batched, _] = stage.migrate(quirk);
            assert_eq!(batched.failed_runs(), 1, "{quirk}");
            assert!(batched.failures[0].contains(&format!("1,{row}")), "{:?}", batched.failures);
        }

        let [batched, _] = stage.migrate("removal");
        assert_eq!(batched.rows.len(), ROWS as usize - 5);
        let [batched, _] = stage.migrate("log");
        assert_eq!(batched.runs.iter().map(|run| run.logs.len()).sum::<usize>(), 5 * 40);
    };
    on_a_deep_stack(compare).unwrap();
}

/// The first apply version that converts many rows in one call.
const FIRST_WITH_BATCHES: u32 = 13;

/// The fuel of each call in the first entry of the migration.
fn first_entry(first: &[u8], second: &[u8], apply_version: u32) -> Vec<u64> {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = StateMachine::open(engine(), Options::new(dir.path())).unwrap();
    machine.runs().keep(true);
    let log = |machine: &mut StateMachine, kind| {
        let command = pb::Command::decode(entries::command(kind, START_MS, [0; 32])).unwrap();
        let command = pb::Command { apply_version, ..command };
        let entry = entries::next(machine, command.encode_to_vec().into());
        let reply = entries::apply(machine, &entry).unwrap();
        assert!(matches!(entries::outcome(&reply).0, Outcome::Ok(_)), "{reply:?}");
        reply.index
    };

    let generation = install("club", first, 0).map(|kind| log(&mut machine, kind)).max().unwrap();
    let request = fills("").next().unwrap();
    log(
        &mut machine,
        Kind::Call(pb::Call { method: club::path("Fill"), request, ..<_>::default() }),
    );
    install("club", second, generation).for_each(|kind| _ = log(&mut machine, kind));

    machine.runs().take();
    log(&mut machine, Kind::Alarm(pb::Alarm { module: "club".into(), bounded: false }));
    machine.runs().take().into_iter().map(|run| run.fuel).collect()
}

#[test]
fn batches_in_rust_do_what_single_rows_do() {
    batches_do_what_single_rows_do("rust", 34);
}

#[test]
fn earlier_apply_versions_and_modules_convert_one_row_in_a_call() {
    let [first, second] = club::order_lines("rust");
    let compare = || {
        let earlier_module = without_batches(&second);
        let as_released = first_entry(&first, &earlier_module, FIRST_WITH_BATCHES - 1);
        assert!(as_released.len() > 100, "{as_released:?}");

        assert_eq!(first_entry(&first, &second, FIRST_WITH_BATCHES - 1), as_released);
        assert_eq!(first_entry(&first, &earlier_module, FIRST_WITH_BATCHES), as_released);
        assert_eq!(first_entry(&first, &second, FIRST_WITH_BATCHES).len(), 3);
    };
    on_a_deep_stack(compare).unwrap();
}

mod long {
    #[test]
    #[ignore = "long"]
    fn batches_in_typescript_do_what_single_rows_do() {
        super::batches_do_what_single_rows_do("ts", 70);
    }
}
