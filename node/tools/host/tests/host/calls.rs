//! Callers, keys, runs and streams.

use balsa_engine::command::{Refusal, TrapClass};
use balsa_engine::testing::{FOLLOW, HEAR, ModuleSection, PUT, Tape, append_section};
use balsa_host::{Caller, why};
use balsa_protocol::limits::Replicated;
use prost_reflect::prost_types::FileDescriptorSet;

use super::*;

/// The board, with a new section in which `Hear` takes a stream of requests.
fn board() -> Vec<u8> {
    let (mut wasm, name) = (balsa_engine::testing::board(), b"balsa.module");
    let at = wasm.windows(name.len()).position(|it| it == name).unwrap();
    let section = ModuleSection::decode(&wasm[at + name.len()..]).unwrap();
    let mut files = FileDescriptorSet::decode(&*section.file_descriptor_set).unwrap();
    files.file[0].service[0].method[2].client_streaming = Some(true);
    wasm[at] = b'_';
    ModuleSection { file_descriptor_set: files.encode_to_vec(), ..section }.append_to(&mut wasm);
    wasm
}

#[test]
fn callers_and_modules_have_roles_which_take_no_index() {
    let host = &mut host_with([relay::wasm("a", "A", ""), relay::wasm("b", "B", "")]);
    let index = host.index();
    host.grant("token:ada", &["clerk".into()]).unwrap();
    host.grant("module:a", &["teller".into()]).unwrap();
    for (roles, seen) in
        [(vec!["boss".into()], "token:ada\nboss\nclerk"), (vec![], "token:ada\nclerk")]
    {
        let caller = Caller { name: "token:ada".into(), roles, claims: Vec::new() }.into();
        assert_eq!(relay::said(&ok(host, &Call { caller, ..relayed("AQc") })), seen);
    }
    assert_eq!(relay::said(&ok(host, &relayed("AC(BCc)"))), "module:a\nteller");
    assert_eq!(host.index(), index + 1);
    fails(host.grant("", &["x".into()]), "needs a name");
    fails(host.grant("token:ada", &["x\ny".into()]), "control characters");
}

#[test]
fn a_module_gets_claims_and_the_metadata_that_it_declares() {
    let claims = pairs(&[("groups", "a"), ("email", "e"), ("groups", "b")]);
    let caller = Caller { name: "jwt:ada".into(), claims, roles: Vec::new() }.into();
    let metadata = pairs(&[("X-Tenant", "acme"), ("other", "x")]);
    let call = Call { caller, metadata, ..tape("Now", "") };
    for (now, seen) in
        [("claims", "iss\ttest\nemail\te\ngroups\ta\tb"), ("metadata", "x-tenant\tacme")]
    {
        let host = &mut host_with([Tape { now, ..Tape::default() }.wasm()]);
        assert_eq!(relay::said(&ok(host, &call)).trim_end_matches('\0'), seen);
        ok(host, &tape("Now", ""));
    }
}

#[test]
fn a_response_is_remembered_for_a_day_and_its_key_for_longer() {
    let host = &mut host_with([Tape::default().wasm()]);
    let put = Call { key: "k".into(), ..tape("Put", "a=1") };
    for (ms, replayed) in [(0, false), (24 * 3_600_000 - 1_000, true)] {
        host.advance(ms).unwrap();
        assert_eq!(host.call(&put).unwrap().replayed, replayed, "{ms}");
    }
    host.advance(3_000).unwrap();
    assert_eq!(host.call(&put).unwrap().outcome, Outcome::Refused(Refusal::ResponseForgotten));

    fails(host.call(&Call { key: "k".repeat(129), ..put }), "at most 128 bytes");
    fails(host.call(&tape("Nothing", "")), "no active module serves /tape.v1.Tape/Nothing");
}

#[test]
fn runs_show_callees_fuel_and_what_the_host_has_undone() {
    let host = &mut host_with([relay::wasm("a", "A", ""), relay::wasm("b", "B", "")]);
    host.set_limits(Replicated { command_fuel: 2_000_000, ..Replicated::default() }).unwrap();
    for script in ["AC(BC+kv)", "AC~", "ACe"] {
        host.call(&relayed(script)).unwrap();
    }
    let [callee, caller, spun, undone] = &host.take_runs()[..] else { panic!() };
    assert_eq!((&*callee.source, callee.is_callee, callee.writes), ("/relay.v1.B/C", true, 1));
    assert!(!caller.is_callee && caller.fuel > callee.fuel);
    assert_eq!((&spun.outcome, spun.fuel_limit), (&Outcome::Trap(TrapClass::OutOfFuel), 2_000_000));
    assert_eq!(undone.outcome, Outcome::Refused(Refusal::TargetNotAllowed));
}

#[test]
fn a_live_stream_sees_each_change_of_its_keys_until_its_module_is_replaced() {
    let host = &mut host_with([board()]);
    ok(host, &call(PUT, text("a=1")));
    let first = host.call(&call(HEAR, text("a"))).unwrap();
    assert_eq!((first.messages, first.stream), (vec![text("1")], Some(1)));
    for put in ["a=2", "b=3", "a=4"] {
        ok(host, &call(PUT, text(put)));
    }
    let mark = host.mark().unwrap();
    for _ in 0..2 {
        host.reset(&mark).unwrap();
        assert_eq!(host.poll(1).unwrap().messages, ["2", "4"].map(text));
        assert_eq!(host.send(1, text("b")).unwrap().messages, [text("3")]);
    }
    host.call(&call(FOLLOW, text("a"))).unwrap();
    fails(host.send(2, text("b")), "takes only one request");
    host.close(2).unwrap();

    let mut other = board();
    append_section(&mut other, "salt", b"");
    activate(host, other).unwrap();
    let end = why(&host.poll(1).unwrap().outcome, None).unwrap();
    assert_eq!(end, "UNAVAILABLE: its module was replaced or stopped");
    for stream in [1, 2] {
        fails(host.poll(stream), "is not open");
    }
}
