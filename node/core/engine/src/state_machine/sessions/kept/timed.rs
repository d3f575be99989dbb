//! The records of UUIDv7 keys, in [packs](super::packs) by the *period* of the time in the key.
//!
//! ```text
//! pack = for each command: id (12 bytes), time (6), hash of the request (6), 1 if it has failed
//! ```
//!
//! Memory has the periods that are in use, so a fresh key needs no read. A period must fit there, so
//! it has a limited number of packs, and each further key has a row of its own.
//!
//! All commands of a stream have one time, and a stream can be endless. So a stream has packs of its
//! own, which the [place](super::super::place_in_stream) of a command finds.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;

use prost::Message;

use super::packs::{Packs, ROW_BYTES};
use super::{Cache, Id, Record};
use crate::marks::Mark;
use crate::state_machine::rows::corrupt;
use crate::state_machine::sessions::lower;
use crate::state_machine::sessions::packs::{PERIOD_MS, period_of};
use crate::storage::Txn;
use crate::storage::keys::{self, Key};
use crate::wasm::HostFault;

const ENTRY_BYTES: usize = size_of::<Id>() + Record::BYTES;
/// The packs of one period: 20 480 keys. A key in a row of its own has this number.
const PACKS_MAX: u32 = if cfg!(test) { 2 } else { 128 };
/// The number of all packs of streams.
const OF_STREAM: u32 = PACKS_MAX + 1;
const PLACES_PER_PACK: u64 = 128;
/// Records in memory, about 10 MiB. An empty period counts as some records, too.
const CACHED_MAX: usize = if cfg!(test) { 512 } else { 256 * 1024 };
const CACHED_PER_PERIOD: usize = 8;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Table {
    #[prost(uint64, tag = "1")]
    pub(super) bytes: u64,
    #[prost(uint64, tag = "2")]
    pub(super) records: u64,
    /// The stored key of the first pack, if there is one.
    #[prost(bytes = "vec", tag = "3")]
    pub(super) first: Vec<u8>,
    /// The first pack was last seen with a record of this time, so it cannot have expired before.
    #[prost(uint64, tag = "4")]
    first_used_ms: u64,
}

/// Which packs are evicted, in the order of their periods.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cut {
    /// A pack has expired if its period ends before this time, and all its records are older than
    /// `expired_ms`.
    pub(super) old_period_ms: u64,
    pub(super) expired_ms: u64,
    /// So many bytes of packs whose periods end before `recent_period_ms` go in any case.
    pub(super) excess_bytes: u64,
    pub(super) recent_period_ms: u64,
}

/// What an eviction has deleted.
#[derive(Debug, Default)]
pub(super) struct Evicted {
    pub(super) records: Vec<(Id, Record)>,
    /// The end of the last period that has lost a pack.
    pub(super) horizon_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct Periods {
    by_start: BTreeMap<u64, Period>,
    /// What has been added since the cache was last empty.
    cached: usize,
}

#[derive(Debug, Default)]
struct Period {
    /// Those in packs. If a key has failed and run again, the later record counts.
    records: HashMap<Id, Record>,
    /// The number of the last row.
    last: Option<u32>,
}

impl Table {
    /// Whether the first pack may have to go, after so many bytes have gone.
    pub(super) fn may_be_due(&self, cut: Cut, freed_bytes: u64) -> bool {
        self.first_end_ms().is_some_and(|end_ms| {
            end_ms <= cut.old_period_ms && self.first_used_ms < cut.expired_ms
                || end_ms <= cut.recent_period_ms && freed_bytes < cut.excess_bytes
        })
    }

    fn first_end_ms(&self) -> Option<u64> {
        match Key::decode(&self.first)? {
            Key::KeyPack { period_ms, .. } => Some(period_ms + PERIOD_MS),
            _ => None,
        }
    }

    fn add_row(&mut self, txn: &mut Txn, key: Vec<u8>, entry: &[u8]) {
        if self.first.is_empty() {
            self.first.clone_from(&key);
        }
        lower(&mut self.first, &key);
        self.bytes += ROW_BYTES;
        txn.put(key, entry);
    }

    fn count_record(&mut self) {
        self.bytes += ENTRY_BYTES as u64;
        self.records += 1;
    }
}

impl Periods {
    /// Empties the cache if it is too large. The periods that are in use return with the next keys.
    pub(super) fn shrink(&mut self) {
        if self.cached > CACHED_MAX {
            *self = Self::default();
        }
    }

    fn open(&mut self, txn: &Txn, packs: &Packs, period_ms: u64) -> Result<&mut Period, HostFault> {
        // One batch of late keys can touch many periods.
        if self.cached > 2 * CACHED_MAX {
            *self = Self::default();
        }
        let unknown = match self.by_start.entry(period_ms) {
            Entry::Occupied(known) => return Ok(known.into_mut()),
            Entry::Vacant(unknown) => unknown,
        };

        let (mut period, mut result) = (Period::default(), Ok(()));
        let [start, end] = [0, OF_STREAM].map(|number| pack_key(period_ms, number));
        txn.scan(&start, Some(&end), false, &mut |key, stored| {
            let Some(Key::KeyPack { number, .. }) = Key::decode(key) else {
                result = Err(corrupt("a row among the packs of keys is none"));
                return ControlFlow::Break(());
            };
            period.last = Some(number);
            if number == PACKS_MAX {
                return ControlFlow::Break(());
            }
            result = entries(packs.whole(key, stored)).map(|all| period.records.extend(all));
            if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        self.cached += period.records.len() + CACHED_PER_PERIOD;
        result.map(|()| unknown.insert(period))
    }
}

impl Cache {
    /// The record of a key with this time and this place in a stream.
    pub(super) fn find_timed(
        &mut self,
        txn: &Txn,
        (made_ms, place): (u64, u64),
        id: Id,
    ) -> Result<Option<Record>, HostFault> {
        let period_ms = period_of(made_ms);
        let in_row = |key: Vec<u8>| -> Result<_, HostFault> {
            let pack = self.packs.get(txn, &key)?;
            pack.chunks(ENTRY_BYTES).find(|it| it.starts_with(&id)).map(entry).transpose()
        };
        if place != 0 {
            return Ok(in_row(stream_key(period_ms, place))?.map(|(_, record)| record));
        }

        let period = self.periods.open(txn, &self.packs, period_ms)?;
        if period.last == Some(PACKS_MAX)
            && let Some((_, record)) = in_row(own_key(period_ms, &id))?
        {
            return Ok(Some(record));
        }
        Ok(period.records.get(&id).copied())
    }

    pub(super) fn add_timed(
        &mut self,
        txn: &mut Txn,
        table: &mut Table,
        (made_ms, place): (u64, u64),
        id: Id,
        record: Record,
    ) -> Result<(), HostFault> {
        let (period_ms, entry) = (period_of(made_ms), [&id[..], &record.encode()].concat());
        if place != 0 {
            return self.put_in_row(txn, table, stream_key(period_ms, place), &entry);
        }

        let period = self.periods.open(txn, &self.packs, period_ms)?;
        let number = match period.last {
            Some(PACKS_MAX) => PACKS_MAX,
            Some(last) if self.packs.append(txn, pack_key(period_ms, last), &entry)? => last,
            last => last.map_or(0, |last| last + 1),
        };
        let is_new = period.last.replace(number) != Some(number);
        if number == PACKS_MAX {
            return self.put_in_row(txn, table, own_key(period_ms, &id), &entry);
        }

        if is_new {
            table.add_row(txn, pack_key(period_ms, number), &entry);
        }
        period.records.insert(id, record);
        self.periods.cached += 1;
        table.count_record();
        Ok(())
    }

    /// Adds `entry` to a row that memory does not have. It replaces a failure with the same id.
    fn put_in_row(
        &mut self,
        txn: &mut Txn,
        table: &mut Table,
        key: Vec<u8>,
        entry: &[u8],
    ) -> Result<(), HostFault> {
        if let Some(pack) = self.packs.get_mut(txn, &key)? {
            let id = &entry[..size_of::<Id>()];
            if let Some(failure) = pack.chunks_exact_mut(ENTRY_BYTES).find(|it| it.starts_with(id))
            {
                failure.copy_from_slice(entry);
                return Ok(());
            }
            pack.extend_from_slice(entry);
        } else {
            table.add_row(txn, key, entry);
        }
        table.count_record();
        Ok(())
    }

    /// Deletes the first packs that are due, up to `rows_max`.
    pub(super) fn evict_timed(
        &mut self,
        txn: &mut Txn,
        table: &mut Table,
        cut: Cut,
        rows_max: usize,
    ) -> Result<Evicted, HostFault> {
        let (mut evicted, mut due, mut freed_bytes) = (Evicted::default(), Vec::new(), 0);
        let (start, mut result) = (std::mem::take(&mut table.first), Ok(()));
        txn.scan(&start, Some(&keys::key_packs().1), false, &mut |key, stored| {
            let pack = self.packs.whole(key, stored);
            let records = entries(pack).unwrap_or_else(|fault| {
                result = Err(fault);
                Vec::new()
            });
            table.first = key.to_vec();
            table.first_used_ms = records.iter().map(|(_, it)| it.time_ms).max().unwrap_or(0);
            if due.len() == rows_max || !table.may_be_due(cut, freed_bytes) {
                return ControlFlow::Break(());
            }

            evicted.horizon_ms = table.first_end_ms().expect("the pack is due");
            evicted.records.extend(records);
            freed_bytes += pack.len() as u64 + ROW_BYTES;
            due.push((std::mem::take(&mut table.first), evicted.horizon_ms - PERIOD_MS));
            ControlFlow::Continue(())
        })?;

        for (key, period_ms) in due {
            Mark::KeysEvicted.note();
            self.periods.by_start.remove(&period_ms);
            self.packs.delete(txn, key);
        }
        table.bytes -= freed_bytes;
        table.records -= evicted.records.len() as u64;
        result.map(|()| evicted)
    }
}

fn pack_key(period_ms: u64, number: u32) -> Vec<u8> {
    Key::KeyPack { period_ms, number, id: &[] }.encode()
}

fn own_key(period_ms: u64, id: &Id) -> Vec<u8> {
    Key::KeyPack { period_ms, number: PACKS_MAX, id }.encode()
}

fn stream_key(period_ms: u64, place: u64) -> Vec<u8> {
    let id = &(place / PLACES_PER_PACK).to_be_bytes();
    Key::KeyPack { period_ms, number: OF_STREAM, id }.encode()
}

fn entry(bytes: &[u8]) -> Result<(Id, Record), HostFault> {
    let entry = bytes.split_first_chunk().and_then(|(id, it)| Some((*id, Record::decode(it)?)));
    entry.ok_or_else(|| corrupt("a pack of keys is cut short"))
}

fn entries(pack: &[u8]) -> Result<Vec<(Id, Record)>, HostFault> {
    pack.chunks(ENTRY_BYTES).map(entry).collect()
}
