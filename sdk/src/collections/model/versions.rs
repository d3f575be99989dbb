//! The versions of the module that the model is compared with.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;

use crate::collections::{Collections, Event, Feed, Timer};
use crate::{
    Bytes, Context, Index, IndexedMap, Item, Journal, Map, Schedule, Sender, Status, Upgrade,
    Value, Versioned, Versions, View, collections,
};

/// As clients see it, in euros.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Seat {
    #[prost(uint64, tag = "1")]
    pub(super) price: u64,
    #[prost(uint32, tag = "2")]
    pub(super) code: u32,
}

/// As it is stored: in euros with version 0, and in cents with version 1.
#[derive(Clone, Copy, PartialEq, Message)]
struct Stored<const VERSION: u32> {
    #[prost(uint64, tag = "1")]
    price: u64,
    #[prost(uint32, tag = "2")]
    code: u32,
}

impl<const VERSION: u32> Upgrade for Stored<VERSION> {
    const VERSION: u32 = VERSION;
    const NEWEST_VERSION: u32 = 1;

    fn upgrade(version: u32, stored: Bytes) -> Result<Self, Status> {
        let Seat { price, code } = Seat::from_stored(stored)?;
        Ok(Self { price: if version == 0 { price * 100 } else { price / 100 }, code })
    }
}

trait Form: Value + Copy {
    const UNIT: u64;
    fn new(price: u64, code: u32) -> Self;
    fn fields(self) -> (u64, u32);

    fn seat(self) -> Seat {
        let (price, code) = self.fields();
        assert_eq!(price % Self::UNIT, 0);
        Seat { price: price / Self::UNIT, code }
    }
}

impl Form for Seat {
    const UNIT: u64 = 1;

    fn new(price: u64, code: u32) -> Self {
        Self { price, code }
    }

    fn fields(self) -> (u64, u32) {
        (self.price, self.code)
    }
}

impl<const VERSION: u32> Form for Versioned<Stored<VERSION>> {
    const UNIT: u64 = 100_u64.pow(VERSION);

    fn new(price: u64, code: u32) -> Self {
        Self(Stored { price, code })
    }

    fn fields(self) -> (u64, u32) {
        (self.price, self.code)
    }
}

/// A message of the feed. Without a key, it says that the client has all entries.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Update {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) cursor: Bytes,
    #[prost(uint32, optional, tag = "2")]
    pub(super) key: Option<u32>,
    #[prost(message, optional, tag = "3")]
    pub(super) seat: Option<Seat>,
    #[prost(bool, tag = "4")]
    pub(super) is_change: bool,
}

/// The handler of a hold has run, or else that of the timer.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Fired {
    #[prost(uint32, optional, tag = "1")]
    pub(super) hold: Option<u32>,
    #[prost(uint64, tag = "2")]
    pub(super) time_ms: u64,
}

pub(super) const FIRED: Journal<Fired> = Journal::new("fired");
pub(super) const POISON: Item<u32> = Item::new("poison");
pub(super) const TICK: Timer = Timer::new("tick", |ctx| fire(ctx, None));
/// To set and cancel entries. Each version declares them with its own handler.
pub(super) const HOLDS: [Schedule<(u32, u8)>; 2] = holds(|_, _| unreachable!());
const OLD_NOTES: Map<u8, ()> = Map::new("notes");
const NEW_NOTES: Map<u16, ()> = Map::new("notes-2");

type Release = fn(&mut Context, (u32, u8)) -> Result<(), Status>;

const fn holds(release: Release) -> [Schedule<(u32, u8)>; 2] {
    [Schedule::new("holds").on(release), Schedule::running("leases").on(release)]
}

fn fire(ctx: &mut Context, hold: Option<u32>) -> Result<(), Status> {
    FIRED.append(ctx, &Fired { hold, time_ms: ctx.now_ms() }).map(drop)
}

/// A step of the backfill.
pub(super) fn copy_notes(ctx: &mut Context, token: Bytes) -> Result<Bytes, Status> {
    let page = OLD_NOTES.range(ctx, ..).page(ctx, 1, &token)?;
    page.entries.iter().try_for_each(|(key, ())| NEW_NOTES.insert(ctx, &u16::from(*key), &()))?;
    Ok(page.next)
}

type Read<T> = fn(&View) -> Result<T, Status>;

pub(super) struct Version {
    pub(super) number: &'static str,
    pub(super) collections: &'static Collections,
    pub(super) unit: u64,
    pub(super) reads_cents: bool,
    pub(super) has_new_notes: bool,
    pub(super) by_price_name: &'static str,
    pub(super) put: fn(&mut Context, u8, Seat) -> Result<(), Status>,
    pub(super) remove: fn(&mut Context, u8) -> Result<(), Status>,
    pub(super) note: fn(&mut Context, u8) -> Result<(), Status>,
    pub(super) seats: Read<BTreeMap<u8, Seat>>,
    pub(super) notes: Read<BTreeSet<u8>>,
    /// The last price that was put up to a log index, and up to now.
    pub(super) prices: fn(&View, u64) -> Result<[u64; 2], Status>,
    /// All keys, in the order of the index.
    pub(super) by_price: Read<Vec<u8>>,
    pub(super) by_code: Option<Read<Vec<u8>>>,
    pub(super) follow: fn(&View, Bytes, &mut Sender<Update>) -> Result<(), Status>,
}

macro_rules! version {
    ($number:literal, $form:ty, $by_price:literal, [$($by_code:ident)?], $notes:ident, $deleting:expr) => {{
        static SEATS: IndexedMap<u8, $form> = IndexedMap::new("seats", &[&BY_PRICE, $(&$by_code)?]);
        static BY_PRICE: Index<u64, u8, $form> =
            Index::new(&SEATS, $by_price, |_, seat| vec![seat.fields().0]);
        $(static $by_code: Index<u32, u8, $form> =
            Index::unique(&SEATS, "by-code", |_, seat| vec![seat.fields().1]);)?
        const CHANGES: Feed<u8, $form> = SEATS.feed("changes", 1_000);
        const LAST: Item<$form> = Item::new("last");
        const HISTORY: Versions<bool, $form> = Versions::new("history");
        static OWN_HOLDS: [Schedule<(u32, u8)>; 2] = holds(|ctx, (number, key)| {
            SEATS.remove(ctx, &key)?;
            fire(ctx, Some(number))?;
            let fails = POISON.get(ctx)? == Some(key.into());
            if fails { Err(Status::internal("poison")) } else { Ok(()) }
        });
        static COLLECTIONS: Collections = collections![
            SEATS, BY_PRICE, $($by_code,)? CHANGES, LAST, HISTORY, $notes, OWN_HOLDS[0],
            OWN_HOLDS[1], TICK, FIRED, POISON
        ]
        .deleting($deleting);
        let by_code: &[Read<_>] = &[$(|ctx| $by_code.range(ctx, ..).keys().collect())?];
        Version {
            number: $number,
            collections: &COLLECTIONS,
            unit: <$form>::UNIT,
            reads_cents: <$form>::READABLE_VERSION > 0,
            has_new_notes: $notes.name().len() == NEW_NOTES.name().len(),
            by_price_name: $by_price,
            put: |ctx, key, seat| {
                let stored = <$form>::new(seat.price * <$form>::UNIT, seat.code);
                SEATS.insert(ctx, &key, &stored)?;
                HISTORY.insert(ctx, &true, &stored)?;
                LAST.set(ctx, &stored)
            },
            remove: |ctx, key| SEATS.remove(ctx, &key).map(drop),
            note: |ctx, key| note(ctx, $notes, key),
            seats: |ctx| {
                let seats = SEATS.range(ctx, ..);
                seats.map(|entry| entry.map(|(key, stored)| (key, stored.seat()))).collect()
            },
            notes: |ctx| {
                let keys = $notes.range(ctx, ..).keys();
                keys.map(|key| Ok(u64::from(key?) as u8)).collect()
            },
            prices: |ctx, index| {
                let both = [HISTORY.get_at(ctx, &true, index)?, LAST.get(ctx)?];
                Ok(both.map(|stored| stored.unwrap().seat().price))
            },
            by_price: |ctx| BY_PRICE.range(ctx, ..).keys().collect(),
            by_code: by_code.first().copied(),
            follow: |ctx, cursor, out| CHANGES.follow(ctx, &cursor, out, update),
        }
    }};
}

fn update(cursor: Bytes, event: Event<u8, impl Form>) -> Option<Update> {
    let (key, seat, is_change) = match event {
        Event::Entry(key, stored) => (Some(key), Some(stored.seat()), false),
        Event::Current => (None, None, false),
        Event::Inserted(key, stored) => (Some(key), Some(stored.seat()), true),
        Event::Removed(key) => (Some(key), None, true),
    };
    Some(Update { cursor, key: key.map(u32::from), seat, is_change })
}

fn note<K: crate::Key + From<u8>>(
    ctx: &mut Context,
    map: Map<K, ()>,
    key: u8,
) -> Result<(), Status> {
    map.insert(ctx, &K::from(key), &())
}

pub(super) static VERSIONS: [Version; 6] = [
    version!("0.1.0", Seat, "by-price", [], OLD_NOTES, &[]),
    // A unique index, and another one is renamed.
    version!("0.2.0", Seat, "by-cost", [BY_CODE], OLD_NOTES, &[]),
    // It can read the cents of the next one.
    version!("0.2.1", Versioned<Stored<0>>, "by-price", [], OLD_NOTES, &[]),
    version!("0.3.0", Versioned<Stored<1>>, "by-price", [BY_CODE], OLD_NOTES, &[]),
    // A backfill moves the notes to a map with other keys.
    version!("0.4.0", Versioned<Stored<1>>, "by-price", [BY_CODE], NEW_NOTES, &["notes"]),
    version!("0.4.1", Versioned<Stored<1>>, "by-cost", [], NEW_NOTES, &["notes"]),
];
