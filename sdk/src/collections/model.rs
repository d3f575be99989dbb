//! A module in six versions goes through random writes, upgrades, rollbacks, timers and interrupted
//! work, and is compared with a plain model after each of them.

mod billing;
mod versions;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::building::WORK;
use crate::testing::{Host, Live};
use crate::{Bytes, Code, Status};
use versions::{FIRED, HOLDS, POISON, Seat, TICK, Update, VERSIONS, Version};

const SEATS: u8 = 8;
/// No action removes it, so that versions of values are never forgotten.
const LAST_SEAT: u8 = 99;

#[derive(Debug, Clone)]
enum Action {
    Put(u8, Seat),
    Remove(u8),
    Note(u8),
    /// In one of two schedules, a seat is to be removed after so many milliseconds.
    Hold(usize, u8, u64),
    Cancel(usize),
    Tick(u64),
    /// The handlers fail for this seat.
    Poison(u8),
    Advance(u64),
    Step,
    Activate(usize),
    /// The feed's client connects, and reads so many messages.
    Follow(usize),
}

fn action() -> impl Strategy<Value = Action> {
    let seat = (1..4_u64, 0..12_u32).prop_map(|(price, code)| Seat { price, code });
    prop_oneof![
        8 => (0..SEATS, seat).prop_map(|(key, seat)| Action::Put(key, seat)),
        2 => (0..SEATS).prop_map(Action::Remove),
        2 => (0..SEATS).prop_map(Action::Note),
        3 => (0..2_usize, 0..SEATS, 0..3_000_u64).prop_map(|(a, b, c)| Action::Hold(a, b, c)),
        1 => (0..9_usize).prop_map(Action::Cancel),
        1 => (0..3_000_u64).prop_map(Action::Tick),
        1 => (0..SEATS).prop_map(Action::Poison),
        2 => (0..2_000_u64).prop_map(Action::Advance),
        8 => Just(Action::Step),
        // There is no way back from the last two, so they are rare.
        4 => (0..4_usize).prop_map(Action::Activate),
        1 => (0..VERSIONS.len()).prop_map(Action::Activate),
        3 => (1..9_usize).prop_map(Action::Follow),
    ]
}

#[derive(Default)]
struct Model {
    seats: BTreeMap<u8, Seat>,
    changes: Vec<(u8, Option<Seat>)>,
    /// The price that each log index has put.
    history: Vec<(u64, u64)>,
    notes: BTreeSet<u8>,
    /// By number: schedule, seat and time.
    holds: BTreeMap<u32, (usize, u8, u64)>,
    tick_ms: Option<u64>,
    /// Each seat that has been poisoned, and the one that is.
    poisoned: (BTreeSet<u8>, u8),
    /// The log index up to which handlers are accounted for.
    fired: u64,
    has_cents: bool,
    is_backfilling: bool,
}

/// A client of the feed.
#[derive(Default)]
struct Client {
    seats: BTreeMap<u8, Seat>,
    cursor: Bytes,
    /// How many changes it has got, once it has all entries.
    position: Option<usize>,
    /// The feed may have begun anew.
    is_outdated: bool,
}

struct World {
    host: Host,
    version: &'static Version,
    model: Model,
    client: Client,
}

impl World {
    fn new() -> Self {
        let (host, version) = (Host::new(), &VERSIONS[0]);
        let model = Model { poisoned: (BTreeSet::new(), SEATS), ..Model::default() };
        let mut world = Self { host, version, model, client: Client::default() };
        world.activate(version);
        world.put(LAST_SEAT, Seat { price: 9, code: 99 });
        world
    }

    fn act(&mut self, action: Action) {
        let Self { host, version, model, .. } = self;
        let now_ms = host.now().as_millis() as u64;
        match action {
            Action::Activate(number) => self.activate(&VERSIONS[number]),
            Action::Step if model.is_backfilling => {
                let steps = Cell::new(0);
                let one = host.backfill(|ctx, token| match steps.replace(1) {
                    0 => versions::copy_notes(ctx, token),
                    _ => Err(Status::aborted("interrupted")),
                });
                model.is_backfilling = one.is_err();
            }
            // A node refuses calls meanwhile.
            _ if model.is_backfilling => {}
            Action::Put(key, seat) => self.put(key, seat),
            Action::Remove(key) => {
                host.change(|ctx| (version.remove)(ctx, key)).unwrap();
                model.change(key, None);
            }
            Action::Note(key) => {
                host.change(|ctx| (version.note)(ctx, key)).unwrap();
                model.notes.insert(key);
            }
            Action::Hold(schedule, key, delay_ms) => {
                let (number, time_ms) = (host.index() as u32, now_ms + delay_ms);
                host.change(|ctx| HOLDS[schedule].set(ctx, &(number, key), time_ms)).unwrap();
                model.holds.insert(number, (schedule, key, time_ms));
            }
            Action::Cancel(position) => {
                let Some(&number) = model.holds.keys().nth(position) else { return };
                let (schedule, key, time_ms) = model.holds.remove(&number).unwrap();
                let cancel = |ctx: &mut _| Ok(HOLDS[schedule].cancel(ctx, &(number, key), time_ms));
                assert_eq!(host.change(cancel), Ok(true));
            }
            Action::Tick(delay_ms) => {
                host.change(|ctx| TICK.set(ctx, now_ms + delay_ms)).unwrap();
                model.tick_ms = Some(now_ms + delay_ms);
            }
            Action::Poison(key) => {
                host.change(|ctx| POISON.set(ctx, &key.into())).unwrap();
                model.poisoned.0.insert(key);
                model.poisoned.1 = key;
            }
            Action::Step => {
                assert!(host.step().err().is_none_or(|error| error.message() == "poison"));
                self.account_for_handlers();
            }
            Action::Advance(ms) => {
                let errors = host.try_advance(Duration::from_millis(ms));
                assert!(errors.iter().all(|error| error.message() == "poison"), "{errors:?}");
                self.account_for_handlers();
                let Model { holds, poisoned, tick_ms, .. } = &self.model;
                let waits =
                    |(_, key, at): &(_, u8, u64)| *at > now_ms + ms || poisoned.0.contains(key);
                assert!(holds.values().all(waits), "{holds:?}");
                assert!(tick_ms.is_none_or(|at| at > now_ms + ms));
            }
            Action::Follow(messages) => self.follow(messages),
        }
    }

    fn activate(&mut self, new: &'static Version) {
        let has_moved = self.version.has_new_notes;
        let is_safe =
            (new.reads_cents || !self.model.has_cents) && (new.has_new_notes || !has_moved);
        let moves = new.has_new_notes && !has_moved;
        let migrate = |ctx: &mut crate::Context, _| {
            if moves {
                ctx.start_backfill();
            }
            Ok(())
        };
        let result = self.host.activate(new.number, new.collections, migrate);
        // The version that has moved the notes is the oldest that understands them.
        let record = self.host.read(|ctx| super::activation::RECORD.get(ctx)).unwrap().unwrap();
        let is_safe = is_safe && !(has_moved && *new.number < *record.migrated_by);
        assert_eq!(
            result.is_ok(),
            is_safe,
            "{} to {}: {result:?}",
            self.version.number,
            new.number
        );
        if result.is_ok() {
            self.client.is_outdated |= new.unit != self.version.unit;
            self.model.has_cents |= new.unit == 100;
            self.model.is_backfilling |= moves;
            self.version = new;
        }
    }

    fn is_building(&mut self, index: &str) -> bool {
        self.host.read(|ctx| Ok(WORK.contains(ctx, index))).unwrap()
    }

    fn put(&mut self, key: u8, seat: Seat) {
        let (version, seats) = (self.version, &self.model.seats);
        let is_new_code = seats.get(&key).is_none_or(|old| old.code != seat.code);
        let is_taken = version.by_code.is_some()
            && is_new_code
            && seats.values().any(|other| other.code == seat.code);
        match self.host.change(|ctx| (version.put)(ctx, key, seat)).map_err(|error| error.code()) {
            Ok(()) => {
                assert!(!is_taken, "a duplicate was accepted");
                self.model.change(key, Some(seat));
                self.model.history.push((self.host.index(), seat.price));
            }
            Err(Code::AlreadyExists) => assert!(is_taken),
            Err(Code::Unavailable) => assert!(self.is_building("by-code")),
            Err(code) => panic!("{code:?}"),
        }
    }

    /// Each handler that has run was due, and ran once.
    fn account_for_handlers(&mut self) {
        let model = &mut self.model;
        let fired = self.host.read(|ctx| FIRED.after(ctx, model.fired, usize::MAX)).unwrap();
        model.fired = fired.index;
        for (_, fired) in fired.changes {
            let Some(number) = fired.hold else {
                assert!(model.tick_ms.take().expect("it is set") <= fired.time_ms);
                continue;
            };
            let (_, key, time_ms) = model.holds.remove(&number).expect("it is set");
            assert!(time_ms <= fired.time_ms && key != model.poisoned.1);
            model.change(key, None);
        }
    }

    fn follow(&mut self, messages: usize) {
        let Self { host, version, model, client } = self;
        let updates = match Live::new(version.follow, client.cursor.clone()).next(host) {
            Ok(updates) => updates,
            Err(error) => {
                assert!(error.code() == Code::OutOfRange && client.is_outdated, "{error}");
                return *client = Client::default();
            }
        };
        client.is_outdated &= !client.cursor.is_empty();
        let is_all = updates.len() <= messages;
        for Update { cursor, key, seat, is_change } in updates.into_iter().take(messages) {
            client.cursor = cursor;
            let Some(key) = key.map(|key| key as u8) else {
                assert_eq!((&client.seats, client.position), (&model.seats, None));
                client.position = Some(model.changes.len());
                continue;
            };
            if let Some(position) = &mut client.position {
                assert_eq!((is_change, (key, seat)), (true, model.changes[*position]));
                *position += 1;
            }
            let before = match seat {
                Some(seat) => client.seats.insert(key, seat),
                None => client.seats.remove(&key),
            };
            assert!(is_change || before.is_none(), "an entry came twice");
        }
        assert!(!is_all || client.position == Some(model.changes.len()));
    }

    /// Each read is right, or waits for an index that is being built.
    fn compare(&mut self) {
        assert_eq!(self.host.check(), Ok(()));
        if self.model.is_backfilling {
            return;
        }
        let version = self.version;
        assert_eq!(self.host.read(version.seats).unwrap(), self.model.seats);
        assert_eq!(self.host.read(version.notes).unwrap(), self.model.notes);
        let &(_, last) = self.model.history.last().unwrap();
        for &(index, price) in self.model.history.iter().rev().step_by(3).take(3) {
            assert_eq!(self.host.read(|ctx| (version.prices)(ctx, index)), Ok([price, last]));
        }
        let sorted = |by: fn(&Seat) -> u64| {
            let mut keys: Vec<_> = self.model.seats.keys().copied().collect();
            keys.sort_by_key(|key| by(&self.model.seats[key]));
            keys
        };
        let indexes = [
            (version.by_price_name, Some(version.by_price), sorted(|seat| seat.price)),
            ("by-code", version.by_code, sorted(|seat| seat.code.into())),
        ];
        for (name, read, expected) in indexes {
            match read.map(|read| self.host.read(read)) {
                Some(Ok(keys)) => assert_eq!(keys, expected, "{name}"),
                Some(Err(error)) => assert!(self.is_building(name), "{error}"),
                None => {}
            }
        }
        let codes: BTreeSet<_> = self.model.seats.values().map(|seat| seat.code).collect();
        let is_unique = version.by_code.is_some() && !self.is_building("by-code");
        assert!(!is_unique || codes.len() == self.model.seats.len());
    }

    /// Without its causes of failure, all work ends, and leaves nothing behind.
    fn settle(&mut self) {
        while self.model.is_backfilling {
            self.act(Action::Step);
        }
        self.act(Action::Poison(SEATS));
        let (mut codes, seats) = (BTreeSet::new(), self.model.seats.clone());
        for (key, _) in seats.into_iter().filter(|(_, seat)| !codes.insert(seat.code)) {
            self.act(Action::Remove(key));
        }
        self.act(Action::Advance(100_000));
        self.compare();
        (0..2).for_each(|_| self.follow(usize::MAX));
        assert_eq!((&self.client.seats, self.model.holds.len()), (&self.model.seats, 0));
        assert_eq!(self.host.alarm(), None);
        let collections = self.version.collections;
        for (key, value) in self.host.state() {
            let is_declared = collections.listed.iter().any(|collection| collection.has(key));
            assert!(is_declared || key.starts_with(b"balsa.record"), "{}", key.escape_ascii());
            let is_rewritten = value.starts_with(b"\xc0\xa3\x09\x01");
            assert!(is_rewritten || self.version.unit == 1 || !key.starts_with(b"seats\x01"));
        }
    }
}

impl Model {
    fn change(&mut self, key: u8, seat: Option<Seat>) {
        let before = match seat {
            Some(seat) => self.seats.insert(key, seat),
            None => self.seats.remove(&key),
        };
        if seat.or(before).is_some() {
            self.changes.push((key, seat));
        }
    }
}

fn run(actions: Vec<Action>) {
    let mut world = World::new();
    for action in actions {
        world.act(action);
        world.compare();
    }
    world.settle();
}

fn seeded(cases: u32, seed: u64) -> ProptestConfig {
    ProptestConfig { rng_seed: RngSeed::Fixed(seed), ..ProptestConfig::with_cases(cases) }
}

proptest! {
    #![proptest_config(seeded(150, 1))]
    #[test]
    fn the_module_agrees_with_its_model(actions in prop::collection::vec(action(), 0..120)) {
        run(actions);
    }
}

mod long {
    use super::*;

    proptest! {
        #![proptest_config(seeded(5_000, 2))]
        #[test]
        #[ignore = "long"]
        fn the_module_agrees_with_its_model(actions in prop::collection::vec(action(), 0..200)) {
            run(actions);
        }
    }
}
