//! The row that says which version of a module is wanted, and the entries that decide about it.

use balsa_protocol::command as pb;
use balsa_protocol::command::command::Kind;
use prost::Message;

use crate::command::{Outcome, Refusal, TrapClass};
use crate::state_machine::StateMachine;
use crate::testing::harness::{apply, command, open, outcome};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{Tape, install, on_a_wasm_thread};

const OUTDATED: Outcome = Outcome::Refused(Refusal::GenerationMismatch);

struct Log(StateMachine);

impl Log {
    fn enter(&mut self, kind: Kind) -> Outcome {
        let index = self.0.last_applied().map_or(1, |last| last.index + 1);
        outcome(&apply(&mut self.0, &[command(index, 1_000, kind)]).unwrap()[0])
    }

    fn row(&self) -> pb::Decided {
        self.0.reader().view().decision("tape").unwrap()
    }

    fn want(&mut self, expected_index: u64, deployment: &'static str) -> Outcome {
        let deployment = deployment.into();
        self.enter(Kind::Want(pb::Want { name: "tape".into(), expected_index, deployment }))
    }

    /// Uploads a first version, and returns the entry that would activate it in the present row.
    fn upload(&mut self) -> pb::Activate {
        let mut entries: Vec<_> = install("tape", &Tape::default().wasm(), 0).collect();
        let Some(Kind::Activate(activate)) = entries.pop() else { panic!("it comes last") };
        entries.into_iter().for_each(|part| drop(self.enter(part)));
        pb::Activate { decision: Some(self.decision()), ..activate }
    }

    fn decision(&self) -> pb::Decision {
        let expected_index = self.row().index;
        pb::Decision { expected_index, if_accepted: "yes".into(), if_refused: "no".into() }
    }

    fn serves(&self) -> bool {
        self.0.reader().registry().get("tape").is_some()
    }
}

#[test]
fn a_newer_request_keeps_every_entry_about_an_older_one_out() {
    on_a_wasm_thread(|| {
        let mut log = Log(open(&SimDisk::default()));
        log.want(0, "first");
        let first = log.decision();
        let activate = log.upload();
        log.want(first.expected_index, "second");
        let second = log.row();

        assert_eq!(log.want(first.expected_index, "third"), OUTDATED);
        assert_eq!(log.enter(Kind::Activate(activate.clone())), OUTDATED);
        let refuse = pb::Refuse { name: "tape".into(), decision: Some(first), ..<_>::default() };
        assert_eq!(log.enter(Kind::Refuse(refuse.clone())), OUTDATED);
        assert!(!log.serves());
        assert_eq!(log.row(), second);
        assert_eq!(log.0.reader().view().history(None).unwrap(), []);

        log.enter(Kind::Refuse(pb::Refuse { decision: Some(log.decision()), ..refuse }));
        assert_eq!(log.row().deployment, "no");
        log.enter(Kind::Activate(pb::Activate { decision: Some(log.decision()), ..activate }));
        assert!(log.serves());
        assert_eq!(log.row().deployment, "yes");
    });
}

#[test]
fn an_activation_that_has_failed_in_its_review_never_succeeds() {
    on_a_wasm_thread(|| {
        let mut log = Log(open(&SimDisk::default()));
        log.want(0, "pending");
        let activate = pb::Activate { must_fail: true, ..log.upload() };

        assert_eq!(log.enter(Kind::Activate(activate)), OUTDATED);
        assert!(!log.serves());
        assert_eq!(log.row().deployment, "pending");
    });
}

#[test]
fn a_skipped_activation_refuses_its_request() {
    on_a_wasm_thread(|| {
        let mut log = Log(open(&SimDisk::default()));
        log.want(0, "pending");
        let kind = Some(Kind::Activate(log.upload()));
        let command = pb::Command { kind, ..pb::Command::default() }.encode_to_vec().into();

        assert_eq!(log.enter(Kind::Skip(pb::Skip { command })), Outcome::Trap(TrapClass::Skipped));
        assert!(!log.serves());
        assert_eq!(log.row().deployment, "no");
        assert_eq!(log.0.reader().view().history(None).unwrap()[0].index, log.row().index);
    });
}
