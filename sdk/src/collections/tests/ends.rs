//! Background scans end, although commands add rows faster than the steps read them.

use super::super::building::{self, WORK};
use super::*;
use crate::collections::MapCopy;

/// By shop and number.
type Id = (u8, u32);

const ORDERS: Map<Id, u64> = Map::new("orders");
static UNINDEXED: Collections = collections![ORDERS];

static INDEXED_ORDERS: IndexedMap<Id, u64> = IndexedMap::new("orders", &[&BY_RECEIPT]);
static BY_RECEIPT: Index<u64, Id, u64> =
    Index::unique(&INDEXED_ORDERS, "by-receipt", |_, receipt| vec![*receipt]);
static UNIQUE: Collections = collections![INDEXED_ORDERS, BY_RECEIPT];

const MOVED: Map<(u32, u8), u64> = Map::new("moved");
static COPYING: Collections = collections![ORDERS, MOVED].copying(&[MapCopy::new(
    &ORDERS,
    &MOVED,
    |(shop, number), receipt| vec![((*number, *shop), *receipt)],
)]);

const SHOPS: u8 = 3;
const ROWS_OF_SHOP: u32 = 12;
const FIRST_NUMBER: u32 = 1_000_000;

/// Returns the key of the nth new row.
type Adding = fn(u32) -> Id;
/// After the last row, after the rows of a shop in the middle, and before those.
const ADDINGS: [Adding; 3] = [
    |nth| (SHOPS - 1, 2 * FIRST_NUMBER + nth),
    |nth| (1, 2 * FIRST_NUMBER + nth),
    |nth| (1, FIRST_NUMBER - 1 - nth),
];

fn receipt((shop, number): Id) -> u64 {
    u64::from(shop) << 32 | u64::from(number)
}

fn ids() -> impl Iterator<Item = Id> {
    (0..SHOPS).flat_map(|shop| (0..ROWS_OF_SHOP).map(move |nth| (shop, FIRST_NUMBER + nth)))
}

fn orders() -> Host {
    let mut host = Host::new();
    host.activate("0.1.0", &UNINDEXED, nothing).unwrap();
    host.change(|ctx| ids().try_for_each(|id| ORDERS.insert(ctx, &id, &receipt(id)))).unwrap();
    host
}

/// Runs all work. After each step of two rows, a command inserts three.
fn race(host: &mut Host, adding: Adding, insert: fn(&mut Context, Id) -> Result<(), Status>) {
    for step in 0..2_000 {
        if !host.step().unwrap() {
            return assert_eq!(host.check(), Ok(()));
        }
        let mut new = (3 * step..3 * step + 3).map(adding);
        let added = host.change(|ctx| new.try_for_each(|id| insert(ctx, id)));
        // A unique index takes no new key before it is filled.
        assert!(added.as_ref().err().is_none_or(|error| error.code() == Code::Unavailable));
        if step < 40 {
            assert_eq!(host.check(), Ok(()), "after step {step}");
        }
    }
    panic!("the work does not end: {:?}", host.read(building::all_work));
}

#[test]
fn a_copy_ends_and_has_the_new_rows() {
    for adding in ADDINGS {
        let mut host = orders();
        // The second activation sweeps first.
        for version in ["0.2.0", "0.2.1"] {
            host.activate(version, &COPYING, nothing).unwrap();
            race(&mut host, adding, |ctx, id| ORDERS.insert(ctx, &id, &ctx.index()));

            let counts =
                |ctx: &View| Ok((ORDERS.range(ctx, ..).count(), MOVED.range(ctx, ..).count()));
            let (orders, moved) = host.read(counts).unwrap();
            assert!(orders == moved && orders > ids().count(), "{orders} and {moved}");
        }
    }
}

#[test]
fn each_phase_of_an_index_build_and_of_its_check_ends() {
    static LISTED: IndexedMap<Id, u64> = IndexedMap::new("orders", &[&BY_SHOP]);
    static BY_SHOP: Index<u8, Id, u64> = Index::new(&LISTED, "by-shop", |id, _| vec![id.0]);
    static PLAIN_INDEX: Collections = collections![LISTED, BY_SHOP];
    type Insert = fn(&mut Context, Id) -> Result<(), Status>;
    let kinds: [(_, _, Insert); 2] = [
        (&PLAIN_INDEX, "by-shop?", |ctx, id| LISTED.insert(ctx, &id, &receipt(id))),
        (&UNIQUE, "by-receipt?", |ctx, id| INDEXED_ORDERS.insert(ctx, &id, &receipt(id))),
    ];

    for (collections, check, insert) in kinds {
        for adding in ADDINGS {
            let mut building = orders();
            building.activate("0.2.0", collections, nothing).unwrap();
            race(&mut building, adding, insert);

            let mut checking = orders();
            checking.activate("0.2.0", collections, nothing).unwrap();
            checking.advance(SECOND);
            checking.activate("0.2.1", collections, nothing).unwrap();
            assert!(work(&mut checking, check).is_some());
            race(&mut checking, adding, insert);
        }
    }
}

#[test]
fn a_rewrite_ends_and_leaves_no_old_value() {
    const DOUBLED: Map<Id, u64> = Map::new("orders").versioned(1, |_, old| Ok(old * 2));
    static REWRITING: Collections = collections![DOUBLED];
    for adding in ADDINGS {
        let mut host = orders();
        host.activate("0.2.0", &REWRITING, nothing).unwrap();
        race(&mut host, adding, |ctx, id| DOUBLED.insert(ctx, &id, &0));

        for id in ids() {
            let stored = host.read(|ctx| Ok(ctx.get(&DOUBLED.stored_key(&id)))).unwrap();
            assert_eq!(stored.unwrap(), DOUBLED.encode(&(receipt(id) * 2)));
        }
    }
}

#[test]
fn a_busy_module_finds_a_duplicate_wherever_it_is() {
    let ids: Vec<_> = ids().collect();
    for pair in ids.windows(2) {
        let mut host = orders();
        host.change(|ctx| ORDERS.insert(ctx, &pair[1], &receipt(pair[0]))).unwrap();
        host.activate("0.2.0", &UNIQUE, nothing).unwrap();
        while host.step().unwrap() {
            host.change(|_| Ok(())).unwrap();
        }

        let duplicates = work(&mut host, "by-receipt").expect("it has stopped").duplicates;
        let rows = Map::<(u64, Id), ()>::new("by-receipt");
        let expected = [pair[0], pair[1]].map(|id| rows.stored_key(&(receipt(pair[0]), id)));
        assert_eq!(duplicates, expected);
    }
}

#[test]
fn a_deletion_gets_no_new_rows() {
    static DELETING: Collections = collections![PRICES].deleting(&["orders"]);
    let mut host = orders();
    host.activate("0.2.0", &DELETING, nothing).unwrap();
    while host.step().unwrap() {
        let added = host.change(|ctx| ORDERS.insert(ctx, &(SHOPS, 0), &0)).unwrap_err();
        assert!(added.message().starts_with("`orders` is not in collections"), "{added}");
    }
    assert_eq!(host.read(|ctx| Ok(ORDERS.is_empty(ctx))), Ok(true));
}

#[test]
fn a_step_without_an_end_reads_the_rows_behind_its_cursor() {
    let mut host = orders();
    host.activate("0.2.0", &COPYING, nothing).unwrap();
    let after = ORDERS.stored_key(&(1, FIRST_NUMBER)).into();
    let cursor = Work { phase: Phase::Fill.into(), after, step: 5, ..Work::default() };
    host.change(|ctx| WORK.insert(ctx, "moved", &cursor)).unwrap();

    // Without commands in between, further steps keep to the order of the keys.
    for rows in [5, 7, 9] {
        host.step().unwrap();
        let copied = host.state().iter().filter(|(key, _)| key.starts_with(b"moved\x01"));
        let expected = (1..=rows).map(|nth| MOVED.stored_key(&(FIRST_NUMBER + nth, 1)));
        assert!(copied.map(|(key, _)| key.clone()).eq(expected));
        let after = work(&mut host, "moved").unwrap().after;
        assert_eq!(after, ORDERS.stored_key(&(1, FIRST_NUMBER + rows)));
    }
}
