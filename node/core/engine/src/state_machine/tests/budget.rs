//! What entries store while a disk is full.

use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::raft::entry::Payload;
use prost::Message;

use crate::command::{APPLY_VERSION, Outcome, Refusal};
use crate::testing::harness::{entry, key_at, tape_call};
use crate::testing::shop::{Shop, answers, message, with_shop};
use crate::testing::{Tape, install};

const BUDGET_BYTES: u64 = 24_000;

impl Shop {
    fn enter_within(&mut self, budget_bytes: u64, kind: Kind) -> Outcome {
        let command = pb::Command {
            apply_version: APPLY_VERSION,
            time_ms: self.now_ms,
            random: vec![0; 32].into(),
            kind: Some(kind),
            clock_ms: 0,
            budget_bytes,
        };
        let payload = Payload::Command(command.encode_to_vec().into());
        self.append(entry(self.view().index() + 1, Some(payload)))
    }

    fn refusal(&mut self, budget_bytes: u64, kind: Kind) -> Option<Refusal> {
        match self.enter_within(budget_bytes, kind) {
            Outcome::Ok(_) => None,
            Outcome::Refused(refusal) => Some(refusal),
            other => panic!("{other:?}"),
        }
    }

    /// Repeats a put with new keys until it is refused. Returns after how many, and why.
    fn put_until_refused(&mut self, text: &str) -> Option<(u8, Refusal)> {
        self.now_ms += 1;
        (0..u8::MAX).find_map(|count| {
            let put = tape_call("Put", text, &key_at(self.now_ms, count));
            Some((count, self.refusal(BUDGET_BYTES, put)?))
        })
    }
}

#[test]
fn large_replies_get_half_of_the_budget_and_keys_the_rest_until_they_expire() {
    with_shop(|shop| {
        shop.activate("tape", &Tape::default().wasm(), None);
        let large = format!("a={}", "x".repeat(5000));
        // Replies from before the disk was full are outside the reserve.
        for key in 0..10 {
            assert_eq!(shop.refusal(0, tape_call("Put", &large, &key.to_string())), None);
        }
        let before = shop.machine.progress().key_bytes();
        assert_eq!(shop.put_until_refused(&large), Some((2, Refusal::ReplyTooLarge)));
        let (count, why) = shop.put_until_refused(&format!("b={:030}", 1)).unwrap();
        assert!(count > 100 && why == Refusal::KeysFull, "{count}, {why:?}");
        assert!(shop.machine.progress().key_bytes() - before <= BUDGET_BYTES);
        assert_eq!(shop.refusal(BUDGET_BYTES, tape_call("Put", "b=2", "")), None);
        for _ in 0..62 {
            shop.now_ms += 2_000;
            shop.enter_within(BUDGET_BYTES, Kind::Tick(pb::Tick {}));
        }
        // The first replies are old now, and give their place to new ones.
        assert_eq!(shop.put_until_refused(&large), Some((10, Refusal::ReplyTooLarge)));
        assert!(shop.machine.progress().key_bytes() - before <= BUDGET_BYTES);
        let deleted = shop.enter_within(BUDGET_BYTES, tape_call("Delete", &large, "key"));
        assert!(matches!(deleted, Outcome::Ok(value) if value.len() > 5000));
    });
}

#[test]
fn opaque_keys_leave_the_budget_to_deletes_and_to_a_hotfix() {
    with_shop(|shop| {
        shop.activate("tape", &Tape::default().wasm(), None);
        shop.enter(tape_call("Put", "b=1", ""));
        let stored = [0, 1, 2, 3].map(|round| {
            let put = |at: u32| tape_call("Put", "b=1", &format!("order-{round}-{at}"));
            let stored =
                (0..).take_while(|at| shop.refusal(BUDGET_BYTES, put(*at)).is_none()).count();
            for _ in 0..62 {
                shop.now_ms += 2_000;
                shop.enter_within(BUDGET_BYTES, Kind::Tick(pb::Tick {}));
            }
            stored
        });
        assert!(stored[0] > 200 && stored[3] == 0, "{stored:?}");

        assert_eq!(shop.refusal(BUDGET_BYTES, tape_call("Delete", "b", "order-17")), None);
        for kind in install("fix", &Tape { service: "Fix", ..Tape::default() }.wasm(), 0) {
            assert_eq!(shop.refusal(BUDGET_BYTES, kind), None);
        }
    });
}

#[test]
fn an_answer_that_must_be_stored_waits_for_room() {
    with_shop(|shop| {
        let rows = [shop.send(""), shop.send("")];
        let mut both = answers(&rows, None);
        for (answer, status) in both.answers.iter_mut().zip([200, 500]) {
            let body = vec![0; BUDGET_BYTES as usize].into();
            answer.response = Some(pb::Response { status, body, headers: Vec::new() });
        }
        let step: pb::EffectsStep =
            message(shop.enter_within(BUDGET_BYTES, Kind::Answers(both.clone())));
        assert_eq!(
            (step.next, shop.reply().effects.len(), shop.counts()),
            (Some(1), 1, [1, 0, 0, 0])
        );
        shop.enter_within(0, Kind::Answers(both));
        assert_eq!(shop.counts(), [0, 0, 1, 0]);
    });
}

#[test]
fn an_upload_and_a_migration_wait_for_room() {
    with_shop(|shop| {
        for kind in install("tape", &Tape { migrate: "ok", ..Tape::default() }.wasm(), 0) {
            assert_eq!(shop.refusal(1, kind.clone()), Some(Refusal::DiskFull));
            assert!(shop.view().registry().get("tape").is_none());
            assert_eq!(shop.refusal(1 << 20, kind), None);
        }
        assert!(shop.view().registry().get("tape").is_some());
    });
}
