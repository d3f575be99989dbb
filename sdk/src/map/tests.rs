//! Tests of maps and items, on the in-memory host.

use std::collections::BTreeMap;
use std::ops::Bound;

use proptest::prelude::*;
use prost::bytes::Bytes;

use crate::collections::Collections;
use crate::limits::{STORED_BYTES_MAX, STORED_KEY_BYTES_MAX};
use crate::testing::Host;
use crate::{
    Code, Context, Entries, Item, Map, Start, Status, Upgrade, Value, Versioned, View, page_limit,
};

type Pair = (String, u8);

const PAIRS: Map<Pair, u64> = Map::new("pairs");
const TEXTS: Map<String, String> = Map::new("texts");
const TOTAL: Item<u64> = Item::new("total");

fn host(keys: &[(&str, u8)]) -> Host {
    let mut host = Host::new();
    let insert = |ctx: &mut Context| {
        keys.iter()
            .zip(1..)
            .try_for_each(|((text, number), value)| PAIRS.insert(ctx, &(*text, *number), &value))
    };
    host.change(insert).unwrap();
    host
}

fn read<T>(host: &mut Host, query: impl FnOnce(&View) -> Result<T, Status>) -> T {
    host.read(query).unwrap()
}

/// Returns the values that a query reads.
fn values(host: &mut Host, entries: impl FnOnce(&View) -> Entries<Pair, u64>) -> Vec<u64> {
    read(host, |ctx| entries(ctx).map(|entry| entry.map(|(_, value)| value)).collect())
}

fn key(text: &str, number: u8) -> Pair {
    (text.to_owned(), number)
}

#[test]
fn an_item_is_what_was_last_set() {
    let mut host = Host::new();
    assert_eq!(
        read(&mut host, |ctx| Ok((TOTAL.get(ctx)?, TOTAL.get_or_default(ctx)?, TOTAL.is_set(ctx)))),
        (None, 0, false)
    );
    host.change(|ctx| TOTAL.set(ctx, &0)).unwrap();
    assert_eq!(read(&mut host, |ctx| Ok((TOTAL.get(ctx)?, TOTAL.is_set(ctx)))), (Some(0), true));
    assert_eq!(host.change(|ctx| Ok((TOTAL.delete(ctx), TOTAL.delete(ctx)))), Ok((true, false)));
}

#[test]
fn an_entry_is_stored_under_the_documented_key() {
    let mut host = host(&[("ab", 7)]);
    host.change(|ctx| TOTAL.set(ctx, &1)).unwrap();
    assert_eq!(host.dump(), "pairs\\x01ab\\x00\\x07 = \\x08\\x01\ntotal\\x00 = \\x08\\x01\n");
    assert_eq!(PAIRS.stored_key(&("ab", 7)), b"pairs\x01ab\0\x07");
    assert_eq!(TOTAL.stored_key(), b"total\0");
}

#[test]
fn maps_with_similar_names_are_separate() {
    let mut host = Host::new();
    let names = [Map::<u8, u64>::new("a"), Map::new("aa"), Map::new("a.a"), Map::new("A")];
    let write = |ctx: &mut Context| {
        Item::<u64>::new("a").set(ctx, &9)?;
        names.iter().zip(0..).try_for_each(|(map, value)| map.insert(ctx, &0, &value))
    };
    host.change(write).unwrap();
    let found = |map: &Map<u8, u64>, ctx: &View| map.range(ctx, ..).collect::<Result<Vec<_>, _>>();
    for (map, value) in names.iter().zip(0..) {
        assert_eq!(read(&mut host, |ctx| found(map, ctx)), [(0, value)]);
    }
    host.change(|ctx| Ok(names[0].remove_range(ctx, ..))).unwrap();
    assert_eq!(host.state().len(), 4);
    assert_eq!(
        read(&mut host, |ctx| Ok((names[0].is_empty(ctx), names[1].is_empty(ctx)))),
        (true, false)
    );
}

#[test]
fn entries_can_be_read_replaced_taken_and_removed() {
    let mut host = host(&[("a", 1)]);
    let steps = |ctx: &mut Context| {
        assert_eq!((PAIRS.get(ctx, &("a", 1))?, PAIRS.get(ctx, &("a", 2))?), (Some(1), None));
        assert!(PAIRS.contains(ctx, &("a", 1)) && !PAIRS.contains(ctx, &("", 1)));
        PAIRS.insert(ctx, &key("a", 1), &5)?;
        assert_eq!(PAIRS.get_or_default(ctx, &("a", 1))?, 5);
        assert_eq!((PAIRS.take(ctx, &("a", 1))?, PAIRS.take(ctx, &("a", 1))?), (Some(5), None));
        PAIRS.insert(ctx, &("b", 1), &6)?;
        assert_eq!((PAIRS.remove(ctx, &("b", 1)), PAIRS.remove(ctx, &("b", 1))), (true, false));
        Ok(())
    };
    host.change(steps).unwrap();
    assert!(host.state().is_empty());
}

#[test]
fn first_last_prefixes_and_limits() {
    let mut host = host(&[("a", 1), ("a", 2), ("ab", 0), ("b", 9)]);
    let ends = read(&mut host, |ctx| Ok((PAIRS.first(ctx)?, PAIRS.last(ctx)?)));
    assert_eq!(ends, (Some((key("a", 1), 1)), Some((key("b", 9), 4))));
    assert_eq!(values(&mut host, |ctx| PAIRS.prefix(ctx, &("a",))), [1, 2]);
    assert_eq!(values(&mut host, |ctx| PAIRS.prefix(ctx, &(Start("a"),))), [1, 2, 3]);
    assert_eq!(values(&mut host, |ctx| PAIRS.prefix(ctx, &("a",)).reverse().limit(1)), [2]);
    assert_eq!(values(&mut host, |ctx| PAIRS.prefix(ctx, &("",))), [0; 0]);
    let keys = read(&mut host, |ctx| {
        PAIRS.range(ctx, key("a", 2)..).keys().collect::<Result<Vec<_>, _>>()
    });
    assert_eq!(keys, [key("a", 2), key("ab", 0), key("b", 9)]);
    let empty = read(&mut Host::new(), |ctx| Ok((PAIRS.first(ctx)?, PAIRS.last(ctx)?)));
    assert_eq!(empty, (None, None));
}

#[test]
fn texts_are_found_by_prefix() {
    let mut host = Host::new();
    let names = ["user/1", "user/2", "users", "user"];
    host.change(|ctx| {
        names.iter().try_for_each(|name| TEXTS.insert(ctx, *name, &name.to_uppercase()))
    })
    .unwrap();
    let found =
        |ctx: &View| TEXTS.prefix(ctx, &Start("user/")).keys().collect::<Result<Vec<_>, _>>();
    assert_eq!(read(&mut host, found), ["user/1", "user/2"]);
}

#[test]
fn pages_join_in_both_directions_and_their_tokens_are_checked() {
    let mut host = host(&[("a", 1), ("a", 2), ("a", 3), ("b", 1)]);
    for (reverse, expected) in [(false, [vec![1, 2], vec![3]]), (true, [vec![3, 2], vec![1]])] {
        let mut token = Bytes::new();
        let mut pages = Vec::new();
        for _ in 0..2 {
            let of_a = |ctx: &View| {
                let entries = PAIRS.prefix(ctx, &("a",));
                if reverse { entries.reverse() } else { entries }.page(ctx, 2, &token)
            };
            let page = read(&mut host, of_a);
            pages.push(page.entries.into_iter().map(|(_, value)| value).collect::<Vec<_>>());
            token = page.next;
        }
        assert_eq!(pages, expected);
        assert!(token.is_empty());
    }
    let foreign = host.read(|ctx| PAIRS.prefix(ctx, &("a",)).page(ctx, 2, b"b\0\x01")).unwrap_err();
    assert_eq!(foreign, Status::invalid_argument("the page token is for another range"));
}

#[test]
fn a_token_is_rejected_by_each_other_query_that_contains_its_key() {
    const OTHER: Map<Pair, u64> = Map::new("other");
    fn key(number: u8) -> Pair {
        ("a".into(), number)
    }
    type Query = fn(&View) -> Entries<Pair, u64>;
    let queries: [Query; 8] = [
        |ctx| PAIRS.range(ctx, ..),
        |ctx| PAIRS.range(ctx, ..).reverse(),
        |ctx| PAIRS.range(ctx, key(1)..),
        |ctx| PAIRS.range(ctx, ..key(9)),
        |ctx| PAIRS.range(ctx, key(1)..key(9)),
        |ctx| PAIRS.prefix(ctx, &("a",)),
        |ctx| PAIRS.prefix(ctx, &("a",)).reverse(),
        |ctx| OTHER.range(ctx, ..),
    ];
    let mut host = host(&[("a", 1), ("a", 2), ("a", 3)]);
    host.change(|ctx| (1..4).try_for_each(|number| OTHER.insert(ctx, &key(number), &0))).unwrap();

    for (source, first) in queries.iter().enumerate() {
        let token = read(&mut host, |ctx| first(ctx).page(ctx, 2, &[])).next;
        for (user, second) in queries.iter().enumerate() {
            let as_start = host.read(|ctx| second(ctx).page(ctx, 5, &token));
            let as_end = host.read(|ctx| second(ctx).page_until(ctx, 5, &[], &token));
            let found = [as_start, as_end]
                .map(|page| page.map(|page| page.entries.len()).map_err(|error| error.code()));
            let expected =
                if source == user { [Ok(1), Ok(2)] } else { [Err(Code::InvalidArgument); 2] };
            assert_eq!(found, expected, "the token of query {source} in query {user}");
        }
    }
}

#[test]
fn tokens_keep_their_bytes_because_modules_store_them() {
    let mut host = host(&[("a", 1), ("b", 0)]);
    let down = |ctx: &View| PAIRS.range(ctx, ("a".to_owned(), 0)..).reverse().page(ctx, 1, &[]);
    assert_eq!(
        read(&mut host, down).next,
        &b"a\xff\xff\xff\xff\0\xb5\x9e\xf7\x01\xac\xb5\xca\xde"[..]
    );
}

#[test]
fn a_token_is_rejected_by_a_shorter_prefix() {
    const NAMES: Map<String, ()> = Map::new("names");
    let mut host = Host::new();
    host.change(|ctx| ["ab1", "ab2"].iter().try_for_each(|name| NAMES.insert(ctx, *name, &())))
        .unwrap();
    let token = read(&mut host, |ctx| NAMES.prefix(ctx, &Start("ab")).page(ctx, 1, &[])).next;
    let shorter = host.read(|ctx| NAMES.prefix(ctx, &Start("a")).page(ctx, 1, &token));
    assert_eq!(shorter.unwrap_err().code(), Code::InvalidArgument);
}

#[test]
fn bounds_and_limit_can_change_between_pages() {
    let mut host = host(&[("a", 1), ("a", 2), ("a", 3), ("a", 4), ("a", 5)]);
    let mut newest = |since: u8, now: u8, limit, token: &[u8]| {
        let window = ("a".to_owned(), since)..=("a".to_owned(), now);
        let page =
            read(&mut host, |ctx| PAIRS.range(ctx, window).reverse().page(ctx, limit, token));
        (page.entries.iter().map(|(key, _)| key.1).collect::<Vec<_>>(), page.next)
    };
    let (first, token) = newest(1, 4, 1, &[]);
    assert_eq!((first, newest(2, 5, 9, &token).0), (vec![4], vec![3, 2]));
}

#[test]
fn tokens_continue_across_an_upgrade_and_a_rollback_of_the_sdk() {
    // An earlier SDK returns the last key as the token, and reads each token as a key.
    let keys = [("", 0), ("", 255), ("a", 0), ("a", 1), ("a", 255), ("a\0", 0), ("b", 0)];
    let mut host = host(&keys);
    for reverse in [false, true] {
        let all = |ctx: &View| {
            let entries = PAIRS.range(ctx, ..);
            if reverse { entries.reverse() } else { entries }
        };
        for size in 1..keys.len() {
            let page = read(&mut host, |ctx| all(ctx).page(ctx, size, &[]));
            let rest = read(&mut host, |ctx| all(ctx).skip(size).collect::<Result<Vec<_>, _>>());

            let old_token = &PAIRS.stored_key(&page.entries[size - 1].0)[b"pairs\x01".len()..];
            assert_eq!(read(&mut host, |ctx| all(ctx).page(ctx, 9, old_token)).entries, rest);

            let as_key = [b"pairs\x01", &page.next[..]].concat();
            let old_page =
                read(&mut host, |ctx| Ok(ctx.scan(&all(ctx).into_range().behind(&as_key))));
            let rest_keys = rest.iter().map(|(key, _)| PAIRS.stored_key(key));
            assert!(old_page.iter().map(|(key, _)| key).eq(rest_keys), "{reverse} {size}");
        }
    }
}

#[test]
fn a_page_with_an_end_shrinks_and_grows_until_it_is_cut() {
    for reverse in [false, true] {
        let key = |place: u8| ("a", if reverse { 100 - place } else { place });
        let page = |places: &[u8], token: &[u8], end: &[u8]| {
            let keys: Vec<_> = places.iter().map(|place| key(*place)).collect();
            let page = host(&keys).read(|ctx| {
                let entries = PAIRS.prefix(ctx, &("a",));
                if reverse { entries.reverse() } else { entries }.page_until(ctx, 2, token, end)
            })?;
            let places: Vec<_> = page.entries.iter().map(|((_, n), _)| key(*n).1).collect();
            Ok::<_, Status>((places, page.next))
        };
        let (first, end) = page(&[4, 5, 6], &[], &[]).unwrap();
        assert_eq!(first, [4, 5]);
        assert_eq!(page(&[6], &[], &end), Ok((vec![], end.clone())));
        assert_eq!(page(&[2, 3, 4, 5, 6], &[], &end), Ok((vec![2, 3, 4, 5], end.clone())));

        let all = [1, 2, 3, 4, 5, 6];
        let (cut, rest) = page(&all, &[], &end).unwrap();
        assert_eq!(cut, [1, 2]);
        assert_eq!(page(&all, &rest, &end), Ok((vec![3, 4, 5], end.clone())));
        assert_eq!(page(&all, &end, &end), Ok((vec![], end.clone())));
        assert_eq!(page(&all, &end, &rest).unwrap_err().code(), Code::InvalidArgument);
        assert_eq!(page(&all, &[], b"b\0\x01").unwrap_err().code(), Code::InvalidArgument);
    }
}

#[test]
fn page_limit_0_means_the_maximum() {
    let limits = [0, 1, 999, 1000, 1001, u32::MAX].map(|asked| page_limit(asked, 1000));
    assert_eq!(limits, [1000, 1, 999, 1000, 1000, 1000]);
}

#[test]
fn decoding_errors_name_the_entry() {
    let mut host = host(&[("a", 1)]);
    host.state_mut().insert(b"pairs\x01b\0\x02".to_vec(), b"\xff".to_vec());
    host.state_mut().insert(b"pairs\x01c\0".to_vec(), vec![]);
    host.state_mut().insert(b"total\0".to_vec(), b"\x08".to_vec());
    let value = host.read(|ctx| PAIRS.get(ctx, &("b", 2))).unwrap_err();
    assert_eq!(value.code(), Code::DataLoss);
    assert!(host.take_logs()[0].1.starts_with("map `pairs`, key `b\\x00\\x02`: the stored value"));
    assert!(
        value.message().starts_with("map `pairs`: the stored value does not decode: "),
        "{value}"
    );
    let entries = read(&mut host, |ctx| Ok(PAIRS.range(ctx, ..).collect::<Vec<_>>()));
    assert_eq!((entries.len(), &entries[0], &entries[1]), (3, &Ok((key("a", 1), 1)), &Err(value)));
    let key = entries[2].clone().unwrap_err();
    assert_eq!(
        key.to_string(),
        "DataLoss: map `pairs`: the stored key is not one of the map's type"
    );
    let item = host.read(|ctx| TOTAL.get(ctx)).unwrap_err();
    assert!(
        item.message().starts_with("item `total`: the stored value does not decode: "),
        "{item}"
    );
}

#[test]
fn too_long_entries_are_errors_and_too_long_bounds_are_not() {
    let mut host = host(&[("a", 1)]);
    let long = "x".repeat(STORED_KEY_BYTES_MAX);
    let error = host.change(|ctx| TEXTS.insert(ctx, &long, &String::new())).unwrap_err();
    assert_eq!(error.code(), Code::ResourceExhausted);
    let expected = "a key of 65607 bytes: at most 65600 are allowed";
    assert!(error.message().ends_with(expected), "{error}");
    let error =
        host.change(|ctx| TEXTS.insert(ctx, "a", &"x".repeat(STORED_BYTES_MAX))).unwrap_err();
    assert!(error.message().starts_with("map `texts`: a value of "), "{error}");
    assert_eq!(host.change(|ctx| Ok(TEXTS.remove(ctx, &long))), Ok(false));
    let bounds = (Bound::Excluded((String::new(), 0)), Bound::Included((long, 0)));
    assert_eq!(values(&mut host, |ctx| PAIRS.range(ctx, bounds)), [1]);
}

#[test]
fn a_loop_may_delete_what_it_reads() {
    let mut host = host(&[("a", 1), ("a", 2), ("b", 1)]);
    let empty = |ctx: &mut Context| {
        for key in PAIRS.range(ctx, ..).page_bytes(1).keys() {
            PAIRS.remove(ctx, &key?);
        }
        Ok(())
    };
    host.change(empty).unwrap();
    assert!(host.state().is_empty());
}

/// Version 0 stored half of the value.
#[derive(Clone, PartialEq, prost::Message)]
struct Size {
    #[prost(uint64, tag = "1")]
    bytes: u64,
}

impl Upgrade for Size {
    const VERSION: u32 = 1;

    fn upgrade(_: u32, stored: Bytes) -> Result<Self, Status> {
        Self::from_stored(stored).map(|old| Self { bytes: old.bytes * 2 })
    }
}

#[test]
fn a_first_declaration_finishes_values_that_are_half_rewritten() {
    const OLD: Map<u8, Size> = Map::new("sizes");
    const NEW: Map<u8, Versioned<Size>> = Map::new("sizes");
    static DECLARED: Collections = crate::collections![NEW];
    let mut host = Host::new();
    host.change(|ctx| (1..=5).try_for_each(|n| OLD.insert(ctx, &n, &Size { bytes: n.into() })))
        .unwrap();
    host.change(|ctx| NEW.insert(ctx, &2, &Size { bytes: 20 }.into())).unwrap();
    let expected = [2, 20, 6, 8, 10];
    let sizes =
        |ctx: &View| NEW.range(ctx, ..).map(|entry| entry.map(|(_, size)| size.bytes)).collect();
    let found: Vec<_> = read(&mut host, sizes);
    assert_eq!(found, expected);

    host.activate("0.2.0", &DECLARED, |_, _| Ok(())).unwrap();
    while host.step().unwrap() {}

    assert_eq!(read::<Vec<_>>(&mut host, sizes), expected);
    for (key, bytes) in (1..).zip(expected) {
        let newest = Versioned::from(Size { bytes }).to_stored();
        assert_eq!(host.state()[&NEW.stored_key(&key)], newest, "the stored value of {key}");
    }
}

#[test]
#[should_panic(expected = "before the first entry is read")]
fn reversing_after_the_first_entry_panics() {
    let turn = |ctx: &View| {
        let mut entries = PAIRS.range(ctx, ..);
        entries.next();
        entries.reverse().next().transpose()
    };
    let _ = host(&[("a", 1)]).read(turn);
}

#[test]
#[should_panic(expected = "ASCII letters")]
fn a_name_with_a_slash_is_refused() {
    let _ = Item::<u64>::new("a/b");
}

fn text() -> impl Strategy<Value = String> {
    prop::collection::vec(prop::sample::select(vec!['\0', '\u{1}', 'a', 'ÿ']), 0..3)
        .prop_map(|chars| chars.into_iter().collect())
}

fn bound() -> impl Strategy<Value = Bound<Pair>> {
    prop_oneof![
        Just(Bound::Unbounded),
        (text(), 0_u8..3).prop_map(Bound::Included),
        (text(), 0_u8..3).prop_map(Bound::Excluded)
    ]
}

/// Ranges for which `BTreeMap` panics are empty.
fn is_empty(start: &Bound<Pair>, end: &Bound<Pair>) -> bool {
    match (start, end) {
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
        (Bound::Included(start), Bound::Included(end)) => start > end,
        (
            Bound::Included(start) | Bound::Excluded(start),
            Bound::Included(end) | Bound::Excluded(end),
        ) => start >= end,
    }
}

proptest! {
    #[test]
    fn a_map_behaves_like_a_btree_map(
        entries in prop::collection::btree_map((text(), 0_u8..3), any::<u64>(), 0..12),
        start in bound(),
        end in bound(),
        page_bytes in 1_usize..64,
    ) {
        let mut host = Host::new();
        for (key, value) in &entries {
            host.change(|ctx| PAIRS.insert(ctx, key, value)).unwrap();
        }
        let expected: Vec<_> = if is_empty(&start, &end) {
            Vec::new()
        } else {
            let range = entries.range((start.clone(), end.clone()));
            range.map(|(key, value)| (key.clone(), *value)).collect()
        };
        let bounds = (start, end);
        let found = |ctx: &View| {
            PAIRS.range(ctx, bounds.clone()).page_bytes(page_bytes).collect::<Result<Vec<_>, _>>()
        };
        prop_assert_eq!(&read(&mut host, found), &expected);
        let found = |ctx: &View| {
            PAIRS.range(ctx, bounds.clone()).reverse().limit(2).collect::<Result<Vec<_>, _>>()
        };
        let last: Vec<_> = expected.iter().rev().take(2).cloned().collect();
        prop_assert_eq!(read(&mut host, found), last);
        let removed = host.change(|ctx| Ok(PAIRS.remove_range(ctx, bounds.clone()))).unwrap();
        prop_assert_eq!(removed, expected.len() as u64);
        let left: BTreeMap<_, _> = read(&mut host, |ctx| PAIRS.range(ctx, ..).collect());
        prop_assert!(left.keys().all(|key| expected.iter().all(|(removed, _)| removed != key)));
        prop_assert_eq!(left.len() + expected.len(), entries.len());
    }
}

#[test]
#[should_panic(expected = "reverse the collected Vec")]
fn reversing_after_a_limit_panics() {
    let _ =
        host(&[("a", 1)]).read(|ctx| PAIRS.range(ctx, ..).limit(3).reverse().next().transpose());
}

#[test]
#[should_panic(expected = "reverse the collected Vec")]
fn reversing_twice_panics() {
    let _ =
        host(&[("a", 1)]).read(|ctx| PAIRS.range(ctx, ..).reverse().reverse().next().transpose());
}
