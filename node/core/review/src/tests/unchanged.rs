//! A release reads the rows of an unchanged index or copy at most once, and keeps their work.

use std::sync::Arc;

use balsa_engine::command::Outcome;
use balsa_engine::state_machine::sdk_rows;
use balsa_engine::storage::Txn;
use balsa_engine::testing::harness::{alarm, open};
use balsa_engine::testing::shop::Shop;
use balsa_engine::testing::sim_disk::SimDisk;
use balsa_engine::testing::{module_wasm, on_a_wasm_thread};
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_sdk::abi::{Phase, Work};

use super::work::DECLARED;
use super::{Begun, Real, rebuilt, with_module};
use crate::{Review, Stage, Urgency, Watcher};

/// Each has its number as its code. A build needs three steps for them.
const SEATS: u32 = 900;
/// The only seat for which the functions of the releases differ. No activation looks at it.
const SPECIAL: u32 = 500;
/// Those of the module `derived`, in the order of a review.
const ALL: [&str; 3] = ["by-code", "by-row", "numbers"];
/// So little that an entry of the log has only one step of a build.
const COMMAND_FUEL: u64 = 5_000_000;
const OTHER_KEY: char = '1';
const NO_KEY: char = '2';
const KEY_TWICE: char = '3';
const CHANGES: [(&str, char); 4] =
    [("by-code", OTHER_KEY), ("by-row", OTHER_KEY), ("by-row", NO_KEY), ("numbers", NO_KEY)];

fn first() -> Vec<u8> {
    module_wasm("balsa-sdk-derived")
}

fn replaced(mut wasm: Vec<u8>, old: &str, new: &str) -> Vec<u8> {
    let at = wasm.windows(old.len()).position(|bytes| bytes == old.as_bytes()).unwrap();
    wasm[at..at + old.len()].copy_from_slice(new.as_bytes());
    wasm
}

fn with_other_text() -> Vec<u8> {
    replaced(first(), "no seat has this code", "no seat has that code")
}

/// A release whose function for `collection` has another rule for the special seat.
fn with_rule(collection: &str, rule: char) -> Vec<u8> {
    replaced(first(), &format!("{collection}:0"), &format!("{collection}:{rule}"))
}

/// The module has just got `by-row` and `numbers`, and has all seats but the special one.
fn with_new_work(test: impl FnOnce(&mut Real<'_>) + Send) {
    with_module(DECLARED, &module_wasm(DECLARED), |real| {
        real.add_seats();
        real.release_unreviewed(&first());
        test(real);
    });
}

fn with_all_complete(test: impl FnOnce(&mut Real<'_>) + Send) {
    with_new_work(|real| {
        real.finish_work();
        test(real);
    });
}

impl Real<'_> {
    fn add_seats(&mut self) {
        (0..SEATS).filter(|seat| *seat != SPECIAL).for_each(|seat| self.seat(seat, seat));
    }

    fn work(&self, name: &str) -> Option<Work> {
        sdk_rows::work(&Txn::new(self.view().state().clone()), DECLARED, name).unwrap()
    }

    /// The names of the work that has steps left.
    fn pending(&self) -> Vec<String> {
        let all = sdk_rows::all_work(&Txn::new(self.view().state().clone()), DECLARED).unwrap();
        let pending = all.into_iter().filter(|(_, work)| work.phase() != Phase::Unspecified);
        pending.map(|(name, _)| name).collect()
    }

    fn progress(&self, name: &str) -> (Phase, u64) {
        self.work(name).map(|work| (work.phase(), work.rows)).unwrap()
    }

    /// Returns the progress of that work, which has then filled some rows, but not all.
    fn fill_some(&mut self, name: &str) -> (Phase, u64) {
        while !matches!(self.progress(name), (Phase::Fill, 1..)) {
            self.enter(alarm(DECLARED));
        }
        self.progress(name)
    }

    /// Then the module's own audit finds each index and copy in agreement with its map.
    fn finish_work(&mut self) {
        while self.view().is_due(DECLARED) {
            self.enter(alarm(DECLARED));
        }
        assert_eq!(self.pending(), [""; 0]);

        let view = self.view();
        let audit = view.check(DECLARED, view.registry().get(DECLARED).unwrap()).unwrap().unwrap();
        assert!(matches!(audit.outcome, Outcome::Ok(_)), "{:?}", audit.outcome);
    }

    fn release_unreviewed(&mut self, wasm: &[u8]) {
        let mut candidate = self.begin(wasm).candidate;
        candidate.activate.limits.get_or_insert_default().command_fuel = Some(COMMAND_FUEL);
        self.activate_after(&Review::new(&candidate), candidate, wasm);
    }

    fn release(&mut self, wasm: &[u8]) -> Review {
        self.release_as(wasm, |_| (), |_| ())
    }

    /// Does what a leader does. `late` runs between the review and its last round.
    fn release_as(
        &mut self,
        wasm: &[u8],
        prepare: impl FnOnce(&mut Begun),
        late: impl FnOnce(&mut Self),
    ) -> Review {
        let mut begun = self.begin(wasm);
        prepare(&mut begun);
        let (candidate, watcher) = (begun.candidate.clone(), begun.bounds.watcher.clone());
        let (mut review, copy) = begun.run();

        late(self);
        if let Some(mut late_rows) = copy.unwrap().late_rows {
            late_rows.check(&mut review, &watcher);
        }
        assert_eq!(review.rejection(), None);
        self.activate_after(&review, candidate, wasm);
        review
    }
}

/// A hotfix whose time is over at these stages.
fn out_of_time(is_late: fn(Stage<'_>) -> bool) -> impl FnOnce(&mut Begun) {
    let watcher: Watcher =
        Arc::new(move |stage, _| if is_late(stage) { Err("no time".into()) } else { Ok(()) });
    |begun| {
        begun.candidate.urgency = Urgency::Hotfix;
        begun.bounds.watcher = watcher;
    }
}

fn all_but(changed: &str) -> Vec<&str> {
    ALL.into_iter().filter(|name| *name != changed).collect()
}

#[test]
fn a_release_with_another_text_reads_each_row_once_and_leaves_no_work() {
    with_all_complete(|real| {
        let review = real.release(&with_other_text());

        assert_eq!(review.kept_work, ALL);
        // Each index, and the map once for each index and for the copy.
        assert_eq!(review.figures.compared_rows, 5 * u64::from(SEATS - 1));
        assert_eq!(review.figures.entries, 1, "no step has run on the copy");
        assert_eq!(real.pending(), [""; 0]);
        real.finish_work();
    });
}

#[test]
fn a_hotfix_and_a_rollback_leave_no_work_on_a_unique_index_either() {
    with_all_complete(|real| {
        for (urgency, wasm) in [(Urgency::Hotfix, with_other_text()), (Urgency::Rollback, first())]
        {
            real.release_as(&wasm, |begun| begun.candidate.urgency = urgency, |_| ());
            assert_eq!(real.work("by-code?"), None);
            real.finish_work();
        }
    });
}

#[test]
fn the_same_program_in_another_file_reads_no_row() {
    with_all_complete(|real| {
        let review = real.release(&rebuilt(first()));

        assert_eq!(review.kept_work, ALL);
        assert_eq!((review.figures.compared_rows, review.figures.entries), (0, 1));
        assert_eq!(real.pending(), [""; 0]);
    });
}

#[test]
fn a_function_that_differs_for_one_row_is_noticed_and_the_others_are_kept() {
    with_all_complete(|real| {
        real.seat(SPECIAL, SPECIAL);
        for (changed, rule) in CHANGES {
            // The way back is a change too.
            for wasm in [with_rule(changed, rule), first()] {
                let review = real.release(&wasm);
                assert_eq!(review.kept_work, all_but(changed), "{changed}:{rule}");
                assert_eq!(real.pending().len(), 1, "{changed}:{rule}");
                real.finish_work();
            }
        }
    });
}

#[test]
fn a_key_that_is_returned_twice_is_no_change() {
    with_all_complete(|real| {
        real.seat(SPECIAL, SPECIAL);
        assert_eq!(real.release(&with_rule("by-row", KEY_TWICE)).kept_work, ALL);
    });
}

#[test]
fn a_difference_in_a_row_that_is_written_during_the_review_is_noticed() {
    with_all_complete(|real| {
        for (changed, rule) in CHANGES {
            let late = |real: &mut Real<'_>| real.seat(SPECIAL, SPECIAL);
            let review = real.release_as(&with_rule(changed, rule), |_| (), late);
            assert_eq!(review.kept_work, all_but(changed), "{changed}:{rule}");
            real.finish_work();

            real.seat(SPECIAL, 2 * SEATS);
            let harmless = |real: &mut Real<'_>| real.seat(7, 3 * SEATS);
            assert_eq!(real.release_as(&first(), |_| (), harmless).kept_work, ALL);
        }
    });
}

#[test]
fn what_a_review_has_not_read_to_the_end_is_checked_after_the_activation() {
    let amid_rows: fn(Stage<'_>) -> bool = |stage| matches!(stage, Stage::Working(_, 1..));
    for is_late in [amid_rows, |stage| matches!(stage, Stage::LateRows)] {
        with_all_complete(|real| {
            let late = |real: &mut Real<'_>| real.seat(7, 2 * SEATS);
            real.release_as(&with_other_text(), out_of_time(is_late), late);
            assert_eq!(real.pending(), ["by-code?", "by-row?", "numbers"]);
        });
    }
}

#[test]
fn a_build_and_a_copy_keep_their_progress_and_need_no_check() {
    for name in ["by-row", "numbers"] {
        with_new_work(|real| {
            let before = real.fill_some(name);
            let review = real.release(&with_other_text());

            assert!(review.kept_work.iter().any(|kept| kept == name));
            assert_eq!(real.progress(name), before);
            assert!(!real.work(name).unwrap().is_inherited);
            real.finish_work();
        });
    }
}

#[test]
fn a_build_keeps_what_it_has_done_during_the_review() {
    with_new_work(|real| {
        let at_the_copy = real.fill_some("by-row");
        let mut at_the_end = at_the_copy;
        let late = |real: &mut Real<'_>| {
            real.enter(alarm(DECLARED));
            at_the_end = real.progress("by-row");
        };
        real.release_as(&with_other_text(), |_| (), late);

        assert!(at_the_end.1 > at_the_copy.1);
        assert_eq!(real.progress("by-row"), at_the_end);
        real.finish_work();
    });
}

#[test]
fn a_build_or_a_copy_with_another_function_begins_anew() {
    for (name, is_late) in [("by-row", false), ("by-row", true), ("numbers", false)] {
        with_new_work(|real| {
            real.fill_some(name);
            real.seat(SPECIAL, if is_late { 2 * SEATS } else { SPECIAL });
            let late = |real: &mut Real<'_>| real.seat(SPECIAL, SPECIAL);
            real.release_as(&with_rule(name, OTHER_KEY), |_| (), late);

            assert_eq!(real.progress(name), (Phase::Sweep, 0));
            real.finish_work();
        });
    }
}

#[test]
fn a_build_that_no_review_has_compared_keeps_its_progress_and_is_then_checked() {
    with_new_work(|real| {
        // The build passes this seat. The activation does not look at it, for the rows behind it.
        real.seat(100, SPECIAL);
        (SEATS..SEATS + 40).for_each(|seat| real.seat(seat, seat));
        let before = real.fill_some("by-row");
        assert!(before.1 > 100);
        let changed = with_rule("by-row", OTHER_KEY);
        real.release_as(&changed, out_of_time(|stage| matches!(stage, Stage::Working(..))), |_| ());
        assert_eq!(real.progress("by-row"), before);

        // That two later versions are alike says nothing about the first rows.
        let review = real.release(&rebuilt(changed));
        assert_eq!(review.kept_work, ALL);
        real.finish_work();
        assert_eq!(real.work("by-row").unwrap().repaired, 2);
    });
}

#[test]
fn a_check_keeps_its_progress() {
    with_all_complete(|real| {
        real.release_unreviewed(&with_other_text());
        let before = real.fill_some("by-code?");
        real.release(&first());

        assert_eq!(real.progress("by-code?"), before);
        real.finish_work();
    });
}

#[test]
fn an_activation_keeps_no_work_while_nodes_of_the_previous_release_may_apply_it() {
    on_a_wasm_thread(|| {
        let machine = open(&SimDisk::default());
        let mut shop = Shop { machine, now_ms: 1_000_000, log: Vec::new() };
        let real = &mut Real(&mut shop);
        real.enter(Kind::UseVersion(pb::UseVersion { apply_version: 14 }));
        real.activate(DECLARED, &first(), None);
        real.add_seats();

        let begun = real.begin(&with_other_text());
        let candidate = begun.candidate.clone();
        let (mut review, _) = begun.run();
        assert!(review.kept_work.is_empty() && review.outdated_builds.is_empty());

        review.kept_work = ALL.map(String::from).into();
        real.activate_after(&review, candidate, &with_other_text());
        assert_eq!(real.pending(), ["by-code?", "by-row?", "numbers"]);
    });
}
