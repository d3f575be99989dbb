//! Live streams in tests.

use std::collections::VecDeque;
use std::fmt;

use prost::Message;

use super::Host;
use crate::context::View;
use crate::imports::Waits;
use crate::sender::Sender;
use crate::status::Status;

type Method<Request, Response> =
    Box<dyn Fn(&View, Request, &mut Sender<Response>) -> Result<(), Status>>;

/// A method that does not wait after so many calls never will.
const CALLS_MAX: usize = 10_000;

/// A [live stream](crate::Sender#live-streams): `Live::new(Kv::watch, request)`.
pub struct Live<Request, Response> {
    method: Method<Request, Response>,
    request: Request,
    /// New messages of the client, each for a call of its own.
    messages: VecDeque<Request>,
    /// What it waits for; `None`: it has ended.
    waits: Option<Waits>,
    /// What the calls before have kept; `None` before the first call.
    kept: Option<Vec<u8>>,
    /// The log index of the last call.
    index: u64,
}

impl<Request: Clone, Response: Message + Default> Live<Request, Response> {
    /// A stream whose method has not been called yet.
    pub fn new(
        method: impl Fn(&View, Request, &mut Sender<Response>) -> Result<(), Status> + 'static,
        request: Request,
    ) -> Self {
        let waits = Some(Waits { until_ms: Some(0), ..Waits::default() });
        let (method, messages) = (Box::new(method), VecDeque::new());
        Self { method, request, messages, waits, kept: None, index: 0 }
    }

    /// Calls the method again if it waits for something that commands have changed since, or for a
    /// time that has come, or if the client has sent a message, as often as a node would. Returns
    /// the new messages. Changes that the test has made with [`Host::state_mut`] do not count.
    ///
    /// # Panics
    /// If the method calls [`Sender::continue_soon`] each time.
    pub fn next(&mut self, host: &mut Host) -> Result<Vec<Response>, Status> {
        let mut messages = Vec::new();
        for _ in 0..CALLS_MAX {
            let Some(seen) = self.is_due(host) else { return Ok(messages) };
            host.resumed = self.kept.clone().map(|kept| (kept, seen));
            let request = self.messages.pop_front().unwrap_or_else(|| self.request.clone());
            let called = host.stream_into(&mut messages, &*self.method, request);
            let waits = std::mem::take(&mut host.waits);
            let goes_on = called.is_ok() && (waits.until_ms.is_some() || !waits.ranges.is_empty());
            let kept = waits.kept.clone().or(self.kept.take());
            (self.kept, self.index) = (Some(kept.unwrap_or_default()), host.index);
            self.waits = Some(waits).filter(|_| goes_on);
            called?;
        }
        panic!("the stream never waits");
    }

    /// Whether the method has ended the stream.
    pub fn has_ended(&self) -> bool {
        self.waits.is_none()
    }

    /// If the method is to be called: what [`Sender::seen`] returns then.
    fn is_due(&self, host: &Host) -> Option<u64> {
        let waits = self.waits.as_ref()?;
        let is_awaited = |key: &[u8]| waits.ranges.iter().any(|range| range.contains(key));
        let mut later = host.changed.iter().filter(|(index, _)| *index > self.index);
        let is_time = waits.until_ms.is_some_and(|until_ms| until_ms <= host.time_ms);
        let is_called = is_time || !self.messages.is_empty();
        let is_signal = |key: &Vec<u8>| {
            waits.ranges.iter().any(|range| range.start == *key && range.end.as_ref() == Some(key))
        };
        let in_callees = waits.callees.iter().filter_map(|(module, range)| {
            let mut changed = host.named(module)?.changed.iter();
            changed.find(|(index, key)| *index > self.index && range.contains(key))
        });
        match in_callees.chain(later.clone().find(|(_, key)| is_awaited(key))).min() {
            Some((index, _)) => Some(index - 1),
            None => (is_called || later.any(|(_, key)| is_signal(key))).then_some(host.index),
        }
    }
}

impl<Request: Clone, Response: Message + Default> Live<Option<Request>, Response> {
    /// Like [`new`](Self::new), for a method with a stream of requests.
    pub fn bidirectional<F>(method: F, first: Request) -> Self
    where
        F: Fn(&View, Option<Request>, &mut Sender<Response>) -> Result<(), Status> + 'static,
    {
        let mut stream = Self::new(method, None);
        stream.send(first);
        stream
    }

    /// Sends another message. The method is called for it by [`next`](Self::next).
    pub fn send(&mut self, message: Request) {
        self.messages.push_back(Some(message));
    }
}

impl<Request, Response> fmt::Debug for Live<Request, Response> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Live").field("waits", &self.waits).finish_non_exhaustive()
    }
}
