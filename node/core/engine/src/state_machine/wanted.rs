//! Which version of each module is wanted: one row for each module.
//!
//! The leader computes these rows, and the state machine only stores them. So the rules for
//! deployments can change in any release, while stored entries keep their writes.
//!
//! An entry names the row that its leader has read, and is refused if that row has changed since.
//! So the review of an older request cannot activate its version after a newer request is logged.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use balsa_protocol::command as pb;
use bytes::Bytes;
use prost::Message;

use super::history::is_name;
use super::rows::{self, corrupt};
use super::{StateMachine, View};
use crate::command::{Refusal, Reply};
use crate::storage::Txn;
use crate::storage::keys::{self, Key};
use crate::wasm::HostFault;

/// What an `Activate` or a `Refuse` writes into the row of its module.
#[derive(Clone, Copy)]
pub(super) struct Decides<'a> {
    name: &'a str,
    decision: Option<&'a pb::Decision>,
    /// Entries up to apply version 14 have this in place of a decision. Empty: they write no row.
    spec_hash: &'a Bytes,
}

impl<'a> From<&'a pb::Activate> for Decides<'a> {
    fn from(entry: &'a pb::Activate) -> Self {
        Self { name: &entry.name, decision: entry.decision.as_ref(), spec_hash: &entry.decides }
    }
}

impl<'a> From<&'a pb::Refuse> for Decides<'a> {
    fn from(entry: &'a pb::Refuse) -> Self {
        Self { name: &entry.name, decision: entry.decision.as_ref(), spec_hash: &entry.decides }
    }
}

impl Decides<'_> {
    /// Whether the row has changed since the leader made this decision.
    pub(super) fn is_outdated(self, txn: &Txn) -> Result<bool, HostFault> {
        self.decision.map_or(Ok(false), |it| has_changed(txn, self.name, it.expected_index))
    }

    pub(super) fn accept(self, txn: &mut Txn, index: u64) {
        self.write(txn, index, false);
    }

    pub(super) fn refuse(self, txn: &mut Txn, index: u64) {
        self.write(txn, index, true);
    }

    fn write(self, txn: &mut Txn, index: u64, refused: bool) {
        let row = pb::Decided { index, ..pb::Decided::default() };
        let row = match self.decision {
            Some(it) if refused => pb::Decided { deployment: it.if_refused.clone(), ..row },
            Some(it) => pb::Decided { deployment: it.if_accepted.clone(), ..row },
            None if self.spec_hash.is_empty() => return,
            None => pb::Decided { spec_hash: self.spec_hash.clone(), refused, ..row },
        };
        put(txn, self.name, &row);
    }
}

impl StateMachine {
    pub(super) fn apply_want(&mut self, index: u64, want: pb::Want) -> Result<Reply, HostFault> {
        if !is_name(&want.name) {
            return Ok(Reply::refused(Refusal::UnknownModule, None));
        }
        if has_changed(&self.txn, &want.name, want.expected_index)? {
            return Ok(Reply::refused(Refusal::GenerationMismatch, None));
        }

        let row = pb::Decided { index, deployment: want.deployment, ..pb::Decided::default() };
        put(&mut self.txn, &want.name, &row);
        Ok(Reply::ok())
    }
}

/// Notes that the files no longer list `name`.
pub(super) fn unlist(txn: &mut Txn, name: &str, index: u64) {
    put(txn, name, &pb::Decided { index, ..pb::Decided::default() });
}

/// Up to apply version 14: forgets that the file of `name` was refused, so that it is tried again.
pub(super) fn reconsider(txn: &mut Txn, name: &str) -> Result<(), HostFault> {
    if get(txn, name)?.refused {
        txn.delete(Key::Decided(name).encode());
    }
    Ok(())
}

fn has_changed(txn: &Txn, name: &str, expected_index: u64) -> Result<bool, HostFault> {
    Ok(get(txn, name)?.index != expected_index)
}

fn get(txn: &Txn, name: &str) -> Result<pb::Decided, HostFault> {
    if !is_name(name) {
        return Ok(pb::Decided::default());
    }
    rows::decode(&txn.get(&Key::Decided(name).encode())?.unwrap_or_default())
}

fn put(txn: &mut Txn, name: &str, row: &pb::Decided) {
    if is_name(name) {
        txn.put(Key::Decided(name).encode(), row.encode_to_vec());
    }
}

impl View {
    /// What is wanted of the module `name`. Without a row, all fields are empty.
    pub fn decision(&self, name: &str) -> Result<pb::Decided, HostFault> {
        if !is_name(name) {
            return Ok(pb::Decided::default());
        }
        Ok(rows::load(&self.state, Key::Decided(name))?.unwrap_or_default())
    }

    /// The same for all modules with such a row, by name.
    pub fn decisions(&self) -> Result<BTreeMap<String, pb::Decided>, HostFault> {
        let (start, end) = keys::decided();
        let mut named = Vec::new();
        self.state.each(&start, Some(&end), |key, value| {
            named.push(match Key::decode(key) {
                Some(Key::Decided(name)) => rows::decode(value).map(|row| (name.to_owned(), row)),
                _ => Err(corrupt("a decision without a name")),
            });
            ControlFlow::Continue(())
        })?;
        named.into_iter().collect()
    }
}
