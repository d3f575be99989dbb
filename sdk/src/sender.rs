//! The output of a streaming query.

use std::fmt;
use std::marker::PhantomData;

use prost::Message;

use crate::scan::{Listed, Range};
use crate::status::Status;
use crate::value::Value;
use crate::{imports, local, name};

/// The memory of a node that a stream takes to wait for single entries of indexes.
const ENTRIES_BYTES_MAX: usize = 128 * 1024;
/// What a node counts for a range, beside its bounds.
const RANGE_BYTES: usize = 256;

/// Sends the messages of a streaming query, `rpc Dump(Request) returns (stream Item)`:
///
/// ```
/// use balsa_sdk::{Map, Sender, Status, View};
///
/// const NAMES: Map<u64, String> = Map::new("names");
///
/// fn dump(ctx: &View, from: u64, out: &mut Sender<String>) -> Result<(), Status> {
///     for entry in NAMES.range(ctx, from..) {
///         out.send(entry?.1);
///     }
///     Ok(())
/// }
///
/// let mut host = balsa_sdk::testing::Host::new();
/// for n in 0..5 {
///     host.change(|ctx| NAMES.insert(ctx, &n, &format!("name {n}"))).unwrap();
/// }
/// assert_eq!(host.stream(dump, 3).unwrap(), ["name 3", "name 4"]);
/// ```
///
/// The whole stream sees the same state. If the method returns an error, the client gets all
/// messages sent before it. After each message, the method has the fuel of a query again.
///
/// # Live streams
///
/// A stream stays open if the method names what it waits for. Then the method returns as usual, and
/// is called again, with the same request, in the newest state, when something of that has changed:
///
/// ```
/// use balsa_sdk::testing::{Host, Live};
/// use balsa_sdk::{Item, Sender, Status, View};
///
/// const TEMPERATURE: Item<i64> = Item::new("temperature");
///
/// fn follow(ctx: &View, _: (), out: &mut Sender<i64>) -> Result<(), Status> {
///     out.send(TEMPERATURE.get_or_default(ctx)?);
///     out.wait_for(&TEMPERATURE);
///     Ok(())
/// }
///
/// let (mut host, mut stream) = (Host::new(), Live::new(follow, ()));
/// assert_eq!(stream.next(&mut host), Ok(vec![0]));
/// assert_eq!(stream.next(&mut host), Ok(vec![]));
/// host.change(|ctx| TEMPERATURE.set(ctx, &21)).unwrap();
/// assert_eq!(stream.next(&mut host), Ok(vec![21]));
/// ```
///
/// Between two calls, a stream takes neither a thread nor an instance. If several changes come
/// while a client is slow, there is one call for all of them. To send each change of a map, use a
/// [`Feed`](crate::collections::Feed), and for events of your own a [`Journal`](crate::Journal).
/// A method that waits for nothing ends the stream.
///
/// The first call can send as much as any stream. Each later call can send 1 MiB, or one larger
/// message; if there is more, it calls [`continue_soon`](Self::continue_soon). In a module that
/// declares [`response_bytes`](crate::Limits::response_bytes), it can send that much.
///
/// # Streams of requests
///
/// If the request is a stream, too, the method is also called for each message of the client. It
/// gets an `Option`: `Some` for a new message, as at the first call, and `None` if something else
/// has changed. It keeps what later calls need:
///
/// ```
/// use balsa_sdk::testing::{Host, Live};
/// use balsa_sdk::{Map, Range, Sender, Status, View};
///
/// const PRICES: Map<String, i64> = Map::new("prices");
///
/// fn follow(ctx: &View, name: Option<String>, out: &mut Sender<i64>) -> Result<(), Status> {
///     let name = match name {
///         Some(name) => name,
///         None => out.kept()?.unwrap_or_default(),
///     };
///     out.send(PRICES.get_or_default(ctx, &name)?);
///     out.wait_for(Range::key(PRICES.stored_key(&name)));
///     out.keep(&name);
///     Ok(())
/// }
///
/// let (mut host, mut stream) = (Host::new(), Live::bidirectional(follow, "rice".to_owned()));
/// host.change(|ctx| PRICES.insert(ctx, "tea", &5)).unwrap();
/// assert_eq!(stream.next(&mut host), Ok(vec![0]));
/// stream.send("tea".to_owned());
/// assert_eq!(stream.next(&mut host), Ok(vec![5]));
/// host.change(|ctx| PRICES.insert(ctx, "tea", &6)).unwrap();
/// assert_eq!(stream.next(&mut host), Ok(vec![6]));
/// ```
///
/// A call for a new message can also see other changes. The stream stays open after the client's
/// last message. To wait only for messages, call `out.wait_until(u64::MAX)`.
pub struct Sender<T> {
    /// Reused for each encoded message.
    buffer: Vec<u8>,
    /// What is left of [`ENTRIES_BYTES_MAX`].
    room: usize,
    message: PhantomData<fn(T)>,
}

impl<T: Message> Sender<T> {
    pub(crate) const fn new() -> Self {
        Self { buffer: Vec::new(), room: ENTRIES_BYTES_MAX, message: PhantomData }
    }

    /// Sends a message of at most [`RESULT_BYTES_MAX`](crate::limits::RESULT_BYTES_MAX) encoded
    /// bytes. The call traps for a larger one, and ends here if the client has disconnected.
    /// [`View::append`](crate::View::append) makes larger messages.
    pub fn send(&mut self, message: T) {
        // The message may be wrong, and the client would get it before the error.
        if local::has_unread() {
            return;
        }
        self.buffer.clear();
        message.encode(&mut self.buffer).expect("a Vec takes everything");
        imports::output(&self.buffer);
    }
}

impl<T> Sender<T> {
    /// Calls the method again when a key in `range` is written or deleted: an item (`&TOTAL`),
    /// entries of a map (`ORDERS.prefix(ctx, &("alice",))`), or a [`Range`] of raw keys. There can
    /// be 65 536 ranges.
    ///
    /// Entries of an [`Index`](crate::Index) count with their values. If there are more than about
    /// 400, the method is called for each change of their map.
    pub fn wait_for(&mut self, range: impl Into<Range>) {
        let range = range.into();
        imports::wait_range(&range);
        if let Some(listed) = range.listed {
            self.room = (listed.wait)(range, listed, self.room);
        }
    }

    /// Calls the method again some time after this raw key is written or deleted, for example to
    /// report progress. Unlike with [`wait_for`](Self::wait_for), that change does not hold back
    /// [`seen`](Self::seen), and one that comes during a call can be missed. Counts as a range.
    pub fn wait_for_signal(&mut self, key: &[u8]) {
        self.wait_for(Range::between(key, key));
    }

    /// Calls the method again at this log time, in milliseconds since 1970. The earliest one
    /// counts.
    pub fn wait_until(&mut self, time_ms: u64) {
        imports::wait_until(time_ms.min(i64::MAX as u64));
    }

    /// Calls the method again when something changes that other modules have read for this call. A
    /// stream that waits for anything else does that anyway.
    pub fn wait_for_callees(&mut self) {
        self.wait_until(u64::MAX);
    }

    /// Calls the method again as soon as the client has taken all messages.
    pub fn continue_soon(&mut self) {
        self.wait_until(0);
    }

    /// Keeps a message of at most 4 MiB for the next calls, until another one replaces it.
    pub fn keep(&mut self, message: &impl Message) {
        imports::keep(&message.encode_to_vec());
    }

    /// Returns what the calls before have kept: `None` at the first call, and the default if they
    /// have kept nothing.
    pub fn kept<M: Message + Default>(&self) -> Result<Option<M>, Status> {
        imports::kept().map(|kept| M::from_stored(kept.into())).transpose()
    }

    /// The log index up to which the last call saw all changes in the ranges that the stream waits
    /// for. 0 at the first call.
    pub fn seen(&self) -> u64 {
        imports::seen()
    }
}

/// Waits for the entries that a range of an index lists, or for their whole map if they would take
/// more than `room`. Returns what is left of that.
pub(crate) fn wait_for_entries(range: Range, listed: Listed, room: usize) -> usize {
    // As with a map, the range's own limit does not count: the method may have read a later page.
    let rows = imports::scan(&range.limit(room / RANGE_BYTES + 1).page_bytes(ENTRIES_BYTES_MAX));
    let bytes: usize = rows.iter().map(|(row, _)| RANGE_BYTES + 2 * row.len()).sum();
    if rows.has_more() || bytes > room {
        imports::wait_range(&name::map_range(listed.map));
        return 0;
    }
    for key in rows.iter().filter_map(|(row, _)| listed.entry(row)) {
        imports::wait_range(&Range::key(key));
    }
    room - bytes
}

impl<T> fmt::Debug for Sender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sender")
    }
}
