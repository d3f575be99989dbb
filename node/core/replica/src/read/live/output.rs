//! What a later call of a live stream sends. It waits for no client, so all of it is in memory.

use std::ops::ControlFlow;
use std::sync::Arc;

use balsa_engine::state_machine::View;
use balsa_engine::wasm::Surroundings;
use balsa_protocol::limits::{RESULT_BYTES_MAX, STREAM_BYTES_MAX};
use bytes::Bytes;

use crate::stream::{holding, room_of};

/// The messages of one call.
#[derive(Default)]
pub(super) struct Output {
    pub(super) messages: Vec<Bytes>,
    pub(super) room: usize,
    /// Whether that has stopped the call, and not its limit.
    pub(super) lacks_memory: bool,
    room_max: usize,
    node: Option<Arc<dyn Surroundings>>,
}

impl Output {
    /// With room for [`STREAM_BYTES_MAX`], or for what the module of `method` declares.
    pub(super) fn new(view: &View, method: &str) -> Self {
        let declared = view.registry().resolve(method).map(|(_, it, _)| it.module.response_bytes());
        let room_max = declared.unwrap_or(0).max(STREAM_BYTES_MAX);
        Self { room_max, node: view.surroundings(), ..Self::default() }
    }

    /// Stops the query beyond its room, except for a single larger message.
    pub(super) fn add(&mut self, mut message: Bytes) -> ControlFlow<()> {
        let room = self.room + room_of(&message);
        if room > self.room_max && !self.messages.is_empty() {
            return ControlFlow::Break(());
        }
        // The client's share covers so much, and a larger message has brought its memory along.
        let is_covered = room <= RESULT_BYTES_MAX || message.len() > RESULT_BYTES_MAX;
        if let Some(node) = self.node.as_ref().filter(|_| !is_covered) {
            let Some(reserved) = node.reserve(room_of(&message)) else {
                self.lacks_memory = true;
                return ControlFlow::Break(());
            };
            message = holding(message, reserved);
        }
        self.room = room;
        self.messages.push(message);
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use balsa_engine::wasm::{Member, Node, Reserved};
    use tokio::sync::Semaphore;

    use super::*;

    const MB: usize = 1_000_000;

    struct Memory(Arc<Semaphore>);

    impl Surroundings for Memory {
        fn node(&self) -> Node {
            Node::default()
        }

        fn members(&self) -> Vec<Member> {
            Vec::new()
        }

        fn reserve(&self, bytes: usize) -> Option<Reserved> {
            Some(Box::new(self.0.clone().try_acquire_many_owned(bytes as u32).ok()?))
        }
    }

    #[test]
    fn a_call_sends_what_its_module_declares_while_the_node_has_memory() {
        let node = Arc::new(Memory(Arc::new(Semaphore::new(6 * MB))));
        let sent = |room_max| {
            let mut output = Output { room_max, node: Some(node.clone()), ..Output::default() };
            while output.add(vec![0; MB].into()).is_continue() {}
            (output.messages.len(), output.lacks_memory)
        };
        assert_eq!([1, 8 * MB, 100 * MB].map(sent), [(1, false), (7, false), (4 + 5, true)]);
    }
}
