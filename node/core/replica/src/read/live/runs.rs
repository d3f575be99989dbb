//! The last runs of live queries that have not asked who calls. Other callers get their results.

use std::collections::BTreeMap;
use std::mem;
use std::sync::{Arc, Weak};

use balsa_engine::wasm::KeyRange;
use balsa_protocol::limits::SHARED_RUNS_BYTES_MAX;
use balsa_protocol::live::Update;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;

use super::RANGE_BYTES;
use super::client::Charge;
use crate::service::LiveQuery;

/// A run of a live query.
pub(super) struct Run {
    /// An encoded [`Update`] that has only the result.
    pub(super) result: Bytes,
    pub(super) digest: Bytes,
    /// What it has read.
    pub(super) ranges: Vec<KeyRange>,
    /// If it has asked for the time or the like: its log index, and when it is to run again.
    pub(super) periodic: Option<(u64, u64)>,
    /// The memory of `result`, while that is on its way to any client.
    pub(super) charge: Mutex<Weak<Charge>>,
}

impl Run {
    /// One that has read nothing.
    pub(super) fn of(mut update: Update) -> Self {
        Self {
            digest: mem::take(&mut update.digest),
            result: update.encode_to_vec().into(),
            ranges: Vec::new(),
            periodic: None,
            charge: Mutex::default(),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let of_range = |range: &KeyRange| RANGE_BYTES + 2 * range.start.len();
        self.result.len() + self.ranges.iter().map(of_range).sum::<usize>()
    }
}

/// What is known of one query. It is locked during a run that others may share, so they wait.
#[derive(Default)]
pub(super) struct Known {
    /// The newest first, each with the last index at which it held. Threads can be a state apart.
    pub(super) runs: [Option<(u64, Arc<Run>)>; 2],
    /// Its last run has asked who calls.
    pub(super) is_personal: bool,
}

type Shared = Arc<std::sync::Mutex<Known>>;

/// The request, the method, and whether it is a stale read.
pub(super) type Key = (Bytes, String, bool);

/// Queries that were not used since the last turnover are dropped at the next one.
#[derive(Default)]
pub(super) struct Runs {
    /// Each with its size.
    used: BTreeMap<Key, (Shared, usize)>,
    used_bytes: usize,
    older: BTreeMap<Key, (Shared, usize)>,
}

impl Runs {
    pub(super) fn of(&mut self, key: &Key, query: &LiveQuery) -> Shared {
        if let Some((known, _)) = self.used.get(key) {
            return known.clone();
        }
        let (known, bytes) = self.older.remove(key).unwrap_or((Arc::default(), query.bytes()));
        self.keep(key, known.clone(), bytes);
        known
    }

    /// Notes that what is known of a query has this size now.
    pub(super) fn keep(&mut self, key: &Key, known: Shared, bytes: usize) {
        self.used_bytes -= self.used.remove(key).map_or(0, |(_, before)| before);
        if self.used_bytes + bytes > SHARED_RUNS_BYTES_MAX / 2 {
            self.older = mem::take(&mut self.used);
            self.used_bytes = 0;
        }
        self.used.insert(key.clone(), (known, bytes));
        self.used_bytes += bytes;
    }
}
