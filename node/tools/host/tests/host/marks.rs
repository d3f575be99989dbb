//! Seeds, resets and backups.

use balsa_engine::state_machine::digest::StateHash;
use balsa_engine::testing::{Tape, install, on_a_wasm_thread, shelf};
use balsa_host::{Caller, START_MS, entries};
use balsa_protocol::command::{self as pb, command::Kind};

use super::*;

fn hash(host: &Host) -> StateHash {
    host.view().state_hash().unwrap()
}

/// Changes each part of the state.
fn work(host: &mut Host) -> StateHash {
    // A UUIDv7 of the host's first moment.
    let key = "019b76da-a800-7000-8000-000000000000".into();
    let caller = Caller { name: "token:a".into(), roles: vec!["r".into()], claims: vec![] }.into();
    let called = host.call(&Call { key, caller, ..tape("Delete", "a") }).unwrap();
    assert_eq!((called.outcome, called.replayed), (Outcome::Ok(text("1")), false));
    activate(host, Tape { backfill: 2, alarm: true, ..Tape::default() }.wasm()).unwrap();
    host.advance(DAY_MS).unwrap();
    host.outage(DAY_MS).unwrap();
    assert_eq!(ok(host, &tape("Get", "a")), "");
    hash(host)
}

#[test]
fn each_mark_gives_the_same_bytes_again_in_the_same_memory() {
    // Many rows are shared, and few are copied.
    for rows in [0_u32, 1_100] {
        on_a_wasm_thread(|| {
            let host = &mut host_with([Tape::default().wasm(), shelf::wasm()]);
            ok(host, &tape("Put", "a=1"));
            for row in 0..rows {
                ok(host, &call(shelf::PUT, shelf::put(&row.to_be_bytes(), b"v")));
            }
            let (first, before) = (host.mark().unwrap(), hash(host));
            let (after, second) = (work(host), host.mark().unwrap());
            let memory = [(); 3].map(|()| {
                host.reset(&second).unwrap();
                assert_eq!(hash(host), after);
                host.reset(&first).unwrap();
                assert_eq!((hash(host), work(host)), (before, after));
                host.view().state().changed_bytes()
            });
            assert_eq!(memory, [memory[0]; 3]);
            assert_eq!(host.rows("shelf").unwrap().len(), rows as usize);
        });
    }
}

#[test]
fn randomness_follows_from_the_seed_and_the_index() {
    let context = |seed, puts| {
        let host = &mut host_with([Tape::default().wasm()]);
        host.set_seed(seed);
        (0..puts).for_each(|_| drop(ok(host, &tape("Put", "a=1"))));
        host.skip_to(1_000_000).unwrap();
        ok(host, &tape("Now", ""))
    };
    assert_eq!(context(1, 0), context(1, 3));
    assert_ne!(context(1, 0), context(2, 0));
}

#[test]
fn recorded_inputs_bring_the_engine_to_the_same_state() {
    let host = &mut host_with([Tape::default().wasm()]);
    ok(host, &tape("Put", "a=1"));
    let mark = host.mark().unwrap();
    host.record(true);
    let (after, inputs) = (work(host), host.record(false));
    host.reset(&mark).unwrap();
    host.replay(&inputs).unwrap();
    assert_eq!(hash(host), after);
}

#[test]
fn a_restored_host_is_open_keeps_its_roles_and_can_be_reset() {
    // This rule allows no call.
    let rule = pb::Rule { who: vec!["token:ada".into()], role: "boss".into(), ..<_>::default() };
    let policy = Some(pb::Policy { rules: vec![rule], ..pb::Policy::default() });
    let wasm = Tape { now: "caller", ..Tape::default() }.wasm();
    let mut log = install("tape", &wasm, 0).chain([Kind::SetPolicy(pb::SetPolicy { policy })]);
    let restored = Host::restore(engine(), 1, |machine| {
        log.try_for_each(|kind| {
            let entry = entries::next(machine, entries::command(kind, START_MS, [0; 32]));
            entries::apply(machine, &entry).map(drop)
        })
    });
    let host = &mut restored.unwrap();
    ok(host, &tape("Put", "a=1"));
    let (mark, after) = (host.mark().unwrap(), work(host));
    host.reset(&mark).unwrap();
    assert_eq!(work(host), after);
    host.reset(&mark).unwrap();
    let caller = Caller { name: "token:ada".into(), ..Caller::default() }.into();
    assert!(ok(host, &Call { caller, ..tape("Now", "") })[2..].starts_with(b"token:ada\nboss\0"));
}
