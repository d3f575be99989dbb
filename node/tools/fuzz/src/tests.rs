//! How far searches get in real modules. node/tests/searches has those for planted bugs.

use std::collections::BTreeSet;
use std::sync::Arc;

use balsa_engine::testing::{Tape, engine, module_wasm, on_a_wasm_thread};
use balsa_host::script::{Activate, Kind, Step, examples};
use balsa_host::{Activation, Answer, Call, Code, Host, Mark};

use crate::{Failure, Plan, Search};

const ACCOUNTS: &str = r#"
{"call":"Ledger/OpenAccount","request":{"name":"box-office","unit":"c"}}
{"call":"Ledger/OpenAccount","request":{"name":"partner","unit":"c"}}
{"call":"Ledger/OpenAccount","request":{"name":"customers/ann","unit":"c","limits":{"least":-9000}}}
"#;

fn activation(wasm: Vec<u8>) -> Step {
    let (code, how) = (Code::load(&engine(), wasm).unwrap(), Activation::default());
    Step::Activate(Arc::new(Activate { source: String::new(), code, how, wait: true }))
}

struct Trial {
    host: Host,
    start: Mark,
    search: Search,
}

impl Trial {
    fn new(modules: impl IntoIterator<Item = Vec<u8>>, example: &str, mut plan: Plan) -> Self {
        let mut host = Host::new(engine(), 0).unwrap();
        for wasm in modules {
            activation(wasm).run(&mut host).unwrap();
        }
        if !example.is_empty() {
            plan.examples.push(examples(example.as_bytes(), &host).unwrap());
        }
        Self { start: host.mark().unwrap(), search: Search::new(&mut host, plan).unwrap(), host }
    }

    /// The last module is under test.
    fn shipped(names: &[&str], example: &str, seed: u64) -> Self {
        let module = names[names.len() - 1].into();
        let plan = Plan { module, seed, skips_check: true, ..Plan::default() };
        Self::new(names.iter().map(|name| module_wasm(name)), example, plan)
    }

    /// Makes runs until one reaches the goal.
    fn until(&mut self, mut goal: impl FnMut(&mut Self, Option<Failure>) -> bool + Send) {
        on_a_wasm_thread(|| {
            while self.search.tally().steps < 600_000 {
                let failure = self.search.run(&mut self.host, u64::MAX).unwrap();
                if goal(self, failure) {
                    return println!("{} steps", self.search.tally().steps);
                }
            }
            panic!("{:#?}", self.search.tally());
        });
    }
}

fn reach_every_method(names: &[&str]) {
    Trial::shipped(names, "", 1).until(|it, _| {
        let all = it.search.tally().methods.values();
        all.filter(|it| it.module == names[names.len() - 1]).all(|it| it.succeeded > 0)
    });
}

#[test]
fn every_method_succeeds_without_examples() {
    for name in ["ledger", "lock", "queue"] {
        reach_every_method(&[name]);
    }
}

mod long {
    #[test]
    #[ignore = "long"]
    fn what_a_callee_must_have_is_learnt_from_errors() {
        super::reach_every_method(&["ledger", "booking"]);
    }
}

#[test]
fn a_seed_decides_the_steps_and_they_lead_to_the_same_state_again() {
    let steps = |seed| {
        let mut all = Vec::new();
        Trial::shipped(&["ledger", "booking"], ACCOUNTS, seed).until(|it, _| {
            let digest = it.host.view().progress().digest();
            it.host.reset(&it.start).unwrap();
            for step in it.search.steps() {
                step.run(&mut it.host).unwrap();
            }
            assert_eq!(it.host.view().progress().digest(), digest);
            all.extend_from_slice(it.search.steps());
            all.len() > 400
        });
        all
    };
    let first = steps(1);
    assert_eq!(first, steps(1));
    assert_ne!(first, steps(2));
}

#[test]
fn effects_meet_every_fate_and_callees_are_only_set_up() {
    let order = r#"{"call":"Remit/Send","request":{"id":"a","from":"ann","to":"bob","amount":3}}"#;
    for (module, example, success) in [("booking", "", 200), ("remit", order, 0)] {
        let mut seen = BTreeSet::new();
        Trial::shipped(&["ledger", module], &format!("{ACCOUNTS}{example}"), 1).until(|it, _| {
            let is_set_up =
                |it: &&Step| matches!(it, Step::Call(it) if it.method.contains("Ledger"));
            for step in it.search.steps().iter().skip_while(is_set_up) {
                assert!(!is_set_up(&step));
                seen.insert(match step {
                    Step::Answer { skip: 1.., .. } => "out of order",
                    Step::Answer { answer, .. } => match answer {
                        Answer::Response(it) if it.status == success => "success",
                        Answer::Response(_) => "other status",
                        Answer::Lost => "lost",
                        Answer::Unknown => "unknown",
                        Answer::Unsent => "unsent",
                    },
                    Step::Elect => "election",
                    Step::Outage { .. } => "outage",
                    Step::Call(call) => {
                        let is_webhook = call.method.contains("Events");
                        assert_eq!(call.caller.name == "webhook:payments", is_webhook);
                        continue;
                    }
                    _ => continue,
                });
            }
            seen.len() == 8 && it.search.tally().timers > 0
        });
    }
}

#[test]
fn a_search_that_gets_nowhere_has_the_reason() {
    let mut trial = Trial::shipped(&["booking"], "", 1);
    trial.search.run(&mut trial.host, 3).unwrap();
    assert_eq!(trial.search.tally().steps, 3);
    trial.until(|it, _| it.search.tally().methods["/booking.v1.Booking/Pay"].tried > 20);
    let pay = &trial.search.tally().methods["/booking.v1.Booking/Pay"];
    assert_eq!(pay.succeeded, 0);
    assert!(pay.commonest_refusal().unwrap().ends_with("is not HELD"), "{pay:?}");

    let plan = Plan { module: "other".into(), ..Plan::default() };
    let error = Search::new(&mut trial.host, plan).unwrap_err();
    assert_eq!(error.to_string(), "the module other is not active");
}

#[test]
fn a_migration_that_traps_is_found_although_the_old_version_traps_too() {
    let new = Tape { version: "0.2.0", migrate: "trap", ..Tape::default() }.wasm();
    let plan = Plan { module: "tape".into(), upgrade: Some(activation(new)), ..Plan::default() };
    Trial::new([Tape::default().wasm()], "", plan).until(|it, failure| {
        let Some(Failure { steps, finding }) = failure else { return false };
        assert_eq!((finding.kind, finding.place.as_str()), (Kind::Trap, "migrate"));
        assert!(matches!(steps.last(), Some(Step::Activate(_))));
        it.search.tally().methods["/tape.v1.Tape/Trap"].tried > 0
    });
}

#[test]
fn versions_change_in_both_directions_while_effects_wait() {
    let [ledger, old] = ["ledger", "booking"].map(module_wasm);
    let mut new = old.clone();
    balsa_engine::testing::append_section(&mut new, "salt", b"1");
    let plan = Plan { module: "booking".into(), upgrade: Some(activation(new)), ..Plan::default() };
    let (mut up, mut down) = (false, false);
    Trial::new([ledger, old], ACCOUNTS, plan).until(|it, failure| {
        assert!(failure.is_none(), "{failure:?}");
        // Of the calls, only Pay sends an effect.
        let mut steps = it.search.steps().to_vec();
        steps.retain(|it| !matches!(it, Step::Call(call) if !call.method.ends_with("Pay")));
        for pair in steps.windows(2) {
            up |= matches!(pair, [Step::Activate(_), Step::Answer { .. }]);
            down |= matches!(pair, [Step::Rollback { .. }, Step::Answer { .. }]);
        }
        up && down
    });
}

#[test]
fn a_trap_that_the_old_version_has_alone_is_not_blamed_on_a_rollback() {
    let upgrade = activation(Tape { salt: "new", ..Tape::default() }.wasm());
    let back = Step::Rollback { module: "tape".into(), allow: Vec::new(), wait: true };
    let trap = Step::Call(Call { method: "/tape.v1.Tape/Trap".into(), ..Call::default() });
    let examples = vec![vec![upgrade.clone(), back, trap.clone()], vec![upgrade.clone(), trap]];
    let plan = Plan { module: "tape".into(), upgrade: Some(upgrade), examples, ..Plan::default() };
    let Trial { mut host, mut search, .. } = Trial::new([Tape::default().wasm()], "", plan);
    assert!(search.run(&mut host, 3).unwrap().is_none());
    assert_eq!(search.run(&mut host, 2).unwrap().unwrap().finding.kind, Kind::Trap);
}

#[test]
fn callees_are_left_alone_if_work_is_in_flight_at_the_start() {
    let mut trial = Trial::shipped(&["ledger", "booking"], "", 1);
    let hold = r#"{"call":"Booking/Hold","request":{"seat":1,"customer":"ann"}}"#;
    for step in examples(format!("{ACCOUNTS}{hold}").as_bytes(), &trial.host).unwrap() {
        step.run(&mut trial.host).unwrap();
    }
    let plan = Plan { module: "booking".into(), ..Plan::default() };
    trial.search = Search::new(&mut trial.host, plan).unwrap();
    trial.until(|it, _| it.search.tally().runs == 8);
    assert!(trial.search.tally().methods.values().all(|it| it.module != "ledger" || it.tried == 0));
}
