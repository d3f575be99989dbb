//! A message that a module makes in parts.

use balsa_protocol::limits::{COMMAND_RESPONSE_BYTES_MAX, RESULT_BYTES_MAX};
use bytes::Bytes;

use super::call::{Access, Call};
use super::outcome::{HostError, Interrupted, bad_result};
use super::surroundings::Reserved;

/// Memory is reserved, and a query gets new fuel, in steps of this size.
const STEP_BYTES: usize = 1024 * 1024;

/// The parts so far. Above [`RESULT_BYTES_MAX`], those of a query hold memory of its node.
#[derive(Default)]
pub(super) struct Parts {
    bytes: Vec<u8>,
    /// One for each step that is begun.
    reserved: Vec<Reserved>,
}

impl Parts {
    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns whether this part completes a step.
    pub(super) fn add(&mut self, part: &[u8], call: &Call) -> Result<bool, HostError> {
        let (before, len) = (self.bytes.len(), self.bytes.len() + part.len());
        let (max, limit) = match call.access {
            _ if call.nesting.is_some() => (RESULT_BYTES_MAX, "the limit between modules"),
            Access::Write { .. } if call.response_bytes > COMMAND_RESPONSE_BYTES_MAX => {
                (COMMAND_RESPONSE_BYTES_MAX, "the limit of a command")
            }
            _ => (call.response_bytes, "`response_bytes` in the module's limits"),
        };
        if len > max {
            return Err(bad_result(format!("a message of more than {max} bytes ({limit})")));
        }
        if let Some(node) = call.surroundings.as_ref().filter(|_| len > RESULT_BYTES_MAX) {
            while self.reserved.len() * STEP_BYTES < len {
                self.reserved.push(node.reserve(STEP_BYTES).ok_or(Interrupted::NoMemory)?);
            }
        }
        self.bytes.extend_from_slice(part);
        Ok(len / STEP_BYTES > before / STEP_BYTES)
    }

    /// Takes the message that ends with `last`. It holds the memory until it is dropped.
    pub(super) fn join(&mut self, last: Bytes, call: &Call) -> Result<Bytes, HostError> {
        if self.is_empty() {
            return Ok(last);
        }
        self.add(&last, call)?;
        Ok(Bytes::from_owner(std::mem::take(self)))
    }
}

impl AsRef<[u8]> for Parts {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
