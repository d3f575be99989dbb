mod audits;
mod batches;
mod copies;
mod cursors;
mod edits;
mod ends;
mod going_back;
mod jobs;
mod migrations;
mod releases;
mod repairs;
mod streams;
mod timers;
mod values;

use std::time::Duration;

use super::{Collections, Event, Feed, Job, Timer, Timers};
use crate::abi::{self, Phase, Work};
use crate::testing::{Host, Live};
use crate::{
    Bytes, Code, Context, Index, IndexedMap, Item, Journal, Map, Schedule, Sender, Status, Upgrade,
    Value, Version, Versioned, Versions, View, collections,
};

const SECOND: Duration = Duration::from_secs(1);

fn nothing(_: &mut Context, _: Version) -> Result<(), Status> {
    Ok(())
}

fn work(host: &mut Host, name: &str) -> Option<Work> {
    host.read(|ctx| super::building::WORK.get(ctx, name)).unwrap()
}

fn refusal(host: &mut Host, version: &str, collections: &'static Collections) -> String {
    host.activate(version, collections, nothing).unwrap_err().message().to_owned()
}

#[derive(Clone, PartialEq, prost::Message)]
struct Cents {
    #[prost(uint64, tag = "1")]
    cents: u64,
}

impl Upgrade for Cents {
    const VERSION: u32 = 1;

    fn upgrade(_: u32, stored: Bytes) -> Result<Self, Status> {
        let cents = u64::from_stored(stored)?.checked_mul(100);
        Ok(Self { cents: cents.ok_or_else(|| Status::out_of_range("too dear"))? })
    }
}

const PRICES: Map<u8, u64> = Map::new("prices");
static PLAIN: Collections = collections![PRICES];

static INDEXED_PRICES: IndexedMap<u8, u64> = IndexedMap::new("prices", &[&BY_PRICE]);
static BY_PRICE: Index<u64, u8, u64> =
    Index::unique(&INDEXED_PRICES, "by-price", |_, price| vec![*price]);
static INDEXED: Collections = collections![INDEXED_PRICES, BY_PRICE];

const CENTS: Map<u8, Versioned<Cents>> = Map::new("prices");
static IN_CENTS: Collections = collections![CENTS];

/// Version 0.1.0, with these prices from key 0 on.
fn host(prices: &[u64]) -> Host {
    let mut host = Host::new();
    host.activate("0.1.0", &PLAIN, nothing).unwrap();
    for (key, price) in (0..).zip(prices) {
        host.change(|ctx| PRICES.insert(ctx, &key, price)).unwrap();
    }
    host
}

#[test]
fn the_declaration_has_names_types_and_versions() {
    const TOTAL: Item<Versioned<Cents>> = Item::new("total");
    type Key = (String, (i128, [u8; 16]), Bytes);
    const WIDE: Versions<Key, prost_types::Duration> = Versions::new("wide");
    const LINES: Journal<String> = Journal::new("lines");
    const LEASES: Schedule<bool> = Schedule::running("leases").on(|_, _| Ok(()));
    const CHANGES: Feed<u8, u64> = INDEXED_PRICES.feed("changes", 9);
    static ALL: Collections = collections![
        TOTAL,
        INDEXED_PRICES,
        BY_PRICE,
        WIDE,
        LINES,
        LEASES,
        CHANGES,
        Timer::new("t", |_| Ok(()))
    ]
    .deleting(&["old"])
    .understands("2.0.0");

    let declaration = ALL.declaration();
    let line = |it: &abi::Collection| {
        let abi::Collection { name, key, value, version, map, unique, running, .. } = it;
        format!("{:?} {name} ({key}) {value} {version} {map} {unique} {running}", it.kind())
    };
    let expected = [
        "Item total ()  1  false false",
        "Map prices (u8) google.protobuf.UInt64Value 0  false false",
        "Index by-price (u64)  0 prices true false",
        "Versions wide (string, i128, bytes16, bytes) google.protobuf.Duration 0  false false",
        "Journal lines () google.protobuf.StringValue 0  false false",
        "Schedule leases (bool)  0  false true",
        "Feed changes ()  0 prices false false",
        "Timer t ()  0  false false",
    ];
    assert_eq!(declaration.collections.iter().map(line).collect::<Vec<_>>(), expected);
    assert_eq!((&*declaration.deleting[0], &*declaration.understands), ("old", "2.0.0"));
}

#[test]
fn an_activation_records_what_the_section_declares() {
    type Key = (String, (i128, [u8; 16]));
    const WIDE: Map<Key, Versioned<Cents>> = Map::new("wide");
    const LEASES: Timers<bool> = Timers::running("leases", |_, _| Ok(()));
    const DAILY: Job = Job::every("daily", 86_400_000, |_| Ok(()));
    static ALL: Collections = collections![INDEXED_PRICES, BY_PRICE, WIDE, LEASES, DAILY];

    let mut host = Host::new();
    host.activate("0.1.0", &ALL, nothing).unwrap();

    let record = host.read(|view| Item::<abi::Record>::new(abi::RECORD).get_or_default(view));
    assert_eq!(record.unwrap().collections, ALL.declaration().collections);
}

#[test]
#[should_panic(expected = "must both have all indexes")]
fn a_forgotten_index_does_not_compile() {
    Collections::new(Vec::leak(vec![INDEXED_PRICES.declare(("", ""))]));
}

#[test]
#[should_panic(expected = "the same name")]
fn a_name_that_is_used_twice_does_not_compile() {
    Collections::new(Vec::leak(vec![PRICES.declare(("", "")), CENTS.declare(("", ""))]));
}

#[test]
fn what_is_not_declared_is_refused() {
    const LATER: Schedule<u8> = Schedule::new("later").on(|_, _| Ok(()));
    let unlisted = |error: Status| assert!(error.message().contains("not in collections!"));
    let mut declared = host(&[]);
    unlisted(declared.change(|ctx| Item::new("prices").set(ctx, &1_u64)).unwrap_err());
    unlisted(declared.change(|ctx| Journal::new("j").append(ctx, &1_u64)).unwrap_err());
    unlisted(declared.read(|ctx| BY_PRICE.get(ctx, &1)).unwrap_err());
    for mut host in [declared, Host::new()] {
        unlisted(host.change(|ctx| LATER.set(ctx, &1, 5)).unwrap_err());
        unlisted(host.change(|ctx| Timer::new("t", |_| Ok(())).set(ctx, 5)).unwrap_err());
    }
    let past_index = Host::with(&INDEXED).change(|ctx| PRICES.insert(ctx, &1, &1));
    assert_eq!(past_index.unwrap_err().message(), "`prices` has indexes: use its IndexedMap");
}

#[test]
fn a_version_that_would_misread_the_state_is_refused() {
    static TEXT_KEYS: Collections = collections![Map::<String, u64>::new("prices")];
    static JOURNAL: Collections = collections![Journal::<u64>::new("prices")];
    static EMPTY: Collections = collections![];
    let mut host = host(&[20]);
    assert_eq!(
        refusal(&mut host, "0.2.0", &TEXT_KEYS),
        "map `prices` has keys (u8), which would be read as (string)"
    );
    assert_eq!(refusal(&mut host, "0.2.0", &JOURNAL), "map `prices` would be read as a journal");
    assert_eq!(refusal(&mut host, "0.2.0", &EMPTY), "map `prices` is no longer declared");
    host.activate_breaking("0.2.0", &EMPTY, nothing).unwrap();
    assert!(refusal(&mut host, "0.3.0", &TEXT_KEYS).contains("has keys"), "its rows are there");
    host.activate("0.3.0", &IN_CENTS, nothing).unwrap();
    assert_eq!(
        refusal(&mut host, "0.1.0", &PLAIN),
        "map `prices` has values of version 1, and only up to 0 are known"
    );
}

#[test]
fn only_a_version_that_says_so_goes_back_behind_a_migration() {
    static AWARE: Collections = collections![PRICES].understands("0.2.0");
    let mut host = host(&[20]);
    host.activate("0.1.1", &PLAIN, nothing).unwrap();
    host.activate("0.1.0", &PLAIN, nothing).expect("nothing was converted");
    host.activate("0.2.0", &PLAIN, |ctx, _| PRICES.insert(ctx, &0, &2000)).unwrap();
    host.activate("0.3.0", &PLAIN, nothing).unwrap();
    assert_eq!(refusal(&mut host, "0.1.0", &PLAIN), "0.2.0 has converted or deleted data");
    host.activate("0.1.1", &AWARE, nothing).unwrap();
    assert_eq!(refusal(&mut host, "0.1.0", &PLAIN), "0.2.0 has converted or deleted data");
    let converts_once = |_: &mut Context, from: Version| {
        assert_eq!(from.text(), "0.2.0");
        Ok(())
    };
    host.activate("0.2.0", &PLAIN, converts_once).unwrap();
    host.activate("0.1.2", &AWARE, |ctx, _| PRICES.insert(ctx, &0, &20)).unwrap();
    host.activate("0.1.3", &PLAIN, nothing).expect("it has converted the data back");
}

#[test]
fn a_map_that_was_to_be_deleted_after_a_backfill_stays_for_another_version() {
    const COPIES: Map<u16, u64> = Map::new("copies");
    static MOVING: Collections = collections![COPIES].deleting(&["prices"]);
    static FORGETFUL: Collections = collections![COPIES];
    for next in [&PLAIN, &FORGETFUL] {
        let mut host = host(&[5, 6, 7]);
        let begin = |ctx: &mut Context, _| {
            ctx.start_backfill();
            Ok(())
        };
        host.activate("0.2.0", &MOVING, begin).unwrap();
        host.activate_breaking("0.3.0", next, nothing).unwrap();
        host.backfill(|_, _| Ok(Bytes::new())).unwrap();
        host.advance(SECOND);
        assert_eq!(host.read(|ctx| Ok(PRICES.range(ctx, ..).count())), Ok(3));
    }
}

#[test]
fn a_map_is_not_deleted_if_its_backfill_was_forgotten() {
    const COPIES: Map<u16, u64> = Map::new("copies");
    static MOVING: Collections = collections![COPIES].deleting(&["prices"]);
    let activate = |migrate: crate::private::Migrate| {
        let module = super::activation::Module::new(&MOVING, "0.2.0").migrate(migrate);
        let module = module.backfill(|_, _| Ok(Bytes::new()));
        host(&[5]).migrate("0.1.0", |ctx, from| module.run_migrate(ctx, from))
    };
    let refused = activate(nothing).unwrap_err();
    assert!(refused.message().starts_with("`prices` would be deleted and `copies` stay empty"));
    activate(|ctx, _| COPIES.insert(ctx, &0, &5)).unwrap();
    activate(|ctx, _| {
        ctx.start_backfill();
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_feed_cannot_move_to_another_map() {
    const COPIES: Map<u16, u64> = Map::new("copies");
    const CHANGES: Feed<u8, u64> = PRICES.feed("changes", 10);
    const MOVED: Feed<u16, u64> = COPIES.feed("changes", 10);
    static BEFORE: Collections = collections![PRICES, CHANGES];
    static AFTER: Collections = collections![PRICES, COPIES, MOVED];
    let refused = Host::with(&BEFORE).activate("0.2.0", &AFTER, nothing).unwrap_err();
    assert!(refused.message().contains("has the changes of `prices`"), "{refused}");
}

#[test]
fn a_call_cannot_ignore_that_an_index_is_being_built() {
    let mut host = host(&[5, 6]);
    host.activate("0.2.0", &INDEXED, nothing).unwrap();
    let count = |ctx: &View| Ok(BY_PRICE.range(ctx, ..).count());
    assert_eq!(host.read(count).unwrap_err().code(), Code::Unavailable);
    assert_eq!(host.read(|ctx| Ok(BY_PRICE.is_ready(ctx))), Ok(false));
    let send_count = |ctx: &View, (), out: &mut Sender<u64>| {
        out.send(BY_PRICE.range(ctx, ..).count() as u64);
        assert!(crate::imports::with(|call| call.sent.is_empty()), "a node would have sent it");
        Ok(())
    };
    assert_eq!(host.stream(send_count, ()).unwrap_err().code(), Code::Unavailable);
    host.advance(SECOND);
    assert_eq!(host.read(count), Ok(2));

    host.activate("0.3.0", &INDEXED, |ctx, _| PRICES.take(ctx, &0).map(drop)).unwrap();
    host.advance(SECOND);
    let keys = host.read(|ctx| BY_PRICE.range(ctx, ..).keys().collect());
    assert_eq!(keys, Ok(vec![1]), "migrate has passed the index by");
}

#[test]
fn duplicates_stop_a_unique_index_until_they_are_mended() {
    let mut host = host(&[5, 6, 7, 6, 8]);
    host.activate("0.2.0", &INDEXED, nothing).unwrap();
    let insert = |host: &mut Host, key, price| {
        host.change(|ctx| INDEXED_PRICES.insert(ctx, &key, &price)).map_err(|error| error.code())
    };
    assert_eq!(insert(&mut host, 9, 9), Err(Code::Unavailable));
    assert_eq!(insert(&mut host, 0, 5), Ok(()), "that does not affect the index");
    host.advance(10 * SECOND);

    let stopped = work(&mut host, "by-price").unwrap();
    let row = |key: u8| Map::<(u64, u8), ()>::new("by-price").stored_key(&(6, key));
    assert_eq!(
        (stopped.phase(), &stopped.duplicates[..]),
        (Phase::Verify, &[1, 3].map(row).map(Bytes::from)[..])
    );
    let waits = host.read(|ctx| BY_PRICE.range(ctx, ..).page(ctx, 9, &[])).unwrap_err();
    assert_eq!((waits.code(), &*waits.details()[0].type_url), (Code::Unavailable, abi::BUILDING));
    assert_eq!(insert(&mut host, 3, 8), Err(Code::AlreadyExists));
    assert_eq!(insert(&mut host, 3, 9), Ok(()));
    host.advance(2 * SECOND);
    assert_eq!(host.read(|ctx| BY_PRICE.get(ctx, &9)), Ok(Some((3, 9))));
}

#[test]
fn an_index_whose_function_has_changed_is_built_again() {
    static DOUBLED: IndexedMap<u8, u64> = IndexedMap::new("prices", &[&BY_DOUBLE]);
    static BY_DOUBLE: Index<u64, u8, u64> =
        Index::unique(&DOUBLED, "by-price", |_, price| vec![2 * price]);
    static CHANGED: Collections = collections![DOUBLED, BY_DOUBLE];
    let mut host = host(&[5, 6, 7]);
    host.activate("0.2.0", &INDEXED, nothing).unwrap();
    host.advance(SECOND);
    host.activate("0.2.1", &INDEXED, nothing).unwrap();
    assert_eq!(work(&mut host, "by-price"), None, "the same index serves at once");
    host.activate("0.3.0", &CHANGED, nothing).unwrap();
    host.advance(SECOND);
    let found = |ctx: &View| Ok([BY_DOUBLE.get(ctx, &6)?, BY_DOUBLE.get(ctx, &12)?]);
    assert_eq!(host.read(found), Ok([None, Some((1, 6))]));

    host.activate("0.4.0", &CHANGED, |ctx, _| PRICES.insert(ctx, &9, &3)).unwrap();
    host.advance(SECOND);
    assert_eq!(host.read(found), Ok([Some((9, 3)), Some((1, 6))]), "migrate has passed it by");
}

#[test]
fn work_stops_at_the_row_that_fails_and_names_it() {
    let mut host = host(&[1, 2, 3, u64::MAX, 5]);
    host.activate("0.2.0", &IN_CENTS, nothing).unwrap();
    assert!(!host.try_advance(5 * SECOND).is_empty());
    let stopped = work(&mut host, "prices").unwrap();
    assert_eq!((stopped.rows, &*stopped.error), (3, "map `prices`, key `\\x03`: too dear"));
    host.change(|ctx| Ok(CENTS.remove(ctx, &3))).unwrap();
    host.advance(10 * SECOND);
    assert!(host.read(|ctx| PRICES.get(ctx, &4)).is_err(), "it has a version now");
}

const BROKEN: Item<bool> = Item::new("broken");
const DONE: Journal<String> = Journal::new("done");
const JOBS: Schedule<String> = Schedule::new("jobs").on(job);
const LEASES: Schedule<String> = Schedule::running("leases").on(job);
const REPORT: Timer = Timer::new("report", |ctx| job(ctx, "bad report".into()));
static TIMED: Collections = collections![BROKEN, DONE, JOBS, LEASES, REPORT];

fn job(ctx: &mut Context, name: String) -> Result<(), Status> {
    DONE.append(ctx, &format!("{name} at {}", ctx.now_ms()))?;
    let fails = name.starts_with("bad") && BROKEN.get_or_default(ctx)?;
    if fails { Err(Status::internal("on purpose")) } else { Ok(()) }
}

fn done(host: &mut Host) -> Vec<String> {
    let done = host.read(|ctx| DONE.after(ctx, 0, 9_999)).unwrap();
    done.changes.into_iter().map(|(_, line)| line).collect()
}

#[test]
fn alarm_timers_and_schedules_each_keep_their_time() {
    let mut host = Host::with(&TIMED);
    host.on_alarm(|ctx| job(ctx, "alarm".into()));
    host.change(|ctx| REPORT.set(ctx, 500).map(|()| ctx.alarm_at(4_000))).unwrap();
    host.change(|ctx| REPORT.set(ctx, 3_000)).unwrap();
    host.change(|ctx| JOBS.set(ctx, "job", 1_000).and(LEASES.set(ctx, "lease", 2_000))).unwrap();
    host.advance(SECOND);
    host.pass_outage(SECOND / 2);
    host.advance(10 * SECOND);
    let expected = ["job at 1000", "lease at 2500", "bad report at 3000", "alarm at 4000"];
    assert_eq!((done(&mut host), host.alarm()), (expected.map(String::from).into(), None));
}

#[test]
fn a_timer_that_sets_itself_to_the_past_lets_others_run() {
    static EAGER: Timer = Timer::new("eager", |ctx| EAGER.set(ctx, 0));
    static BOTH: Collections = collections![BROKEN, DONE, EAGER, JOBS];
    let mut host = Host::with(&BOTH);
    host.change(|ctx| EAGER.set(ctx, 0).and(JOBS.set(ctx, "job", 500))).unwrap();
    host.advance_without_timers(SECOND);
    assert_eq!([host.step(), host.step()], [Ok(true), Ok(true)]);
    assert_eq!(done(&mut host), ["job at 1000"]);
}

#[test]
fn a_failing_entry_is_retried_apart_and_can_be_cancelled() {
    let mut host = Host::with(&TIMED);
    host.change(|ctx| BROKEN.set(ctx, &true).and(REPORT.set(ctx, 1_000))).unwrap();
    for name in ["a", "bad 1", "bad 2", "c"] {
        host.change(|ctx| JOBS.set(ctx, name, 1_000)).unwrap();
    }
    assert_eq!(host.try_advance(5 * SECOND).len(), 9, "three, after 1, 2 and 4 seconds");
    assert_eq!(done(&mut host), ["a at 1000", "c at 1000"]);
    assert_eq!(host.read(|ctx| REPORT.get(ctx)), Ok(Some(1_000)));
    let cancel = |ctx: &mut Context| Ok([JOBS.cancel(ctx, "bad 2", 1_000), REPORT.cancel(ctx)?]);
    assert_eq!((host.change(cancel), host.change(cancel)), (Ok([true; 2]), Ok([false; 2])));
    host.change(|ctx| Ok(BROKEN.delete(ctx))).unwrap();
    host.advance(100 * SECOND);
    assert_eq!(done(&mut host)[2..], ["bad 1 at 8000"]);
    assert!(host.dump().lines().all(|row| row.starts_with("done")), "{}", host.dump());
}

#[test]
fn the_alarm_of_a_version_without_a_declaration_is_kept() {
    let mut host = Host::new();
    host.on_alarm(|ctx| job(ctx, "alarm".into()));
    host.change(|ctx| BROKEN.set(ctx, &false).map(|()| ctx.alarm_at(4_000))).unwrap();
    host.activate("0.2.0", &TIMED, nothing).unwrap();
    host.change(|ctx| JOBS.set(ctx, "job", 1_000)).unwrap();
    host.advance(10 * SECOND);
    assert_eq!(done(&mut host), ["job at 1000", "alarm at 4000"]);
}

/// A cursor, and a line.
#[derive(Clone, PartialEq, prost::Message)]
struct Sent {
    #[prost(bytes = "bytes", tag = "1")]
    cursor: Bytes,
    #[prost(string, tag = "2")]
    line: String,
}

const SEATS: Map<(u8, u8), u64> = Map::new("seats");
const SEAT_CHANGES: Feed<(u8, u8), u64> = SEATS.feed("seat-changes", 3);
static FOLLOWED: Collections = collections![SEATS, SEAT_CHANGES];

/// Follows the seats of row 1.
fn watch(cursor: &Bytes) -> Live<Bytes, Sent> {
    let watch = |ctx: &View, cursor: Bytes, out: &mut Sender<Sent>| {
        SEAT_CHANGES.follow_prefix(ctx, &(1,), &cursor, out, |cursor, event: Event<_, _>| {
            Some(Sent { cursor, line: format!("{event:?}") })
        })
    };
    Live::new(watch, cursor.clone())
}

fn book(host: &mut Host, seats: &[(u8, u8)]) {
    host.change(|ctx| seats.iter().try_for_each(|seat| SEATS.insert(ctx, seat, &ctx.index())))
        .unwrap();
}

fn lines(sent: &[Sent]) -> Vec<&str> {
    sent.iter().map(|sent| &*sent.line).collect()
}

#[test]
fn a_feed_continues_amid_its_entries_and_amid_a_command() {
    let mut host = Host::with(&FOLLOWED);
    book(&mut host, &[(0, 1), (1, 1), (1, 2), (2, 1)]);
    let first = watch(&Bytes::new()).next(&mut host).unwrap();
    assert_eq!(lines(&first), ["Entry((1, 1), 1)", "Entry((1, 2), 1)", "Current"]);
    book(&mut host, &[(1, 1), (1, 2), (2, 2)]);
    let amid_entries = watch(&first[0].cursor).next(&mut host).unwrap();
    assert_eq!(lines(&amid_entries), ["Inserted((1, 1), 2)", "Entry((1, 2), 2)", "Current"]);
    let changes = watch(&first[2].cursor).next(&mut host).unwrap();
    assert_eq!(lines(&changes), ["Inserted((1, 1), 2)", "Inserted((1, 2), 2)"]);
    assert_eq!(watch(&changes[0].cursor).next(&mut host).unwrap(), changes[1..]);

    book(&mut host, &[(0, 0)]);
    assert_eq!(watch(&first[2].cursor).next(&mut host).unwrap_err().code(), Code::OutOfRange);
    let garbled = watch(&"no cursor".into()).next(&mut host);
    assert_eq!(garbled.unwrap_err().code(), Code::InvalidArgument);
}

#[test]
fn a_removal_does_not_enlarge_a_state_that_is_at_its_quota() {
    let mut host = Host::with(&FOLLOWED);
    book(&mut host, &[(1, 1), (1, 2)]);
    let size = |host: &Host| host.state().iter().map(|(key, value)| key.len() + value.len()).sum();
    let before: usize = size(&host);
    host.set_quota(Some(before as u64));
    host.change(|ctx| Ok(SEATS.remove(ctx, &(1, 1)))).unwrap();
    assert!(size(&host) <= before, "{}", host.dump());
}

#[test]
fn a_feed_waits_on_a_replica_that_is_behind_and_fails_after_a_restore() {
    let [mut ahead, mut behind, mut restored] = [(); 3].map(|()| Host::with(&FOLLOWED));
    book(&mut ahead, &[(1, 1)]);
    let cursor = watch(&Bytes::new()).next(&mut ahead).unwrap().pop().unwrap().cursor;
    let mut stream = watch(&cursor);
    assert_eq!(stream.next(&mut behind), Ok(vec![]));
    book(&mut behind, &[(1, 1)]);
    book(&mut behind, &[(1, 2)]);
    assert_eq!(lines(&stream.next(&mut behind).unwrap()), ["Inserted((1, 2), 2)"]);

    restored.restore_at(100);
    book(&mut restored, &[(1, 9)]);
    assert_eq!(watch(&cursor).next(&mut restored).unwrap_err().code(), Code::OutOfRange);
}
