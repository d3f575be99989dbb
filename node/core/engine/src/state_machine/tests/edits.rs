//! Operators' edits of rows. Their input is a script of [`relay`].

use balsa_protocol::admin::edit_failure::Kind as Failure;
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::limits::RECENT_EDITS_MAX;

use super::super::edit_result;
use super::calls::{Modules, with_modules};
use crate::command::{Outcome, Refusal};
use crate::testing::harness::{self, outcome};
use crate::testing::relay;

fn with_editable(test: impl FnOnce(&mut Modules) + Send) {
    with_modules(|modules| {
        assert_eq!(modules.activate("A", relay::EDITS, |_| ()), "");
        test(modules);
    });
}

impl Modules {
    /// An edit of the module `a`, with a new id.
    fn edit(&self, steps: &str) -> pb::EditRows {
        let view = self.machine.reader().view();
        pb::EditRows {
            module: "a".into(),
            module_hash: view.module_schema("a").unwrap().hash,
            edit: relay::request(&format!("AC{steps}")).1,
            request_id: view.index(),
            ..pb::EditRows::default()
        }
    }

    fn batch(&self, import: &str, [from, to]: [u64; 2], steps: &str) -> pb::EditRows {
        pb::EditRows { import_id: import.to_owned().into(), from, to, ..self.edit(steps) }
    }

    /// The index at which it took effect.
    fn edited(&mut self, edit: pb::EditRows) -> Result<u64, Failure> {
        let reply = self.enter(Kind::EditRows(edit));
        edit_result(outcome(&reply), None).map(|done| done.index).map_err(|failure| failure.kind())
    }

    fn position(&self, import: &'static str) -> u64 {
        self.machine.reader().view().import_position("a", &import.into()).unwrap()
    }
}

#[test]
fn an_edit_that_is_logged_twice_runs_once() {
    with_editable(|it| {
        for import in ["", "file"] {
            let edit = it.batch(import, [0, 7], "+k1@1");
            let index = it.edited(edit.clone()).unwrap();
            assert_eq!(it.run("AC?k+k2"), "1");
            assert_eq!(it.edited(edit), Ok(index));
            assert_eq!(it.run("AQ?k"), "2");
        }
        assert!(it.machine.reader().view().next_alarm().is_some());
        assert_eq!(it.edited(it.batch("file", [0, 7], "+k3")), Err(Failure::OtherPosition));
        it.edited(it.batch("file", [7, 5], "+k4")).unwrap();
        assert_eq!(it.position("file"), 5);
    });
}

#[test]
fn a_failed_edit_leaves_neither_rows_nor_a_position() {
    with_editable(|it| {
        for (step, failure) in [
            ("!", Failure::Refused),
            ("#", Failure::Refused),
            ("(BC+k1)", Failure::Refused),
            ("~", Failure::TooLarge),
            ("b", Failure::Busy),
        ] {
            let edit = it.batch("file", [0, 1], &format!("+k1{step}"));
            assert_eq!(it.edited(edit), Err(failure), "{step}");
        }
        let edit = it.batch("file", [0, 1], "+k1");
        // The first does not take edits, and the second does not exist.
        for module in ["ab", "z"] {
            let other = pb::EditRows { module: module.into(), ..edit.clone() };
            assert_eq!(it.edited(other), Err(Failure::Refused));
        }
        assert_eq!(it.run("AQ?k"), "");
        it.activate("A", &[relay::EDITS, relay::BACKFILLS].concat(), |_| ());
        assert_eq!(it.edited(edit), Err(Failure::OtherVersion));
        assert_eq!(it.position("file"), 0);
    });
}

#[test]
fn an_edit_waits_for_a_backfill() {
    with_modules(|it| {
        it.activate("A", &[relay::EDITS, relay::BACKFILLS].concat(), |_| ());
        assert_eq!(it.edited(it.edit("+k1")), Err(Failure::Busy));
        it.enter(harness::alarm("a"));
        it.edited(it.edit("+k1")).unwrap();
    });
}

#[test]
fn an_edit_keeps_within_a_quota_and_a_full_disk() {
    with_modules(|it| {
        it.activate("A", relay::EDITS, |activate| {
            activate.limits = Some(pb::ModuleLimits { max_bytes: Some(100), ..<_>::default() });
        });
        it.edited(it.edit("+k1")).unwrap();
        assert_eq!(it.edited(it.batch("file", [0, 1], "K")), Err(Failure::NoRoom));
        let bounded = |edit| pb::EditRows { bounded: true, ..edit };
        assert_eq!(it.edited(bounded(it.batch("file", [0, 1], "+l1"))), Err(Failure::NoRoom));
        assert_eq!(it.position("file"), 0);
        assert_eq!(it.machine.reader().view().usage("a").unwrap().unwrap().bytes, 2);
        it.edited(bounded(it.edit("-k"))).unwrap();
        assert_eq!(it.run("AQ?k?l"), "");
    });
}

#[test]
fn an_import_is_remembered_until_many_others_follow_or_its_module_is_dropped() {
    with_editable(|it| {
        it.edited(it.batch("file", [0, 1], "+k1")).unwrap();
        for _ in 0..=RECENT_EDITS_MAX {
            it.edited(it.edit("+k1")).unwrap();
        }
        for other in 0..RECENT_EDITS_MAX {
            assert_eq!(it.position("file"), 1);
            it.edited(it.batch(&other.to_string(), [0, 1], "+k1")).unwrap();
        }
        assert_eq!(["file", "0"].map(|import| it.position(import)), [0, 1]);
        let expected_generation = it.generation("a");
        let stop = pb::Deactivate { name: "a".into(), expected_generation, ..<_>::default() };
        it.enter(Kind::Deactivate(stop));
        it.enter(Kind::Drop(pb::Drop { name: "a".into(), ..<_>::default() }));
        assert_eq!(it.position("0"), 0);
    });
}

#[test]
fn no_call_of_a_client_or_a_module_reaches_an_edit() {
    with_editable(|it| {
        for path in ["/relay.v1.A/balsa_edit", "/balsa.admin.v1.Operator/EditRows"] {
            let call = harness::call(path, it.edit("+k1").edit, "");
            let reply = it.enter(harness::called_by("operator", call));
            assert_eq!(outcome(&reply), Outcome::Refused(Refusal::UnknownMethod));
            let caller = format!(
                r#"(data (i32.const 256) "{path}")
                (func (export "balsa_call") (param i32 i32) (result i32)
                  (drop (call $invoke (i32.const 256) (i32.const {}) (i32.const 0) (i32.const 0)
                    (i32.const 0) (i32.const 0)))
                  (i32.const 0))"#,
                path.len()
            );
            assert_eq!(it.activate("B", &caller, |_| ()), "");
            assert_eq!(it.run("BC"), "CalleeMissing");
        }
        assert_eq!(it.run("AQ?k"), "");
    });
}
