//! Which versions of a module the leader refuses for what is stored.

use balsa_engine::command::Outcome;
use balsa_engine::state_machine::View;
use balsa_engine::testing::harness::alarm;
use balsa_engine::testing::{Tape, engine, on_a_wasm_thread};
use balsa_engine::wasm::Module;
use balsa_protocol::command::{self as pb, command};
use balsa_sdk::abi::{Collection, Declaration, Kind};
use prost::Message;
use protox::Compiler;
use protox::file::{File, FileResolver};

use super::Replica;
use crate::compare::{Change, compare};

/// The first apply version that keeps the code for a rollback.
const ROLLBACK_VERSION: u32 = 4;

struct Source(String);

impl FileResolver for Source {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        File::from_source(name, &self.0)
    }
}

/// Compiles a whole file, or these types of the package `stored`.
pub(super) fn descriptors(proto: &str) -> Vec<u8> {
    let head =
        if proto.starts_with("syntax") { "" } else { "syntax = \"proto3\"; package stored;" };
    let mut compiler = Compiler::with_file_resolver(Source(format!("{head}{proto}")));
    compiler.open_file("rows.proto").unwrap().file_descriptor_set().encode_to_vec()
}

/// A tape with a map of `stored.Row`, which is in `proto`.
fn storing(version: &str, proto: &str, understands: &str) -> Vec<u8> {
    let (name, value) = ("rows".into(), "stored.Row".into());
    let rows = Collection { name, kind: Kind::Map.into(), value, ..Collection::default() };
    let declaration = Declaration {
        collections: vec![rows],
        understands: understands.into(),
        ..Default::default()
    };
    let (declaration, files) = (declaration.encode_to_vec(), descriptors(proto));
    Tape { version, declaration: Some(&declaration), files: &files, ..Tape::default() }.wasm()
}

pub(super) fn load(wasm: &[u8]) -> Module {
    Module::load(&engine(), wasm).unwrap()
}

fn objections(old: &[u8], new: &[u8]) -> Vec<String> {
    let verdict = compare(&Change::between(&load(old), &load(new))).unwrap();
    verdict.objections.into_iter().map(|it| it.text).collect()
}

#[test]
fn stored_fields_can_be_added_renamed_and_widened_but_not_misread_or_lost() {
    let old = "message Row { uint32 a = 1; Part part = 2; State state = 3; }
               message Part { string b = 1; } enum State { FREE = 0; HELD = 1; }";
    let old_wasm = storing("0.2.0", old, "");
    let check = |version, from, to, understands| {
        objections(&old_wasm, &storing(version, &old.replace(from, to), understands))
    };
    for (from, to) in [
        ("uint32 a = 1;", "uint64 renamed = 1; bool more = 9;"),
        ("uint32 a = 1;", "reserved 1;"),
        ("Part", "Piece"),
    ] {
        assert_eq!(check("0.3.0", from, to, ""), [""; 0], "{to}");
    }
    let misread = ["map `rows`: field 1 `b` of stored.Part was string and is double"];
    assert_eq!(check("0.3.0", "string b", "double b", ""), misread);
    assert_eq!(check("0.1.0", "string b", "double b", "0.2.0"), misread);
    let lost = ["map `rows`: field 1 `a` of stored.Row would be lost"];
    assert_eq!(check("0.1.0", "uint32 a = 1;", "", ""), lost);
    assert_eq!(check("0.3.0", "uint32 a = 1;", "", "0.2.0"), lost, "that is no later version");
    assert_eq!(check("0.1.0", "uint32 a = 1;", "", "0.2.0"), [""; 0]);
    let unknown = ["map `rows`: value 1 `HELD` of stored.State would not be known"];
    assert_eq!(check("0.1.0", "HELD = 1;", "", ""), unknown);
}

/// Why the leader would refuse this module, unless it is allowed.
pub(super) fn refusal(view: &View, new: &Module, is_rollback: bool) -> Option<String> {
    let hash = view.registry().row(new.name()).unwrap().hash[..].try_into().unwrap();
    let old = load(&view.wasm(hash).unwrap().unwrap());
    let change = Change { view: Some(view), is_rollback, ..Change::between(&old, new) };
    compare(&change).unwrap().refusal(&change)
}

impl Replica {
    fn refusal(&self, wasm: &[u8]) -> Option<String> {
        refusal(&self.machine.reader().view(), &load(wasm), false)
    }
}

#[test]
fn having_been_active_before_does_not_excuse_a_module_without_a_declaration() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        replica.install(&Tape::default());
        replica.install(&Tape { version: "0.2.0", declaration: Some(&[]), ..Tape::default() });
        let why = replica.refusal(&Tape::default().wasm()).unwrap();
        assert!(why.contains("data of 0.2.0:\n- it declares no collections ["), "{why}");
        let garbled = Tape { declaration: Some(&[0xff]), ..Tape::default() };
        assert!(replica.refusal(&garbled.wasm()).unwrap().contains("does not decode"));
    });
}

#[test]
fn a_declared_module_cannot_go_back_behind_a_migration_although_it_has_a_migrate() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        replica.install(&Tape::default());
        replica.install(&Tape { version: "0.3.0", migrate: "ok", ..Tape::default() });
        let refusal = |version, understands: &str| {
            let declaration = Declaration { understands: understands.into(), ..Default::default() };
            let declaration = Some(&*declaration.encode_to_vec().leak());
            replica.refusal(&Tape { version, migrate: "ok", declaration, ..Tape::default() }.wasm())
        };
        assert!(refusal("0.2.0", "").unwrap().contains("a later migrate has converted data"));
        assert_eq!((refusal("0.2.0", "0.3.0"), refusal("0.4.0", "")), (None, None));
    });
}

#[test]
fn a_module_that_was_active_before_is_not_compared_with_its_successor() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        replica.install(&Tape::default());
        replica.install(&Tape { service: "Disc", ..Tape::default() });
        assert_eq!(replica.refusal(&Tape::default().wasm()), None);
        let new = Tape { version: "0.2.0", ..Tape::default() };
        assert!(replica.refusal(&new.wasm()).unwrap().contains("would break clients"));
    });
}

#[test]
fn a_version_without_a_backfill_takes_over_only_if_that_is_allowed() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        let older = Tape::default();
        replica.install(&older);
        replica.install(&Tape { version: "0.2.0", backfill: 3, ..older });

        assert!(replica.refusal(&older.wasm()).unwrap().contains("runs on a migrated state"));
        let other = Tape { version: "0.3.0", migrate: "ok", ..older };
        let why = replica.refusal(&other.wasm()).unwrap();
        assert!(why.contains("0.2.0 is still converting its data"), "{why}");
    });
}

/// The refusal of a rollback from `new` to `old`, after a change of `new`'s limits. A backfill of
/// `new` has run one step.
fn going_back(old: &Tape<'_>, new: &Tape<'_>) -> Option<String> {
    let mut replica = Replica::new();
    replica.enter(command::Kind::UseVersion(pb::UseVersion { apply_version: ROLLBACK_VERSION }));
    replica.install(old);
    replica.install(new);
    assert!(new.backfill == 0 || matches!(replica.enter(alarm("tape")), Outcome::Ok(_)));

    let row = replica.machine.reader().registry().row("tape").unwrap().clone();
    let limits = pb::ModuleLimits { command_fuel: Some(1 << 20), ..pb::ModuleLimits::default() };
    let with_limits = command::Kind::Activate(pb::Activate {
        name: row.name,
        expected_generation: row.generation,
        hash: row.hash,
        limits: Some(limits),
        ..pb::Activate::default()
    });
    assert!(matches!(replica.enter(with_limits), Outcome::Ok(_)));

    refusal(&replica.machine.reader().view(), &load(&old.wasm()), true)
}

#[test]
fn without_declarations_only_a_version_that_has_not_migrated_goes_back() {
    on_a_wasm_thread(|| {
        let [one, two] = ["0.1.0", "0.2.0"].map(|version| Tape { version, ..Tape::default() });
        let migrating = Tape { migrate: "ok", ..one };
        for (old, new, is_safe) in [
            (one, two, true),
            (migrating, two, true),
            (migrating, Tape { migrate: "ok", ..two }, false),
            (one, Tape { migrate: "ok", ..two }, false),
            (one, Tape { backfill: 1, ..two }, false),
            // Its own backfill would not continue.
            (Tape { backfill: 3, ..one }, two, false),
        ] {
            assert_eq!(going_back(&old, &new).is_none(), is_safe, "{new:?} after {old:?}");
        }
    });
}
