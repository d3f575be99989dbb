use std::time::Duration;

use super::*;
use crate::collections::{Collections, Event, Feed, Timer};
use crate::effects::Target;
use crate::private::invoke as call;
use crate::testing::{Exports, Live};
use crate::{Bytes, Context, Index, IndexedMap, Item, Journal, Map, Rpc, Sender, Versions, View};

const A: Rpc<u64, u64> = Rpc::new("/a.A/Do", Kind::Command);
const B: Rpc<u64, u64> = Rpc::new("/b.B/Do", Kind::Command);
const C: Rpc<u64, u64> = Rpc::new("/c.C/Do", Kind::Command);
const D: Rpc<u64, u64> = Rpc::new("/d.D/Do", Kind::Command);
const READ: Rpc<(), u64> = Rpc::new("/b.B/Read", Kind::Query);
const VALUE: Item<u64> = Item::new("value");

fn store(ctx: &mut Context, value: u64) -> Result<u64, Status> {
    ctx.alarm_at(value);
    Target::new("mail").post("").name("mail").send_and_forget(ctx)?;
    VALUE.set(ctx, &value).map(|()| value)
}

/// `a` and `b` store a value. `a` calls `b` with it, and then fails for 13 and panics for 666.
fn host() -> Host {
    let mut host = Host::new();
    host.fake("a", A, |ctx, value| {
        store(ctx, value)?;
        assert!(call(ctx, B, &value)? != 666, "a bug");
        if value == 13 { Err(Status::aborted("no").with_detail(&value)) } else { Ok(value) }
    });
    host.fake("b", B, store);
    host.fake("b", READ, |ctx, ()| VALUE.get_or_default(ctx));
    host
}

/// The value of each module, which is also its alarm, and the number of effects.
fn stored(host: &mut Host) -> ([u64; 3], usize) {
    let value = |host: &mut Host| {
        let value = host.read(|ctx| VALUE.get(ctx)).unwrap();
        assert_eq!(host.alarm(), value.map(Duration::from_millis));
        value.unwrap_or(0)
    };
    (["test", "a", "b"].map(|name| host.within(name, value)), host.effects().len())
}

fn trap<T: std::fmt::Debug>(run: impl FnOnce() -> T) -> String {
    let panic = catch_unwind(AssertUnwindSafe(run)).unwrap_err();
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.unwrap_or_else(|| *panic.downcast().unwrap())
}

#[test]
fn a_status_undoes_only_the_callee_and_its_callees() {
    let mut host = host();
    let read = host.change(|ctx| {
        store(ctx, 1)?;
        call(ctx, A, &2)?;
        assert_eq!(call(ctx, A, &13), Err(Status::aborted("no").with_detail(&13_u64)));
        call(ctx, READ, &())
    });
    assert_eq!((read, stored(&mut host)), (Ok(2), ([1, 2, 2], 3)));
}

#[test]
fn an_error_of_the_caller_or_any_trap_undoes_everything() {
    let mut host = host();
    host.request(A, &5).unwrap();
    let ending_with = |last: u64| {
        move |ctx: &mut Context| {
            store(ctx, 1)?;
            [2, 3, last].iter().try_for_each(|value| call(ctx, A, value).map(drop))
        }
    };
    host.change(ending_with(13)).unwrap_err();
    assert_eq!(trap(|| host.change(ending_with(666))), "a bug");
    assert_eq!(stored(&mut host), ([0, 5, 5], 2));
}

#[test]
fn a_callee_runs_one_command_at_an_index_unless_it_shares_that() {
    for shares_index in [false, true] {
        let mut host = Host::new();
        host.add(Exports::default().named("b").shares_index(shares_index));
        host.fake("b", B, |_, value| if value > 0 { Ok(value) } else { Err(Status::aborted("")) });
        host.fake("b", READ, |_, ()| Ok(0));
        let once = |ctx: &mut Context| {
            call(ctx, B, &0).unwrap_err();
            call(ctx, B, &1).and_then(|_| call(ctx, READ, &()))
        };
        assert_eq!([host.change(once), host.change(once)], [Ok(0), Ok(0)]);
        let twice = host.change(|ctx| once(ctx).map(|_| call(ctx, B, &2).is_ok()));
        let expected = if shares_index { Ok(true) } else { Err(Code::FailedPrecondition) };
        assert_eq!(twice.map_err(|status| status.code()), expected);
    }
}

#[test]
fn a_caller_cannot_ignore_a_callee_that_is_missing_or_backfilling() {
    let mut host = host();
    let begin = |ctx: &mut Context| {
        ctx.start_backfill();
        Ok(())
    };
    host.within("b", |host| host.init(begin)).unwrap();
    for (rpc, why) in [(C, "no module has /c.C/Do"), (A, "module b is backfilling")] {
        let refused = host.change(|ctx| store(ctx, 1).map(|_| call(ctx, rpc, &1))).unwrap_err();
        assert!(refused.message().starts_with(why), "{refused}");
    }
    assert_eq!(stored(&mut host), ([0; 3], 0));
}

#[test]
fn a_callee_that_builds_an_index_refuses_the_command() {
    static ROWS: IndexedMap<u64, u64> = IndexedMap::new("rows", &[&BY_VALUE]);
    static BY_VALUE: Index<u64, u64, u64> = Index::unique(&ROWS, "by-value", |_, it| vec![*it]);
    static COLLECTIONS: Collections = crate::collections![ROWS, BY_VALUE];
    let mut host = Host::new();
    host.fake("c", C, |ctx, value| BY_VALUE.get(ctx, &value).map(|it| it.is_some().into()));
    host.within("c", |host| {
        host.change(|ctx| Map::<u64, u64>::new("rows").insert(ctx, &1, &7)).unwrap();
        host.activate("1.0.0", &COLLECTIONS, |_, _| Ok(())).unwrap();
    });
    assert_eq!(host.change(|ctx| Ok(call(ctx, C, &7))).unwrap_err().code(), Code::Unavailable);
    host.advance(Duration::from_secs(1));
    assert_eq!(host.change(|ctx| call(ctx, C, &7)), Ok(1));
}

#[test]
fn calls_trap_where_they_do_on_a_node() {
    let mut host = host();
    let call_a = |ctx: &mut Context| call(ctx, A, &1).map(drop);
    assert!(trap(|| host.read(|ctx| call(ctx, A, &1))).starts_with("write_in_query"));
    assert!(trap(|| host.init(call_a)).ends_with("cannot call a module"));
    assert!(trap(|| host.configure(&[], call_a)).ends_with("cannot call a module"));
    assert!(trap(|| host.init(|ctx| store(ctx, 1).map(drop))).ends_with("cannot send"));
    assert!(trap(|| host.within("b", |host| host.change(call_a))).ends_with("running already"));
    let other_proto = Rpc::<u64, String>::new(A.path, Kind::Command);
    assert!(trap(|| host.change(|ctx| call(ctx, other_proto, &1))).contains("does not fit"));

    host.fake("c", C, |ctx, value| call(ctx, A, &value));
    host.fake("d", D, |ctx, value| call(ctx, C, &value));
    assert_eq!(host.request(D, &1), Ok(1));
    assert!(trap(|| host.change(|ctx| call(ctx, D, &1))).contains("too deep"));

    host.fake("b", READ, |ctx, ()| Ok(ctx.node().id));
    assert_eq!(host.read(|ctx| call(ctx, READ, &())), Ok(1));
    assert_eq!(host.change(|ctx| call(ctx, READ, &())), Ok(0));
}

#[test]
fn a_callee_sees_its_caller_and_the_original_one() {
    let mut host = host();
    host.set_caller("jwt:ann", &["staff"]);
    host.set_claims("https://login.example.com", &[]);
    host.within("a", |host| host.set_roles(&["teller"]));
    host.fake("b", B, |ctx, _| {
        let (caller, origin) = (ctx.caller().unwrap(), ctx.origin().unwrap());
        assert!(caller.has_role("teller") && !caller.has_role("staff") && origin.has_role("staff"));
        assert_eq!((caller.module(), origin.module(), ctx.claims()), (Some("a"), None, None));
        Ok(0)
    });
    let caller = host.change(|ctx| call(ctx, A, &1).map(|_| ctx.caller())).unwrap();
    assert_eq!(caller.unwrap().name(), "jwt:ann");
}

#[test]
fn each_call_has_its_own_random_numbers_and_declaration() {
    static NOTHING: Collections = crate::collections![];
    let mut host = Host::with(&NOTHING);
    host.fake("a", A, |ctx, _| VALUE.set(ctx, &1).map(|()| ctx.random().u64()));
    let numbers = host.change(|ctx| {
        let own = || ctx.random().u64();
        let numbers = [own(), own(), call(ctx, A, &0)?, call(ctx, A, &0)?, own()];
        assert!(VALUE.set(ctx, &1).is_err());
        Ok(std::collections::BTreeSet::from(numbers))
    });
    assert_eq!(numbers.unwrap().len(), 5);
}

#[test]
fn timers_of_all_modules_run_in_order_and_without_a_caller() {
    const TIMER: Timer = Timer::new("timer", |ctx| call(ctx, A, &ctx.now_ms()).map(drop));
    static COLLECTIONS: Collections = crate::collections![TIMER];
    let mut host = Host::with(&COLLECTIONS);
    host.set_caller("cert:ann", &[]);
    host.fake("a", A, |ctx, digit| {
        assert_eq!(ctx.origin(), None);
        VALUE.set(ctx, &(VALUE.get_or_default(ctx)? * 10 + digit)).map(|()| 0)
    });
    let exports = Exports::default().collections(&COLLECTIONS);
    host.add(exports.named("b").init(|ctx| TIMER.set(ctx, 7)));
    host.add(exports.named("c").init(|ctx| TIMER.set(ctx, 3)));
    host.change(|ctx| TIMER.set(ctx, 5)).unwrap();
    host.advance(Duration::from_secs(1));
    assert_eq!(host.within("a", |host| host.read(|ctx| VALUE.get(ctx))), Ok(Some(357)));
}

#[test]
fn a_stream_can_wait_for_a_callee_alone() {
    fn follow(ctx: &View, waits: bool, out: &mut Sender<u64>) -> Result<(), Status> {
        out.send(call(ctx, READ, &())?);
        if waits {
            out.wait_for_callees();
        }
        Ok(())
    }
    let (mut host, mut stream, mut once) =
        (host(), Live::new(follow, true), Live::new(follow, false));
    assert_eq!((once.next(&mut host), once.has_ended()), (Ok(vec![0]), true));
    assert_eq!(stream.next(&mut host), Ok(vec![0]));
    host.command(store, 1).unwrap();
    host.request(A, &13).unwrap_err();
    host.within("b", |host| host.change(|ctx| Item::new("other").set(ctx, &1))).unwrap();
    assert_eq!(stream.next(&mut host), Ok(vec![]));
    host.request(A, &2).unwrap();
    assert_eq!(stream.next(&mut host), Ok(vec![2]));
}

#[test]
fn collections_take_several_calls_at_one_index() {
    const PRICES: Map<u8, u64> = Map::new("prices");
    const FEED: Feed<u8, u64> = PRICES.feed("feed", 100);
    const JOURNAL: Journal<u64> = Journal::new("journal");
    const VERSIONS: Versions<u8, u64> = Versions::new("versions");
    static COLLECTIONS: Collections = crate::collections![PRICES, FEED, JOURNAL, VERSIONS];
    fn events(host: &mut Host, cursor: &[u8]) -> (Vec<Bytes>, Vec<Event<u8, u64>>) {
        let mut events = Vec::new();
        let note = |cursor, event| {
            events.push(event);
            Some(cursor)
        };
        let follow = |ctx: &View, (), out: &mut _| FEED.follow(ctx, cursor, out, note);
        (host.within("a", |host| host.stream(follow, ())).unwrap(), events)
    }
    let mut host = Host::new();
    host.add(Exports::default().named("a").collections(&COLLECTIONS).shares_index(true));
    host.fake("a", A, |ctx, price| {
        PRICES.insert(ctx, &0, &price)?;
        VERSIONS.insert(ctx, &0, &price)?;
        let number = JOURNAL.append(ctx, &price)?;
        if price == 13 { Err(Status::aborted("no")) } else { Ok(number) }
    });
    host.request(A, &1).unwrap();
    let (before, cursor) = (host.index(), events(&mut host, &[]).0.pop().unwrap());
    let numbers = host.change(|ctx| Ok([2, 13, 3].map(|price| call(ctx, A, &price).ok())));
    assert_eq!(numbers, Ok([Some(1), None, Some(2)]));

    let (cursors, all) = events(&mut host, &cursor);
    assert_eq!(all, [Event::Inserted(0, 2), Event::Inserted(0, 3)]);
    assert_eq!(events(&mut host, &cursors[0]).1, all[1..]);
    host.within("a", |host| {
        let found = host.read(|ctx| JOURNAL.after(ctx, before, 1)).unwrap();
        assert_eq!(found.changes, [(before + 1, 2), (before + 1, 3)]);
        let history = host.read(|ctx| VERSIONS.history(ctx, &0).collect());
        assert_eq!(history, Ok(vec![(before + 1, Some(3)), (before, Some(1))]));
    });
}
