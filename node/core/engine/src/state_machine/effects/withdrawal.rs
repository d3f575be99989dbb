//! Withdrawing effects by their keys.
//!
//! Only the leader knows whether a request has left. So a withdrawn effect still waits, without its
//! request, until the leader logs an answer for it.
//!
//! An index finds effects by key. It has only those with a named key, and those of modules that
//! import `withdraw`, so that others do not pay for it.

use std::ops::ControlFlow;

use balsa_protocol::command::{self as pb, EffectState};

use super::without_request;
use crate::state_machine::{StateMachine, rows};
use crate::storage::keys::Key;
use crate::wasm::HostFault;

fn index_key(row: &pb::Effect, number: u64) -> Vec<u8> {
    let mut hasher = blake3::Hasher::new();
    for part in [&row.target, &row.module, &row.key] {
        hasher.update(&(part.len() as u64).to_le_bytes()).update(part.as_bytes());
    }
    Key::Withdrawable { hash: hasher.finalize().into(), number }.encode()
}

/// The key of a row in the index, if it belongs there.
pub(super) fn indexed(row: &pb::Effect) -> Option<Vec<u8>> {
    let may_be_sent = row.state() == EffectState::Waiting || row.is_in_doubt;
    let belongs = row.is_withdrawable && !row.is_withdrawn && may_be_sent;
    belongs.then(|| index_key(row, row.number))
}

impl StateMachine {
    /// Withdraws the waiting effects that have the target, module and key of `like`.
    pub(super) fn withdraw(&mut self, like: &pb::Effect) -> Result<(), HostFault> {
        let ([start, end], mut numbers) = ([0, u64::MAX].map(|it| index_key(like, it)), Vec::new());
        self.txn.scan(&start, Some(&end), false, &mut |key, _| {
            if let Some(Key::Withdrawable { number, .. }) = Key::decode(key) {
                numbers.push(number);
            }
            ControlFlow::Continue(())
        })?;
        for number in numbers {
            let stored = match self.effect(&like.target, EffectState::Waiting, number)? {
                None => self.effect(&like.target, EffectState::Held, number)?,
                waiting => waiting,
            };
            let stored = stored.ok_or_else(|| rows::corrupt("a key leads to no waiting effect"))?;
            let mut row = pb::Effect {
                is_withdrawn: true,
                is_in_doubt: false,
                ..without_request(stored.clone())
            };
            self.move_effect(&stored, &mut row, EffectState::Waiting)?;
            self.txn.delete(index_key(like, number));
        }
        Ok(())
    }
}
