//! Recent commands with the rows that they have changed, as those were before.
//!
//! Many commands succeed only once: an order that has shipped cannot ship again. On today's rows,
//! such a remembered command ends early, with an error or without a write. So a review also
//! tries the command on its earlier rows. Those are users' data, and stay in this node's memory.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use balsa_engine::policy::Caller;
use balsa_engine::storage::{OwnedRow, Txn};
use balsa_engine::wasm::Module;
use balsa_protocol::command::Call;
use bytes::Bytes;
use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

use crate::replay::is_about_versions;
use crate::{Sample, Selection};

/// A command that has changed more is not kept.
const ROWS_BYTES_MAX: usize = 16 * 1024;
/// About as many rows fit those bytes, and no more are read.
const ROWS_MAX: usize = 1024;
/// Reading the rows delays the state machine, so one method has a command kept at most so often.
const INTERVAL: Duration = Duration::from_millis(10);
/// A command that has changed more rows counts as several. So a method has at most 3200 rows read in
/// a second, which takes well under a hundredth of that time.
const ROWS_PER_INTERVAL: usize = 32;
/// But a method that was quiet can have so many kept at once.
const BURST: u32 = 1_000;

/// The last such commands of each method.
#[derive(Debug, Default)]
pub struct Rewinds {
    /// Each of its requests is an encoded [`Kept`].
    sample: Sample,
    /// By method: when its whole burst is allowed again.
    rested_at: HashMap<String, Instant>,
}

/// A command, and what puts its rows back.
#[derive(Debug, Clone)]
pub struct Rewind {
    pub(crate) call: Call,
    rows: Vec<Row>,
    schema: u64,
}

#[derive(Message)]
struct Kept {
    #[prost(bytes = "bytes", tag = "1")]
    request: Bytes,
    #[prost(message, repeated, tag = "2")]
    rows: Vec<Row>,
    #[prost(fixed64, tag = "3")]
    schema: u64,
}

#[derive(Clone, Message)]
struct Row {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", optional, tag = "2")]
    value: Option<Vec<u8>>,
}

impl Rewinds {
    /// `module` has run `call`. `txn` has its writes, and has not merged them.
    pub fn offer(&mut self, call: &Call, module: &Module, txn: &Txn) {
        if !txn.has_written() || !self.take_turns(&call.method, txn.changed_rows()) {
            return;
        }
        let Some(rows) = txn.earlier_rows(ROWS_BYTES_MAX) else { return };

        let rows = rows.into_iter().filter(|(key, _)| !is_about_versions(key));
        let rows = rows.map(|(key, value)| Row { key, value }).collect();
        let kept = Kept { request: call.request.clone(), rows, schema: schema_of(module) };
        self.sample.offer(&call.method, Caller::of(call), &kept.encode_to_vec());
    }

    /// Forgets the commands of the methods that are no longer served.
    pub fn retain(&mut self, is_served: impl Fn(&str) -> bool) {
        self.rested_at.retain(|method, _| is_served(method));
        self.sample.retain(is_served);
    }

    /// Give the result to [`Rewind::all_of`].
    pub fn select(&self, is_wanted: impl Fn(&str) -> bool) -> Selection {
        self.sample.select(is_wanted, false)
    }

    fn take_turns(&mut self, method: &str, rows: usize) -> bool {
        let now = Instant::now();
        let rested_at = match self.rested_at.get_mut(method) {
            Some(rested_at) => rested_at,
            None => self.rested_at.entry(method.to_owned()).or_insert(now),
        };

        let has_turn = *rested_at < now + INTERVAL * BURST;
        if has_turn {
            let turns = rows.min(ROWS_MAX).div_ceil(ROWS_PER_INTERVAL);
            *rested_at = now.max(*rested_at) + INTERVAL * turns as u32;
        }
        has_turn
    }
}

impl Rewind {
    /// This copies the rows, so call it without the lock of the [`Rewinds`].
    pub fn all_of(selection: Selection) -> Vec<Self> {
        let decode = |call: Call| {
            let Kept { request, rows, schema } =
                Kept::decode(call.request).expect("`offer` has encoded it");
            Self { call: Call { request, ..call }, rows, schema }
        };
        selection.into_calls().into_iter().map(decode).collect()
    }

    /// Whether the rows still have the form that `module` expects, which serves the method now.
    pub(crate) fn fits(&self, module: &Module) -> bool {
        self.schema == schema_of(module)
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = OwnedRow> {
        self.rows.iter().map(|row| (row.key.clone(), row.value.clone()))
    }
}

/// Changes with the collections and the migrations that a module declares.
pub(crate) fn schema_of(module: &Module) -> u64 {
    let Some(declaration) = module.declaration() else { return 0 };
    let collections = declaration.collections.iter().flat_map(Message::encode_to_vec);
    let migrations = declaration.migrations.iter().flat_map(|name| name.bytes());
    xxh3_64(&collections.chain(migrations).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_with_many_rows_use_up_a_burst_sooner() {
        let rested_after = |rows| {
            let mut rewinds = Rewinds::default();
            let rested_at = Instant::now() + INTERVAL * (BURST - 1);
            rewinds.rested_at.insert("Transfer".into(), rested_at);
            assert!(rewinds.take_turns("Transfer", rows));
            rewinds.rested_at["Transfer"] - rested_at
        };
        assert_eq!([5, 500, 50_000].map(rested_after), [1, 16, 32].map(|turns| INTERVAL * turns));
    }
}
