//! Compares selected fields with those of the whole message.

use std::collections::BTreeMap;

use proptest::prelude::*;
use prost::{Message, Oneof};

use super::*;
use crate::status::Code;
use crate::testing::Host;
use crate::value::with_version;
use crate::{Index, IndexedMap, Map, fields};

#[derive(Clone, PartialEq, Message)]
struct Order {
    #[prost(sint64, tag = "1")]
    total: i64,
    #[prost(string, tag = "2")]
    note: String,
    #[prost(message, repeated, tag = "3")]
    parts: Vec<Order>,
    #[prost(uint32, repeated, tag = "4")]
    counts: Vec<u32>,
    #[prost(fixed32, repeated, tag = "5")]
    codes: Vec<u32>,
    #[prost(bytes = "bytes", tag = "6")]
    image: Bytes,
    #[prost(btree_map = "string, uint32", tag = "7")]
    prices: BTreeMap<String, u32>,
    #[prost(oneof = "Payment", tags = "8, 9")]
    payment: Option<Payment>,
    #[prost(uint32, tag = "16", default = "1")]
    copies: u32,
    #[prost(message, optional, boxed, tag = "17")]
    earlier: Option<Box<Order>>,
    #[prost(string, optional, tag = "40")]
    coupon: Option<String>,
}

#[derive(Clone, PartialEq, Oneof)]
enum Payment {
    #[prost(string, tag = "8")]
    Card(String),
    #[prost(double, tag = "9")]
    Cash(f64),
}

fn flat_order() -> impl Strategy<Value = Order> {
    let numbers = prop::collection::vec(any::<u32>(), 0..3);
    let note = "[a-z]{0,9}ä?|[a-z]{130}";
    (any::<i64>(), 0..64, note, numbers, 0..3_u32).prop_map(|(bits, shift, note, numbers, few)| {
        let payments = [None, Some(Payment::Card(note.clone())), Some(Payment::Cash(0.5))];
        Order {
            total: bits >> shift,
            counts: numbers.clone(),
            image: numbers.iter().map(|number| *number as u8).collect(),
            prices: numbers.iter().map(|number| (note.clone(), *number)).collect(),
            codes: numbers,
            payment: payments[few as usize].clone(),
            copies: few,
            coupon: (few == 2).then(|| note.clone()),
            note,
            ..Order::default()
        }
    })
}

/// Several messages in a row, so fields repeat. Half of the rows are damaged.
fn row() -> impl Strategy<Value = Bytes> {
    let order =
        (flat_order(), prop::collection::vec(flat_order(), 0..2)).prop_map(|(it, parts)| {
            Order { earlier: parts.first().cloned().map(Box::new), parts, ..it }.encode_to_vec()
        });
    let damage = (0..6, any::<usize>(), any::<u8>());
    (prop::collection::vec(order, 0..3), damage).prop_map(|(orders, (how, at, byte))| {
        let mut row = orders.concat();
        let at = at % (row.len() + 1);
        match how {
            0 => row.truncate(at),
            1 if at < row.len() => row[at] = byte,
            2 => row = [&row[..at], &with_version(byte.into(), &row[at..])].concat(),
            _ => {}
        }
        row.into()
    })
}

fn compare<T: PartialEq + fmt::Debug>(fields: &Fields<Order, T>, row: &Bytes) {
    let whole = Order::from_stored(row.clone()).map(fields.take);
    let code = |error: Status| error.code();
    assert_eq!(fields.decode(row.clone()).map_err(code), whole.map_err(code));
}

proptest! {
    #[test]
    fn values_and_errors_are_those_of_the_whole_row(row in row()) {
        compare(&fields!(Order { total }), &row);
        compare(&fields!(Order { copies }), &row);
        compare(&fields!(Order { note, counts, earlier }), &row);
        compare(&fields!(Order { coupon, image, parts, codes }), &row);
    }
}

#[test]
fn each_damaged_byte_has_the_same_result() {
    let part = Order { note: "tea".into(), counts: vec![300], codes: vec![1], ..Order::default() };
    let row = Order { total: i64::MIN, parts: vec![part.clone()], ..part }.encode_to_vec();
    for (at, byte) in (0..row.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
        let damaged = [&row[..at], &[byte], &row[at + 1..]].concat();
        compare(&fields!(Order { copies }), &damaged.into());
    }
}

#[test]
fn other_fields_do_not_reach_the_decoder() {
    let image = Bytes::from_static(&[0xff]);
    let part = Order { note: "Tür".into(), total: 1, image, ..Order::default() };
    let order = Order { total: 7, parts: vec![part.clone()], copies: 2, ..part };
    let sieve = fields!(Order { total }).sieve;
    let mut row = Bytes::new();
    for _ in 0..5 {
        row = order.encode_to_vec().into();
        sieve.with_borrow_mut(|sieve| sieve.narrow(&mut row));
    }
    assert_eq!(row, Order { total: 7, ..Order::default() }.encode_to_vec());
}

/// The conversion needs a field that is not selected.
static ORDERS: IndexedMap<u32, Order> = IndexedMap::new("orders", &[&BY_NOTE])
    .versioned(1, |_, old| Ok(Order { total: old.total * i64::from(old.copies), ..old }));
static BY_NOTE: Index<String, u32, Order> =
    Index::new(&ORDERS, "by-note", |_, order| vec![order.note.clone()]);

#[test]
fn old_versions_are_converted_whole_and_newer_ones_refused() {
    let order = Order { total: 5, copies: 2, ..Order::default() };
    let mut host = Host::new();
    host.change(|ctx| (0..20).try_for_each(|id| ORDERS.insert(ctx, &id, &order))).unwrap();
    let unversioned = Map::<u32, Order>::new("orders");
    host.change(|ctx| unversioned.insert(ctx, &19, &order)).unwrap();

    let expected: Vec<_> = (0..20).map(|id| (id, if id == 19 { 10 } else { 5 })).collect();
    let totals = || fields!(Order { total });
    let listed = host.read(|ctx| BY_NOTE.of(ctx, "").select(totals()).collect());
    assert_eq!(listed, Ok(expected));
    assert_eq!(host.read(|ctx| ORDERS.select(ctx, &19, totals())), Ok(Some(10)));
    assert_eq!(host.read(|ctx| ORDERS.select(ctx, &20, totals())), Ok(None));

    let newer = host.read(|ctx| unversioned.select(ctx, &0, totals())).unwrap_err();
    assert_eq!(newer.code(), Code::FailedPrecondition);
    assert_eq!(Err(newer), host.read(|ctx| unversioned.get(ctx, &0)));
}
