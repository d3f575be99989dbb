//! Streaming queries. A live one runs again after each entry that changes what it waits for, and
//! its messages wait here until they are polled.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};
use std::ops::ControlFlow;
use std::sync::mpsc;

use balsa_engine::command::{GuestStatus, Outcome};
use balsa_engine::state_machine::{QueryError, View};
use balsa_engine::storage::keys::Key;
use balsa_engine::wasm::{HostFault, KeyRange, Resumed, Waits};
use balsa_protocol::command as pb;
use balsa_protocol::limits::{LIVE_BYTES_MAX, REQUEST_BYTES_MAX, STREAM_BYTES_MAX};
use balsa_sdk::Code;
use bytes::Bytes;

use crate::calls::{caller, within};
use crate::{Called, Error, Host};

/// Runs of a stream between two polls. Then it waits, like one with a slow client.
const RUNS_MAX: usize = 1_000;
/// What a message counts besides its bytes, as on a node.
const MESSAGE_BYTES: usize = 64;

/// The streams whose end was not polled yet, by number.
#[derive(Debug, Clone, Default)]
pub(crate) struct Streams {
    all: BTreeMap<u64, Stream>,
    last: u64,
}

#[derive(Debug, Clone)]
struct Stream {
    call: pb::Call,
    /// Of its module. Another version may not understand what this one has kept.
    generation: Option<u64>,
    /// `None` before its first run, and after its last.
    waits: Option<Waits>,
    /// The index up to which it has seen all changes in its ranges.
    seen: u64,
    is_due: bool,
    /// This and the next two: since the last poll.
    unread: Called,
    runs: usize,
    bytes: usize,
}

impl Host {
    /// What a stream has sent since the last time, and its end if it has come.
    pub fn poll(&mut self, stream: u64) -> Result<Called, Error> {
        let view = self.view();
        self.leader.streams.poll(&view, stream)
    }

    /// Gives a further request to a query that takes a stream of them, and polls it.
    pub fn send(&mut self, stream: u64, request: Bytes) -> Result<Called, Error> {
        within("a request", request.len(), REQUEST_BYTES_MAX)?;
        let (view, open) = (self.view(), self.leader.streams.get(stream)?);
        let path = &open.call.method;
        if view.registry().resolve(path).is_some_and(|(.., method)| !method.client_streaming) {
            return Err(Error::Invalid(format!("{path} takes only one request")));
        }
        if open.waits.is_some() {
            open.run(&view, Some(request))?;
        }
        self.poll(stream)
    }

    /// Ends a stream, as a client that leaves.
    pub fn close(&mut self, stream: u64) -> Result<(), Error> {
        self.leader.streams.get(stream)?;
        self.leader.streams.all.remove(&stream);
        Ok(())
    }
}

impl Streams {
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(crate) fn open(&mut self, view: &View, call: pb::Call) -> Result<Called, Error> {
        let mut stream = Stream {
            generation: generation(view, &call.method),
            call,
            waits: None,
            seen: 0,
            is_due: false,
            unread: nothing(view),
            runs: 0,
            bytes: 0,
        };
        stream.run(view, None)?;
        stream.catch_up(view)?;
        if stream.waits.is_none() {
            return Ok(stream.unread);
        }
        self.last += 1;
        self.all.insert(self.last, stream);
        self.poll(view, self.last)
    }

    /// The first log time that one of them waits for.
    pub(crate) fn next_ms(&self) -> Option<u64> {
        self.all.values().filter(|it| !it.is_due).filter_map(Stream::until_ms).min()
    }

    /// Runs those that wait for the present time, or for a key that was `written`. `None`: all.
    pub(crate) fn wake(
        &mut self,
        view: &View,
        written: Option<&BTreeSet<Vec<u8>>>,
    ) -> Result<(), HostFault> {
        // With other code, all streams look again.
        let is_code = |key: &Vec<u8>| matches!(Key::decode(key), Some(Key::Module(_)));
        let written = written.filter(|keys| !keys.iter().any(is_code));
        for stream in self.all.values_mut() {
            let Some(waits) = &stream.waits else { continue };
            stream.is_due |= stream.has_waited(view)
                || written.is_none_or(|keys| waits.ranges.iter().any(|it| touches(keys, it)));
            if !stream.is_due {
                stream.seen = view.index();
            }
            stream.catch_up(view)?;
        }
        Ok(())
    }

    fn get(&mut self, number: u64) -> Result<&mut Stream, Error> {
        let closed = || Error::Invalid(format!("stream {number} is not open"));
        self.all.get_mut(&number).ok_or_else(closed)
    }

    fn poll(&mut self, view: &View, number: u64) -> Result<Called, Error> {
        let stream = self.get(number)?;
        (stream.runs, stream.bytes) = (0, 0);
        stream.catch_up(view)?;
        let mut called = std::mem::replace(&mut stream.unread, nothing(view));
        match stream.waits {
            Some(_) => called.stream = Some(number),
            None => drop(self.all.remove(&number)),
        }
        Ok(called)
    }
}

impl Stream {
    fn until_ms(&self) -> Option<u64> {
        self.waits.as_ref()?.until_ms
    }

    fn has_waited(&self, view: &View) -> bool {
        self.until_ms().is_some_and(|until_ms| until_ms <= view.progress().time_ms)
    }

    fn catch_up(&mut self, view: &View) -> Result<(), HostFault> {
        while self.is_due && self.runs < RUNS_MAX && self.bytes < LIVE_BYTES_MAX {
            self.run(view, None)?;
        }
        Ok(())
    }

    fn run(&mut self, view: &View, message: Option<Bytes>) -> Result<(), HostFault> {
        let (seen, has_input) = (self.seen, message.is_some());
        let resumed = self.waits.take().map(|waits| Resumed { kept: waits.kept, seen, has_input });
        (self.seen, self.is_due, self.runs) = (view.index(), false, self.runs + 1);
        let found = view.registry().resolve(&self.call.method);
        let Some((_, active, _)) = found.filter(|it| Some(it.1.generation) == self.generation)
        else {
            self.end(Code::Unavailable, "its module was replaced or stopped".into());
            return Ok(());
        };
        // Nodes limit only the later runs, since the first can wait for its client.
        let usual = if resumed.is_some() { STREAM_BYTES_MAX } else { LIVE_BYTES_MAX };
        let bytes_max = usual.max(active.module.response_bytes());
        let ((sender, sent), mut bytes) = (mpsc::channel(), 0);
        let sink = Box::new(move |message: Bytes| {
            let is_first = bytes == 0;
            bytes += message.len() + MESSAGE_BYTES;
            match (is_first || bytes <= bytes_max) && sender.send(message).is_ok() {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        });
        let (call, request) = (&self.call, message.unwrap_or_else(|| self.call.request.clone()));
        let ran = view.query_stream(&call.method, caller(call), request, None, sink, resumed);
        for message in sent.try_iter() {
            self.bytes += message.len() + MESSAGE_BYTES;
            self.unread.messages.push(message);
        }
        if let Err(QueryError::Interrupted(_)) = ran {
            let why = format!("the query has sent more than {bytes_max} bytes in one run");
            self.end(Code::ResourceExhausted, why);
            return Ok(());
        }
        let ran = ran.map(|(executed, waits)| {
            self.waits = waits;
            executed
        });
        let Called { outcome, detail, index, metadata, .. } = Called::of_query(view.index(), ran)?;
        (self.unread.outcome, self.unread.detail, self.unread.index) = (outcome, detail, index);
        self.unread.metadata.extend(metadata);
        self.is_due = self.has_waited(view);
        Ok(())
    }

    fn end(&mut self, code: Code, message: String) {
        let status = GuestStatus { code: code as u32, message, details: Bytes::new() };
        self.unread.outcome = Outcome::Status(status);
    }
}

fn nothing(view: &View) -> Called {
    Called::new(view.index(), Outcome::Ok(Bytes::new()))
}

fn generation(view: &View, method: &str) -> Option<u64> {
    view.registry().resolve(method).map(|(_, active, _)| active.generation)
}

fn touches(keys: &BTreeSet<Vec<u8>>, KeyRange { start, end }: &KeyRange) -> bool {
    let first = keys.range::<[u8], _>((Included(&start[..]), Unbounded)).next();
    first.is_some_and(|key| end.as_ref().is_none_or(|end| key < end))
}
