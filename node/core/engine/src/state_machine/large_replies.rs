//! Large replies of commands hold the node's memory for large messages, until they are dropped.
//!
//! Their size is known only once they are made, and a committed command can neither wait for memory
//! nor be refused. So a reply that does not fit loses its outcome. The state and the digest have
//! it, and a retry with the same idempotency key gets it.

use bytes::Bytes;

use super::View;
use crate::command::Reply;
use crate::wasm::Reserved;

/// Only a response that was made in parts has a larger outcome.
const USUAL_BYTES_MAX: usize = 4 * 1024 * 1024;

struct Charged {
    outcome: Bytes,
    _memory: Reserved,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.outcome
    }
}

impl View {
    /// The reply as its proposer gets it.
    pub(super) fn charged(&self, mut reply: Reply) -> Reply {
        if reply.outcome.len() > USUAL_BYTES_MAX
            && let Some(node) = self.surroundings()
        {
            let outcome = std::mem::take(&mut reply.outcome);
            if let Some(memory) = node.reserve(outcome.len()) {
                reply.outcome = Bytes::from_owner(Charged { outcome, _memory: memory });
            }
        }
        reply
    }
}
