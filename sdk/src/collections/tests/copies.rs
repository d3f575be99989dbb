//! Copies of maps, and the switch to them.

use prost::Message;
use prost_types::Timestamp;

use super::*;
use crate::abi::{Edit, FailedRow, Mode, RowEdit};
use crate::collections::{MapCopy, Migration};
use crate::fields;

/// The key of each price, by that price.
static KEYS: IndexedMap<u64, u32> = IndexedMap::new("keys", &[&BY_KEY]);
static BY_KEY: Index<u32, u64, u32> = Index::unique(&KEYS, "by-key", |_, key| vec![*key]);
/// The keys of the prices above 50.
const DEAR: Map<u8, ()> = Map::new("dear");

const TO_KEYS: MapCopy = MapCopy::new(&PRICES, &KEYS, |key, price| vec![(*price, u32::from(*key))]);
const TO_DEAR: MapCopy =
    MapCopy::new(&PRICES, &DEAR, |key, price| if *price > 50 { vec![(*key, ())] } else { vec![] });
static COPYING: Collections = collections![PRICES, KEYS, BY_KEY, DEAR].copying(&[TO_KEYS, TO_DEAR]);

const SWITCHES: [Migration; 2] =
    [Migration::switch_to("to-keys", &KEYS), Migration::switch_to("to-dear", &DEAR)];
static SWITCHED: Collections =
    collections![KEYS, BY_KEY, DEAR].migrations(&SWITCHES).deleting(&["prices"]);

const FIVE: [u64; 5] = [10, 20, 30, 60, 70];

fn copying(prices: &[u64]) -> Host {
    let mut host = host(prices);
    host.activate("0.2.0", &COPYING, nothing).unwrap();
    host
}

fn copied(prices: &[u64]) -> Host {
    let mut host = copying(prices);
    host.advance(SECOND);
    host
}

fn set(host: &mut Host, key: u8, price: u64) -> Result<(), Status> {
    host.change(|ctx| PRICES.insert(ctx, &key, &price))
}

/// Switches, and returns the prices by their keys, and the keys of the dear ones.
fn switch(host: &mut Host) -> (Vec<(u64, u32)>, Vec<u8>) {
    host.activate("0.3.0", &SWITCHED, nothing).unwrap();
    let prices = host.read(|ctx| BY_KEY.range(ctx, ..).collect()).unwrap();
    (prices, host.read(|ctx| DEAR.range(ctx, ..).keys().collect()).unwrap())
}

#[test]
fn writes_after_any_step_reach_the_copies() {
    // After a rollback, so that the steps sweep before they fill.
    for steps in 0..16 {
        let mut host = copied(&FIVE);
        host.activate("0.1.0", &PLAIN, nothing).unwrap();
        set(&mut host, 2, 31).unwrap();
        host.change(|ctx| Ok(PRICES.remove(ctx, &3))).unwrap();
        host.activate("0.2.0", &COPYING, nothing).unwrap();
        for _ in 0..steps {
            host.step().unwrap();
        }

        // The key 5 takes the price that the key 0 has had.
        for (key, price) in [(0, 80), (5, 10), (4, 40)] {
            set(&mut host, key, price).unwrap();
        }
        host.change(|ctx| Ok(PRICES.remove_range(ctx, 1..2))).unwrap();
        assert_eq!(host.check(), Ok(()), "after {steps} steps");

        host.advance(SECOND);
        assert_eq!(host.check(), Ok(()), "after {steps} steps");
        assert_eq!(switch(&mut host), (vec![(80, 0), (31, 2), (40, 4), (10, 5)], vec![0]));
    }
}

#[test]
fn each_read_of_an_incomplete_copy_fails_its_call() {
    // The same rows as messages: a number is stored as its field 1.
    const AS_MESSAGES: Map<u64, Timestamp> = Map::new("keys");
    let reads: [fn(&View); 15] = [
        |ctx| _ = AS_MESSAGES.select(ctx, &70, fields!(Timestamp { seconds })),
        |ctx| _ = AS_MESSAGES.range(ctx, ..).select(fields!(Timestamp { seconds })).count(),
        |ctx| _ = KEYS.get(ctx, &70),
        |ctx| _ = KEYS.contains(ctx, &70),
        |ctx| _ = KEYS.range(ctx, ..).flatten().count(),
        |ctx| _ = KEYS.range(ctx, 60..).reverse().keys().count(),
        |ctx| _ = KEYS.range(ctx, ..).page(ctx, 9, &[]),
        |ctx| _ = Map::<u64, u32>::new("keys").is_empty(ctx),
        |ctx| _ = Map::<u64, u32>::new("keys").last(ctx),
        |ctx| _ = BY_KEY.get(ctx, &4),
        |ctx| _ = BY_KEY.range(ctx, ..).count(),
        |ctx| _ = BY_KEY.range(ctx, ..).page(ctx, 9, &[]),
        |ctx| _ = ctx.get(&KEYS.stored_key(&70)),
        |ctx| _ = ctx.count(&KEYS.range(ctx, ..).into()),
        |ctx| _ = ctx.pages(BY_KEY.range(ctx, ..).into()).count(),
    ];
    let incomplete = Status::failed_precondition(
        "`keys` is a copy of `prices` that is not complete: use `prices` in this version",
    );
    let try_all = |host: &mut Host| {
        reads.map(|read| {
            host.read(|ctx| {
                read(ctx);
                Ok(())
            })
        })
    };

    // The second version sweeps first.
    let mut host = host(&FIVE);
    for version in ["0.2.0", "0.2.1"] {
        host.activate(version, &COPYING, nothing).unwrap();
        while work(&mut host, "keys").is_some() {
            assert_eq!(try_all(&mut host), reads.map(|_| Err(incomplete.clone())));
            assert_eq!(host.read(|ctx| Ok(BY_KEY.is_ready(ctx))), Ok(false));
            assert_eq!(host.read(|ctx| PRICES.get(ctx, &4)), Ok(Some(70)));
            host.step().unwrap();
        }
        assert_eq!(try_all(&mut host), reads.map(|_| Ok(())));
        assert_eq!(host.read(|ctx| BY_KEY.get(ctx, &4)), Ok(Some((70, 4))));
    }
}

#[test]
fn a_read_of_an_incomplete_copy_returns_its_error_at_once() {
    let mut errors = Vec::new();
    let call = copying(&FIVE).read(|ctx| {
        let mut entries = KEYS.range(ctx, ..);
        errors.extend([KEYS.get(ctx, &70).err(), entries.next().unwrap().err()]);
        errors.push(KEYS.range(ctx, ..).page(ctx, 9, &[]).err());
        assert!(entries.next().is_none());
        Ok(())
    });
    assert_eq!(errors, vec![call.err(); 3]);
}

#[test]
fn a_migration_cannot_read_the_copy_that_its_version_begins() {
    let read = |ctx: &mut Context, _| DEAR.get(ctx, &4).map(drop);
    let error = host(&FIVE).activate("0.2.0", &COPYING, read).unwrap_err();
    assert!(error.message().contains("`dear` is a copy of `prices` that is not"), "{error}");
}

#[test]
fn an_invariant_counts_unless_it_needs_an_incomplete_copy() {
    fn needs_copy(ctx: &View) -> Result<(), Status> {
        let has_two = DEAR.range(ctx, ..).flatten().count() == 2;
        if has_two { Ok(()) } else { Err(Status::data_loss("not two")) }
    }
    let broken = |_: &View| Err(Status::data_loss("broken"));
    let check = |host: &mut Host, invariant| host.read(|ctx| COPYING.audit(ctx, Some(invariant)));

    let mut host = copying(&FIVE);
    assert_eq!(check(&mut host, needs_copy as fn(&View) -> _), Ok(()));
    assert_eq!(check(&mut host, broken), Err(Status::data_loss("broken")));

    host.advance(SECOND);
    assert_eq!(check(&mut host, needs_copy), Ok(()));
    set(&mut host, 0, 99).unwrap();
    assert_eq!(check(&mut host, needs_copy), Err(Status::data_loss("not two")));

    // A trial also runs the new invariant on the state of a version that makes no copy.
    host.activate("0.1.0", &PLAIN, nothing).unwrap();
    let module = super::super::private::Module::new(&COPYING, "0.2.0").invariant(needs_copy);
    assert_eq!(host.change(|ctx| module.run_check(ctx)), Ok(()));
}

#[test]
fn the_switch_deletes_the_source_and_frees_the_copy() {
    let mut host = copied(&FIVE);
    switch(&mut host);
    host.change(|ctx| KEYS.insert(ctx, &5, &9)).unwrap();
    host.advance(SECOND);

    assert_eq!(host.read(|ctx| Ok(PRICES.is_empty(ctx))), Ok(true));
    assert_eq!(host.read(super::super::building::all_work), Ok(vec![]));
    host.activate("0.4.0", &SWITCHED, nothing).unwrap();
    assert_eq!(host.read(|ctx| KEYS.range(ctx, ..).keys().next().transpose()), Ok(Some(5)));
}

#[test]
fn a_new_state_needs_no_copy() {
    Host::with(&SWITCHED).change(|ctx| KEYS.insert(ctx, &5, &9)).unwrap();

    let mut host = Host::with(&COPYING);
    set(&mut host, 1, 60).unwrap();
    assert_eq!(switch(&mut host), (vec![(60, 1)], vec![1]));
}

#[test]
fn the_switch_needs_a_copy_that_is_complete_and_current() {
    const ABSENT: &str = "which the active version does not make";
    assert!(refusal(&mut host(&FIVE), "0.3.0", &SWITCHED).contains(ABSENT));

    let mut host = copying(&FIVE);
    while work(&mut host, "keys").is_some() || work(&mut host, "dear").is_some() {
        assert!(refusal(&mut host, "0.3.0", &SWITCHED).contains("has not finished"));
        assert_eq!(host.step(), Ok(true));
    }

    host.activate("0.1.0", &PLAIN, nothing).unwrap();
    host.advance(SECOND);
    assert!(refusal(&mut host, "0.3.0", &SWITCHED).contains(ABSENT));
}

#[test]
fn a_version_cannot_use_a_copy_without_the_switch() {
    static FORGETFUL: Collections = collections![KEYS, BY_KEY].deleting(&["prices"]);
    for mut host in [copying(&FIVE), copied(&FIVE)] {
        assert!(refusal(&mut host, "0.3.0", &FORGETFUL).starts_with("`keys` is a copy"));
    }
}

#[test]
fn a_copy_that_was_given_up_frees_its_name() {
    static GIVING_UP: Collections = collections![PRICES].deleting(&["keys", "dear"]);
    static REUSING: Collections = collections![PRICES, DEAR];
    let mut host = copied(&FIVE);
    host.activate("0.2.1", &GIVING_UP, nothing).unwrap();
    host.advance(SECOND);

    host.activate("0.2.2", &REUSING, nothing).unwrap();
    host.change(|ctx| DEAR.insert(ctx, &1, &())).unwrap();
    host.activate("0.2.3", &REUSING, nothing).unwrap();
    assert!(refusal(&mut host, "0.2.4", &COPYING).starts_with("`dear` has rows of its own"));
}

#[test]
fn a_forced_rollback_after_the_switch_does_not_sweep_the_only_rows() {
    let mut host = copied(&FIVE);
    switch(&mut host);
    host.advance(SECOND);

    assert!(refusal(&mut host, "0.2.0", &COPYING).contains("0.3.0 has converted or deleted data"));
    let forced = host.activate_breaking("0.2.0", &COPYING, nothing).unwrap_err();
    assert!(forced.message().starts_with("`keys` has rows of its own"), "{forced}");
}

#[test]
fn a_switch_that_waits_for_a_migration_survives_a_hotfix_and_a_rollback() {
    static LATE: Collections = collections![KEYS, BY_KEY, DEAR]
        .migrations(&[
            Migration::each_row("look", &DEAR, |_, _, ()| Ok(())),
            SWITCHES[0],
            SWITCHES[1],
        ])
        .deleting(&["prices"]);
    let mut host = copied(&FIVE);
    host.activate("0.3.0", &LATE, nothing).unwrap();
    host.activate("0.3.1", &LATE, nothing).unwrap();

    host.activate("0.2.0", &COPYING, nothing).unwrap();
    assert!(refusal(&mut host, "0.3.1", &LATE).contains("has not finished"));
    host.advance(SECOND);
    host.activate("0.3.1", &LATE, nothing).unwrap();
    host.advance(SECOND);
    assert_eq!(host.read(|ctx| Ok(KEYS.range(ctx, ..).count())), Ok(5));
    assert_eq!(host.read(super::super::building::all_work), Ok(vec![]));
}

#[test]
fn another_function_replaces_the_rows_of_the_first() {
    static DOUBLING: Collections = collections![PRICES, KEYS, BY_KEY, DEAR].copying(&[
        MapCopy::new(&PRICES, &KEYS, |key, price| vec![(price * 2, u32::from(*key))]),
        TO_DEAR,
    ]);
    let mut host = copied(&[10, 20]);
    host.activate("0.2.1", &DOUBLING, nothing).unwrap();
    host.advance(SECOND);
    assert_eq!(switch(&mut host), (vec![(20, 0), (40, 1)], vec![]));
}

#[test]
fn two_entries_with_one_key_stop_the_copy_until_one_changes() {
    let mut host = copying(&[65, 20, 65]);
    assert!(!host.try_advance(SECOND).is_empty());
    let error = work(&mut host, "keys").unwrap().error;
    assert!(error.starts_with(r"map `prices`, key `\x02`: map `keys`"), "{error}");
    assert!(error.ends_with("another entry of `prices` is copied to this key"), "{error}");

    set(&mut host, 2, 66).unwrap();
    host.advance(60 * SECOND);
    assert_eq!(switch(&mut host), (vec![(65, 0), (20, 1), (66, 2)], vec![0, 2]));
}

#[test]
fn a_command_that_the_copy_cannot_follow_fails_even_if_it_ignores_errors() {
    let mut host = copied(&FIVE);
    let collision = host.change(|ctx| Ok(PRICES.insert(ctx, &9, &10).is_ok())).unwrap_err();
    assert_eq!(collision.code(), Code::AlreadyExists);

    let direct = host.change(|ctx| KEYS.remove(ctx, &10)).unwrap_err();
    assert_eq!(direct.message(), "`keys` is a copy of `prices`: write to that map");
    assert_eq!(switch(&mut host).0.len(), 5);
}

#[test]
fn an_edit_reaches_the_copy_and_a_collision_names_its_row() {
    let row = |key: u8, price: u64| RowEdit {
        key: PRICES.stored_key(&key).into(),
        value: Some(price.to_stored().into()),
        mode: Mode::Overwrite.into(),
        old: None,
    };
    let mut host = copied(&[10]);

    let rows = vec![row(1, 20), row(2, 20)];
    let status = host.change(|ctx| COPYING.edit(ctx, Edit { rows })).unwrap_err();
    assert_eq!(FailedRow::decode(&*status.details().last().unwrap().value).unwrap().row, 1);

    host.change(|ctx| COPYING.edit(ctx, Edit { rows: vec![row(0, 60)] })).unwrap();
    assert_eq!(switch(&mut host), (vec![(60, 0)], vec![0]));
}

#[test]
fn both_maps_can_have_versioned_values() {
    const CENTS: Map<u8, u64> = Map::new("prices").versioned(1, |_, euros| Ok(euros * 100));
    const WIDE: Map<u64, u64> = Map::new("wide").versioned(3, |_, _| Ok(0));
    static BOTH: Collections =
        collections![CENTS, WIDE]
            .copying(&[MapCopy::new(&CENTS, &WIDE, |key, cents| vec![(u64::from(*key), *cents)])]);
    let mut host = host(&[1, 2, 3]);
    host.activate("0.2.0", &BOTH, nothing).unwrap();
    while host.step().unwrap() {
        assert_eq!(host.check(), Ok(()));
    }

    let rows = host.read(|ctx| WIDE.range(ctx, ..).collect());
    assert_eq!(rows, Ok(vec![(0, 100), (1, 200), (2, 300)]));
}

#[test]
fn the_check_compares_a_copy_with_its_source() {
    let mut host = copied(&[65]);
    host.state_mut().insert(DEAR.stored_key(&7), Vec::new());
    let fault = |host: &mut Host| host.check().unwrap_err().message().to_owned();
    assert_eq!(fault(&mut host), "the copy `dear` has 2 rows, but `prices` gives 1");

    host.state_mut().insert(PRICES.stored_key(&0), 66_u64.to_stored());
    assert_eq!(fault(&mut host), r"the copy `keys` differs from the entry `\x00`");
}

#[test]
fn an_activation_records_the_copies_that_the_section_declares() {
    let declared = COPYING.declaration().collections;
    let sources: Vec<_> = declared.iter().map(|it| &*it.copy_of).collect();
    assert_eq!(sources, ["", "prices", "", "prices"]);

    let record =
        copying(&[]).read(|view| Item::<abi::Record>::new(abi::RECORD).get_or_default(view));
    assert_eq!(record.unwrap().collections, declared);
}

#[test]
fn a_wrong_list_of_copies_does_not_compile() {
    fn error(listed: &[super::super::Collection], copies: &[MapCopy]) -> String {
        let (listed, copies) = (Vec::leak(listed.to_vec()), Vec::leak(copies.to_vec()));
        let build = || Collections::new(listed).copying(copies).migrations(&SWITCHES);
        let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(build)).unwrap_err();
        (*panic.downcast_ref::<&str>().unwrap()).to_owned()
    }
    let maps = [PRICES.declare(("", "")), DEAR.declare(("", ""))];
    let with_feed = [maps[0], maps[1], DEAR.feed("changes", 9).declare(("", ""))];
    let back = MapCopy::new(&DEAR, &PRICES, |_, ()| vec![]);

    assert!(error(&maps[..1], &[TO_DEAR]).starts_with("both maps of a copy"));
    assert!(error(&maps, &[TO_DEAR, TO_DEAR]).starts_with("two copies"));
    assert!(error(&maps, &[TO_DEAR, back]).starts_with("a copy cannot be the source"));
    assert!(error(&with_feed, &[TO_DEAR]).starts_with("a copy cannot have a feed"));
    assert!(error(&maps, &[TO_DEAR]).starts_with("a version cannot both copy"));
}
