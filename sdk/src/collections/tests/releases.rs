//! Background work that another version takes over. No review has compared the two.

use super::*;

static ROUNDED_PRICES: IndexedMap<u8, u64> = IndexedMap::new("prices", &[&BY_ROUNDED]);
static BY_ROUNDED: Index<u64, u8, u64> =
    Index::unique(&ROUNDED_PRICES, "by-price", |_, price| vec![price / 10 * 10]);
static ROUNDED: Collections = collections![ROUNDED_PRICES, BY_ROUNDED];

/// 200 prices of ten times their key, apart from these.
fn prices(other: &[(u8, u64)]) -> Host {
    let mut host = host(&Vec::from_iter((0..200).map(|key| key * 10)));
    for (key, price) in other {
        host.change(|ctx| PRICES.insert(ctx, key, price)).unwrap();
    }
    host
}

fn progress(host: &mut Host, name: &str) -> (Phase, u64) {
    work(host, name).map(|work| (work.phase(), work.rows)).unwrap()
}

/// Runs steps until the work has read 120 rows in this phase.
fn advance_to(host: &mut Host, name: &str, phase: Phase) {
    while progress(host, name) != (phase, 120) {
        assert_eq!(host.step(), Ok(true));
    }
}

fn building(version: &'static Collections, other: &[(u8, u64)]) -> Host {
    let mut host = prices(other);
    host.activate("0.2.0", version, nothing).unwrap();
    advance_to(&mut host, "by-price", Phase::Fill);
    host
}

#[test]
fn a_build_ends_although_a_release_follows_each_of_its_steps() {
    let mut host = building(&INDEXED, &[]);
    let mut steps = 0;
    while !host.read(|ctx| Ok(BY_PRICE.is_ready(ctx))).unwrap() {
        steps += 1;
        assert!(steps <= (80 + 200) / 2 + 2, "the fill has 80 rows left, and the verification 200");
        host.activate(&format!("0.3.{steps}"), &INDEXED, nothing).unwrap();
        assert_eq!(host.step(), Ok(true));
    }

    host.advance(SECOND);
    assert_eq!((work(&mut host, "by-price"), host.check()), (None, Ok(())));
}

#[test]
fn a_check_repairs_the_rows_that_another_function_has_built_and_no_key_is_taken_twice() {
    let mut host = building(&INDEXED, &[(50, 505)]);
    host.activate("0.3.0", &ROUNDED, nothing).unwrap();
    assert_eq!(progress(&mut host, "by-price"), (Phase::Fill, 120));

    while host.step().unwrap() {
        assert!(host.change(|ctx| ROUNDED_PRICES.insert(ctx, &250, &500)).is_err());
    }
    assert_eq!(work(&mut host, "by-price").unwrap().repaired, 2);
    assert_eq!(host.check(), Ok(()));
}

#[test]
fn a_build_begins_anew_if_its_function_or_its_map_has_evidently_changed() {
    let mut host = building(&INDEXED, &[(3, 35)]);
    host.activate("0.3.0", &ROUNDED, nothing).unwrap();
    assert_eq!(progress(&mut host, "by-price"), (Phase::Sweep, 0));

    let mut host = building(&INDEXED, &[]);
    host.activate("0.3.0", &INDEXED, |ctx, _| PRICES.insert(ctx, &50, &505)).unwrap();
    assert_eq!(progress(&mut host, "by-price"), (Phase::Sweep, 0));
}

#[test]
fn duplicates_that_only_the_earlier_function_had_do_not_stop_a_build() {
    let mut host = building(&ROUNDED, &[(100, 995)]);
    host.advance(SECOND);
    assert_eq!(work(&mut host, "by-price").unwrap().duplicates.len(), 2);

    host.activate("0.2.1", &ROUNDED, nothing).unwrap();
    assert_eq!(host.step(), Ok(true));
    assert_eq!(work(&mut host, "by-price").unwrap().duplicates.len(), 2);

    host.activate("0.3.0", &INDEXED, nothing).unwrap();
    host.advance(SECOND);
    assert_eq!(host.read(|ctx| BY_PRICE.get(ctx, &995)), Ok(Some((100, 995))));
    assert_eq!(host.check(), Ok(()));
}

#[test]
fn a_rewrite_keeps_its_progress() {
    let mut host = prices(&[]);
    host.activate("0.2.0", &IN_CENTS, nothing).unwrap();
    advance_to(&mut host, "prices", Phase::Rewrite);

    host.activate("0.2.1", &IN_CENTS, nothing).unwrap();
    assert_eq!(progress(&mut host, "prices"), (Phase::Rewrite, 120));
    host.advance(SECOND);
    assert_eq!(work(&mut host, "prices"), None);
}

#[test]
fn the_index_of_timers_keeps_its_progress() {
    const BY_KEY: Timers<String> = Timers::new("jobs", job);
    static KEYED: Collections = collections![BROKEN, DONE, BY_KEY];
    static UNKEYED: Collections = collections![BROKEN, DONE, JOBS];
    let mut host = Host::with(&UNKEYED);
    for number in 0..200 {
        host.change(|ctx| JOBS.set(ctx, &number.to_string(), 5_000)).unwrap();
    }
    host.activate("0.2.0", &KEYED, nothing).unwrap();
    advance_to(&mut host, "jobs", Phase::Fill);

    host.activate("0.2.1", &KEYED, nothing).unwrap();
    assert_eq!(progress(&mut host, "jobs"), (Phase::Fill, 120));
    host.advance(SECOND);
    assert_eq!((work(&mut host, "jobs"), host.check()), (None, Ok(())));
}
