//! Small outcomes under keys with a time, many in one row. A UUIDv7 has a time by itself, and an
//! opaque key gets one from its [fingerprint](super::fingerprints).
//!
//! Such keys are written once, expire together, and are almost never found. So those of one
//! *period*, by the time in the key, are appended to *packs* of about a page:
//!
//! ```text
//! pack = for each key: id (16 bytes), u16le length, balsa.command.v1.Session
//! ```
//!
//! The packs are the state. For periods that are in use, memory has a fingerprint of each id, so a
//! new key needs no read. No result depends on what is in memory.

use std::borrow::Cow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::ops::ControlFlow;

use crate::state_machine::rows::corrupt;
use crate::storage::Txn;
use crate::storage::keys::{self, Key};
use crate::wasm::HostFault;

pub(super) const PERIOD_MS: u64 = 100;
/// With its key, a pack fits into a page of 4 KiB. Only a single outcome makes it larger.
pub(super) const PACK_BYTES: usize = 4000;
/// A period stays in memory for one to two times this much log time after its last use.
const IDLE_MS: u64 = 5_000;
/// One with this many packs, as of a long stream, stays: commands would wait while it is read.
const LARGE_PACKS: u32 = 1000;

/// The hash of an idempotency key with its module and method.
type Id = [u8; 16];

/// Where a key belongs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place {
    period_ms: u64,
    id: Id,
}

#[derive(Debug, Default)]
pub(super) struct Packs {
    /// By their beginning.
    periods: BTreeMap<u64, Period>,
    /// The last packs of periods, by their keys, that have grown since [`Packs::write_back`].
    grown: BTreeMap<Vec<u8>, Vec<u8>>,
    /// When idle periods were last dropped.
    swept_ms: u64,
    /// No pack has a key below this.
    pub(super) from: Vec<u8>,
}

#[derive(Debug, Default)]
struct Period {
    /// Of each key, with the number of its pack.
    fingerprints: BTreeSet<(u32, u32)>,
    /// The number of the pack that grows.
    last: u32,
    /// Whether keys may also have rows of their own: large replies, and older apply versions.
    has_rows: bool,
    is_used: bool,
}

/// When the period of this time begins.
pub(super) fn period_of(time_ms: u64) -> u64 {
    time_ms - time_ms % PERIOD_MS
}

impl Place {
    /// For the key that a row of its own would have.
    pub(super) fn of(row_key: &[u8], minted_ms: u64) -> Self {
        let id = *blake3::hash(row_key).as_bytes().first_chunk().expect("it has 32 bytes");
        Self { period_ms: period_of(minted_ms), id }
    }

    fn pack(&self, number: u32) -> Vec<u8> {
        Key::SessionPack { period_ms: self.period_ms, number }.encode()
    }
}

impl Packs {
    /// The encoded session of a key, from a pack or from the row under `row_key`.
    pub(super) fn find(
        &mut self,
        txn: &Txn,
        place: Place,
        row_key: &[u8],
    ) -> Result<Option<Vec<u8>>, HostFault> {
        let (period, print) = (open(&mut self.periods, txn, place)?, fingerprint(&place.id));
        for (_, number) in period.fingerprints.range((print, 0)..=(print, u32::MAX)) {
            let key = place.pack(*number);
            let pack = match self.grown.get(&key) {
                Some(pack) => Cow::from(pack),
                None => txn.get(&key)?.ok_or_else(|| corrupt("a pack of keys is missing"))?.into(),
            };
            for record in records(&pack) {
                let (id, session) = record?;
                if *id == place.id {
                    return Ok(Some(session.to_vec()));
                }
            }
        }
        Ok(if period.has_rows { txn.get(row_key)? } else { None })
    }

    /// Adds a small session, and returns the bytes that it takes. The running command writes the
    /// pack that has no room for it, and must not be undone.
    pub(super) fn add(
        &mut self,
        txn: &mut Txn,
        place: Place,
        session: &[u8],
    ) -> Result<u64, HostFault> {
        let length = u16::try_from(session.len()).expect("it is small").to_le_bytes();
        let record = [&place.id, &length[..], session].concat();
        let period = open(&mut self.periods, txn, place)?;
        let mut key = place.pack(period.last);
        let mut pack = match self.grown.remove(&key) {
            Some(pack) => pack,
            None => txn.get(&key)?.unwrap_or_default(),
        };
        if !pack.is_empty() && pack.len() + record.len() > PACK_BYTES {
            txn.put(key, &pack);
            pack.clear();
            period.last += 1;
            key = place.pack(period.last);
        }
        pack.extend_from_slice(&record);
        debug_assert!(pack.len() <= PACK_BYTES.max(record.len()), "a pack outgrows its page");
        period.fingerprints.insert((fingerprint(&place.id), period.last));
        super::lower(&mut self.from, &key);
        self.grown.insert(key, pack);
        Ok(record.len() as u64)
    }

    /// Notes that a key has got a row of its own.
    pub(super) fn note_row(&mut self, place: Place) {
        self.periods.entry(place.period_ms).and_modify(|period| period.has_rows = true);
    }

    /// Puts the packs that have grown into the state, between two commands. They are not in the
    /// digest, because batches end at other entries on other nodes.
    pub(super) fn write_back(&mut self, txn: &mut Txn, time_ms: u64) {
        assert!(!txn.has_written(), "these writes would be missing in the digest");
        take(&mut self.grown).into_iter().for_each(|(key, pack)| txn.put(key, pack));
        txn.merge(|_, _| ());
        if time_ms.abs_diff(self.swept_ms) >= IDLE_MS {
            self.swept_ms = time_ms;
            self.periods
                .retain(|_, period| take(&mut period.is_used) || period.last >= LARGE_PACKS);
        }
    }

    pub(super) fn is_written_back(&self) -> bool {
        self.grown.is_empty()
    }

    /// Deletes a pack that was written back, and returns the number of its keys.
    pub(super) fn delete(
        &mut self,
        txn: &mut Txn,
        key: Vec<u8>,
        pack: &[u8],
    ) -> Result<u64, HostFault> {
        assert!(!self.grown.contains_key(&key), "a deleted pack of keys would come back");
        self.periods.remove(&decode_key(&key)?.0);
        txn.delete(key);
        records(pack).map(|record| record.map(|_| 1)).sum()
    }
}

/// The period of `place`, which is read if it is not in memory.
fn open<'a>(
    periods: &'a mut BTreeMap<u64, Period>,
    txn: &Txn,
    place: Place,
) -> Result<&'a mut Period, HostFault> {
    let period = match periods.entry(place.period_ms) {
        Entry::Occupied(known) => known.into_mut(),
        Entry::Vacant(unknown) => unknown.insert(Period::read(txn, place.period_ms)?),
    };
    period.is_used = true;
    Ok(period)
}

impl Period {
    fn read(txn: &Txn, period_ms: u64) -> Result<Self, HostFault> {
        debug_assert_eq!(period_ms, period_of(period_ms), "two periods would overlap");
        let (mut period, mut result) = (Self::default(), Ok(()));
        let times = [period_ms, period_ms + PERIOD_MS];
        let [start, end] = times.map(|time| keys::session_packs_before(time).1);
        txn.scan(&start, Some(&end), false, &mut |key, pack| {
            result = period.note(key, pack);
            if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        let [start, end] = times.map(|time| keys::timed_sessions_before(time).1);
        txn.scan(&start, Some(&end), false, &mut |_, _| {
            period.has_rows = true;
            ControlFlow::Break(())
        })?;
        result.map(|()| period)
    }

    fn note(&mut self, key: &[u8], pack: &[u8]) -> Result<(), HostFault> {
        self.last = decode_key(key)?.1;
        for record in records(pack) {
            self.fingerprints.insert((fingerprint(record?.0), self.last));
        }
        Ok(())
    }
}

fn fingerprint(id: &Id) -> u32 {
    // Few bits, so that keys of tests have the same ones.
    let mask = if cfg!(test) { 0xff } else { u32::MAX };
    u128::from_le_bytes(*id) as u32 & mask
}

fn decode_key(key: &[u8]) -> Result<(u64, u32), HostFault> {
    match Key::decode(key) {
        Some(Key::SessionPack { period_ms, number }) => Ok((period_ms, number)),
        _ => Err(corrupt("a row among the packs of keys is none")),
    }
}

fn records(mut pack: &[u8]) -> impl Iterator<Item = Result<(&Id, &[u8]), HostFault>> {
    std::iter::from_fn(move || {
        let rest = Some(take(&mut pack)).filter(|rest| !rest.is_empty())?;
        let record = rest.split_first_chunk().and_then(|(id, rest)| {
            let (length, rest) = rest.split_first_chunk()?;
            let (session, rest) = rest.split_at_checked(u16::from_le_bytes(*length).into())?;
            pack = rest;
            Some((id, session))
        });
        Some(record.ok_or_else(|| corrupt("a pack of keys is cut short")))
    })
}
