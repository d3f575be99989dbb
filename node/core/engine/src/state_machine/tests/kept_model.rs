//! The rule for retries against a model, through full rooms, outages, erasures and the upgrade.
//! [`with_shop`] also checks that batches, a restart and a snapshot change no result.

use std::collections::BTreeMap;

use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::limits::Replicated;
use proptest::collection::vec;
use proptest::prelude::*;

use super::kept_keys::{FORGOTTEN, Got, KEEP_MS, SUCCEEDED, WINDOW_MS};
use crate::command::KEPT_KEYS_VERSION;
use crate::testing::harness::{called_by, key_at, tape_call};
use crate::testing::shop::{Shop, with_shop};

#[derive(Debug, Clone)]
enum Step {
    /// Makes a command with a key of this kind, and with this size of its response.
    Queue {
        is_timed: bool,
        size: &'static str,
    },
    Send(prop::sample::Index),
    SendNewest,
    Run(u64),
    Outage(u64),
    Room(u64),
    Erase,
}

fn step() -> impl Strategy<Value = Step> {
    let size = prop::sample::select(vec!["0", "1", "6"]);
    prop_oneof![
        6 => (any::<bool>(), size).prop_map(|(is_timed, size)| Step::Queue { is_timed, size }),
        4 => Just(Step::SendNewest),
        12 => any::<prop::sample::Index>().prop_map(Step::Send),
        4 => prop_oneof![4 => 0..3_000_u64, 1 => 0..KEEP_MS].prop_map(Step::Run),
        1 => (0..100 * KEEP_MS).prop_map(Step::Outage),
        1 => prop::sample::select(vec![0, 5_000, 1 << 30, 1 << 30]).prop_map(Step::Room),
        1 => Just(Step::Erase),
    ]
}

struct Command {
    call: Kind,
    is_timed: bool,
    /// When it was made, by the model's clock.
    made_ms: u64,
}

#[derive(Default)]
struct Model {
    commands: Vec<Command>,
    /// When each command has run, by the model's clock.
    ran_ms: BTreeMap<usize, u64>,
    /// Counts an outage as the longest pause between two entries.
    clock_ms: u64,
    /// The last times at which the rule has promised less.
    upgraded_ms: Option<u64>,
    squeezed_ms: Option<u64>,
    erased_ms: Option<u64>,
    is_squeezed: bool,
}

impl Model {
    fn take(&mut self, shop: &mut Shop, step: &Step) {
        let is_upgraded = self.upgraded_ms.is_some();
        match *step {
            Step::Queue { is_timed, size } => {
                let at = self.commands.len();
                let key =
                    if is_timed { key_at(shop.now_ms, at as u8) } else { format!("k{}", at / 2) };
                let caller = format!("user:{}", if is_upgraded { at % 2 } else { at + 2 });
                let key = if is_upgraded || is_timed { key } else { format!("old-{at}") };
                let call = called_by(&caller, tape_call("Big", size, &key));
                self.commands.push(Command { call, is_timed, made_ms: self.clock_ms });
            }
            Step::Send(_) | Step::SendNewest if self.commands.is_empty() => {}
            Step::Send(ref at) => self.send(shop, at.index(self.commands.len())),
            Step::SendNewest => self.send(shop, self.commands.len() - 1),
            Step::Run(ms) => {
                shop.run_for(ms);
                self.clock_ms += ms / 1000 * 1000;
            }
            Step::Outage(ms) => {
                shop.now_ms += ms;
                shop.enter(Kind::Tick(pb::Tick {}));
                self.clock_ms += ms.min(2000);
            }
            Step::Room(bytes) if is_upgraded => {
                shop.trim(Some(bytes), "");
                self.squeezed_ms =
                    if self.is_squeezed { Some(self.clock_ms) } else { self.squeezed_ms };
                self.is_squeezed = bytes < 1 << 30;
            }
            Step::Erase if is_upgraded => {
                shop.trim(None, "root");
                self.erased_ms = Some(self.clock_ms);
                // An erasure moves the clock, so that later responses are told from erased ones.
                self.clock_ms += 1;
            }
            Step::Room(_) | Step::Erase => {}
        }
        if self.is_squeezed {
            self.squeezed_ms = Some(self.clock_ms);
        }
    }

    fn send(&mut self, shop: &mut Shop, at: usize) {
        let (command, now_ms) = (&self.commands[at], self.clock_ms);
        let got = shop.attempt(command.call.clone());
        let is_after = |event_ms: Option<u64>, ms| event_ms.is_none_or(|event_ms| event_ms < ms);
        let is_new = |ms| self.upgraded_ms.is_some_and(|upgraded_ms| upgraded_ms < ms);
        // The times of the last keys from before the upgrade are rounded up.
        let has_promise = is_new(command.made_ms.saturating_sub(1000));

        let Some(&ran_ms) = self.ran_ms.get(&at) else {
            let must_run = !command.is_timed
                || has_promise
                    && now_ms - command.made_ms < KEEP_MS
                    && is_after(self.squeezed_ms, command.made_ms);
            assert!(got == Got::Ran || !must_run && got == Got::Other(FORGOTTEN), "{at}: {got:?}");
            self.ran_ms.extend((got == Got::Ran).then_some((at, now_ms)));
            return;
        };

        let kept_ms = if is_after(self.squeezed_ms, ran_ms) { KEEP_MS } else { WINDOW_MS };
        let is_kept = is_new(ran_ms) && now_ms - ran_ms <= kept_ms;
        match got {
            Got::Replay => {}
            Got::Other(SUCCEEDED) => {
                assert!(!(is_kept && is_after(self.erased_ms, ran_ms)), "{at}")
            }
            Got::Other(FORGOTTEN) => assert!(command.is_timed && !is_kept, "{at}"),
            other => panic!("the retry of {at} has got {other:?}"),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn nothing_runs_twice_and_each_promise_holds(steps in vec(step(), 250), upgrade in 0..60_usize) {
        with_shop(|shop| {
            shop.begin_with(KEPT_KEYS_VERSION - 1, Replicated::default());
            let mut model = Model::default();
            for (at, step) in steps.iter().enumerate() {
                if at == upgrade {
                    shop.enter(Kind::UseVersion(pb::UseVersion { apply_version: KEPT_KEYS_VERSION }));
                    model.upgraded_ms = Some(model.clock_ms);
                }
                model.take(shop, step);
            }
        });
    }
}
