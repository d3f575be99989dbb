//! Migrations with names.

use super::super::Migration;
use super::*;

const AT_ONCE: Migration = Migration::new("cents", to_cents);
const STEPWISE: Migration = Migration::in_steps("cents", one_to_cents);
const EACH: Migration = Migration::each_row("cents", &PRICES, |ctx, key, euros| match euros {
    0 => Ok(()),
    _ => PRICES.insert(ctx, &key, &(euros * 100)),
});
const FEE: Migration = Migration::new("fee", |ctx| change_all(ctx, |price| price + 1));

/// The declaration of a version with these migrations.
macro_rules! with {
    ($($migration:expr),*) => {{
        static ALL: Collections = collections![PRICES].migrations(&[$($migration),*]);
        &ALL
    }};
}

fn change_all(ctx: &mut Context, change: fn(u64) -> u64) -> Result<(), Status> {
    for entry in PRICES.range(ctx, ..) {
        let (key, price) = entry?;
        PRICES.insert(ctx, &key, &change(price))?;
    }
    Ok(())
}

fn to_cents(ctx: &mut Context) -> Result<(), Status> {
    change_all(ctx, |euros| euros * 100)
}

fn one_to_cents(ctx: &mut Context, token: Bytes) -> Result<Bytes, Status> {
    let page = PRICES.range(ctx, ..).page(ctx, 1, &token)?;
    page.entries.iter().try_for_each(|(key, euros)| PRICES.insert(ctx, key, &(euros * 100)))?;
    Ok(page.next)
}

/// After all steps.
fn prices(host: &mut Host) -> Vec<u64> {
    host.advance(SECOND);
    host.read(|ctx| PRICES.range(ctx, ..).map(|entry| Ok(entry?.1)).collect()).unwrap()
}

#[track_caller]
fn assert_refused_by_force(host: &mut Host, collections: &'static Collections, why: &str) {
    let refused = host.activate_breaking("0.9.0", collections, nothing).unwrap_err();
    assert!(refused.message().contains(why), "{refused}");
}

fn half_done() -> Host {
    let mut host = host(&[5, 6, 7]);
    host.activate("0.2.0", with![STEPWISE], nothing).unwrap();
    assert_eq!(host.step(), Ok(true));
    host
}

#[test]
fn each_migration_runs_once_and_in_order_whatever_the_versions_are() {
    for new in [with![AT_ONCE, FEE], with![STEPWISE, FEE], with![EACH, FEE]] {
        let mut host = host(&[20, 3]);
        for version in ["0.1.0", "0.1.0", "0.2.0-rc.1", "0.2.0", "0.2.0-rc.1"] {
            host.activate(version, new, nothing).unwrap();
            assert_eq!(prices(&mut host), [2001, 301]);
        }
        host.activate_breaking("0.1.0", &PLAIN, nothing).unwrap();
        host.activate("0.2.0", new, nothing).unwrap();
        assert_eq!(prices(&mut host), [2001, 301]);
    }
}

#[test]
fn a_new_state_has_all_migrations_done() {
    let mut host = Host::with(with![STEPWISE]);
    host.change(|ctx| PRICES.insert(ctx, &0, &2000)).unwrap();
    host.activate("0.2.0", with![STEPWISE, FEE], nothing).unwrap();
    assert_eq!(prices(&mut host), [2001]);
}

#[test]
fn a_migration_that_fails_is_named_and_undoes_the_others() {
    let mut host = host(&[20]);
    let failing = with![AT_ONCE, Migration::new("fee", |_| Err(Status::aborted("no")))];
    assert_refused_by_force(&mut host, failing, "migration `fee`");
    host.activate("0.2.0", with![AT_ONCE, FEE], nothing).unwrap();
    assert_eq!(prices(&mut host), [2001]);
}

#[test]
fn a_version_must_list_or_understand_the_migrations_that_have_run() {
    static AWARE: Collections = collections![PRICES].understands("0.2.0");
    let (mut host, retired) = (host(&[20]), with![Migration::retired("cents"), FEE]);
    assert_refused_by_force(&mut host, retired, "is retired, but this state needs it");
    host.activate("0.2.0", with![AT_ONCE], nothing).unwrap();
    let lacks = "it lacks the migration `cents`, which has converted the data";
    assert_eq!(refusal(&mut host, "0.3.0", &PLAIN), lacks);
    let renamed = with![Migration::new("to-cents", to_cents)];
    assert_refused_by_force(&mut host, renamed, "`to-cents` might repeat `cents`");
    assert_refused_by_force(&mut host, with![Migration::abandoned("cents")], "has finished");
    host.activate("0.1.1", &AWARE, nothing).unwrap();
    host.activate("0.3.0", retired, nothing).unwrap();
    assert_eq!(prices(&mut host), [2001]);
}

#[test]
fn the_next_version_continues_after_the_last_step() {
    let mut host = half_done();
    assert!(refusal(&mut host, "0.3.0", &PLAIN).contains("`cents`, which has not finished"));
    assert_refused_by_force(&mut host, with![AT_ONCE], "must go on in steps");
    host.activate("0.2.1", with![STEPWISE, FEE], nothing).unwrap();
    assert_eq!(prices(&mut host), [501, 601, 701]);
}

#[test]
fn steps_do_not_continue_after_another_version_has_served() {
    let mut host = half_done();
    host.activate_breaking("0.1.0", &PLAIN, nothing).unwrap();
    assert_refused_by_force(&mut host, with![STEPWISE], "a version without it has served");
    host.activate("0.2.1", with![Migration::abandoned("cents"), FEE], nothing).unwrap();
    assert_eq!(prices(&mut host), [501, 7, 8]);
}

#[test]
fn what_an_old_version_has_performed_is_only_recorded() {
    let new = with![STEPWISE.performed_by("0.2.0")];
    let (behind, mut converted) = (host(&[20]), host(&[20]));
    converted.activate("0.2.0-rc.1", &PLAIN, |ctx, _| to_cents(ctx)).unwrap();
    assert_refused_by_force(&mut converted, new, "may have been performed by 0.2.0-rc.1");
    assert_refused_by_force(&mut converted, with![FEE.performed_by("v2")], "such as 0.2.0");
    converted.activate("0.2.0", &PLAIN, nothing).unwrap();
    converted.activate("0.3.0", new, nothing).unwrap();
    converted.activate("0.2.0", &PLAIN, nothing).expect("it has the migration without a name");
    for mut host in [behind, converted] {
        host.activate("0.3.0", new, nothing).unwrap();
        // Before the first step, the number of the active version proves nothing.
        host.activate("0.3.1", new, nothing).unwrap();
        assert_eq!(prices(&mut host), [2000]);
    }
}

#[test]
fn an_unfinished_backfill_is_not_taken_for_done() {
    let mut host = host(&[20]);
    let begin = |ctx: &mut Context, _| {
        ctx.start_backfill();
        Ok(())
    };
    host.activate("0.2.0", &PLAIN, begin).unwrap();
    assert_refused_by_force(&mut host, with![STEPWISE.performed_by("0.2.0")], "may be half done");
    assert_refused_by_force(&mut host, with![FEE], "backfill has ended");
}

#[test]
fn a_migration_of_each_row_cannot_continue_with_the_token_of_other_steps() {
    assert_refused_by_force(&mut half_done(), with![EACH], "the same kind of steps");
}

#[test]
fn a_migration_that_was_only_planned_can_be_performed_by_a_migrate() {
    let mut host = host(&[5]);
    host.activate("0.2.0", with![EACH], nothing).unwrap();
    host.activate("0.1.0", &PLAIN, nothing).unwrap();
    host.activate("0.3.0", &PLAIN, |ctx, _| to_cents(ctx)).unwrap();
    host.activate("0.4.0", with![EACH.performed_by("0.3.0")], nothing).unwrap();
    assert_eq!(prices(&mut host), [500]);
}

#[test]
fn a_row_cannot_move_to_where_it_would_be_converted_again() {
    static MOVED: Collections =
        collections![INDEXED_PRICES, BY_PRICE].migrations(&[Migration::each_row(
            "move",
            &INDEXED_PRICES,
            |ctx, key, price| INDEXED_PRICES.insert(ctx, &(key + 1), &(price + 9)),
        )]);
    let mut host = host(&[5, 6]);
    host.activate("0.2.0", &MOVED, nothing).unwrap();
    assert!(host.step().unwrap_err().message().contains("would get a later row"));
}

#[test]
fn the_way_back_ends_with_the_first_change() {
    let mut host = host(&[0, 6, 7]);
    host.activate("0.2.0", with![EACH], nothing).unwrap();
    assert_eq!(host.step(), Ok(true));
    for version in ["0.1.0", "0.1.1"] {
        host.activate(version, &PLAIN, nothing).unwrap();
    }
    // The migration had passed this row.
    host.change(|ctx| PRICES.insert(ctx, &0, &5)).unwrap();
    host.activate("0.2.0", with![EACH], nothing).unwrap();
    assert_eq!(host.step(), Ok(true));
    assert!(refusal(&mut host, "0.1.1", &PLAIN).contains("0.2.0 has converted"));
    assert_eq!(prices(&mut host), [500, 600, 700]);
}
