//! Indexes whose function has changed for rows in the middle.

use super::*;

static ROUNDED_PRICES: IndexedMap<u8, u64> = IndexedMap::new("prices", &[&BY_ROUNDED]);
static BY_ROUNDED: Index<u64, u8, u64> =
    Index::unique(&ROUNDED_PRICES, "by-price", |_, price| vec![price / 10 * 10]);
static ROUNDED: Collections = collections![ROUNDED_PRICES, BY_ROUNDED];

/// Version 0.3.0 has just taken over 100 prices. Only that of key 50 is not ten times its key.
fn changed(price: u64) -> Host {
    let mut host = host(&Vec::from_iter((0..100).map(|n| if n == 50 { price } else { n * 10 })));
    host.activate("0.2.0", &INDEXED, nothing).unwrap();
    host.advance(SECOND);
    host.activate("0.3.0", &ROUNDED, nothing).unwrap();
    host
}

fn key_of(host: &mut Host, price: u64) -> Option<u8> {
    host.read(|ctx| BY_ROUNDED.get(ctx, &price)).unwrap().map(|(key, _)| key)
}

#[test]
fn all_rows_are_repaired_while_lookups_serve() {
    let mut host = changed(505);
    while host.step().unwrap() {
        assert_eq!(key_of(&mut host, 70), Some(7));
        assert_eq!(key_of(&mut host, 500).xor(key_of(&mut host, 505)), Some(50));
        assert_eq!(host.read(|ctx| Ok(BY_ROUNDED.range(ctx, ..).keys().count())), Ok(100));
    }
    assert_eq!([key_of(&mut host, 500), key_of(&mut host, 505)], [Some(50), None]);
    assert_eq!(work(&mut host, "by-price").unwrap().repaired, 2);
    assert_eq!((host.check(), host.alarm()), (Ok(()), None));

    host.activate("0.3.1", &ROUNDED, nothing).unwrap();
    while host.step().unwrap() {
        host.change(|ctx| ROUNDED_PRICES.insert(ctx, &3, &(10 * (900_000 - ctx.index())))).unwrap();
        // An earlier SDK would build the index again.
        assert_eq!(work(&mut host, "by-price"), None);
    }
}

#[test]
fn a_conflict_is_reported_and_blocks_neither_lookups_nor_the_way_back() {
    let mut host = changed(495);
    host.advance(SECOND);
    assert_eq!(work(&mut host, "by-price?").unwrap().duplicates.len(), 2);
    assert_eq!(key_of(&mut host, 490), Some(49));

    host.activate("0.2.0", &INDEXED, nothing).unwrap();
    assert!(host.read(|ctx| Ok(BY_PRICE.is_ready(ctx))).unwrap());
    host.advance(SECOND);
    assert_eq!(host.read(|ctx| BY_PRICE.get(ctx, &495)), Ok(Some((50, 495))));
    assert_eq!(work(&mut host, "by-price?"), None);
}

#[test]
fn after_a_difference_only_new_keys_wait_also_under_the_next_version() {
    let mut host = changed(505);
    host.change(|ctx| ROUNDED_PRICES.remove(ctx, &50)).unwrap();
    assert_eq!(host.read(|ctx| Ok(BY_ROUNDED.of(ctx, &505).keys().count())), Ok(0));

    for version in ["0.3.1", "0.3.2"] {
        let refused = host.change(|ctx| ROUNDED_PRICES.insert(ctx, &200, &2000)).unwrap_err();
        assert_eq!(refused.code(), crate::Code::Unavailable);
        host.change(|ctx| ROUNDED_PRICES.insert(ctx, &7, &71)).unwrap();
        host.activate(version, &ROUNDED, nothing).unwrap();
    }

    host.advance(SECOND);
    host.change(|ctx| ROUNDED_PRICES.insert(ctx, &200, &2000)).unwrap();
    assert_eq!(host.check(), Ok(()));
}
