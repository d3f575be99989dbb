//! The same for work in flight. Timers charge customers by effects, whose handler books the money
//! with a callee. Each of these fails at times, while versions convert prices, tags and timers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use prost::Message;

use super::seeded;
use crate::collections::{Collections, Migration};
use crate::effects::{Handler, Outcome, Response, Target};
use crate::private::invoke;
use crate::testing::{Exports, Host};
use crate::{
    Bytes, Context, Item, Kind, Map, Rpc, Status, Timers, Upgrade, Value, Versioned, collections,
    export_handlers,
};

const CUSTOMERS: u8 = 5;
const PERIOD_MS: u64 = 4_000;
const PRICES: Map<u8, u64> = Map::new("prices");
/// The customer whose timer and handler fail, after all their writes.
const POISON: Item<u32> = Item::new("poison");
const BOOK: Rpc<u64, ()> = Rpc::new("/books.Books/Book", Kind::Command);
/// These two are the callee's.
const BOOKED: Item<u64> = Item::new("booked");
const IS_CLOSED: Item<bool> = Item::new("closed");

/// In euros with version 0, and in cents with version 1.
#[derive(Clone, PartialEq, Message)]
struct Charge<const VERSION: u32> {
    #[prost(uint32, tag = "1")]
    customer: u32,
    #[prost(uint64, tag = "2")]
    price: u64,
}

impl<const VERSION: u32> Upgrade for Charge<VERSION> {
    const VERSION: u32 = VERSION;

    fn upgrade(_: u32, stored: Bytes) -> Result<Self, Status> {
        Self::from_stored(stored).map(|old| Self { price: old.price * 100, ..old })
    }
}

impl<const VERSION: u32> Charge<VERSION> {
    const ANSWERED: Handler<Versioned<Self>> = Handler::new("charged", |ctx, tag, outcome| {
        if matches!(outcome, Outcome::Answered(response) if response.is_success()) {
            invoke(ctx, BOOK, &(tag.price * 100_u64.pow(1 - VERSION)))?;
        }
        fail_if_poisoned(ctx, tag.customer)
    });
    const RENEWALS: Timers<u8> = Timers::new("renewals", Self::renew).every(PERIOD_MS);

    fn renew(ctx: &mut Context, customer: u8) -> Result<(), Status> {
        let tag = Self { customer: customer.into(), price: PRICES.get_or_default(ctx, &customer)? };
        let facts = format!("{customer} {} {}", ctx.due_ms().unwrap(), ctx.now_ms());
        let request = Target::new("bank").post("").body("text/plain", facts);
        request.name("renewal").send(ctx, &Self::ANSWERED, &Versioned(tag))?;
        fail_if_poisoned(ctx, customer.into())
    }
}

fn fail_if_poisoned(ctx: &Context, customer: u32) -> Result<(), Status> {
    if POISON.get(ctx)? == Some(customer) { Err(Status::internal("poison")) } else { Ok(()) }
}

const RENEWALS: Timers<u8> = Charge::<1>::RENEWALS;
const MOVED: Timers<u16> =
    Timers::new("moved", |ctx, key| Charge::<1>::renew(ctx, key as u8)).every(PERIOD_MS);
const REMINDERS: Timers<u8> = Timers::new("reminders", |_, _| Ok(()));

const TO_CENTS: Migration = Migration::in_steps("cents", |ctx, token| {
    let page = PRICES.range(ctx, ..).page(ctx, 2, &token)?;
    page.entries.iter().try_for_each(|(key, euros)| PRICES.insert(ctx, key, &(euros * 100)))?;
    Ok(page.next)
});
const MOVE: Migration = Migration::in_steps("move", |ctx, _| {
    let taken = RENEWALS.take(ctx, 2)?;
    taken.iter().try_for_each(|(key, time_ms)| MOVED.set(ctx, &u16::from(*key), *time_ms))?;
    Ok(if taken.is_empty() { Bytes::new() } else { "more".into() })
});

macro_rules! version {
    ($number:literal, $form:literal, [$($more:ident),*], [$($migration:ident),*]) => {{
        static ALL: Collections =
            collections![PRICES, POISON, Charge::<$form>::RENEWALS, $($more),*]
                .migrations(&[$($migration),*]);
        let handlers = export_handlers!([Charge::<$form>::ANSWERED]);
        Exports::new("billing", $number, &[]).collections(&ALL).handlers(handlers)
    }};
}

static VERSIONS: [Exports; 5] = [
    version!("0.1.0", 0, [], []),
    version!("0.1.1", 0, [REMINDERS], []),
    version!("0.2.0-rc.1", 1, [REMINDERS], [TO_CENTS]),
    version!("0.2.0", 1, [REMINDERS], [TO_CENTS]),
    version!("0.3.0", 1, [REMINDERS, MOVED], [TO_CENTS, MOVE]),
];
/// How many migrations each version has.
const MIGRATIONS: [u32; 5] = [0, 0, 1, 1, 2];

#[derive(Debug, Clone)]
enum Action {
    /// A customer, the price in euros, and the delay of the next renewal.
    Subscribe(u8, u64, u64),
    Cancel(u8),
    Remind(bool),
    Poison(u8),
    CloseBooks(bool),
    Advance(u64),
    Step,
    /// Without a status, the outcome is unknown.
    Answer(usize, Option<u16>),
    Activate(usize),
}

fn action() -> impl Strategy<Value = Action> {
    let status = prop::sample::select(&[Some(200), Some(200), Some(402), Some(503), None][..]);
    prop_oneof![
        6 => (0..CUSTOMERS, 1..50_u64, 0..3_000_u64)
            .prop_map(|(customer, euros, delay_ms)| Action::Subscribe(customer, euros, delay_ms)),
        1 => (0..CUSTOMERS).prop_map(Action::Cancel),
        1 => any::<bool>().prop_map(Action::Remind),
        2 => (0..=CUSTOMERS).prop_map(Action::Poison),
        1 => any::<bool>().prop_map(Action::CloseBooks),
        4 => (0..3_000_u64).prop_map(Action::Advance),
        4 => Just(Action::Step),
        6 => (0..4_usize, status).prop_map(|(at, status)| Action::Answer(at, status)),
        2 => (0..2_usize).prop_map(Action::Activate),
        2 => (0..VERSIONS.len()).prop_map(Action::Activate),
    ]
}

#[derive(Default)]
struct World {
    host: Host,
    version: usize,
    /// The last version that has brought a migration.
    converted_by: usize,
    /// How many migrations have changed data. There is no way back behind those.
    begun: u32,
    euros: BTreeMap<u8, u64>,
    renewals: BTreeMap<u8, u64>,
    /// By the key of its effect: the customer, and the price in euros.
    charges: BTreeMap<String, (u8, u64)>,
    booked_cents: u64,
    poison: u8,
    were_poisoned: BTreeSet<u8>,
    has_reminder: bool,
    is_closed: bool,
}

impl World {
    fn new() -> Self {
        let mut host = Host::of(VERSIONS[0]);
        host.fake("books", BOOK, |ctx, cents| {
            BOOKED.set(ctx, &(BOOKED.get_or_default(ctx)? + cents))?;
            if IS_CLOSED.get_or_default(ctx)? { Err(Status::aborted("closed")) } else { Ok(()) }
        });
        let mut world = Self { host, poison: CUSTOMERS, ..Self::default() };
        // It is never due, and gives each migration something to convert.
        world.act(Action::Subscribe(99, 1, u64::MAX / 2));
        world
    }

    fn unit(&self) -> u64 {
        100_u64.pow(MIGRATIONS[self.version].min(1))
    }

    fn act(&mut self, action: Action) {
        let (now_ms, unit) = (self.host.now().as_millis() as u64, self.unit());
        let (host, has_moved) = (&mut self.host, MIGRATIONS[self.version] == 2);
        match action {
            Action::Activate(new) => {
                let is_safe = MIGRATIONS[new] >= self.begun && (new > 0 || !self.has_reminder);
                let result = host.upgrade(VERSIONS[new]);
                // Once data is converted, an earlier version may be refused although it fits.
                if !is_safe || self.begun == 0 || new >= self.converted_by {
                    assert_eq!(result.is_ok(), is_safe, "{} to {new}: {result:?}", self.version);
                }
                if MIGRATIONS[new] > self.begun {
                    self.converted_by = self.converted_by.max(new);
                }
                self.version = if result.is_ok() { new } else { self.version };
            }
            Action::Step => {
                assert!(host.step().err().is_none_or(|error| error.message() == "poison"));
                self.account_for_renewals();
            }
            Action::Advance(ms) => {
                let errors = host.try_advance(Duration::from_millis(ms));
                assert!(errors.iter().all(|error| error.message() == "poison"), "{errors:?}");
                self.account_for_renewals();
                let mut late = self.renewals.iter().filter(|(_, at)| **at <= now_ms + ms);
                assert!(late.all(|(customer, _)| self.were_poisoned.contains(customer)));
            }
            Action::Answer(position, status) => self.answer(position, status),
            // A node refuses calls meanwhile.
            _ if host.is_backfilling() => {}
            Action::Subscribe(customer, euros, delay_ms) => {
                let time_ms = now_ms + delay_ms;
                host.change(|ctx| PRICES.insert(ctx, &customer, &(euros * unit))).unwrap();
                let set = host.change(|ctx| match has_moved {
                    true => MOVED.set(ctx, &u16::from(customer), time_ms),
                    false => RENEWALS.set(ctx, &customer, time_ms),
                });
                set.unwrap();
                self.euros.insert(customer, euros);
                self.renewals.insert(customer, time_ms);
            }
            Action::Cancel(customer) => {
                let was_set = host.change(|ctx| match has_moved {
                    true => MOVED.cancel(ctx, &u16::from(customer)),
                    false => RENEWALS.cancel(ctx, &customer),
                });
                assert_eq!(was_set, Ok(self.renewals.remove(&customer).is_some()));
            }
            Action::Remind(_) if self.version == 0 => {}
            Action::Remind(is_set) => {
                assert_eq!(host.change(|ctx| REMINDERS.cancel(ctx, &0)), Ok(self.has_reminder));
                if is_set {
                    host.change(|ctx| REMINDERS.set(ctx, &0, u64::MAX / 2)).unwrap();
                }
                self.has_reminder = is_set;
            }
            Action::Poison(customer) => {
                host.change(|ctx| POISON.set(ctx, &customer.into())).unwrap();
                self.poison = customer;
                self.were_poisoned.insert(customer);
            }
            Action::CloseBooks(is_closed) => {
                host.within("books", |it| it.change(|ctx| IS_CLOSED.set(ctx, &is_closed))).unwrap();
                self.is_closed = is_closed;
            }
        }
    }

    /// Each new effect is of a renewal that was due, and healthy ones come in order of time.
    fn account_for_renewals(&mut self) {
        let has_moved = self.host.read(|ctx| Ok(MOVED.entries(ctx).next().is_some())).unwrap();
        self.begun = MIGRATIONS[self.version].min(1) + u32::from(has_moved);
        let mut last_ms = 0;
        for effect in self.host.effects() {
            if self.charges.contains_key(&effect.key) {
                continue;
            }
            let mut facts = str::from_utf8(&effect.body).unwrap().split(' ');
            let [customer, due_ms, ran_ms] =
                [(); 3].map(|()| facts.next().unwrap().parse::<u64>().unwrap());
            let customer = customer as u8;
            assert!(due_ms <= ran_ms && customer != self.poison);
            let next_ms = ran_ms - (ran_ms - due_ms) % PERIOD_MS + PERIOD_MS;
            assert_eq!(self.renewals.insert(customer, next_ms), Some(due_ms));
            if !self.were_poisoned.contains(&customer) {
                assert!(std::mem::replace(&mut last_ms, due_ms) <= due_ms);
            }
            self.charges.insert(effect.key, (customer, self.euros[&customer]));
        }
    }

    fn answer(&mut self, position: usize, status: Option<u16>) {
        let Some(effect) = self.host.effects().into_iter().nth(position) else { return };
        let result = match status {
            Some(status) => self.host.answer(&effect, Response::new(status, "")),
            None => self.host.give_up(&effect),
        };
        if status == Some(503) {
            return;
        }
        let ((customer, euros), is_paid) = (self.charges[&effect.key], status == Some(200));
        let fails =
            customer == self.poison || is_paid && self.is_closed || self.host.is_backfilling();
        assert_eq!(result.is_err(), fails, "{result:?}");
        if !fails {
            self.charges.remove(&effect.key);
            self.booked_cents += if is_paid { euros * 100 } else { 0 };
        }
    }

    fn compare(&mut self) {
        let booked = self.host.within("books", |it| it.read(|ctx| BOOKED.get_or_default(ctx)));
        assert_eq!(booked, Ok(self.booked_cents));
        assert!(self.host.effects().iter().map(|it| &it.key).eq(self.charges.keys()));
        if self.host.is_backfilling() {
            return;
        }
        for (&customer, euros) in &self.euros {
            let price = self.host.read(|ctx| PRICES.get(ctx, &customer));
            assert_eq!(price, Ok(Some(euros * self.unit())));
            let renewal = self.host.read(|ctx| match MIGRATIONS[self.version] {
                2 => MOVED.get(ctx, &u16::from(customer)),
                _ => RENEWALS.get(ctx, &customer),
            });
            assert_eq!(renewal, Ok(self.renewals.get(&customer).copied()));
        }
    }
}

fn run(actions: Vec<Action>) {
    let mut world = World::new();
    let calm = [Action::Advance(0), Action::Poison(CUSTOMERS), Action::CloseBooks(false)];
    for action in actions.into_iter().chain(calm).chain([Action::Advance(60_000)]) {
        world.act(action);
        world.compare();
    }
    // Without its causes of failure, no renewal is late, and each charge is booked.
    assert!(world.renewals.values().all(|at| u128::from(*at) > world.host.now().as_millis()));
    (0..world.charges.len()).for_each(|_| world.answer(0, Some(200)));
    world.compare();
    assert_eq!(world.host.effects(), []);
}

proptest! {
    #![proptest_config(seeded(100, 1))]
    #[test]
    fn each_renewal_is_charged_and_booked_once(actions in prop::collection::vec(action(), 0..120)) {
        run(actions);
    }
}

mod long {
    use super::*;

    proptest! {
        #![proptest_config(seeded(2_000, 2))]
        #[test]
        #[ignore = "long"]
        fn each_renewal_is_charged_and_booked_once(all in prop::collection::vec(action(), 0..200)) {
            run(all);
        }
    }
}
