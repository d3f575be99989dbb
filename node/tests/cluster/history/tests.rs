//! Each test makes one thing wrong in a history that is right.

use std::ops::Range;

use super::Outcome::{Applied, Refused, Unknown};
use super::*;

fn span(seconds: Range<u64>) -> Span {
    Duration::from_secs(seconds.start)..Duration::from_secs(seconds.end)
}

fn put(seconds: Range<u64>, value: u64, outcome: Outcome) -> Put {
    Put { node: 0, span: span(seconds), key: "x".into(), value, outcome }
}

fn get(seconds: Range<u64>, index: u64, value: Option<u64>) -> Get {
    Get { node: 0, span: span(seconds), key: "x".into(), read: Read::Linearizable, index, value }
}

fn change(index: u64, value: u64, version: u64) -> Change {
    Change { index, key: "x".into(), value, version }
}

fn refused() -> Outcome {
    Refused("NO_LEADER".into())
}

/// Checks a right history after `edit`.
fn check(edit: impl FnOnce(&mut History, &mut Vec<Change>)) -> Checked {
    let mut changes = vec![change(10, 1, 1), change(20, 2, 2), change(30, 3, 3)];
    let puts = vec![
        put(2..3, 1, Applied(10)),
        // It is applied long after its client gave up.
        put(4..5, 2, Unknown),
        put(20..21, 3, refused()),
        put(22..23, 3, Unknown),
        put(24..25, 3, Applied(30)),
        put(26..27, 4, Unknown),
        put(28..29, 5, refused()),
    ];
    let gets = vec![get(0..1, 9, None), get(6..7, 11, Some(1)), get(10..11, 20, Some(2))];
    let mut history = History { puts, gets };
    edit(&mut history, &mut changes);
    history.check(&changes)
}

macro_rules! assert_finds {
    ($violation:ident, $edit:expr) => {
        let found = check($edit);
        assert!(
            matches!(found.as_ref().map_err(Box::as_ref), Err(Violation::$violation { .. })),
            "{found:?}"
        );
    };
}

#[test]
fn commands_with_unknown_outcomes_may_be_applied_late_or_never() {
    check(|_, _| {}).unwrap();
}

#[test]
fn a_query_during_a_command_may_see_either_value() {
    check(|it, _| it.gets.extend([get(24..26, 29, Some(2)), get(23..25, 30, Some(3))])).unwrap();
}

#[test]
fn a_query_must_see_an_acknowledged_command() {
    assert_finds!(StaleRead, |it, _| it.gets.push(get(26..27, 29, Some(2))));
}

#[test]
fn a_query_must_see_what_another_query_has_seen() {
    assert_finds!(StaleRead, |it, _| it.gets.push(get(12..13, 19, Some(1))));
}

#[test]
fn a_stale_query_may_be_old_but_not_below_its_minimum_index() {
    let stale = |min_index| Get { read: Read::Stale { min_index }, ..get(50..51, 10, Some(1)) };
    check(|it, _| it.gets.push(stale(10))).unwrap();
    assert_finds!(BelowMinIndex, |it, _| it.gets.push(stale(11)));
}

#[test]
fn a_query_must_return_the_value_at_its_index() {
    for value in [None, Some(2), Some(4)] {
        assert_finds!(WrongValue, |it, _| it.gets.push(get(50..51, 31, value)));
    }
    assert_finds!(WrongValue, |it, _| it.gets[1].key = "y".into());
}

#[test]
fn an_acknowledged_command_must_be_at_its_index() {
    assert_finds!(Lost, |_, changes| changes.truncate(2));
    assert_finds!(Lost, |it, _| it.puts.push(put(50..51, 3, Applied(31))));
}

#[test]
fn a_command_must_not_be_applied_twice() {
    assert_finds!(AppliedTwice, |_, changes| changes.push(change(40, 3, 4)));
}

#[test]
fn a_command_that_was_refused_or_never_sent_must_not_be_applied() {
    assert_finds!(NotSent, |it, _| it.puts[1].outcome = refused());
    assert_finds!(NotSent, |it, _| drop(it.puts.remove(1)));
    assert_finds!(NotSent, |it, _| it.puts[1].key = "y".into());
}

#[test]
fn a_command_must_not_take_effect_before_it_is_sent() {
    assert_finds!(EarlyWrite, |it, _| it.puts[1].span = span(12..13));
    // Only the attempt that was refused had begun.
    assert_finds!(EarlyWrite, |it, _| it.gets.push(get(20..21, 30, Some(3))));
}

#[test]
fn the_changes_must_be_complete_and_in_order() {
    assert_finds!(Disorder, |_, changes| drop(changes.remove(1)));
    assert_finds!(Disorder, |_, changes| changes[1].index = 10);
}
