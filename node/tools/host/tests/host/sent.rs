//! What invariants see of effects.

use balsa_engine::testing::{clerk, courier, install};
use balsa_host::script::Step;
use balsa_host::{Answer, START_MS, entries, target};
use balsa_protocol::command::Response;
use balsa_sdk::abi::Sent;

use super::*;

/// Fails if the module has sent anything.
const FORBIDS: &str = r#"(func (export "balsa_check_effects") (param i32) (result i32)
  (select (i32.const 9) (i32.const 0) (local.get 0)))"#;
const FAILS: &str =
    r#"(func (export "balsa_check_effects") (param i32) (result i32) (i32.const 9))"#;

fn mailing(wasm: Vec<u8>) -> Host {
    let mut host = host_with([wasm]);
    host.set_target(target("mail")).unwrap();
    host
}

fn respond(host: &mut Host, status: u32) {
    let effect = host.effects().unwrap().remove(0);
    host.answer(&effect, Answer::Response(Response { status, ..Response::default() })).unwrap();
}

fn sent(host: &Host, module: &str) -> Vec<Sent> {
    host.sent(module).unwrap().unwrap().effects
}

#[test]
fn each_end_of_an_effect_is_kept_until_a_reset() {
    let host = &mut mailing(clerk::wasm("tape"));
    let empty = host.mark().unwrap();
    for method in ["Name", "Forget", "Plain"] {
        ok(host, &tape(method, "key"));
        let mark = host.mark().unwrap();
        let waiting = sent(host, "tape").remove(0);
        assert!(!waiting.has_ended && !waiting.is_handled && waiting.may_have_acted());
        assert_eq!(waiting.effect.as_ref().unwrap().body, "{}");
        // Whether it has succeeded, and whether it may have.
        for (withdraws, statuses, expected) in [
            (false, &[200][..], (true, true)),
            (false, &[402], (false, false)),
            (false, &[503, 402], (false, true)),
            (false, &[], (false, true)),
            (true, &[], (false, false)),
            (true, &[503], (false, true)),
            (true, &[200], (true, true)),
        ] {
            if withdraws {
                ok(host, &tape("Withdraw", &waiting.key));
                assert_eq!(sent(host, "tape"), [Sent { is_withdrawn: true, ..waiting.clone() }]);
            }
            statuses.iter().for_each(|status| respond(host, *status));
            host.advance(DAY_MS).unwrap();
            let [ended] = &sent(host, "tape")[..] else { panic!() };
            assert_eq!((ended.has_succeeded(), ended.may_have_acted()), expected, "{ended:?}");
            assert_eq!((&ended.effect, ended.is_withdrawn), (&waiting.effect, withdraws));
            assert!(ended.has_ended && ended.is_handled);
            host.reset(&mark).unwrap();
            assert_eq!(sent(host, "tape"), std::slice::from_ref(&waiting));
        }
        host.reset(&empty).unwrap();
        assert_eq!(sent(host, "tape"), []);
    }
}

#[test]
fn a_success_counts_before_its_handler_has_taken_it() {
    let host = &mut mailing(courier::wasm("post", "0.1.0"));
    let (path, request) = relay::request("AC+kv");
    for handler in ["trap", "store", "invoke"] {
        let tag = courier::invocation(&path, &request).into();
        let effect = courier::Effect { tag, ..courier::effect("mail", handler) }.encode_to_vec();
        host.call(&call(&courier::path("post", "SendAndFail"), effect.clone())).unwrap();
        ok(host, &call(&courier::path("post", "Send"), effect));
        respond(host, 200);
    }
    let handled = |host: &Host| Vec::from_iter(sent(host, "post").iter().map(|it| it.is_handled));
    assert!(sent(host, "post").iter().all(Sent::has_succeeded));
    assert_eq!(handled(host), [false, true, false]);
    activate(host, courier::wasm("post", "0.2.0")).unwrap();
    host.retry_handlers().unwrap();
    assert_eq!(handled(host), [true, true, false]);
    activate(host, relay::wasm("a", "A", "")).unwrap();
    host.advance(0).unwrap();
    assert_eq!(handled(host), [true; 3]);
}

#[test]
fn a_check_gets_the_effects_of_earlier_versions_and_of_no_other_module() {
    let host = &mut mailing(clerk::wasm("tape"));
    ok(host, &tape("Name", "key"));
    respond(host, 200);
    activate(host, relay::wasm("a", "A", FORBIDS)).unwrap();
    assert_eq!(host.check().unwrap(), None);
    let mut how = Activation::default();
    how.allowed.all = true;
    host.activate(&code(relay::wasm("tape", "B", FORBIDS)), &how).unwrap();
    assert_eq!(host.check().unwrap().unwrap().module, "tape");
}

#[test]
fn an_answer_that_writes_nothing_is_checked_only_if_a_module_asks() {
    for exports in ["", FORBIDS] {
        let host = &mut mailing(clerk::wasm("tape"));
        activate(host, relay::wasm("a", "A", exports)).unwrap();
        ok(host, &tape("Forget", "key"));
        host.take_runs();
        let step = Step::Answer { target: "mail".into(), skip: 0, answer: Answer::Unknown };
        assert_eq!(step.needs_check(&step.run(host).unwrap()), exports == FORBIDS);
    }
}

#[test]
fn effects_are_unchecked_only_for_the_modules_of_a_backup() {
    let wasm = relay::wasm("a", "A", FAILS);
    let restored = Host::restore(engine(), 1, |machine| {
        install("a", &wasm, 0).try_for_each(|kind| {
            let entry = entries::next(machine, entries::command(kind, START_MS, [0; 32]));
            entries::apply(machine, &entry).map(drop)
        })
    });
    let host = &mut restored.unwrap();
    activate(host, relay::wasm("b", "B", FAILS)).unwrap();
    assert_eq!(host.check().unwrap().unwrap().module, "b");
    assert_eq!(host.unchecked_effects(), ["a"]);
}
