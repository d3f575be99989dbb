//! Maps whose values change while the module serves, and their indexes.

use super::*;
use crate::abi::{Edit, Mode, RowEdit};
use crate::collections::{Migration, building};

const ONLINE: Map<u8, u64> = Map::new("prices").versioned(1, to_cents);
static CONVERTING: Collections = collections![ONLINE];

const READS_CENTS: Map<u8, u64> =
    Map::new("prices").versioned(0, |_, cents| Ok(cents / 100)).newest_version(1);
static PREPARED: Collections = collections![READS_CENTS];

fn to_cents(_: u32, euros: u64) -> Result<u64, Status> {
    euros.checked_mul(100).ok_or_else(|| Status::out_of_range("too dear"))
}

fn prices(host: &mut Host, map: Map<u8, u64>) -> Result<Vec<u64>, Status> {
    host.read(|ctx| map.range(ctx, ..).map(|entry| Ok(entry?.1)).collect())
}

fn stored(host: &mut Host, key: u8) -> Option<Bytes> {
    host.read(|ctx| Ok(ctx.get(&PRICES.stored_key(&key)))).unwrap()
}

#[test]
fn each_read_converts_a_value_once_before_and_after_its_rewrite() {
    let mut host = host(&[0, 1, 2, 3, 4]);
    host.activate("0.2.0", &CONVERTING, nothing).unwrap();
    host.change(|ctx| ONLINE.insert(ctx, &3, &350)).unwrap();
    assert_eq!(host.change(|ctx| ONLINE.take(ctx, &4)), Ok(Some(400)));

    loop {
        assert_eq!(prices(&mut host, ONLINE), Ok(vec![0, 100, 200, 350]));
        assert_eq!(host.read(|ctx| ONLINE.get(ctx, &2)), Ok(Some(200)));
        let page = host.read(|ctx| ONLINE.range(ctx, 2..).reverse().page(ctx, 9, &[])).unwrap();
        assert_eq!(page.entries, [(3, 350), (2, 200)]);
        if !host.step().unwrap() {
            break;
        }
    }

    for (key, cents) in [(0, 0), (1, 100), (2, 200), (3, 350)] {
        assert_eq!(stored(&mut host, key).unwrap(), Versioned(Cents { cents }).to_stored());
    }
}

#[test]
fn the_function_gets_the_version_of_each_value() {
    const IN_MILLS: Map<u8, u64> = Map::new("prices")
        .versioned(2, |version, old| Ok(if version == 0 { old * 1000 } else { old * 10 }));
    static THIRD: Collections = collections![IN_MILLS];
    let mut host = host(&[1, 2, 3]);
    host.activate("0.2.0", &CONVERTING, nothing).unwrap();
    host.change(|ctx| ONLINE.insert(ctx, &1, &250)).unwrap();

    host.activate("0.3.0", &THIRD, nothing).unwrap();
    assert_eq!(prices(&mut host, IN_MILLS), Ok(vec![1000, 2500, 3000]));
    host.advance(SECOND);
    assert_eq!(prices(&mut host, IN_MILLS), Ok(vec![1000, 2500, 3000]));
}

#[test]
fn an_unprepared_version_is_refused_and_never_misreads_if_it_is_forced() {
    let mut host = host(&[1, 2]);
    host.activate("0.2.0", &CONVERTING, nothing).unwrap();
    host.change(|ctx| ONLINE.insert(ctx, &1, &250)).unwrap();
    assert_eq!(
        refusal(&mut host, "0.1.0", &PLAIN),
        "map `prices` has values of version 1, and only up to 0 are known"
    );

    host.activate_breaking("0.1.0", &PLAIN, nothing).unwrap();
    assert_eq!(host.read(|ctx| PRICES.get(ctx, &0)), Ok(Some(1)));
    assert_eq!(host.read(|ctx| PRICES.get(ctx, &1)).unwrap_err().code(), Code::FailedPrecondition);
}

#[test]
fn a_prepared_version_takes_over_amid_a_rewrite_which_later_begins_again() {
    let mut host = host(&[1, 2, 3, 4, 5]);
    host.activate("0.1.1", &PREPARED, nothing).unwrap();
    assert_eq!(work(&mut host, "prices"), None, "nothing is older than version 0");
    host.activate("0.2.0", &CONVERTING, nothing).unwrap();
    host.step().unwrap();
    assert_eq!(work(&mut host, "prices").unwrap().rows, 2);

    host.activate("0.1.1", &PREPARED, nothing).unwrap();
    host.change(|ctx| READS_CENTS.insert(ctx, &0, &7)).unwrap();
    assert_eq!(prices(&mut host, READS_CENTS), Ok(vec![7, 2, 3, 4, 5]));
    assert_eq!(stored(&mut host, 0).unwrap(), 7_u64.to_stored());

    host.activate("0.2.0", &CONVERTING, nothing).unwrap();
    host.advance(SECOND);
    assert_eq!(prices(&mut host, ONLINE), Ok(vec![700, 200, 300, 400, 500]));
    assert_eq!(stored(&mut host, 0).unwrap(), Versioned(Cents { cents: 700 }).to_stored());
}

#[test]
#[should_panic(expected = "must follow `versioned`")]
fn a_newest_version_without_a_function_does_not_compile() {
    PRICES.newest_version(1);
}

#[test]
#[should_panic(expected = "below the map's own version")]
fn a_newest_version_below_the_own_one_does_not_compile() {
    ONLINE.newest_version(0);
}

#[test]
fn a_value_that_does_not_convert_stops_the_rewrite_until_it_is_replaced() {
    let mut host = host(&[1, 2, 3, u64::MAX, 5]);
    host.activate("0.2.0", &CONVERTING, nothing).unwrap();
    assert!(!host.try_advance(5 * SECOND).is_empty());
    let error = "map `prices`, key `\\x03`: too dear";
    assert_eq!(work(&mut host, "prices").unwrap().error, error);
    let read = host.read(|ctx| ONLINE.get(ctx, &3));
    assert_eq!(read.unwrap_err().message(), "map `prices`: too dear");
    assert_eq!(host.read(|ctx| ONLINE.get(ctx, &4)), Ok(Some(500)));

    host.change(|ctx| ONLINE.insert(ctx, &3, &400)).unwrap();
    host.advance(10 * SECOND);
    assert_eq!(work(&mut host, "prices"), None);
}

#[test]
fn a_feed_and_a_migration_get_converted_values() {
    const CHANGES: Feed<u8, u64> = ONLINE.feed("changes", 9);
    static WITH_FEE: Collections =
        collections![ONLINE, CHANGES].migrations(&[Migration::each_row("fee", &ONLINE, add_fee)]);
    fn add_fee(ctx: &mut Context, key: u8, cents: u64) -> Result<(), Status> {
        if key == 0 { ONLINE.insert(ctx, &key, &(cents + 5)) } else { Ok(()) }
    }
    let watch = |ctx: &View, cursor: Bytes, out: &mut Sender<Sent>| {
        CHANGES.follow(ctx, &cursor, out, |cursor, event| {
            Some(Sent { cursor, line: format!("{event:?}") })
        })
    };

    let mut host = host(&[1, 2]);
    host.activate("0.2.0", &WITH_FEE, nothing).unwrap();
    while host.is_backfilling() {
        host.step().unwrap();
    }
    let mut stream = Live::new(watch, Bytes::new());
    let sent = stream.next(&mut host).unwrap();
    assert_eq!(lines(&sent), ["Entry(0, 105)", "Entry(1, 200)", "Current"]);

    host.advance(SECOND);
    host.change(|ctx| ONLINE.insert(ctx, &2, &350)).unwrap();
    assert_eq!(lines(&stream.next(&mut host).unwrap()), ["Inserted(2, 350)"]);
}

#[test]
fn an_edit_compares_and_stores_converted_values() {
    let mut host = host(&[1, 2]);
    host.activate("0.2.0", &CONVERTING, nothing).unwrap();
    let mut edit = |mode: Mode, key: u8, value: Vec<u8>| {
        let key = PRICES.stored_key(&key).into();
        let row = RowEdit { key, value: Some(value.into()), mode: mode.into(), old: None };
        let edited = host.change(|ctx| CONVERTING.edit(ctx, Edit { rows: vec![row] }));
        edited.map(|edited| edited.changed).map_err(|error| error.code())
    };
    let in_cents = |cents| Versioned(Cents { cents }).to_stored();

    assert_eq!(edit(Mode::Insert, 0, in_cents(100)), Ok(0), "that is the stored euro");
    assert_eq!(edit(Mode::Raise, 1, in_cents(150)), Ok(0), "two euros are more");
    assert_eq!(edit(Mode::Overwrite, 0, in_cents(120)), Ok(1));
    assert_eq!(edit(Mode::Insert, 2, 3_u64.to_stored()), Ok(1), "it is from an old export");
    assert_eq!(edit(Mode::Insert, 3, u64::MAX.to_stored()), Err(Code::InvalidArgument));
    assert_eq!(prices(&mut host, ONLINE), Ok(vec![120, 200, 300]));
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct Line {
    #[prost(uint32, tag = "1")]
    number: u32,
    #[prost(uint64, tag = "2")]
    price: u64,
}

fn line_in_cents(_: u32, line: Line) -> Result<Line, Status> {
    Ok(Line { price: line.price.saturating_mul(100), ..line })
}

impl Upgrade for Line {
    const VERSION: u32 = 1;

    fn upgrade(version: u32, stored: Bytes) -> Result<Self, Status> {
        line_in_cents(version, Self::from_stored(stored)?)
    }
}

/// Declares a version of the map `lines`, with an index over each field.
macro_rules! lines {
    ($version:ident, $value:ty $(, $convert:ident)?) => {
        mod $version {
            use super::*;

            pub(super) static LINES: IndexedMap<u8, $value> =
                IndexedMap::new("lines", &[&BY_NUMBER, &BY_PRICE])$(.versioned(1, $convert))?;
            pub(super) static BY_NUMBER: Index<u32, u8, $value> =
                Index::unique(&LINES, "by-number", |_, line| vec![line.number]);
            pub(super) static BY_PRICE: Index<u64, u8, $value> =
                Index::new(&LINES, "by-price", |_, line| vec![line.price]);
            pub(super) static ALL: Collections = collections![LINES, BY_NUMBER, BY_PRICE];
        }
    };
}

lines!(euros, Line);
lines!(cents, Line, line_in_cents);
lines!(wrapped, Versioned<Line>);

/// Stores 100 lines in euros, each with its key as its number.
fn add_lines(host: &mut Host, price_of: fn(u8) -> u64) {
    for key in 0..100 {
        let line = Line { number: key.into(), price: price_of(key) };
        host.change(|ctx| euros::LINES.insert(ctx, &key, &line)).unwrap();
    }
}

fn keys_with_price(host: &mut Host, price: u64) -> Result<Vec<u8>, Code> {
    let keys = host.read(|ctx| cents::BY_PRICE.of(ctx, &price).keys().collect());
    keys.map_err(|error| error.code())
}

/// Does what a node does after a rehearsal in which this index has agreed with all rows.
fn confirm(host: &mut Host, index: &str) {
    let confirmed = host.change(|ctx| Ok(building::WORK.remove(ctx, index)));
    assert_eq!(confirmed, Ok(true));
}

/// The conversion changes neither the lowest nor the highest of these prices.
fn price_in_the_middle(key: u8) -> u64 {
    match key {
        ..50 => 0,
        50..53 => 5,
        53.. => u64::MAX,
    }
}

#[test]
fn an_index_over_an_unchanged_field_serves_while_one_over_a_changed_field_is_built() {
    let mut host = Host::with(&euros::ALL);
    add_lines(&mut host, u64::from);
    host.activate("0.2.0", &cents::ALL, nothing).unwrap();
    confirm(&mut host, "by-number");
    // A later version with the same values needs no confirmation of its own.
    host.activate("0.2.1", &cents::ALL, nothing).unwrap();
    assert_eq!(keys_with_price(&mut host, 700), Err(Code::Unavailable));

    for number in 1000.. {
        let found = host.read(|ctx| cents::BY_NUMBER.get(ctx, &50));
        assert_eq!(found, Ok(Some((50, Line { number: 50, price: 5000 }))));
        let mut renumber = |number| {
            let line = Line { number, price: 1 };
            host.change(|ctx| cents::LINES.insert(ctx, &1, &line)).map_err(|it| it.code())
        };
        assert_eq!([renumber(number), renumber(50)], [Ok(()), Err(Code::AlreadyExists)]);
        if !host.step().unwrap() {
            break;
        }
    }

    assert_eq!(keys_with_price(&mut host, 700), Ok(vec![7]));
    assert_eq!(host.check(), Ok(()));
}

#[test]
fn without_a_rehearsal_no_lookup_sees_an_old_key_and_no_unique_key_is_added() {
    // Both ways store the same bytes, so one map can read for both.
    for next in [&cents::ALL, &wrapped::ALL] {
        let mut host = Host::with(&euros::ALL);
        add_lines(&mut host, price_in_the_middle);
        host.activate("0.2.0", next, nothing).unwrap();
        let line = Line { number: 1000, price: 0 };
        let added = host.change(|ctx| cents::LINES.insert(ctx, &200, &line));
        assert_eq!(added.map_err(|it| it.code()), Err(Code::Unavailable));

        loop {
            let found = [500, 5].map(|price| keys_with_price(&mut host, price));
            let waits = found == [Err(Code::Unavailable), Err(Code::Unavailable)];
            assert!(waits || found == [Ok(vec![50, 51, 52]), Ok(vec![])], "{found:?}");
            if !host.step().unwrap() {
                break;
            }
        }
        assert_eq!(keys_with_price(&mut host, 500), Ok(vec![50, 51, 52]));
        assert_eq!(host.change(|ctx| cents::LINES.insert(ctx, &200, &line)), Ok(()));
        assert_eq!(work(&mut host, "by-number"), None);
    }
}

#[test]
fn the_invariant_does_not_run_while_an_index_waits_for_the_keys_of_converted_values() {
    fn invariant(view: &crate::View) -> Result<(), Status> {
        cents::BY_NUMBER.get(view, &50)?;
        Err(Status::aborted("it has run"))
    }
    let check = |host: &mut Host| {
        host.read(|view| cents::ALL.audit(view, Some(invariant))).map_err(|it| it.code())
    };
    let mut host = Host::with(&euros::ALL);
    add_lines(&mut host, |_| 0);

    host.activate("0.2.0", &cents::ALL, nothing).unwrap();
    assert_eq!(check(&mut host), Ok(()));
    assert_eq!(host.read(|view| cents::ALL.is_built(view)), Ok(false));

    while host.step().unwrap() {}
    assert_eq!(check(&mut host), Err(Code::Aborted));
}

#[test]
fn only_a_map_with_a_convert_function_declares_that_it_keeps_its_type() {
    let keeps_type = |all: &Collections| all.declaration().collections[0].keeps_type;
    assert_eq!([&euros::ALL, &cents::ALL, &wrapped::ALL].map(keeps_type), [false, true, false]);
}

#[test]
fn lookups_wait_once_a_conversion_is_known_to_have_changed_keys_in_the_middle() {
    let mut host = Host::with(&euros::ALL);
    add_lines(&mut host, price_in_the_middle);
    host.activate("0.2.0", &cents::ALL, nothing).unwrap();
    // As if those rows were written after the rehearsal.
    confirm(&mut host, "by-price");

    // The write misses the row of its entry in the index.
    host.change(|ctx| cents::LINES.remove(ctx, &50)).unwrap();
    assert_eq!(keys_with_price(&mut host, 500), Err(Code::Unavailable));
    host.step().unwrap();
    host.activate("0.2.1", &cents::ALL, nothing).unwrap();
    assert_eq!(keys_with_price(&mut host, 500), Err(Code::Unavailable));

    while host.step().unwrap() {
        let found = [500, 5].map(|price| keys_with_price(&mut host, price));
        let waits = found == [Err(Code::Unavailable), Err(Code::Unavailable)];
        assert!(waits || found == [Ok(vec![51, 52]), Ok(vec![])], "{found:?}");
    }
    assert_eq!(keys_with_price(&mut host, 500), Ok(vec![51, 52]));
    assert_eq!(host.check(), Ok(()));
}

#[test]
fn without_a_declaration_an_index_returns_no_entry_by_its_old_key() {
    let mut host = Host::new();
    add_lines(&mut host, |key| if key == 50 { 5 } else { 0 });
    assert_eq!(keys_with_price(&mut host, 5), Ok(vec![]));

    host.activate("0.2.0", &cents::ALL, nothing).unwrap();
    while host.step().unwrap() {}
    assert_eq!(keys_with_price(&mut host, 500), Ok(vec![50]));
    assert_eq!(host.check(), Ok(()));
}
