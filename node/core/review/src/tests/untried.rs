//! A step that a rollback cannot undo is tried to its end, or is an objection.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use balsa_engine::storage;
use balsa_engine::testing::{Tape, module_wasm};
use balsa_protocol::command::TrialFindingKind::BackgroundWork;
use balsa_sdk::abi::Declaration;
use prost::Message;

use super::invariants::checked;
use super::lacks::WRITES_MUCH;
use super::work::{DECLARED, UNCONVERTIBLE, converted, with_seats};
use super::{Begun, Pot, Report, rebuilt, with_module, with_pot};
use crate::compare::Kind::{self, Trial, Untried};
use crate::{Review, Stage, Urgency, Watcher};

pub(super) fn kinds(review: &Review) -> Vec<Kind> {
    review.objections().iter().map(|objection| objection.kind).collect()
}

fn ending_at(is_end: impl Fn(Stage<'_>) -> bool + Send + Sync + 'static) -> Watcher {
    Arc::new(move |stage, _| if is_end(stage) { Err("no room".into()) } else { Ok(()) })
}

/// Each urgency gets the objection, apart from a rollback. Its id lets the next review pass.
#[track_caller]
fn assert_untried(begin: impl Fn() -> Begun, finish: impl Fn(Begun) -> Review) {
    let review = |urgency, ids: &[String]| {
        let mut begun = begin();
        begun.candidate.urgency = urgency;
        begun.candidate.allowed.ids = ids.into();
        finish(begun)
    };

    for urgency in [Urgency::Normal, Urgency::Hotfix] {
        let rejected = review(urgency, &[]);
        assert_eq!((kinds(&rejected), rejected.record()), (vec![Untried], None), "{urgency:?}");
        let ids = [rejected.objections()[0].id()];
        assert!(rejected.rejection().unwrap().contains(&format!("--allow {}", ids[0])));

        let accepted = review(urgency, &ids);
        assert_eq!(accepted.rejection(), None);
        assert_eq!(accepted.record().unwrap().accepted, ids);
    }
    assert_eq!(review(Urgency::Rollback, &[]).rejection(), None);
}

/// Reviews the version under this watcher.
fn under(watcher: Watcher) -> impl Fn(Begun) -> Review {
    move |mut begun| {
        begun.bounds.watcher = watcher.clone();
        begun.run().0
    }
}

#[test]
fn a_migration_that_the_watcher_ends_is_an_objection_and_has_no_estimate() {
    let wasm = Tape { version: "0.2.0", backfill: 50, ..Tape::default() }.wasm();
    with_module("tape", &Tape::default().wasm(), |real| {
        let review = under(ending_at(|stage| matches!(stage, Stage::Migrating(10..))));
        assert_eq!(review(real.begin(&wasm)).pause_ms, 0);
        assert_untried(|| real.begin(&wasm), review);
    });
}

#[test]
fn a_migration_without_a_file_for_its_copy_is_an_objection() {
    let migrate = &format!("{WRITES_MUCH} (call $backfill (i32.const 0) (i32.const 0))");
    let wasm = Pot { migrate, backfill: "nop", ..Pot::default() }.wasm("0.2.0");
    with_pot(Pot::default(), |real| {
        let lacks_room = ending_at(|stage| matches!(stage, Stage::Copying(_)));
        assert_untried(|| real.begin(&wasm), under(lacks_room));

        let without_file = |mut begun: Begun| {
            begun.bounds.files = Some(Arc::new(|| Err(storage::Error::Damaged("no file".into()))));
            begun.run().0
        };
        assert_untried(|| real.begin(&wasm), without_file);
    });
}

#[test]
fn a_copy_asks_for_little_more_room_than_its_rows_take() {
    with_pot(Pot::default(), |real| {
        let mut begun = real.begin(&Pot { migrate: WRITES_MUCH, ..Pot::default() }.wasm("0.2.0"));
        let most = Arc::new(AtomicU64::new(0));
        let noted = most.clone();
        begun.bounds.watcher = Arc::new(move |stage, _| {
            if let Stage::Copying(write) = stage {
                noted.fetch_max(write.bytes, Relaxed);
            }
            Ok(())
        });

        begun.finish().assert_harmless(&[]);
        // The only row has 60,000 bytes.
        assert!((60_000..180_000).contains(&most.load(Relaxed)), "{most:?}");
    });
}

#[test]
fn a_conversion_that_the_watcher_ends_is_an_objection_and_so_is_the_index_of_its_map() {
    with_seats(|real| {
        for name in ["seats", "by-code"] {
            let watcher = ending_at(move |stage| match stage {
                Stage::Converting(of, _) | Stage::Working(of, _) => of == name,
                _ => false,
            });
            assert_untried(|| real.begin(&converted()), under(watcher));
        }
    });
}

#[test]
fn late_rows_that_were_not_converted_are_an_objection() {
    with_seats(|real| {
        let real = std::cell::RefCell::new(real);
        let finish = |begun: Begun| {
            let (mut review, copy) = begun.run();
            real.borrow_mut().seat(150, 1_515);
            copy.unwrap().late_rows.unwrap().check(&mut review, &ending_at(|_| true));
            review
        };
        assert_untried(|| real.borrow().begin(&converted()), finish);
    });
}

#[test]
fn a_hotfix_tries_its_conversion_beyond_its_time_for_other_work_unless_that_is_accepted() {
    with_seats(|real| {
        real.seat(150, UNCONVERTIBLE);
        let review = |accepts_untried: bool| {
            let mut begun = real.begin(&converted());
            let id = format!("untried:{}", begun.candidate.module.hash().short());
            begun.candidate.urgency = Urgency::Hotfix;
            begun.candidate.allowed.ids.extend(accepts_untried.then_some(id));
            under(ending_at(|stage| matches!(stage, Stage::Working(..))))(begun)
        };

        assert_eq!(Report::of(&review(false)).found()[0].0, BackgroundWork);
        assert_eq!(review(true).rejection(), None);
    });
}

#[test]
fn a_version_that_converts_nothing_needs_no_room_also_while_the_active_one_converts() {
    with_seats(|real| {
        let review = under(ending_at(|_| true));
        assert_eq!(review(real.begin(&rebuilt(module_wasm(DECLARED)))).rejection(), None);

        real.activate(DECLARED, &converted(), None);
        let hotfix = review(real.begin(&rebuilt(converted())));
        assert_eq!(hotfix.rejection(), None);
        assert!(hotfix.unchecked().iter().any(|what| what.contains("`seats`")), "{hotfix:?}");
    });
}

#[test]
fn the_conversion_of_a_stopped_module_counts_too() {
    with_seats(|real| {
        real.stop(DECLARED);
        let review = under(ending_at(|stage| matches!(stage, Stage::Converting(..))));
        assert_eq!(kinds(&review(real.begin(&converted()))), [Untried]);
    });
}

#[test]
fn during_a_migration_a_fix_passes_but_a_further_migration_is_an_objection() {
    let with = |version, migrations: &[&str]| {
        let migrations = migrations.iter().map(|name| (*name).into()).collect();
        let declaration = Declaration { migrations, ..<_>::default() }.encode_to_vec();
        Tape { version, backfill: 50, declaration: Some(&declaration), ..Tape::default() }.wasm()
    };
    with_module("tape", &Tape::default().wasm(), |real| {
        real.activate("tape", &with("0.2.0", &["first"]), None);
        assert!(real.view().is_backfilling("tape"));

        assert_eq!(real.begin(&with("0.2.1", &["first"])).run().0.rejection(), None);
        assert_untried(|| real.begin(&with("0.3.0", &["first", "second"])), |begun| begun.run().0);
    });
}

#[test]
fn the_first_line_of_a_rejection_has_the_id_also_beside_findings() {
    let wasm = Tape { backfill: 50, ..Tape::default() }.wasm();
    with_module("tape", &checked().named("tape", "0.0.1"), |real| {
        let review = under(ending_at(|_| true))(real.begin(&wasm));
        assert_eq!(kinds(&review), [Untried, Trial]);

        let ids: Vec<_> = review.objections().iter().map(|objection| objection.id()).collect();
        let why = review.rejection().unwrap();
        assert!(why.lines().next().unwrap().contains(&ids[0]) && why.contains(&ids[1]), "{why}");

        let mut accepting = real.begin(&wasm);
        accepting.candidate.allowed.ids = ids;
        assert_eq!(under(ending_at(|_| true))(accepting).rejection(), None);
    });
}
