//! Two replicas with couriers, for the tests of effects.

use balsa_protocol::command::command::Kind;
use balsa_protocol::command::{self as pb, EffectState};
use prost::Message;

use super::harness::{apply, call, checkpoint, command, fingerprint, open, outcome, transfer};
use crate::command::{Outcome, Reply};
use crate::state_machine::{StateMachine, View};
use crate::testing::courier::{self, Answer, Count, Effect};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{Text, install, on_a_wasm_thread};

/// The first apply version with calls between modules, and with effects.
const EFFECTS_VERSION: u32 = 6;

pub const SHOP: &str = "shop";
pub const MAIL: &str = "mail";
const STATES: [EffectState; 4] =
    [EffectState::Waiting, EffectState::Held, EffectState::Failed, EffectState::Unknown];

/// A replica with the module [`SHOP`] and the target [`MAIL`].
pub struct Shop {
    pub machine: StateMachine,
    pub now_ms: u64,
    /// Its entries, with their replies.
    pub log: Vec<(balsa_protocol::raft::Entry, Reply)>,
}

/// Runs `test`. Then another replica must get the same from its log, in other batches, and with a
/// restart and a snapshot between them.
pub fn with_shop(test: impl FnOnce(&mut Shop) + Send) {
    on_a_wasm_thread(|| {
        let mut shop = Shop::new();
        let begun = shop.log.len();
        test(&mut shop);
        shop.counts();
        let (entries, expected): (Vec<_>, Vec<_>) = shop.log.into_iter().unzip();
        let third = (entries.len() - begun).div_ceil(3);
        let (restart, snapshot) = (begun + third, entries.len().min(begun + 2 * third));
        let disk = SimDisk::default();
        let mut first = open(&disk);
        let mut replies = apply(&mut first, &entries[..restart]).unwrap();
        checkpoint(&mut first).unwrap();
        drop(first);
        let (mut second, mut last) = (open(&disk), open(&SimDisk::default()));
        replies.extend(apply(&mut second, &entries[restart..snapshot]).unwrap());
        transfer(&second, &mut last, 1 << 20).unwrap();
        replies.extend(apply(&mut last, &entries[snapshot..]).unwrap());
        assert!(replies == expected);
        assert_eq!(fingerprint(&last), fingerprint(&shop.machine));
        assert_eq!(last.reader().view().outboxes(), shop.machine.reader().view().outboxes());
    });
}

pub fn request(module: &str, method: &str, request: Vec<u8>, key: &str) -> Kind {
    call(&courier::path(module, method), request.into(), key)
}

pub fn to_mail(handler: &str) -> Vec<u8> {
    courier::effect(MAIL, handler).encode_to_vec()
}

/// Without `status`, the effect is given up.
pub fn answer(row: &pb::Effect, status: Option<u32>) -> pb::Answer {
    pb::Answer {
        target: row.target.clone(),
        excerpt: String::new(),
        number: row.number,
        key: row.key.clone(),
        response: status.map(|status| pb::Response { status, body: "ok".into(), headers: vec![] }),
        reason: if status.is_none() { "timed out" } else { "" }.into(),
        ..pb::Answer::default()
    }
}

pub fn answers(rows: &[pb::Effect], status: Option<u32>) -> pb::Answers {
    pb::Answers { answers: rows.iter().map(|row| answer(row, status)).collect(), bounded: false }
}

pub fn message<M: Message + Default>(outcome: Outcome) -> M {
    let Outcome::Ok(bytes) = outcome else { panic!("{outcome:?}") };
    M::decode(bytes).unwrap()
}

impl Shop {
    #[expect(clippy::new_without_default)]
    pub fn new() -> Self {
        Self::on(open(&SimDisk::default()))
    }

    pub fn on(machine: StateMachine) -> Self {
        let mut shop = Self { machine, now_ms: 1_000_000, log: Vec::new() };
        shop.set_targets([courier::target(MAIL)]);
        assert_eq!(shop.machine.progress().apply_version(), EFFECTS_VERSION);
        shop.courier(SHOP, "0.1.0");
        shop
    }

    pub fn view(&self) -> std::sync::Arc<View> {
        self.machine.reader().view()
    }

    pub fn enter(&mut self, kind: Kind) -> Outcome {
        self.append(command(self.view().index() + 1, self.now_ms, kind))
    }

    pub fn append(&mut self, entry: balsa_protocol::raft::Entry) -> Outcome {
        let reply = apply(&mut self.machine, std::slice::from_ref(&entry)).unwrap().remove(0);
        self.log.push((entry, reply));
        outcome(self.reply())
    }

    /// Of the last entry.
    pub fn reply(&self) -> &Reply {
        &self.log.last().unwrap().1
    }

    pub fn set_targets(&mut self, targets: impl Into<Vec<pb::Target>>) {
        let policy = Some(pb::Policy { targets: targets.into(), ..pb::Policy::default() });
        self.enter(Kind::SetPolicy(pb::SetPolicy { policy }));
    }

    fn generation(&self, name: &str) -> u64 {
        self.view().registry().row(name).map_or(0, |row| row.generation)
    }

    pub fn courier(&mut self, name: &str, version: &str) {
        self.activate(name, &courier::wasm(name, version), None);
    }

    pub fn activate(&mut self, name: &str, wasm: &[u8], max_bytes: Option<u64>) {
        for mut kind in install(name, wasm, self.generation(name)) {
            if let Kind::Activate(activate) = &mut kind {
                activate.limits.get_or_insert_default().max_bytes = max_bytes;
            }
            assert!(matches!(self.enter(kind), Outcome::Ok(_)), "{:?}", self.reply());
        }
    }

    pub fn stop(&mut self, name: &str) {
        let (expected_generation, name) = (self.generation(name), name.into());
        self.enter(Kind::Deactivate(pb::Deactivate {
            name,
            expected_generation,
            ..<_>::default()
        }));
    }

    /// Has the shop send an effect, and returns its row.
    pub fn send(&mut self, handler: &str) -> pb::Effect {
        self.send_from(SHOP, &courier::effect(MAIL, handler))
    }

    pub fn send_from(&mut self, module: &str, effect: &Effect) -> pb::Effect {
        let key: Text = message(self.enter(request(module, "Send", effect.encode_to_vec(), "")));
        let number = self.view().outbox(&effect.target).last_number();
        let row =
            self.view().effect(&effect.target, EffectState::Waiting, number).unwrap().unwrap();
        assert_eq!(row.key, key.text);
        row
    }

    /// Logs answers until all are applied, and returns how many have counted in each entry.
    pub fn answer(&mut self, mut rows: &[pb::Effect], status: Option<u32>) -> Vec<u64> {
        let mut counts = Vec::new();
        loop {
            let step: pb::EffectsStep = message(self.enter(Kind::Answers(answers(rows, status))));
            counts.push(step.count);
            let Some(next) = step.next else { return counts };
            rows = &rows[next as usize..];
        }
    }

    /// Logs all steps of a change, and returns their counts.
    pub fn change(&mut self, mut change: pb::ChangeEffects) -> Vec<u64> {
        let mut counts = Vec::new();
        loop {
            let step: pb::EffectsStep = message(self.enter(Kind::ChangeEffects(change.clone())));
            counts.push(step.count);
            let Some(next) = step.next else { return counts };
            assert!(next > change.first);
            change.first = next;
        }
    }

    pub fn all(&self, state: EffectState) -> pb::ChangeEffects {
        self.view().outbox(MAIL).retry(state)
    }

    pub fn retry(&mut self, state: EffectState) -> Vec<u64> {
        self.change(self.all(state))
    }

    pub fn drop_all(&mut self, state: EffectState) -> Vec<u64> {
        self.change(pb::ChangeEffects { drop: true, ..self.all(state) })
    }

    pub fn rows(&self, state: EffectState) -> Vec<pb::Effect> {
        let mut rows = Vec::<pb::Effect>::new();
        loop {
            let after = rows.last().map_or(0, |row| row.number);
            match self.view().effects(MAIL, state, after, 100).unwrap() {
                page if page.is_empty() => return rows,
                page => rows.extend(page),
            }
        }
    }

    /// How many effects wait, are held, have failed and are unknown. The rows must agree.
    pub fn counts(&self) -> [u64; 4] {
        STATES.map(|state| {
            let rows = self.rows(state);
            let (first, since_ms) = rows.first().map_or((0, 0), |it| (it.number, it.since_ms));
            let bytes = rows.iter().map(|row| row.encoded_len() as u64).sum();
            let expected = pb::EffectQueue { count: rows.len() as u64, bytes, first, since_ms };
            assert_eq!(self.view().outbox(MAIL).queue(state), expected);
            expected.count
        })
    }

    pub fn query(&self, module: &str, method: &str, request: Vec<u8>) -> Outcome {
        self.view().query(&courier::path(module, method), "", request.into(), None).unwrap().outcome
    }

    /// How many answers the shop's handlers have taken.
    pub fn taken(&self) -> u64 {
        message::<Count>(self.query(SHOP, "Count", Vec::new())).answers
    }

    /// What the handler of an effect has got.
    pub fn told(&self, row: &pb::Effect) -> Answer {
        message(self.query(&row.module, "Get", Text { text: row.key.clone() }.encode_to_vec()))
    }
}
