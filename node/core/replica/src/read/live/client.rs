//! The client of a live stream, and its memory.

use std::sync::Arc;
use std::time::Instant;

use balsa_engine::wasm::Waits;
use balsa_protocol::limits::LIVE_STREAM_BYTES;
use parking_lot::Mutex;

use super::queue::Party;
use super::{FULL, Inbox};
use crate::service::{Memory, Permit, Updates};
use crate::stream::Sender;

/// The least that a stream holds also covers results of this size.
pub(super) const SMALL_BYTES: usize = LIVE_STREAM_BYTES / 2;

/// Memory for results, which several clients can share. The lock only makes it `Sync`.
pub(super) type Charge = Mutex<Permit>;

/// The client of a stream.
pub(in crate::read) struct Client {
    pub(in crate::read) sender: Arc<Sender>,
    /// When it stops waiting.
    pub(super) deadline: Option<Instant>,
    pub(super) memory: Memory,
    pub(in crate::read) inbox: Option<Inbox>,
    /// Set for live queries.
    pub(super) updates: Option<Arc<dyn Updates>>,
    /// In whose turns it is called.
    pub(in crate::read) party: Party,
    /// Whether its last call took long.
    pub(super) is_slow: bool,
    /// Since when it waits for a thread, or for memory.
    pub(super) due_at: Option<Instant>,
    /// The size and the memory of a stream that waits.
    pub(super) held: Option<(usize, Permit)>,
    /// The same of the results for which it has waited.
    pub(super) reserved: Option<(usize, Permit)>,
    /// Set if it wants marks: whether one is due once it has caught up.
    pub(super) lacks_mark: Option<bool>,
    pub(super) _listening: Arc<()>,
    pub(super) _open: Arc<()>,
}

impl Client {
    /// Ends the first call, which has left the stream with these `waits`.
    pub(in crate::read) fn pause(&mut self, waits: &Waits, wants_marks: bool) {
        self.sender.pause();
        self.lacks_mark = wants_marks.then_some(true);
        self.mark(waits, false);
    }

    /// Marks the end of a call, unless it goes on at once, or has nothing new to close.
    pub(super) fn mark(&mut self, waits: &Waits, has_sent: bool) {
        let Some(lacks_mark) = &mut self.lacks_mark else { return };
        *lacks_mark |= has_sent;
        if waits.until_ms != Some(0) && std::mem::take(lacks_mark) {
            self.sender.mark();
        }
    }

    /// Takes memory while it waits, or else keeps what it has. Returns whether that is enough.
    pub(super) fn try_hold(&mut self, bytes: usize) -> bool {
        self.reserved = None;
        let held = self.held.as_ref().map_or(0, |(held, _)| *held);
        if !(bytes..2 * bytes).contains(&held)
            && let Some(permit) = self.memory.for_stream(bytes)
        {
            self.held = Some((bytes, permit));
            return true;
        }
        held >= bytes
    }

    /// The same, or ends the stream. Returns whether it goes on.
    pub(super) fn hold(&mut self, bytes: usize) -> bool {
        if self.try_hold(bytes) {
            return true;
        }
        self.held = None;
        self.held = self.memory.for_stream(bytes).map(|permit| (bytes, permit));
        if self.held.is_none() {
            self.sender.end(Err(FULL));
        }
        self.held.is_some()
    }

    /// Takes memory for results, if there is some now.
    pub(super) fn charge(&mut self, bytes: usize) -> Option<Arc<Charge>> {
        let permit = match self.reserved.take().filter(|(reserved, _)| *reserved >= bytes) {
            _ if bytes <= SMALL_BYTES => Box::new(()),
            Some((_, permit)) => permit,
            None => self.memory.for_results(bytes)?,
        };
        Some(Arc::new(Mutex::new(permit)))
    }

    /// Of `unread`, keeps only as much as the messages take that the client has not read yet.
    pub(in crate::read) fn keep_until_read(&self, unread: Permit) {
        let unread = self.memory.for_stream(self.sender.unread()).unwrap_or(unread);
        self.sender.when_idle(move || drop(unread));
    }

    pub(super) fn has_message(&self) -> bool {
        self.inbox.as_ref().is_some_and(|inbox| !inbox.messages.is_empty())
    }
}
