//! Activations, rollbacks and invariants.

use balsa_engine::command::Refusal;
use balsa_engine::testing::{Tape, almanac};
use balsa_review::compare::Allowed;

use super::*;

/// Asks the query of `B` to take the step that is stored under `c`, and ends as that does.
const CHECK: &str = r#"(data (i32.const 3000) "/relay.v1.B/Qc\0a\01c")
  (func (export "balsa_check") (result i32)
    (drop (call $get (i32.const 3013) (i32.const 1) (i32.const 3016) (i32.const 1)))
    (i32.wrap_i64 (i64.shr_u
      (call $invoke (i32.const 3000) (i32.const 13) (i32.const 3014) (i32.const 3)
        (i32.const 1024) (i32.const 512))
      (i64.const 32))))"#;

#[test]
fn a_change_is_refused_as_by_a_leader() {
    let host = &mut host_with([Tape::default().wasm()]);
    fails(host.rollback("tape", &Allowed::default()), "has no previous version");
    let other = code(Tape { service: "Other", ..Tape::default() }.wasm());
    fails(host.activate(&other, &Activation::default()), "would break clients");
    let how = Activation { settings: Some(pairs(&[("a", "1")])), ..Activation::default() };
    fails(host.activate(&other, &how), "reads no settings");
    fails(
        activate(host, Tape { migrate: "refuse", ..Tape::default() }.wasm()),
        "migrate refused: no",
    );
    let allowed = Allowed { all: true, ids: Vec::new() };
    host.activate(&other, &Activation { allowed, ..Activation::default() }).unwrap();
    fails(host.call(&tape("Get", "a")), "no active module");
}

#[test]
fn a_rollback_returns_with_its_settings() {
    let host = &mut host_with([]);
    for (version, name) in [("0.1.0", "a"), ("0.2.0", "b")] {
        let how = Activation { settings: Some(pairs(&[(name, "1")])), ..Activation::default() };
        host.activate(&code(almanac::wasm(version)), &how).unwrap();
    }
    for (version, name) in [("0.1.0", 'a'), ("0.2.0", 'b')] {
        host.rollback("almanac", &Allowed::default()).unwrap();
        assert_eq!(host.modules()[0].version(), version);
        assert_eq!(almanac::told(ok(host, &call(almanac::ASK, ""))).2, name);
    }
}

#[test]
fn an_activation_takes_one_index_and_its_backfill_runs_step_by_step() {
    let host = &mut host_with([Tape::default().wasm()]);
    let index = host.index();
    activate(host, Tape { backfill: 3, padding: 300_000, ..Tape::default() }.wasm()).unwrap();
    assert_eq!(host.index(), index + 1);
    for _ in 0..3 {
        let outcome = host.call(&tape("Get", "a")).unwrap().outcome;
        assert_eq!(outcome, Outcome::Refused(Refusal::Backfilling));
        assert!(host.step().unwrap());
    }
    assert!(!host.step().unwrap());
    ok(host, &tape("Get", "a"));
    fails(host.rollback("tape", &Allowed::default()), "[converted:");
}

#[test]
fn a_check_reads_its_callees_and_changes_nothing() {
    let host = &mut host_with([relay::wasm("a", "A", CHECK), relay::wasm("b", "B", "")]);
    for (step, expected) in [
        ('c', None),
        ('b', None),
        ('K', Some("a query tried to write")),
        ('#', Some("the module stopped with a trap")),
        ('!', Some("FAILED_PRECONDITION")),
    ] {
        ok(host, &relayed(&format!("AC+c{step}")));
        let hash = host.view().state_hash().unwrap();
        match (host.check().unwrap(), expected) {
            (None, None) => {}
            (Some(broken), Some(why)) if broken.module == "a" && broken.why.starts_with(why) => {}
            other => panic!("{step}: {other:?}"),
        }
        assert_eq!((host.view().state_hash().unwrap(), host.take_runs().len()), (hash, 1));
    }
    activate(host, relay::wasm("b", "B", relay::BACKFILLS)).unwrap();
    assert_eq!(host.check().unwrap(), None);
    host.advance(0).unwrap();
    assert!(host.check().unwrap().is_some());
}
