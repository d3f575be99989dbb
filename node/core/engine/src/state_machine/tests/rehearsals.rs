//! Rehearsals: a fork has the rules of the real state machine, and leaves no trace.

use balsa_protocol::admin::LogsRequest;
use balsa_protocol::command as pb;
use balsa_protocol::command::command::Kind;
use balsa_sdk::Map;
use balsa_sdk::abi::{self, Collection, Declaration, Work};
use bytes::Bytes;
use prost::Message;

use super::alarms::{Replica, with_alarm};
use super::harness::{checkpoint, fingerprint, outcome, tape_call};
use super::outbox::{MAIL, SHOP, request, to_mail, with_shop};
use crate::command::{APPLY_VERSION, Outcome};
use crate::inspect::Allowed;
use crate::rehearsal::{Findings, Forecast, Rehearsal, Stage};
use crate::state_machine::{Fork, View};
use crate::testing::{Tape, courier, engine, on_a_wasm_thread, uploads};
use crate::wasm::Module;

fn converting(steps: u32) -> Tape<'static> {
    Tape { version: "0.2.0", backfill: steps, ..with_alarm() }
}

fn get(view: &View, key: u8) -> Bytes {
    let executed = view.query("/tape.v1.Tape/Get", "", vec![0x0a, 1, key].into(), None).unwrap();
    let Outcome::Ok(message) = executed.outcome else { panic!("{:?}", executed.outcome) };
    message.slice(message.len().min(2)..)
}

fn to_the_end(rehearsal: Rehearsal) -> Findings {
    rehearsal.run(&mut |_, _| Ok(()))
}

fn assert_has_only_a_pause(mut findings: Findings) {
    assert!(findings.pause.take().is_some());
    assert_eq!(findings, Findings::default());
}

impl Replica {
    fn activation_of(&self, module: &Module, max_bytes: Option<u64>) -> pb::Activate {
        pb::Activate {
            name: "tape".into(),
            expected_generation: self.machine.reader().registry().row("tape").unwrap().generation,
            hash: module.hash().0.to_vec().into(),
            limits: Some(pb::ModuleLimits { max_bytes, ..<_>::default() }),
            apply_version: APPLY_VERSION,
            ..pb::Activate::default()
        }
    }

    fn rehearsal(&self, tape: &Tape<'_>, max_bytes: Option<u64>) -> Rehearsal {
        let module = Module::load(&engine(), &tape.wasm()).unwrap();
        let activate = self.activation_of(&module, max_bytes);
        let files = Some(self.machine.scratch_files());
        Rehearsal::for_check(&self.machine.reader().view(), &module, &activate, files).unwrap()
    }
}

#[test]
fn a_step_that_exceeds_the_quota_fails_as_it_does_in_the_log() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        let tape = converting(3);
        // `migrate` stores 6 bytes, and the first step 5 more.
        assert_has_only_a_pause(to_the_end(replica.rehearsal(&tape, Some(11))));
        let why = to_the_end(replica.rehearsal(&tape, Some(10))).failure.unwrap();
        assert!(why.contains("in step 1,") && why.contains("above its quota of 10"), "{why}");

        uploads(&tape.wasm()).for_each(|part| drop(replica.enter(part)));
        let module = Module::load(&engine(), &tape.wasm()).unwrap();
        let activate = Kind::Activate(replica.activation_of(&module, Some(10)));
        assert!(matches!(outcome(&replica.enter(activate)), Outcome::Ok(_)));
        assert!(matches!(replica.ring(), Some(Outcome::Refused(_))));
    });
}

#[test]
fn a_step_that_the_activation_tries_is_named_like_any_other() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        replica.enter(tape_call("Put", "t=trap", ""));
        let why = to_the_end(replica.rehearsal(&converting(3), None)).failure.unwrap();
        assert!(why.starts_with("its rehearsal has failed in step 1, the backfill: "), "{why}");
    });
}

#[test]
fn a_check_is_refused_by_migrate_whose_words_can_be_withheld() {
    on_a_wasm_thread(|| {
        let replica = Replica::new();
        let tape = Tape { version: "0.2.0", migrate: "refuse", ..with_alarm() };
        let refusal = Some("its init or migrate refused: no".into());
        let findings = to_the_end(replica.rehearsal(&tape, None));
        assert_eq!(
            findings.forecast(&Allowed::default()),
            Forecast { refusal, ..Forecast::default() }
        );

        let mut rehearsal = replica.rehearsal(&tape, None);
        rehearsal.shows_data = false;
        let why = to_the_end(rehearsal).forecast(&Allowed::default()).refusal.unwrap();
        assert!(why.contains("refused: only operators with the right"), "{why}");
    });
}

#[test]
fn a_check_fails_for_an_init_that_fails() {
    on_a_wasm_thread(|| {
        let view = super::harness::open(&<_>::default()).reader().view();
        let wasm = Tape { migrate: "refuse", ..Tape::default() }.wasm();
        let module = Module::load(&engine(), &wasm).unwrap();
        let hash = module.hash().0.to_vec().into();
        let activate = pb::Activate { name: "tape".into(), hash, ..pb::Activate::default() };

        let findings = to_the_end(Rehearsal::for_check(&view, &module, &activate, None).unwrap());
        let refusal = Some("its init or migrate refused: no".into());
        assert_eq!(
            findings.forecast(&Allowed::default()),
            Forecast { refusal, ..Forecast::default() }
        );
    });
}

#[test]
fn the_copy_has_all_layers_of_a_state_that_goes_on_changing_and_serves_calls() {
    on_a_wasm_thread(|| {
        // With many steps, the copy moves to a file.
        for (steps, moves) in [(3, false), (200, true)] {
            let mut replica = Replica::new();
            replica.enter(tape_call("Put", "f=in the file", ""));
            replica.enter(tape_call("Put", "t=deleted", ""));
            checkpoint(&mut replica.machine).unwrap();
            replica.enter(tape_call("Put", "w=being written", ""));
            replica.enter(tape_call("Delete", "t", ""));
            let writing = replica.machine.begin_checkpoint().unwrap().unwrap();
            replica.enter(tape_call("Put", "c=changed", ""));

            let rehearsal = replica.rehearsal(&converting(steps), None);
            writing.write(|_| Ok(()));
            let (findings, fork) = rehearsal.run_and_keep(&mut |stage, _| {
                if matches!(stage, Stage::Migrating(0..3)) {
                    replica.enter(tape_call("Put", "t=later", ""));
                }
                Ok(())
            });
            assert_has_only_a_pause(findings);

            let mut fork = fork.unwrap();
            assert_eq!(fork.is_on_disk(), moves);
            let reply = fork.log(tape_call("Put", "n=new", "a key")).unwrap();
            assert!(matches!(outcome(&reply), Outcome::Ok(_)));
            let rows = b"fwcnt".map(|key| get(&fork.view(), key));
            assert_eq!(rows, ["in the file", "being written", "changed", "new", ""]);
            assert_eq!(get(&fork.view(), b'b'), steps.to_le_bytes()[..]);

            let real = replica.machine.reader().view();
            assert_eq!(b"bnt".map(|key| get(&real, key)), ["", "", "later"]);
        }
    });
}

#[test]
fn a_rehearsal_changes_no_row_and_logs_no_line() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        replica.enter(tape_call("Put", "t=trap", ""));
        let traces = |replica: &Replica| {
            let request = LogsRequest { limit: Some(100), ..LogsRequest::default() };
            let logs = replica.machine.reader().view().logs(&request, String::new());
            (fingerprint(&replica.machine), logs.lines)
        };

        let before = traces(&replica);
        assert!(to_the_end(replica.rehearsal(&converting(3), None)).failure.is_some());
        assert_eq!(traces(&replica), before);

        replica.enter(tape_call("Trap", "a=1", ""));
        assert_ne!(traces(&replica).1, before.1, "a real trap is logged");
    });
}

#[test]
fn a_rehearsal_that_its_watcher_ends_is_unchecked() {
    on_a_wasm_thread(|| {
        let rehearsal = Replica::new().rehearsal(&converting(3), None);
        let Forecast { refusal, unchecked, .. } =
            rehearsal.run(&mut |_, _| Err("it is late".into())).forecast(&Allowed::default());
        assert_eq!(refusal, None);
        assert!(unchecked.unwrap().ends_with("not rehearsed to the end: it is late"));
    });
}

#[test]
fn only_steps_that_succeed_have_an_estimate_of_their_pause() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        let pause = |replica: &Replica, tape| to_the_end(replica.rehearsal(&tape, None)).pause;
        // The activation and each step add the time of a commit.
        assert!(pause(&replica, converting(50)).unwrap().ms() >= 2 * 51);
        assert_eq!(pause(&replica, Tape { migrate: "ok", ..converting(0) }), None);

        let mut entries = 0..10;
        let mut watcher = |_: Stage<'_>, _| entries.next().map(drop).ok_or_else(String::new);
        let unfinished = replica.rehearsal(&converting(50), None).run(&mut watcher);
        assert_eq!(unfinished.pause.unwrap().ms(), 0);

        replica.enter(tape_call("Put", "t=trap", ""));
        assert_eq!(pause(&replica, converting(50)), None);
    });
}

#[test]
fn an_index_that_is_not_unique_is_compared_only_after_a_conversion_of_its_map() {
    on_a_wasm_thread(|| {
        let declare = |version| {
            let map = Collection { name: "map".into(), version, ..Collection::default() };
            let index = Collection { name: "by".into(), map: "map".into(), ..<_>::default() };
            let collections = vec![
                Collection { kind: abi::Kind::Map.into(), keeps_type: true, ..map },
                Collection { kind: abi::Kind::Index.into(), ..index },
            ];
            Declaration { collections, ..Declaration::default() }.encode_to_vec()
        };
        let mut replica = Replica::new();
        replica.install(&Tape { declaration: Some(&declare(0)), ..with_alarm() });

        let changed = |version, follows_conversion| {
            let check = Work { is_check: true, repaired: 1, follows_conversion, ..Work::default() };
            let key = Map::<String, Work>::new(abi::WORK).stored_key(&format!("by{}", abi::CHECK));
            let migrate = &putting(&key, &check.encode_to_vec());
            let tape = Tape { migrate, declaration: Some(&declare(version)), ..with_alarm() };
            let module = Module::load(&engine(), &tape.wasm()).unwrap();
            let activate = replica.activation_of(&module, None);
            let rehearsal =
                Rehearsal::of(&replica.machine.reader().view(), &module, &activate, None);
            rehearsal.map(|it| to_the_end(it).changed_indexes)
        };
        assert_eq!(changed(0, false), None);
        assert_eq!(changed(1, false), Some(Vec::new()));
        assert_eq!(changed(1, true), Some(vec!["by".into()]));

        let unchanged = |phase: abi::Phase, repaired, failures| {
            let check = Work { phase: phase.into(), repaired, failures, ..Work::default() };
            let check = Work { is_check: true, follows_conversion: true, ..check };
            let key = Map::<String, Work>::new(abi::WORK).stored_key(&format!("by{}", abi::CHECK));
            let migrate = &putting(&key, &check.encode_to_vec());
            let tape = Tape { migrate, declaration: Some(&declare(1)), ..with_alarm() };
            let module = Module::load(&engine(), &tape.wasm()).unwrap();
            let activate = replica.activation_of(&module, None);
            let rehearsal =
                Rehearsal::of(&replica.machine.reader().view(), &module, &activate, None);
            rehearsal.unwrap().run(&mut |_, _| Err("the time is over".into())).unchanged_indexes
        };
        assert_eq!(unchanged(abi::Phase::Verify, 0, 0), ["by"]);
        assert_eq!(unchanged(abi::Phase::Verify, 1, 0), [""; 0]);
        assert_eq!(unchanged(abi::Phase::Sweep, 0, 0), [""; 0], "it has not compared all rows");
        assert_eq!(unchanged(abi::Phase::Fill, 0, 1), [""; 0], "it has failed at a row");
    });
}

/// Instructions that put one row.
fn putting(key: &[u8], value: &[u8]) -> String {
    let store = |(at, byte)| format!("(i32.store8 (i32.const {at}) (i32.const {byte}))");
    let stores: String = (9000..).zip(key.iter().chain(value)).map(store).collect();
    let arguments = [9000, key.len(), 9000 + key.len(), value.len()];
    format!("{stores} (call $put {})", arguments.map(|it| format!("(i32.const {it})")).concat())
}

#[test]
fn a_new_timer_that_only_init_or_only_migrate_sets_is_a_warning() {
    on_a_wasm_thread(|| {
        let declare = |timers: &[&str]| {
            let timer = |name: &&str| Collection {
                name: (*name).into(),
                kind: abi::Kind::Timer.into(),
                ..Collection::default()
            };
            let collections = timers.iter().map(timer).collect();
            Declaration { collections, ..Declaration::default() }.encode_to_vec()
        };
        let mut replica = Replica::new();
        replica.install(&Tape { declaration: Some(&declare(&["old"])), ..with_alarm() });

        // Sets the timer `i` in `balsa_init`, and `m` in `balsa_migrate`.
        let migrate = "(i32.store8 (i32.const 8191) (i32.const 1))
            (call $put (i32.const 8190) (i32.const 3) (i32.const 0) (i32.const 0))";
        let declaration = declare(&["old", "i", "m", "unset"]);
        let tape = Tape { migrate, declaration: Some(&declaration), ..with_alarm() };

        let warnings = to_the_end(replica.rehearsal(&tape, None)).warnings;
        let [by_init, by_migrate] = &warnings[..] else { panic!("{warnings:?}") };
        assert!(by_init.starts_with("the new timer `i` is not set here"), "{by_init}");
        assert!(by_migrate.starts_with("the new timer `m` would not be set"), "{by_migrate}");
    });
}

#[test]
fn the_effects_of_a_fork_fill_no_outbox() {
    with_shop(|shop| {
        shop.set_targets([pb::Target { max_waiting: 2, ..courier::target(MAIL) }]);
        let send = || request(SHOP, "Send", to_mail(""), "");
        shop.enter(send());

        let view = shop.view();
        let module = &view.registry().get(SHOP).unwrap().module;
        let mut fork = Fork::of(&view, module, false, None).unwrap();
        for _ in 0..3 {
            let reply = fork.log(send()).unwrap();
            assert!(matches!(outcome(&reply), Outcome::Ok(_)) && reply.effects.len() == 1);
        }
        assert_eq!(shop.counts(), [1, 0, 0, 0]);
    });
}
