//! An operator's edits of each kind of collection.

use prost::Message;

use super::{BROKEN, BY_PRICE, CENTS, Cents, DONE, IN_CENTS, INDEXED, INDEXED_PRICES, JOBS};
use super::{PLAIN, PRICES, SECOND, done, host, job, nothing};
use crate::abi::Mode::{self, Insert, Overwrite, Raise, Replace};
use crate::abi::{Edit, FailedRow, RowEdit};
use crate::collections::{Collections, Feed, Job, times};
use crate::map::StoredVersion;
use crate::testing::Host;
use crate::{Code, Item, Journal, Timer, Timers, Value, Versioned, Versions, collections};

const CHANGES: Feed<u8, u64> = INDEXED_PRICES.feed("changes", 9);
const LAST: Item<u64> = Item::new("last");
const LEVEL: Item<i32> = Item::new("level");
const RATES: Versions<u8, u64> = Versions::new("rates");
const EXPIRIES: Timers<String> = Timers::new("expiries", job);
static ALL: Collections = collections![
    INDEXED_PRICES,
    BY_PRICE,
    CHANGES,
    LAST,
    LEVEL,
    RATES,
    BROKEN,
    DONE,
    JOBS,
    EXPIRIES,
    Timer::new("once", |ctx| job(ctx, "once".into())),
    Job::every("daily", 86_400_000, |_| Ok(())),
    Journal::<u64>::new("lines"),
];

fn put(mode: Mode, key: impl Into<Vec<u8>>, value: impl Value) -> RowEdit {
    let value = Some(value.to_stored().into());
    RowEdit { key: key.into().into(), value, mode: mode.into(), old: None }
}

fn removal(row: RowEdit) -> RowEdit {
    RowEdit { value: None, ..row }
}

fn price(mode: Mode, key: u8, price: u64) -> RowEdit {
    put(mode, PRICES.stored_key(&key), price)
}

fn time(mode: Mode, timers: &str, key: &str, time_ms: u64) -> RowEdit {
    put(mode, times::entry(timers, key.as_bytes(), time_ms), ())
}

/// The number of changed rows; or the code, the failed row, and whether that is a conflict.
fn edit(host: &mut Host, of: &Collections, rows: &[RowEdit]) -> Result<u32, (Code, u32, bool)> {
    let edited = host.change(|ctx| of.edit(ctx, Edit { rows: rows.into() }));
    edited.map(|edited| edited.changed).map_err(|status| {
        let failed = FailedRow::decode(&*status.details().last().unwrap().value).unwrap();
        (status.code(), failed.row, failed.is_conflict)
    })
}

#[test]
fn an_edit_leaves_the_indexes_and_feeds_that_a_command_would() {
    let mut edited = Host::with(&ALL);
    let rows = [
        price(Insert, 1, 10),
        price(Insert, 1, 10),
        price(Insert, 2, 0),
        price(Overwrite, 1, 11),
        removal(price(Overwrite, 2, 0)),
        removal(price(Overwrite, 3, 0)),
    ];
    assert_eq!(edit(&mut edited, &ALL, &rows), Ok(4));
    let mut commanded = Host::with(&ALL);
    let removed = commanded.change(|ctx| {
        for (key, price) in [(1, 10), (2, 0), (1, 11)] {
            INDEXED_PRICES.insert(ctx, &key, &price)?;
        }
        INDEXED_PRICES.remove(ctx, &2)
    });
    assert_eq!(removed, Ok(Some(0)));
    assert_eq!(edited.state(), commanded.state());
}

#[test]
fn a_refused_row_is_named() {
    let mut host = Host::with(&ALL);
    let expecting =
        |old: u64| RowEdit { old: Some(old.to_stored().into()), ..price(Replace, 1, 11) };
    let invalid = [
        put(Insert, *b"prices\x01\x02", "text".to_owned()),
        put(Insert, *b"prices\x01\x02\x03", 5_u64),
        put(Insert, *b"prices\x01", 5_u64),
        put(Insert, *b"last\0x", 5_u64),
        put(Insert, *b"rates\0", 5_u64),
        put(Insert, *b"rates\x01\x01\x01", ()),
        put(Insert, *b"by-price\x01", ()),
        put(Insert, *b"changes\x01", ()),
        put(Insert, *b"lines\x01", ()),
        put(Insert, *b"once\x01", ()),
        put(Overwrite, *b"balsa.record\0", ()),
        put(Raise, BROKEN.stored_key(), true),
        removal(put(Raise, LAST.stored_key(), ())),
        time(Overwrite, "daily", "", 5),
        time(Insert, "expiries", "no end", 5),
    ];
    let others = [
        (price(Insert, 1, 11), Code::AlreadyExists, true),
        (removal(price(Insert, 1, 10)), Code::AlreadyExists, true),
        (price(Overwrite, 2, 10), Code::AlreadyExists, false),
        (price(Replace, 1, 11), Code::FailedPrecondition, true),
        (expecting(9), Code::FailedPrecondition, true),
        (RowEdit { mode: 9, ..price(Insert, 2, 20) }, Code::Unimplemented, false),
        (put(Insert, vec![b'x'; 70_000], ()), Code::ResourceExhausted, false),
    ];
    let invalid = invalid.map(|row| (row, Code::InvalidArgument, false));
    for (row, code, is_conflict) in invalid.into_iter().chain(others) {
        let rows = [price(Insert, 1, 10), row];
        assert_eq!(edit(&mut host, &ALL, &rows), Err((code, 1, is_conflict)), "{rows:?}");
    }
    assert_eq!(edit(&mut host, &ALL, &[price(Replace, 1, 10), expecting(10)]), Ok(2));
}

#[test]
fn counters_only_rise() {
    let mut host = Host::with(&ALL);
    let lasts = [5, u64::MAX, 7].map(|last| put(Raise, LAST.stored_key(), last));
    let levels = [-5_i32, 2, -1].map(|level| put(Raise, LEVEL.stored_key(), level));
    assert_eq!(edit(&mut host, &ALL, &[lasts, levels].concat()), Ok(4));
    assert_eq!(host.read(|ctx| LAST.get(ctx)), Ok(Some(u64::MAX)));
    assert_eq!(host.read(|ctx| LEVEL.get(ctx)), Ok(Some(2)));
}

#[test]
fn values_are_compared_and_stored_in_the_present_version() {
    let mut host = host(&[3]);
    host.activate("0.2.0", &IN_CENTS, nothing).unwrap();
    let cents = Versioned(Cents { cents: 300 });
    let rows = [put(Insert, CENTS.stored_key(&0), cents.clone()), price(Insert, 1, 3)];
    assert_eq!(edit(&mut host, &IN_CENTS, &rows), Ok(1));
    assert_eq!(host.state()[&CENTS.stored_key(&1)], cents.to_stored());
}

#[test]
fn a_value_that_does_not_decode_can_be_corrected() {
    let mut host = host(&[]);
    host.state_mut().insert(PRICES.stored_key(&1), vec![0xff]);
    assert_eq!(edit(&mut host, &PLAIN, &[price(Overwrite, 1, 3)]), Ok(1));
    assert_eq!(host.read(|ctx| PRICES.get(ctx, &1)), Ok(Some(3)));
}

#[test]
fn an_edit_waits_for_a_unique_index_and_can_remove_its_duplicates() {
    let mut host = host(&[3, 3]);
    host.activate("0.2.0", &INDEXED, nothing).unwrap();
    let rows = [price(Overwrite, 1, 4)];
    assert_eq!(edit(&mut host, &INDEXED, &rows), Err((Code::Unavailable, 0, false)));
    host.try_advance(SECOND);
    assert_eq!(edit(&mut host, &INDEXED, &rows), Ok(1));
    host.advance(9 * SECOND);
    assert_eq!(host.read(|ctx| BY_PRICE.get(ctx, &4)), Ok(Some((1, 4))));
}

#[test]
fn a_version_from_another_log_begins_at_the_index_of_the_edit() {
    let mut host = Host::with(&ALL);
    let start = host.index();
    let rate = |mode| {
        let value = Some(7_u64.to_stored().into());
        put(mode, *b"rates\x01\0\x01", StoredVersion { since: 9_000, value })
    };
    for row in [rate(Insert), removal(rate(Overwrite)), rate(Insert)] {
        assert_eq!(edit(&mut host, &ALL, &[row.clone(), row]), Ok(1));
    }
    let history = host.read(|ctx| RATES.history(ctx, &1).collect());
    assert_eq!(history, Ok(vec![(start + 3, Some(7)), (start + 2, None), (start + 1, Some(7))]));
}

#[test]
fn timers_are_set_moved_and_cancelled_also_while_they_fail() {
    let mut host = Host::with(&ALL);
    let rows = [
        put(Insert, BROKEN.stored_key(), true),
        time(Insert, "expiries", "bad\0", 500),
        time(Insert, "expiries", "a\0", 2_000),
        time(Insert, "jobs", "b\0", 3_000),
        time(Insert, "jobs", "b\0", 4_000),
        time(Insert, "once", "", 5_000),
    ];
    assert_eq!(edit(&mut host, &ALL, &rows), Ok(6));
    assert_eq!(host.try_advance(SECOND).len(), 1);
    assert_eq!(edit(&mut host, &ALL, &rows), Ok(0));
    for (timers, key, time_ms) in [("expiries", "a\0", 6_000), ("once", "", 7_000)] {
        let [inserted, moved] = [Insert, Overwrite].map(|mode| time(mode, timers, key, time_ms));
        assert_eq!(edit(&mut host, &ALL, &[inserted]), Err((Code::AlreadyExists, 0, true)));
        assert_eq!(edit(&mut host, &ALL, &[moved]), Ok(1));
    }
    assert_eq!(edit(&mut host, &ALL, &[removal(time(Overwrite, "expiries", "bad\0", 500))]), Ok(1));
    assert_eq!(host.read(|ctx| EXPIRIES.get(ctx, "bad")), Ok(None));
    assert_eq!(host.read(|ctx| EXPIRIES.get(ctx, "a")), Ok(Some(6_000)));
    host.advance(9 * SECOND);
    assert_eq!(done(&mut host), ["b at 3000", "b at 4000", "a at 6000", "once at 7000"]);
}
