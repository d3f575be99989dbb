use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use proptest::prelude::*;

use super::*;
use crate::collections::Collections;
use crate::status::Code;
use crate::testing::Host;

#[derive(Clone, PartialEq, prost::Message)]
struct Order {
    #[prost(string, tag = "1")]
    owner: String,
    #[prost(uint32, repeated, tag = "2")]
    invoices: Vec<u32>,
}

static ORDERS: IndexedMap<u8, Order> = IndexedMap::new("orders", &[&BY_OWNER, &BY_INVOICE]);
static BY_OWNER: Index<(String, bool), u8, Order> =
    Index::new(&ORDERS, "by-owner", |number, order| vec![(order.owner.clone(), *number > 1)]);
static BY_INVOICE: Index<u32, u8, Order> =
    Index::unique(&ORDERS, "by-invoice", |_, order| order.invoices.clone());
static DECLARED: Collections = crate::collections![ORDERS, BY_OWNER, BY_INVOICE];
/// The map as a version without indexes has it.
const PLAIN: Map<u8, Order> = Map::new("orders");

fn order(owner: &str, invoices: &[u32]) -> Order {
    Order { owner: owner.into(), invoices: invoices.into() }
}

fn host(orders: &[(u8, Order)]) -> Host {
    let mut host = Host::new();
    let insert = |ctx: &mut Context| {
        orders.iter().try_for_each(|(number, order)| ORDERS.insert(ctx, number, order))
    };
    host.change(insert).unwrap();
    host
}

fn numbers(host: &mut Host, entries: impl FnOnce(&View) -> Entries<u8, Order>) -> Vec<u8> {
    host.read(|ctx| entries(ctx).map(|entry| Ok(entry?.0)).collect()).unwrap()
}

#[test]
fn an_index_is_stored_under_the_documented_keys() {
    let host = host(&[(7, order("ann", &[5]))]);
    let rows: Vec<_> = host.state().keys().map(|key| key.escape_ascii().to_string()).collect();
    let expected = [
        "by-invoice\\x01\\x00\\x00\\x00\\x05\\x07",
        "by-owner\\x01ann\\x00\\x01\\x07",
        "orders\\x01\\x07",
    ];
    assert_eq!(rows, expected);
}

#[test]
fn only_rows_that_change_are_written() {
    let mut host = host(&[(1, order("ann", &[5, 6]))]);
    host.change(|ctx| ORDERS.insert(ctx, &1, &order("ann", &[6, 5]))).unwrap();
    assert_eq!(host.writes(), 1);
    host.change(|ctx| ORDERS.insert(ctx, &1, &order("ann", &[6, 7]))).unwrap();
    assert_eq!(host.writes(), 3);
}

#[test]
fn a_second_entry_in_a_unique_index_is_refused_by_name() {
    let mut host = host(&[(1, order("ann", &[5])), (2, order("bob", &[6]))]);
    let refused = host.change(|ctx| ORDERS.insert(ctx, &2, &order("cid", &[7, 5])));
    assert_eq!(
        refused.unwrap_err().to_string(),
        "AlreadyExists: map `by-invoice`: another entry has this key"
    );
    assert_eq!(host.writes(), 0);
}

#[test]
fn a_loop_may_remove_what_it_reads() {
    let mut host = host(&[1, 2, 3, 4].map(|number| (number, order("ann", &[]))));
    let remove = |ctx: &mut Context| {
        let mut read = Vec::new();
        for entry in BY_OWNER.prefix(ctx, &("ann",)) {
            let (number, _) = entry?;
            ORDERS.remove(ctx, &number)?;
            ORDERS.remove(ctx, &(number + 1))?;
            read.push(number);
        }
        Ok(read)
    };
    assert_eq!(host.change(remove), Ok(vec![1, 3]));
    assert!(host.state().is_empty());
}

#[test]
fn a_loop_skips_entries_that_have_left_its_range() {
    for keys_only in [false, true] {
        let mut host = host(&[1, 2, 3, 4, 5].map(|it| (it, order("ann", &[10 * u32::from(it)]))));
        let read = host.change(|ctx| {
            let entries = BY_INVOICE.range(ctx, ..100).limit(3);
            let mut keys: Box<dyn Iterator<Item = Result<u8, Status>>> = match keys_only {
                true => Box::new(entries.keys()),
                false => Box::new(entries.map(|entry| Ok(entry?.0))),
            };
            assert_eq!(keys.next(), Some(Ok(1)));
            ORDERS.insert(ctx, &2, &order("ann", &[200]))?;
            ORDERS.insert(ctx, &3, &order("ann", &[25]))?;
            ORDERS.remove(ctx, &4)?;
            keys.collect()
        });
        assert_eq!(read, Ok(vec![3, 5]));
    }
}

#[test]
fn a_limit_bounds_each_page() {
    let mut host = host(&[1, 2, 3].map(|number| (number, order("ann", &[number.into()]))));
    type Scan = fn(&View) -> Entries<u8, Order>;
    let all: [Scan; 2] = [|ctx| ORDERS.range(ctx, ..), |ctx| BY_INVOICE.range(ctx, ..)];
    for entries in all {
        let first = host.read(|ctx| entries(ctx).limit(1).page(ctx, 3, &[])).unwrap();
        assert_eq!(first.entries, [(1, order("ann", &[1]))]);
        let second = host.read(|ctx| entries(ctx).limit(3).page(ctx, 1, &first.next)).unwrap();
        assert_eq!(second.entries, [(2, order("ann", &[2]))]);
    }
}

#[test]
fn a_limit_does_not_count_missing_entries() {
    let mut host = host(&[1, 2, 3].map(|number| (number, order("ann", &[number.into()]))));
    host.change(|ctx| Ok(PLAIN.remove(ctx, &1))).unwrap();
    assert_eq!(numbers(&mut host, |ctx| BY_INVOICE.range(ctx, ..).limit(2)), [2, 3]);
}

#[test]
#[should_panic(expected = "`by-size` is not in the list of indexes of `orders`")]
fn an_index_outside_the_list_of_its_map_panics() {
    static BY_SIZE: Index<u64, u8, Order> =
        Index::new(&ORDERS, "by-size", |_, order| vec![order.invoices.len() as u64]);
    numbers(&mut host(&[]), |ctx| BY_SIZE.of(ctx, &1));
}

#[test]
fn an_index_that_was_never_filled_fails() {
    let mut host = Host::new();
    host.change(|ctx| PLAIN.insert(ctx, &1, &order("ann", &[]))).unwrap();
    host.change(|ctx| PLAIN.insert(ctx, &2, &order("bob", &[5]))).unwrap();
    let error = host.read(|ctx| BY_INVOICE.get(ctx, &5)).unwrap_err();
    assert!(error.message().starts_with("the index `by-invoice` lacks entries"), "{error}");
}

/// The keys in `BY_OWNER` and in `BY_INVOICE`, each with the number of the order.
type Rows = (BTreeSet<(String, bool, u8)>, BTreeSet<(u32, u8)>);

fn rows(host: &mut Host) -> Rows {
    let by_owner = Map::<_, ()>::new("by-owner");
    let by_invoice = Map::<_, ()>::new("by-invoice");
    let keys = |ctx: &View| {
        Ok((
            by_owner.range(ctx, ..).keys().collect::<Result<_, _>>()?,
            by_invoice.range(ctx, ..).keys().collect::<Result<_, _>>()?,
        ))
    };
    host.read(keys).unwrap()
}

fn expected_rows(orders: &BTreeMap<u8, Order>) -> Rows {
    let mut rows = Rows::default();
    for (number, order) in orders {
        rows.0.insert((order.owner.clone(), *number > 1, *number));
        rows.1.extend(order.invoices.iter().map(|invoice| (*invoice, *number)));
    }
    rows
}

/// The number of an order, and its new value or `None` to remove it.
fn change() -> impl Strategy<Value = (u8, Option<Order>)> {
    let invoices = prop::collection::vec(0..6_u32, 0..3);
    let order = (prop::sample::select(vec!["", "a", "b"]), invoices)
        .prop_map(|(owner, invoices)| order(owner, &invoices));
    (0..4_u8, prop::option::of(order))
}

fn bound() -> impl Strategy<Value = Bound<u32>> {
    prop_oneof![
        Just(Bound::Unbounded),
        (0..6_u32).prop_map(Bound::Included),
        (0..6_u32).prop_map(Bound::Excluded)
    ]
}

proptest! {
    #[test]
    fn indexes_lead_to_all_entries(
        changes in prop::collection::vec(change(), 0..20), start in bound(), end in bound(),
    ) {
        let (mut host, mut orders) = (Host::new(), BTreeMap::<u8, Order>::new());
        for (number, order) in changes {
            let Some(order) = order else {
                let removed = host.change(|ctx| ORDERS.remove(ctx, &number)).unwrap();
                prop_assert_eq!(removed, orders.remove(&number));
                continue;
            };
            let is_taken = orders.iter().any(|(other, old)| {
                *other != number && old.invoices.iter().any(|old| order.invoices.contains(old))
            });
            // The command goes on after the error, so that nothing is undone.
            let result = host.change(|ctx| Ok(ORDERS.insert(ctx, &number, &order))).unwrap();
            prop_assert_eq!(result.is_err(), is_taken);
            if !is_taken {
                orders.insert(number, order);
            }
            prop_assert_eq!(rows(&mut host), expected_rows(&orders));
        }

        let expected = expected_rows(&orders).1.into_iter();
        let expected: Vec<_> = expected
            .filter(|(invoice, _)| (start, end).contains(invoice))
            .map(|(_, number)| (number, orders[&number].clone()))
            .collect();
        let entries = |ctx: &View| BY_INVOICE.range(ctx, (start, end));
        let found: Vec<_> = host.read(|ctx| entries(ctx).collect()).unwrap();
        prop_assert_eq!(&found, &expected);
        let (mut pages, mut token) = (Vec::new(), Bytes::new());
        loop {
            let page = |ctx: &View| entries(ctx).reverse().page(ctx, 2, &token);
            let page = host.read(page).unwrap();
            pages.extend(page.entries);
            token = page.next;
            if token.is_empty() {
                break;
            }
        }
        pages.reverse();
        prop_assert_eq!(pages, expected);
        let of_a = orders.iter().filter(|(_, order)| order.owner == "a");
        let of_a: Vec<_> = of_a.map(|(number, _)| *number).collect();
        prop_assert_eq!(numbers(&mut host, |ctx| BY_OWNER.prefix(ctx, &("a",))), of_a);
    }

    #[test]
    fn a_first_declaration_corrects_what_was_written_without_indexes(
        with in prop::collection::vec(change(), 0..8),
        without in prop::collection::vec(change(), 0..8),
        between in prop::collection::vec(change(), 0..8),
    ) {
        // Each order has its own invoices.
        let own = |(number, order): (u8, Option<Order>)| {
            let invoice = |invoice: &u32| invoice * 10 + u32::from(number);
            let order = order.map(|Order { owner, invoices }| {
                Order { owner, invoices: invoices.iter().map(invoice).collect() }
            });
            (number, order)
        };
        let write = |host: &mut Host, change| {
            let write = |ctx: &mut Context| match own(change) {
                (number, Some(order)) => ORDERS.insert(ctx, &number, &order),
                (number, None) => ORDERS.remove(ctx, &number).map(drop),
            };
            host.change(write).unwrap();
        };
        let mut host = Host::new();
        with.into_iter().for_each(|change| write(&mut host, change));
        for change in without {
            let write = |ctx: &mut Context| match own(change) {
                (number, Some(order)) => PLAIN.insert(ctx, &number, &order),
                (number, None) => {
                    PLAIN.remove(ctx, &number);
                    Ok(())
                }
            };
            host.change(write).unwrap();
        }

        // The indexes now have correct rows and stale ones, and lack others.
        host.activate("0.2.0", &DECLARED, |_, _| Ok(())).unwrap();
        let mut between = between.into_iter();
        while host.step().unwrap() {
            // A unique index takes no new key while it is built.
            let Some((number, order)) = between.next() else { continue };
            write(&mut host, (number, order.map(|order| Order { invoices: Vec::new(), ..order })));
        }

        let orders = host.read(|ctx| PLAIN.range(ctx, ..).collect()).unwrap();
        prop_assert_eq!(rows(&mut host), expected_rows(&orders));
    }
}

impl crate::Upgrade for Order {
    const VERSION: u32 = 1;

    fn upgrade(_: u32, stored: Bytes) -> Result<Self, Status> {
        let old = Self::from_stored(stored)?;
        Ok(Self { invoices: old.invoices.iter().map(|invoice| invoice + 100).collect(), ..old })
    }
}

#[test]
fn an_index_follows_a_value_to_its_next_version() {
    use crate::Versioned;
    static NEXT: IndexedMap<u8, Versioned<Order>> = IndexedMap::new("orders", &[&NEXT_BY_INVOICE]);
    static NEXT_BY_INVOICE: Index<u32, u8, Versioned<Order>> =
        Index::unique(&NEXT, "by-invoice", |_, order| order.invoices.clone());
    let insert = |host: &mut Host, number, invoice| {
        let order = Versioned(order("ann", &[invoice]));
        host.change(|ctx| NEXT.insert(ctx, &number, &order)).map_err(|error| error.code())
    };
    let find = |host: &mut Host, invoice| {
        host.read(|ctx| NEXT_BY_INVOICE.of(ctx, &invoice).keys().next().transpose()).unwrap()
    };

    let mut host = host(&[(1, order("ann", &[5]))]);
    assert_eq!(insert(&mut host, 2, 105), Err(Code::FailedPrecondition), "it cannot tell yet");
    assert_eq!(insert(&mut host, 1, 105), Ok(()), "as it is read");
    assert_eq!((find(&mut host, 105), find(&mut host, 5)), (Some(1), None));
    assert_eq!(insert(&mut host, 2, 105), Err(Code::AlreadyExists));
    assert_eq!(insert(&mut host, 2, 5), Ok(()), "the earlier key is free");
    assert_eq!(find(&mut host, 5), Some(2));
}

/// 200 orders of ann, each with so many invoices.
fn many_orders(invoices: u32) -> Host {
    let own = |number: u8| Vec::from_iter((0..invoices).map(|at| u32::from(number) << 16 | at));
    host(&Vec::from_iter((2..202).map(|number| (number, order("ann", &own(number))))))
}

fn of_ann(ctx: &View) -> Entries<u8, Order> {
    BY_OWNER.of(ctx, &("ann".to_owned(), true))
}

#[test]
fn a_loop_sees_its_writes_to_entries_that_were_read_ahead() {
    let mut host = many_orders(0);
    let seen = host.change(|ctx| {
        let mut seen = Vec::new();
        for entry in of_ann(ctx) {
            let (number, found) = entry?;
            match number {
                20 => ORDERS.insert(ctx, &21, &order("ann", &[7]))?,
                40 => drop(ORDERS.remove(ctx, &41)?),
                60 => ORDERS.insert(ctx, &61, &order("bob", &[]))?,
                80 => ctx.put(&ORDERS.stored_key(&82), &order("ann", &[8]).to_stored()),
                _ => {}
            }
            seen.push((number, found.invoices));
        }
        Ok(seen)
    });
    let invoices = |number| match number {
        21 => vec![7],
        82 => vec![8],
        _ => Vec::new(),
    };
    let expected =
        (2..202).filter(|number| ![41, 61].contains(number)).map(|it| (it, invoices(it)));
    assert_eq!(seen.unwrap(), Vec::from_iter(expected));
}

#[test]
fn a_loop_that_ends_early_pays_for_at_most_as_many_entries_again() {
    let mut host = many_orders(0);
    let mut fuel = |entries| {
        // In one page, the rows of the index cost the same each time.
        host.read(|ctx| Ok(of_ann(ctx).page_bytes(64 * 1024).take(entries).count())).unwrap();
        host.fuel()
    };
    let (first, second) = (fuel(1), fuel(2));
    let each = (second - first) / 2;
    assert!(each > 0);
    for entries in [3, 10, 70, 200] {
        assert!(fuel(entries) - first < 2 * entries as u64 * each, "{entries}");
    }
}

#[test]
fn large_entries_come_in_several_batches() {
    let mut host = many_orders(100);
    let page = host.read(|ctx| of_ann(ctx).reverse().page(ctx, 1000, &[])).unwrap();
    let firsts = page.entries.iter().map(|(number, order)| (*number, order.invoices[0] >> 16));
    assert!(firsts.eq((2..202).rev().map(|number| (number, number.into()))));
}

#[test]
fn a_page_of_entries_that_a_loop_has_begun_starts_with_the_first() {
    let page = many_orders(0).read(|ctx| {
        let mut entries = of_ann(ctx);
        entries.nth(1);
        entries.page(ctx, 4, &[])
    });
    assert_eq!(Vec::from_iter(page.unwrap().entries.iter().map(|entry| entry.0)), [2, 3, 4, 5]);
}
