//! What handlers are told.

use balsa_engine::testing::{clerk, courier};
use balsa_host::Answer::{self, Lost, Unknown, Unsent};
use balsa_host::{Fate, START_MS, target};
use balsa_protocol::command::{Effect, Response, Target};

use super::*;

fn status(status: u32) -> Answer {
    Answer::Response(Response { status, ..Response::default() })
}

/// A clerk with one waiting effect.
fn waiting(at_most_once: bool) -> (Host, Effect) {
    let mut host = host_with([clerk::wasm("tape")]);
    host.set_target(Target { at_most_once, ..target("mail") }).unwrap();
    ok(&mut host, &tape("Name", "key"));
    let effect = host.effects().unwrap().remove(0);
    (host, effect)
}

/// The status that its handler has got, and whether no other attempt can have arrived.
fn told(host: &Host) -> (Option<u32>, bool) {
    let answer = courier::Answer::decode(host.rows("tape").unwrap().remove(0).1).unwrap();
    (answer.response.map(|response| response.status), answer.is_certain)
}

fn send(host: &mut Host, effect: &courier::Effect) -> Effect {
    host.set_target(target("mail")).unwrap();
    ok(host, &call(&courier::path("post", "Send"), effect.encode_to_vec()));
    host.effects().unwrap().remove(0)
}

#[test]
fn an_answer_is_certain_only_if_no_earlier_attempt_can_have_arrived() {
    let large = Response { status: 200, body: vec![0; 1 << 20].into(), headers: Vec::new() };
    for (at_most_once, attempts, expected) in [
        (false, vec![status(402)], (Some(402), true)),
        (false, vec![status(302)], (Some(302), false)),
        (false, vec![status(503), status(429), status(402)], (Some(402), false)),
        (false, vec![Unsent], (None, true)),
        (false, vec![Lost, Unsent], (None, false)),
        (false, vec![Unknown], (None, false)),
        (false, vec![Answer::Response(large)], (None, false)),
        (true, vec![Lost], (None, false)),
        (true, vec![status(503)], (None, false)),
        (true, vec![status(429)], (Some(429), true)),
    ] {
        let (mut host, effect) = waiting(at_most_once);
        for (left, answer) in (0..attempts.len()).rev().zip(attempts) {
            assert_eq!(host.answer(&effect, answer).unwrap().is_some(), left == 0);
        }
        assert_eq!(told(&host), expected);
        fails(host.answer(&effect, Lost), "does not wait");
    }
}

#[test]
fn a_new_leader_knows_only_of_attempts_that_are_logged() {
    for at_most_once in [false, true] {
        let (mut host, effect) = waiting(at_most_once);
        host.elect().unwrap();
        host.answer(&effect, Unsent).unwrap();
        assert_eq!(told(&host), (None, at_most_once));
    }
}

#[test]
fn an_effect_without_an_answer_is_given_up_at_its_deadline() {
    let (mut host, _) = waiting(false);
    host.advance(DAY_MS).unwrap();
    assert_eq!(told(&host), (None, false));
    assert_eq!(host.take_runs().pop().unwrap().time_ms, START_MS + 3_600_000);
}

#[test]
fn a_withdrawn_effect_can_be_answered_until_time_moves() {
    let (mut host, effect) = waiting(false);
    ok(&mut host, &tape("Withdraw", "key"));
    host.advance(0).unwrap();
    let mark = host.mark().unwrap();
    assert_eq!(host.answer(&effect, status(200)).unwrap(), Some(Fate::Done));
    host.reset(&mark).unwrap();
    host.advance(1).unwrap();
    assert_eq!(told(&host), (None, true));
}

#[test]
fn a_failed_handler_waits_for_a_retry() {
    let host = &mut host_with([courier::wasm("post", "0.1.0")]);
    let effect = send(host, &courier::effect("mail", "trap"));
    fails(host.answer(&effect, status(0)), "a status of HTTP");
    assert_eq!(host.answer(&effect, status(200)).unwrap(), Some(Fate::Failed));
    activate(host, courier::wasm("post", "0.2.0")).unwrap();
    host.advance(DAY_MS).unwrap();
    let [failure] = &host.failures().unwrap()[..] else { panic!() };
    assert_eq!((&*failure.task, failure.is_retried), ("handler trap", false));
    host.retry_handlers().unwrap();
    assert_eq!(host.failures().unwrap(), []);
}

#[test]
fn a_held_answer_is_retried_as_time_passes() {
    let host = &mut host_with([courier::wasm("post", "0.1.0")]);
    let (path, request) = relay::request("AC+kv");
    let tag = courier::invocation(&path, &request).into();
    let effect = send(host, &courier::Effect { tag, ..courier::effect("mail", "invoke") });
    assert_eq!(host.answer(&effect, status(200)).unwrap(), Some(Fate::Held));
    assert!(host.advance(DAY_MS).unwrap() && host.failures().unwrap()[0].is_retried);
    activate(host, relay::wasm("a", "A", "")).unwrap();
    host.advance(0).unwrap();
    assert_eq!(host.rows("a").unwrap(), [(Bytes::from("k"), Bytes::from("v"))]);
}
