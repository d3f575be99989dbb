//! Calls between modules. [`relay`] explains the scripts.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::{Arc, Barrier};

use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::limits::{Replicated, STREAMS_MAX};
use balsa_protocol::raft::Entry;
use bytes::Bytes;

use super::super::{Changes, QueryError, StateMachine};
use crate::command::{Outcome, Reply};
use crate::state_machine::versions::Feature;
use crate::storage::keys::Key;
use crate::testing::harness::{
    self, alarm, allow, apply, called_by, command, fingerprint, open, outcome,
};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{install, on_a_wasm_thread, relay};
use crate::wasm::{Resumed, Waits, spawn};

/// The first apply version with calls between modules, and with effects.
const EFFECTS_VERSION: u32 = 6;

const DAY_MS: u64 = 86_400_000;

pub(super) struct Modules {
    pub(super) machine: StateMachine,
    log: Vec<Entry>,
}

/// Runs `test` with the services `A` to `E`. Then another replica must reach the same state in one
/// batch.
pub(super) fn with_modules(test: impl FnOnce(&mut Modules) + Send) {
    on_a_wasm_thread(|| {
        let mut modules = Modules { machine: open(&SimDisk::default()), log: Vec::new() };
        for service in ["A", "B", "C", "D", "E"] {
            assert_eq!(modules.activate(service, "", |_| ()), "");
        }
        test(&mut modules);
        let mut other = open(&SimDisk::default());
        apply(&mut other, &modules.log).unwrap();
        assert_eq!(fingerprint(&other), fingerprint(&modules.machine));
    });
}

/// Each name begins with the one before: `a`, `ab`, `abc`.
fn name(service: &str) -> &'static str {
    &"abcdef"[..=usize::from(service.as_bytes()[0] - b'A')]
}

fn call(script: &str, key: &str) -> Kind {
    let (path, request) = relay::request(script);
    harness::call(&path, request, key)
}

fn shown(outcome: Outcome) -> String {
    match outcome {
        Outcome::Ok(response) if response.is_empty() => String::new(),
        Outcome::Ok(response) => relay::said(&response),
        Outcome::Status(status) => format!("status {}", status.code),
        Outcome::Trap(class) => class.name().into(),
        Outcome::Refused(refusal) => format!("{refusal:?}"),
    }
}

impl Modules {
    /// A second after the entry before.
    pub(super) fn enter(&mut self, kind: Kind) -> Reply {
        let at = self.log.len();
        self.log.push(command(at as u64 + 1, 1_000 * (at as u64 + 1), kind));
        apply(&mut self.machine, &self.log[at..]).unwrap().remove(0)
    }

    fn ends(&mut self, kind: Kind) -> String {
        shown(outcome(&self.enter(kind)))
    }

    pub(super) fn generation(&self, name: &str) -> u64 {
        self.machine.reader().registry().row(name).map_or(0, |row| row.generation)
    }

    pub(super) fn activate(
        &mut self,
        service: &str,
        more: &str,
        change: fn(&mut pb::Activate),
    ) -> String {
        self.install(name(service), &relay::wasm(name(service), service, more), change)
    }

    fn install(&mut self, name: &str, wasm: &[u8], change: fn(&mut pb::Activate)) -> String {
        let mut last = String::new();
        for mut kind in install(name, wasm, self.generation(name)) {
            if let Kind::Activate(activate) = &mut kind {
                activate.apply_version = EFFECTS_VERSION;
                change(activate);
            }
            last = match outcome(&self.enter(kind)) {
                Outcome::Ok(_) => String::new(),
                other => shown(other),
            };
        }
        last
    }

    fn limit(&mut self, limits: Replicated) {
        self.enter(Kind::SetLimits(pb::SetLimits {
            limits: Some(limits.into()),
            ..<_>::default()
        }));
    }

    /// Runs a command or a query.
    pub(super) fn run(&mut self, script: &str) -> String {
        let (path, request) = relay::request(script);
        match path.ends_with('C') {
            true => self.ends(call(script, "")),
            false => {
                shown(self.machine.reader().view().query(&path, "", request, None).unwrap().outcome)
            }
        }
    }

    /// The contexts that a command says last.
    fn contexts(&mut self, script: &str) -> Vec<[u8; 72]> {
        let Outcome::Ok(said) = outcome(&self.enter(call(script, ""))) else { panic!("{script}") };
        said.as_rchunks().1.to_vec()
    }

    fn waits(&self, script: &str) -> Option<Waits> {
        let ((path, request), view) = (relay::request(script), self.machine.reader().view());
        let sink = Box::new(|_| ControlFlow::Continue(()));
        view.query_stream(&path, "", request, None, sink, None).unwrap().1
    }
}

#[test]
fn a_failure_undoes_its_own_call_and_those_below() {
    with_modules(|modules| {
        for (script, ends, kept) in [
            ("AC+k1(BC+k2(CC+k3))?k(BQ?k(CQ?k))", "123", "123"),
            ("AC+k4(BC+k5(CC+k6))!", "status 9", "123"),
            ("AC+k4(BC+k5(CC-k)!)(CQ?k)", "93", "423"),
            ("AC(BC+k5(CC+k6!))", "9", "453"),
            ("AC(BC+k7)(BC+k8-k+j1!)(BQ?k*)", "971", "473"),
            ("AC+k0(CC+k0)(BC+k0#)", "unreachable", "473"),
        ] {
            assert_eq!(modules.run(script), ends, "{script}");
            assert_eq!(modules.run("AQ?k(BQ?k)(CQ?k)"), kept, "{script}");
        }
        let detail = modules.enter(call("AC(BC#)", "")).trap_detail.unwrap();
        assert!(detail.contains("in /relay.v1.B/C") && detail.matches("oops").count() == 1);
    });
}

#[test]
fn a_declared_stack_holds_once_all_members_know_it_and_is_shared_with_callees() {
    with_modules(|modules| {
        // As a leader activates them that does not know of stacks.
        for (service, mib) in [("A", 8), ("B", 8), ("C", 1)] {
            let (name, generation) = (name(service), modules.generation(name(service)));
            for kind in install(name, &relay::with_stack(name, service, mib << 20), generation) {
                modules.enter(kind);
            }
        }
        let version = |apply_version| Kind::UseVersion(pb::UseVersion { apply_version });
        modules.enter(version(Feature::OwnStack.since() - 1));
        for script in ["AC^^*", "AQ^^*", "DC(AC^^*)"] {
            assert_eq!(modules.run(script), "stack_overflow", "{script}");
        }
        modules.enter(version(Feature::OwnStack.since()));
        for (script, ends) in [
            ("CC^^*", "0"),
            ("CC^^^^*", "stack_overflow"),
            ("AQ88*", "0"),
            ("AC8888*", "stack_overflow"),
            ("DC^(AC88*)", "0"),
            ("AC(DC^^*)", "stack_overflow"),
            ("AC8(BC8*)", "0"),
            ("AC88(DC(BC88*))", "stack_overflow"),
            ("AC88(BC^(CC^(DC^*)))", "0"),
            ("AC(BC88*)(BC88*)", "00"),
        ] {
            assert_eq!(modules.run(&script.replace('8', "^^^^^^^^")), ends, "{script}");
        }
    });
}

#[test]
fn calls_that_break_the_abi_trap() {
    with_modules(|modules| {
        for (script, ends) in [
            ("AC^(BC^(CC^(DC^*)))", "0"),
            ("AC(BC^^)", "stack_overflow"),
            ("AC(BC(CC(DC(EC))))", "bad_host_call"),
            ("AC(AQ)", "bad_host_call"),
            ("AC(BC(CC(AC)))", "bad_host_call"),
            ("AC(BS)", "bad_host_call"),
            ("AC(BL)", "bad_host_call"),
            ("AC(BQe)", "write_in_query"),
            ("AQ(BC)", "write_in_query"),
            ("AC(BQ(CC))", "write_in_query"),
            ("AC(BQ+k1)", "write_in_query"),
            ("AC(BCn)", "bad_host_call"),
            ("AC(BQ(CQn))", &"\0".repeat(56)),
        ] {
            assert_eq!(modules.run(script), ends, "{script}");
        }
        let init = r#"(func (export "balsa_init") (result i32) (drop (call $invoke (i32.const 0)
            (i32.const 13) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0)))
            (i32.const 0))"#;
        assert_eq!(modules.activate("F", init, |_| ()), "MigrationFailed");
    });
}

#[test]
fn a_callee_that_cannot_run_refuses_the_command_and_leaves_its_key() {
    with_modules(|modules| {
        let refuses = |modules: &mut Modules, script: &str, refusal: &str, why: &str| {
            let reply = modules.enter(call(&format!("AC+k1(BC+k2{script})"), "key"));
            assert_eq!(shown(outcome(&reply)), refusal);
            assert_eq!(reply.trap_detail.unwrap(), why);
            assert_eq!(modules.run(&format!("AQ(BQ{script})")), refusal);
            assert_eq!(modules.run("AQ*(BQ*)"), "00");
        };
        let why = "module:ab calls /relay.v1.F/Q, which no active module serves";
        refuses(modules, "(FQ*)", "CalleeMissing", why);
        modules.activate("F", "", |_| ());
        refuses(modules, "(FQb)", "Backfilling", "module abcdef: wait");
        modules.enter(allow(&["", "module:a", "module:abc"]));
        let rule = "module:ab may not call relay.v1.F/Q: it needs an [[allow]] in balsa.toml";
        refuses(modules, "(FQ*)", "CalleeNotAllowed", rule);
        modules.enter(allow(&["*"]));
        let (name, expected_generation) = (name("F").into(), modules.generation(name("F")));
        modules.enter(Kind::Deactivate(pb::Deactivate {
            name,
            expected_generation,
            ..<_>::default()
        }));
        refuses(modules, "(FQ*)", "CalleeMissing", why);
        modules.activate("F", relay::BACKFILLS, |_| ());
        refuses(modules, "(FQ*)", "Backfilling", "module abcdef is converting its data");

        modules.enter(alarm("abcdef"));
        for is_replayed in [false, true] {
            let reply = modules.enter(call("AC+k1(BC+k2(FQ*))", "key"));
            assert_eq!((&*shown(outcome(&reply)), reply.replayed), ("0", is_replayed));
        }
        assert_eq!(modules.run("AQ?k(BQ?k)"), "12");
    });
}

#[test]
fn a_callee_runs_one_command_at_an_index_unless_it_shares_that() {
    with_modules(|modules| {
        modules.install(name("F"), &relay::sharing(name("F"), "F", "", false), |_| ());
        assert_eq!(modules.run("AC(FQ*)(FC+k1!)(FC+k2)(FQ?k)"), "092", "others do not count");
        let twice = || call("AC+k3(FC+k4)(BC(FC+k5))", "key");
        let refused = modules.enter(twice());
        assert_eq!(shown(outcome(&refused)), "CalleeNotAllowed");
        let why = "module:ab calls /relay.v1.F/C, but module abcdef has run a command at this log \
                   index already; that needs a version of abcdef with `shares_index = true`";
        assert_eq!(refused.trap_detail.unwrap(), why);
        assert_eq!(modules.run("AQ*(FQ?k)"), "02");

        modules.activate("F", "", |_| ());
        assert_eq!(modules.ends(twice()), "");
        assert_eq!(modules.run("AQ?k(FQ?k)"), "35");
    });
}

#[test]
fn a_task_ends_its_entry_if_a_callee_does_not_share_the_index() {
    with_modules(|modules| {
        for (shares_index, after_each_entry) in [(false, ["1", "2"]), (true, ["2", "2"])] {
            modules.install(name("F"), &relay::sharing(name("F"), "F", "", shares_index), |_| ());
            modules.run("AC=(FC+k1)=(FC+k2)");
            for stored in after_each_entry {
                modules.enter(alarm("a"));
                assert_eq!(modules.run("FQ?k"), stored);
            }
        }
    });
}

#[test]
fn a_task_whose_callee_is_missing_is_told_and_runs_later() {
    with_modules(|modules| {
        modules.run("AC=+k1(BC+k2)(FC+k3)");
        assert_eq!(modules.ends(alarm("a")), "CalleeMissing");
        let why = "module:a calls /relay.v1.F/C, which no active module serves";
        assert_eq!(modules.run("AQ?k(BQ?k)?f"), why);
        modules.activate("F", "", |_| ());
        assert_eq!(modules.ends(alarm("a")), "");
        assert_eq!(modules.run("AQ?k(BQ?k)(FQ?k)"), "123");

        modules.run("AC=(BC#)");
        assert_eq!(modules.ends(alarm("a")), "unreachable");
        assert_eq!(modules.run("AQ?f"), "oops");
    });
}

#[test]
fn a_callee_knows_its_caller_and_the_origin_and_no_client_is_a_module() {
    with_modules(|modules| {
        assert_eq!(modules.run("ACo(BCco)"), "module:a");
        modules.enter(allow(&["cert:ann", "module:a", "module:ab"]));
        let said = modules.ends(called_by("cert:ann", call("ACo(BC(CQco))", "")));
        assert_eq!(said, ["cert:ann\nteller", "module:ab\nteller", "cert:ann\nteller"].concat());

        assert_eq!(modules.ends(called_by("module:a", call("BC", ""))), "NotAllowed");
        let view = modules.machine.reader().view();
        let read = view.query("/relay.v1.B/Q", "module:a", Bytes::new(), None);
        assert!(matches!(read, Err(QueryError::NotAllowed)), "{read:?}");
    });
}

#[test]
fn each_call_has_a_fresh_instance_and_its_own_random_bytes() {
    with_modules(|modules| {
        // The caller's first write to a page comes before the reset of its callee.
        for page in (1..=9).flat_map(|page| [page; 3]) {
            assert_eq!(modules.run(&format!("ACm{page}(BCm1)(BCm1)m{page}")), "1112");
        }
        let script = "ACx(BCx(CCx))(BCx(CQx))(CCx)";
        let contexts = [modules.contexts(script), modules.contexts(script)].concat();
        let distinct = |from, to| contexts.iter().map(|it| &it[from..to]).collect::<BTreeSet<_>>();
        assert_eq!((distinct(0, 16).len(), distinct(16, 48).len()), (2, 12));
    });
}

#[test]
fn a_callee_has_its_own_alarm() {
    with_modules(|modules| {
        modules.run("AC(BC@1(CC@2))(DC@3(CC@4)!)");
        modules.run("AC(BC@5)!");
        let view = modules.machine.reader().view();
        let alarms: Vec<_> = view.alarms().map(|it| (&*it.module, it.time_ms / DAY_MS)).collect();
        assert_eq!(alarms, [("ab", b'1'.into()), ("abc", b'2'.into())]);
        let told = modules.contexts("AC(BCx@6)(BCx)");
        let days = told.iter().map(|it| u64::from_le_bytes(*it.last_chunk().unwrap()) / DAY_MS);
        assert_eq!(days.collect::<Vec<_>>(), b"16".map(u64::from));
    });
}

#[test]
fn the_effects_of_a_callee_are_its_own_and_are_undone_with_it() {
    with_modules(|modules| {
        let allowed = ["a", "abc"].map(String::from).into();
        let target =
            pb::Target { name: "t".into(), modules: allowed, max_waiting: 9, ..<_>::default() };
        let policy = Some(pb::Policy { targets: vec![target], ..<_>::default() });
        modules.enter(Kind::SetPolicy(pb::SetPolicy { policy }));
        assert_eq!(modules.run("ACe(BCe)"), "TargetNotAllowed");
        assert_eq!(modules.run("AC(CCe)!"), "status 9");
        assert_eq!(modules.run("ACe(CCe)(BC(CCe)!)(BC(CCe))e"), "9");
        let view = modules.machine.reader().view();
        let effects = view.effects("t", pb::EffectState::Waiting, 0, 9).unwrap();
        let senders: Vec<_> = effects.iter().map(|effect| &effect.module).collect();
        assert_eq!(senders, ["a", "abc", "abc", "a"]);
        assert_eq!(effects.iter().map(|effect| &effect.key).collect::<BTreeSet<_>>().len(), 4);
    });
}

#[test]
fn a_callee_has_its_own_settings_and_quota_and_does_not_grow_on_a_full_disk() {
    with_modules(|modules| {
        modules.activate("C", "", |activate| {
            activate.config = "size\t2".into();
            activate.limits.get_or_insert_default().max_bytes = Some(4);
        });
        assert_eq!(modules.run("ACs(CCs+a1)(BCs(CC+b2))"), "size\t2");
        assert_eq!(modules.ends(call("AC+k1(BC(CC+c3))", "key")), "QuotaExceeded");
        assert_eq!(modules.ends(call("AC*(CC+c3)(CC-a*)", "key")), "02");
        for (script, ends) in [("AC(CC-b-c)(BC+k1)", "DiskFull"), ("AC(BC+k1!)(CC-b*)", "91")] {
            let Kind::Call(call) = call(script, "") else { panic!("it is a call") };
            assert_eq!(modules.ends(Kind::BoundedCall(call)), ends);
        }
        assert_eq!(modules.machine.reader().view().usage("abc").unwrap().unwrap().bytes, 2);

        // The room of a call is what earlier ones have left.
        let told = modules.contexts("AC(CCx+d1+d2)(CCx-c-d)(CCx)");
        assert_eq!(told.iter().map(|context| context[56]).collect::<Vec<_>>(), [2, 0, 4]);
        assert_eq!(modules.contexts("AC(BC(CC+a1)!)(CCx)")[0][56], 4);
    });
}

#[test]
fn all_modules_share_the_limits_of_fuel_and_writes() {
    with_modules(|modules| {
        // Each of them writes 1 400 000 bytes, for 2 800 000 fuel.
        let writes = "K".repeat(35);
        let two = format!("AC{writes}(BC{writes})");
        let three = [format!("{two}(CC{writes})"), format!("{two}{writes}")];
        for (limits, trap) in [
            (Replicated { command_write_bytes: 4 << 20, ..Replicated::default() }, "write_limit"),
            (Replicated { command_fuel: 7_000_000, ..Replicated::default() }, "out_of_fuel"),
        ] {
            modules.limit(limits);
            assert_eq!(modules.run(&two), "");
            three.iter().for_each(|script| assert_eq!(modules.run(script), trap));
        }
        let detail = modules.enter(call("AC(BQ~)", "")).trap_detail.unwrap();
        assert!(detail.starts_with("the limit is 7000000 fuel (`command_fuel`"), "{detail}");
    });
}

/// A change of these numbers changes the outcome of logged entries: it needs a new `APPLY_VERSION`.
#[test]
fn fuel_and_digest_of_calls_are_golden() {
    with_modules(|modules| {
        let scripts = ["AC", "AC(BC)", "AC(BC)", "AC(BQox)", "AC(BC+k1!)", "AC(BCg)", "AC(BC(FC))"];
        let fuel = scripts.map(|script| modules.enter(call(script, "")).timing.ran.unwrap().1);
        let digest = modules.machine.progress().digest().0;
        assert_eq!(fuel, [359, 15_038, 15_038, 15_817, 17_159, 433_186, 24_658]);
        assert_eq!(digest[..4], [71, 153, 150, 163]);
    });
}

#[test]
fn callees_are_timed_in_the_order_of_their_start() {
    with_modules(|modules| {
        let nested = modules.enter(call("AC(BC(CQ!)(DC))(EQ)", "")).timing.nested;
        let timed: Vec<_> =
            nested.iter().map(|it| (&it.method[10..], it.depth, it.is_ok)).collect();
        assert_eq!(
            timed,
            [("B/C", 1, true), ("C/Q", 2, false), ("D/C", 2, true), ("E/Q", 1, true)]
        );
    });
}

#[test]
fn a_stream_waits_for_what_its_callees_have_read() {
    with_modules(|modules| {
        assert_eq!(modules.waits("AS(BQ?k)"), None, "it does not wait at all");
        for (script, expected) in [
            ("AS?j(BQ?k)w", "Bk"),
            ("AS(BQ?j)(BQ(CQ?k)!)w", "BjCk"),
            ("AS(BQ*)w", "BjBk"),
            ("AS(BQ%)(CQ?j)w", "BjBkCj"),
        ] {
            let ranges = modules.waits(script).unwrap().ranges;
            let wakes = |row: &&str| {
                let mut changes = Changes::default();
                changes.add(&Key::State { module: name(row), key: &row.as_bytes()[1..] }.encode());
                ranges.iter().any(|range| changes.touch(range))
            };
            let woken: String =
                ["Aj", "Ak", "Bj", "Bk", "Cj", "Ck"].into_iter().filter(wakes).collect();
            assert_eq!((&*woken, ranges.len() <= 2), (expected, true), "{script}");
        }
    });
}

#[test]
fn more_deep_calls_than_there_are_instances_all_end() {
    with_modules(|modules| {
        let threads = 3 * (STREAMS_MAX as usize + 2);
        let start = Arc::new(Barrier::new(threads + 1));
        let read = |number: usize| {
            let (view, start) = (modules.machine.reader().view(), start.clone());
            let method = if number.is_multiple_of(3) { "Q" } else { "S" };
            let (path, request) = relay::request(&format!("D{method}(CQ(BQ(AQ%)))"));
            let resumed = (number % 3 == 1).then(Resumed::default);
            spawn("reader", move || {
                let sink = Box::new(|_| ControlFlow::Continue(()));
                start.wait();
                match method {
                    "Q" => view.query(&path, "", request, None).unwrap(),
                    _ => view.query_stream(&path, "", request, None, sink, resumed).unwrap().0,
                }
            })
        };
        let readers: Vec<_> = (0..threads).map(read).collect();
        start.wait();
        assert_eq!(modules.run("AC(BC(CQ(DQ%*)))"), "0");
        for reader in readers {
            assert_eq!(shown(reader.unwrap().join().unwrap().outcome), "");
        }
    });
}

mod long {
    use super::*;
    use crate::testing::{courier, module_wasm};

    #[test]
    #[ignore = "make test-long"]
    fn a_command_can_read_etcd_but_not_wait_for_its_lock() {
        with_modules(|modules| {
            let shop = courier::wasm("shop", "0.1.0");
            for kind in install("etcd", &module_wasm("etcd"), 0).chain(install("shop", &shop, 0)) {
                modules.enter(kind);
            }
            let mut invoke = |path: &str| {
                let request = courier::invocation(path, b"\x0a\x01k");
                modules.enter(harness::call(&courier::path("shop", "Invoke"), request.into(), ""))
            };
            for path in ["/etcdserverpb.KV/Put", "/etcdserverpb.KV/Range"] {
                assert!(matches!(outcome(&invoke(path)), Outcome::Ok(_)), "{path}");
            }
            let detail = invoke("/v3lockpb.Lock/Lock").trap_detail.unwrap();
            assert!(detail.contains("has the option `wait`"), "{detail}");
        });
    }
}
