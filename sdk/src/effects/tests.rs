use proptest::prelude::*;

use super::*;
use crate::limits::ANSWER_BYTES_MAX;
use crate::testing::{Effect, Exports, Host};
use crate::{Code, Kind, Map, Rpc, Status};

const SHOP: Target = Target::new("shop");
const SEEN: Map<u64, String> = Map::new("seen");
const ORDER: Rpc<String, u64> = Rpc::new("/shop.Shop/Order", Kind::Command);

const HTTP: Handler<u64> = Handler::new("http", |ctx, tag, outcome| {
    assert_eq!((ctx.caller(), ctx.origin()), (None, None));
    let seen = match outcome {
        Outcome::Answered(it) => {
            format!("{} {:?} {:?}", it.status(), it.body(), ["ETag", "x-a"].map(|h| it.header(h)))
        }
        Outcome::Unknown { key, .. } => key,
    };
    SEEN.insert(ctx, &tag, &seen)
});
const GRPC: Handler<u64, Result<u64, Status>> =
    Handler::new("grpc", |ctx, tag, outcome| SEEN.insert(ctx, &tag, &format!("{outcome:?}")));
/// The name of one, and the protocol of the other.
const MIXED: Handler<u64> = Handler::new("grpc", |_, _, _| Ok(()));
const SURE: Handler<u64> = Handler::new("sure", |ctx, tag, _| {
    let seen = format!("{} {}", ctx.effect_key().unwrap(), ctx.is_outcome_certain());
    SEEN.insert(ctx, &tag, &seen)
});
const EXPORTS: Exports =
    Exports::new("a", "1.0.0", &[]).handlers(crate::export_handlers!([HTTP, GRPC, SURE]));

fn send<R: private::Protocol, N>(
    host: &mut Host,
    request: Request<R, N>,
    to: &Handler<u64, R>,
) -> Effect {
    let key = host.change(|ctx| request.name("a").send(ctx, to, &7)).unwrap();
    host.effects().into_iter().find(|effect| effect.key == key).unwrap()
}

fn seen(host: &mut Host) -> String {
    host.read(|ctx| SEEN.get_or_default(ctx, &7)).unwrap()
}

fn sent<N>(request: Request<Response, N>) -> Result<Effect, Code> {
    let mut host = Host::new();
    host.change(|ctx| request.name("a").send_and_forget(ctx)).map_err(|error| error.code())?;
    Ok(host.effects().remove(0))
}

#[test]
fn text_of_users_is_encoded() {
    let request = SHOP.put("/users/?v=1").query("a&", "=/ ").segment("ä?@").path(":ban");
    let effect = sent(request.header("Content-Type", "a").form(&[("b", "&+"), ("c", "")])).unwrap();
    assert_eq!(effect.path, "/users/%C3%A4%3F%40:ban?v=1&a%26=%3D%2F%20");
    assert_eq!(effect.body, "b=%26%2B&c=");
    let [(name, value)] = &effect.headers[..] else { panic!("{effect:?}") };
    assert_eq!([name, value], ["content-type", "application/x-www-form-urlencoded"]);
}

#[test]
fn a_name_is_unique_only_within_its_run_and_is_not_empty() {
    let mut host = Host::new();
    let mut send_all = |names: &[&str]| {
        let send = |ctx: &mut crate::Context, name| SHOP.post("").name(name).send_and_forget(ctx);
        let sent = host.change(|ctx| names.iter().try_for_each(|name| send(ctx, name).map(drop)));
        sent.map_err(|error| error.code())
    };
    for names in [&["pay Zoë", "pay-bob"][..], &["pay-bob"]] {
        assert_eq!(send_all(names), Ok(()));
    }
    for names in [&["pay-ann", "pay-bob", "pay-ann"][..], &[""], &[&"a".repeat(1025)]] {
        assert_eq!(send_all(names), Err(Code::InvalidArgument), "{names:?}");
    }
}

#[test]
fn text_that_could_name_another_path_is_an_error() {
    for text in ["", ".", "..", "a/b", "\\", "%2e", "\r\n", "..;"] {
        let request = SHOP.delete("/users").segment(text);
        assert_eq!(sent(request.clone().segment("cards")), Err(Code::InvalidArgument), "{text}");
        assert_eq!(sent(request), Err(Code::InvalidArgument), "{text}");
    }
}

proptest! {
    #[test]
    fn any_text_is_one_value_of_a_query(text in "(?s).{0,40}") {
        let path = sent(SHOP.get("").query("q", &text)).unwrap().path;
        prop_assert!(!path["?q=".len()..].contains(['&', '=', '#', '+', ';']));
    }
}

#[test]
fn a_handler_runs_once_with_what_a_node_keeps() {
    let mut host = Host::of(EXPORTS);
    host.set_caller("cert:ann", &[]);
    let effect = send(&mut host, SHOP.post(""), &HTTP);
    host.answer(&effect, Response::new(503, "")).unwrap();
    let response = Response::new(402, "no").with_header("etag", "1").with_header("x-a", "2");
    host.answer(&effect, response).unwrap();
    host.give_up(&effect).unwrap();
    assert_eq!((&*seen(&mut host), host.effects()), (r#"402 b"no" [Some("1"), None]"#, vec![]));
}

#[test]
fn a_handler_gets_the_headers_that_its_target_names() {
    let mut host = Host::of(EXPORTS);
    let effect = send(&mut host, SHOP.post(""), &HTTP);
    host.set_answer_headers(&effect.target, &["X-A"]);
    host.answer(&effect, Response::new(200, "").with_header("x-a", "2")).unwrap();
    assert_eq!(seen(&mut host), r#"200 b"" [None, Some("2")]"#);
}

#[test]
fn without_an_answer_that_fits_the_outcome_is_unknown() {
    let mut host = Host::of(EXPORTS);
    let [first, second] = [(); 2].map(|()| send(&mut host, SHOP.post(""), &HTTP));
    host.answer(&second, Response::new(200, vec![0; ANSWER_BYTES_MAX + 1])).unwrap();
    assert_eq!(seen(&mut host), second.key);
    host.give_up(&first).unwrap();
    assert_eq!(seen(&mut host), first.key);
}

#[test]
fn grpc_has_typed_messages() {
    let mut host = Host::of(EXPORTS);
    let [first, second] = [(); 2].map(|()| send(&mut host, SHOP.grpc(ORDER, &"tea".into()), &GRPC));
    assert_eq!((&*first.path, &*first.message::<String>()), ("/shop.Shop/Order", "tea"));
    let undecodable = host.answer(&first, Ok("five".to_owned())).unwrap_err();
    assert!(undecodable.message().starts_with("the answer does not decode"));
    host.answer(&first, Ok(5_u64)).unwrap();
    assert_eq!(seen(&mut host), "Answered(Ok(5))");
    let error = Err::<u64, _>(Status::not_found("no tea"));
    host.answer(&second, error.clone()).unwrap();
    assert_eq!(seen(&mut host), format!("Answered({error:?})"));
}

#[test]
fn nothing_is_sent_for_an_unlisted_handler_even_if_its_name_is_listed() {
    for mut host in [Host::new(), Host::of(EXPORTS)] {
        let error = host
            .change(|ctx| Ok(SHOP.post("").name("a").send(ctx, &MIXED, &1)))
            .unwrap()
            .unwrap_err();
        assert!(error.message().starts_with("`grpc` is not in `handlers = [..]`"));
        assert_eq!(host.effects(), []);
    }
}

#[test]
#[should_panic(expected = "two handlers with the same name")]
fn handlers_have_distinct_names() {
    const LISTED: private::Handlers = &[GRPC.listed(), HTTP.listed(), MIXED.listed()];
    private::distinct(LISTED);
}

#[test]
fn an_answer_waits_for_a_version_that_can_take_it() {
    let mut host = Host::of(EXPORTS);
    let effect = send(&mut host, SHOP.grpc(ORDER, &String::new()), &GRPC);
    let backfilling = EXPORTS.migrate(|ctx, _| {
        ctx.start_backfill();
        Ok(())
    });
    for (version, code) in [
        (EXPORTS.handlers(&[]), Code::Unimplemented),
        (EXPORTS.handlers(crate::export_handlers!([MIXED])), Code::Internal),
        (backfilling, Code::Unavailable),
    ] {
        host.upgrade(version).unwrap();
        assert_eq!(host.answer(&effect, Ok(5_u64)).unwrap_err().code(), code);
    }
    host.backfill(|_, token| Ok(token)).unwrap();
    host.answer(&effect, Ok(5_u64)).unwrap();
    assert_eq!(seen(&mut host), "Answered(Ok(5))");
}

#[test]
fn an_outcome_is_certain_only_if_no_other_attempt_may_have_arrived() {
    for (steps, is_certain) in [
        ("404", true),
        ("unsent", true),
        ("303", false),
        ("499", false),
        ("lost 404", false),
        ("503 404", false),
        ("lost unsent", false),
        ("silent", false),
    ] {
        let mut host = Host::of(EXPORTS);
        let effect = send(&mut host, SHOP.post("").key("renewal-17:3"), &SURE);
        for step in steps.split(' ') {
            match step {
                "lost" => host.lose_answer(&effect),
                "unsent" => host.give_up_unsent(&effect).unwrap(),
                "silent" => host.give_up(&effect).unwrap(),
                _ => host.answer(&effect, Response::new(step.parse().unwrap(), "")).unwrap(),
            }
        }
        assert_eq!(seen(&mut host), format!("renewal-17:3 {is_certain}"), "{steps}");
        let outside = host.change(|ctx| Ok((ctx.effect_key(), ctx.is_outcome_certain())));
        assert_eq!(outside, Ok((None, false)));
    }
}

#[test]
fn a_named_key_needs_no_quotes() {
    assert_eq!(sent(SHOP.post("").key(&"a".repeat(128))).unwrap().key.len(), 128);
    for key in ["", "-a", "a b", "a.b", "a\r\n", "ä", &"a".repeat(129)] {
        assert_eq!(sent(SHOP.post("").key(key)), Err(Code::InvalidArgument), "{key}");
    }
}

#[test]
fn a_withdrawal_is_a_part_of_its_command_and_takes_each_effect_with_its_key() {
    let mut host = Host::of(EXPORTS);
    let [first, ..] = [(SHOP, "a"), (SHOP, "a"), (SHOP, "b"), (Target::new("mail"), "a")]
        .map(|(target, key)| send(&mut host, target.post("").key(key), &SURE));
    for result in [Err(Status::aborted("no")), Ok(())] {
        let changed = host.change(|ctx| {
            SHOP.withdraw(ctx, "a");
            result
        });
        let withdrawn: Vec<_> = host.effects().iter().map(|it| it.is_withdrawn).collect();
        assert_eq!(withdrawn, [changed.is_ok(), changed.is_ok(), false, false]);
    }
    host.give_up_unsent(&first).unwrap();
    assert_eq!((&*seen(&mut host), host.effects().len()), ("a true", 3));
}

#[test]
fn an_invariant_sees_what_each_target_has_done() {
    const FAILS: Handler<u64> = Handler::new("fails", |_, _, _| Err(Status::internal("no")));
    let exports = EXPORTS.handlers(crate::export_handlers!([HTTP, GRPC, FAILS]));
    let host = &mut Host::of(exports.effects_invariant(|_, effects| {
        let [order] = &effects.of(&GRPC)?[..] else { panic!("{effects:?}") };
        assert_eq!((order.tag, order.message()), (7, Ok("tea".to_owned())));
        assert_eq!(order.outcome, Some(Outcome::Answered(Ok(5))));
        assert_eq!(effects.grpc(&SHOP, ORDER)?[0].outcome, order.outcome);
        assert_eq!(effects.of(&FAILS)?[0].json(), Ok([1]));
        assert_eq!(effects.http(&Target::new("other"))?, []);
        let all = effects.http(&SHOP)?;
        let paths = |is: fn(&Sent) -> bool| -> String {
            all.iter().filter(|it| is(it)).map(|it| it.path.as_str()).collect()
        };
        assert_eq!(paths(|it| it.outcome.is_none()), "/waits");
        assert_eq!(paths(|it| it.has_succeeded), "/failed");
        assert_eq!(paths(|it| it.may_have_acted), "/waits/lost/failed");
        assert_eq!(paths(|it| it.is_withdrawn), "/unsent");
        assert_eq!(paths(|it| it.is_handled), "/refused/lost/unsent");
        Err(Status::aborted("all seen"))
    }));
    let [_, refused, lost, unsent] =
        ["/waits", "/refused", "/lost", "/unsent"].map(|path| send(host, SHOP.post(path), &HTTP));
    host.lose_answer(&lost);
    host.answer(&lost, Response::new(402, "")).unwrap();
    host.answer(&refused, Response::new(402, "")).unwrap();
    host.change(|ctx| {
        SHOP.withdraw(ctx, &unsent.key);
        Ok(())
    })
    .unwrap();
    host.give_up_unsent(&unsent).unwrap();
    let failed = send(host, SHOP.post("/failed").json(&[1]).unwrap(), &FAILS);
    host.answer(&failed, Response::new(200, "")).unwrap_err();
    let order = send(host, SHOP.grpc(ORDER, &"tea".into()), &GRPC);
    host.answer(&order, Ok(5_u64)).unwrap();
    assert_eq!(host.check(), Err(Status::aborted("all seen")));
}
