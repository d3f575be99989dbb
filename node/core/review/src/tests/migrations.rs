//! The copy has the rules of the real state machine, and leaves no trace.

use balsa_engine::command::Outcome;
use balsa_engine::state_machine::{Fork, View};
use balsa_engine::testing::harness::{alarm, checkpoint, fingerprint, outcome, tape_call};
use balsa_engine::testing::shop::{MAIL, SHOP, request, to_mail};
use balsa_engine::testing::{ModuleSection, Tape, courier, uploads};
use balsa_protocol::admin::LogsRequest;
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_sdk::abi::{self, Collection, Declaration};
use bytes::Bytes;
use prost::Message;

use super::{Real, with_module, with_shop};
use crate::compare::Kind::{Invalid, Pause};
use crate::{Review, Urgency};

fn with_alarm() -> Tape<'static> {
    Tape { alarm: true, ..Tape::default() }
}

fn converting(steps: u32) -> Tape<'static> {
    Tape { version: "0.2.0", backfill: steps, ..with_alarm() }
}

fn with_tape(test: impl FnOnce(&mut Real<'_>) + Send) {
    with_module("tape", &with_alarm().wasm(), test);
}

fn get(view: &View, key: u8) -> Bytes {
    let executed = view.query("/tape.v1.Tape/Get", "", vec![0x0a, 1, key].into(), None).unwrap();
    let Outcome::Ok(message) = executed.outcome else { panic!("{:?}", executed.outcome) };
    message.slice(message.len().min(2)..)
}

impl Real<'_> {
    fn review(&self, tape: &Tape<'_>) -> Review {
        self.begin(&tape.wasm()).run().0
    }
}

#[test]
fn a_step_that_exceeds_the_quota_fails_as_it_does_in_the_log() {
    with_tape(|real| {
        let wasm = converting(3).wasm();
        let with_quota = |max_bytes| {
            let mut begun = real.begin(&wasm);
            let limits = pb::ModuleLimits { max_bytes: Some(max_bytes), ..<_>::default() };
            begun.candidate.activate.limits = Some(limits);
            begun
        };
        // `migrate` stores 6 bytes, and the first step 5 more.
        assert_eq!(with_quota(11).run().0.rejection(), None);
        let why = with_quota(10).run().0.rejection().unwrap();
        assert!(why.contains("in step 1,") && why.contains("above its quota of 10"), "{why}");

        let activate = Kind::Activate(with_quota(10).candidate.activate);
        uploads(&wasm).for_each(|part| drop(real.enter(part)));
        assert!(matches!(real.enter(activate), Outcome::Ok(_)));
        assert!(matches!(real.enter(alarm("tape")), Outcome::Refused(_)));
    });
}

#[test]
fn a_step_that_the_activation_tries_is_named_like_any_other_and_cannot_be_accepted() {
    with_tape(|real| {
        real.enter(tape_call("Put", "t=trap", ""));
        let mut begun = real.begin(&converting(3).wasm());
        begun.candidate.allowed.all = true;
        let (review, _) = begun.run();

        let why = review.rejection().unwrap();
        assert!(why.starts_with("its rehearsal has failed in step 1, the backfill: "), "{why}");
        assert_eq!((review.objections()[0].kind, review.fails_in_activation), (Invalid, false));
        assert_eq!((review.record(), review.pause_ms), (None, 0));
    });
}

#[test]
fn a_version_is_rejected_by_its_migrate_whose_words_can_be_withheld() {
    with_tape(|real| {
        let tape = Tape { version: "0.2.0", migrate: "refuse", ..with_alarm() };
        let review = real.review(&tape);
        assert_eq!(review.rejection().unwrap(), "its init or migrate refused: no");
        assert!(review.fails_in_activation);

        let mut begun = real.begin(&tape.wasm());
        begun.candidate.shows_data = false;
        let why = begun.run().0.rejection().unwrap();
        assert!(why.contains("refused: only operators with the right"), "{why}");
    });
}

#[test]
fn a_first_version_is_rejected_by_its_init() {
    with_shop(|real| {
        let review = real.review(&Tape { migrate: "refuse", ..Tape::default() });
        assert_eq!(review.rejection().unwrap(), "its init or migrate refused: no");
        assert_eq!(real.review(&Tape::default()).record(), None);
    });
}

/// A module of another name with the service of the tape.
fn renamed() -> Vec<u8> {
    let mut wasm = wat::parse_str(
        r#"(module (memory (export "memory") 1) (func (export "balsa_abi_1"))
             (func (export "balsa_call") (param i32 i32) (result i32) (i32.const 0)))"#,
    )
    .unwrap();
    let section = ModuleSection::of_service("tape", "Tape", &[("Put", super::COMMAND)], false);
    ModuleSection { name: "reel".into(), ..section }.append_to(&mut wasm);
    wasm
}

#[test]
fn a_failing_init_of_a_takeover_is_found_while_the_old_module_still_serves() {
    with_module("reel", &renamed(), |real| {
        assert_eq!(real.review(&Tape { migrate: "ok", ..Tape::default() }).rejection(), None);
        let review = real.review(&Tape { migrate: "refuse", ..Tape::default() });
        assert!(review.rejection().unwrap().contains("its init or migrate refused"));
        assert!(!review.fails_in_activation, "the leader must not log this activation");
    });
}

#[test]
fn a_module_that_returns_with_its_own_code_is_rehearsed_before_its_successor_stops() {
    let wasm = Tape { migrate: "ok", ..Tape::default() }.wasm();
    with_module("tape", &wasm, |real| {
        real.stop("tape");
        real.activate("reel", &renamed(), None);
        let begun = real.begin(&wasm);
        assert!(begun.candidate.needs_rehearsal(&real.view()));
        assert_eq!(begun.run().0.rejection(), None);
    });
}

#[test]
fn the_copy_has_all_layers_of_a_state_that_goes_on_changing() {
    with_tape(|real| {
        real.enter(tape_call("Put", "f=in the file", ""));
        real.enter(tape_call("Put", "t=deleted", ""));
        checkpoint(&mut real.machine).unwrap();
        real.enter(tape_call("Put", "w=being written", ""));
        real.enter(tape_call("Delete", "t", ""));
        let writing = real.machine.begin_checkpoint().unwrap().unwrap();
        real.enter(tape_call("Put", "c=changed", ""));

        let begun = real.begin(&converting(3).wasm());
        writing.write(|_| Ok(()));
        real.enter(tape_call("Put", "t=later", ""));

        let copy = begun.run().1.unwrap().view;
        assert_eq!(
            b"fwct".map(|key| get(&copy, key)),
            ["in the file", "being written", "changed", ""]
        );
        assert_eq!(get(&copy, b'b'), 3_u32.to_le_bytes()[..]);
        assert_eq!(b"bt".map(|key| get(&real.view(), key)), ["", "later"]);
    });
}

#[test]
fn a_rehearsal_changes_no_row_and_logs_no_line() {
    with_tape(|real| {
        real.enter(tape_call("Put", "t=trap", ""));
        let traces = |real: &Real<'_>| {
            let request = LogsRequest { limit: Some(100), ..LogsRequest::default() };
            (fingerprint(&real.machine), real.view().logs(&request, String::new()).lines)
        };

        let before = traces(real);
        assert!(real.review(&converting(3)).rejection().is_some());
        assert_eq!(traces(real), before);

        real.enter(tape_call("Trap", "a=1", ""));
        assert_ne!(traces(real).1, before.1, "a real trap is logged");
    });
}

#[test]
fn a_long_pause_is_an_objection_that_a_rollback_does_not_get() {
    with_tape(|real| {
        // The activation and each step add the time of a commit.
        assert!(real.review(&converting(50)).pause_ms >= 2 * 51);
        assert_eq!(real.review(&Tape { migrate: "ok", ..converting(0) }).pause_ms, 0);

        let wasm = converting(5_200).wasm();
        let objections = real.begin(&wasm).run().0.objections();
        assert_eq!((objections.len(), objections[0].kind), (1, Pause));

        let mut accepting = real.begin(&wasm);
        accepting.candidate.allowed.ids.push("pause:0.2.0".into());
        assert_eq!(accepting.finish().trial.accepted, ["pause:0.2.0"]);

        let mut rollback = real.begin(&wasm);
        rollback.candidate.urgency = Urgency::Rollback;
        let (review, _) = rollback.run();
        assert_eq!((review.rejection(), review.record()), (None, None));
    });
}

#[test]
fn a_new_timer_that_only_init_or_only_migrate_sets_is_a_warning() {
    with_shop(|real| {
        let declare = |timers: &[&str]| {
            let timer = |name: &&str| Collection {
                name: (*name).into(),
                kind: abi::Kind::Timer.into(),
                ..Collection::default()
            };
            let collections = timers.iter().map(timer).collect();
            Declaration { collections, ..Declaration::default() }.encode_to_vec()
        };
        real.activate(
            "tape",
            &Tape { declaration: Some(&declare(&["old"])), ..with_alarm() }.wasm(),
            None,
        );

        // Sets the timer `i` in `balsa_init`, and `m` in `balsa_migrate`.
        let migrate = "(i32.store8 (i32.const 8191) (i32.const 1))
            (call $put (i32.const 8190) (i32.const 3) (i32.const 0) (i32.const 0))";
        let declaration = declare(&["old", "i", "m", "unset"]);
        let tape = Tape { migrate, declaration: Some(&declaration), ..with_alarm() };

        let warnings = real.review(&tape).warnings();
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
