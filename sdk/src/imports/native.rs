//! Native implementation of the imports, for [`testing::Host`](crate::testing::Host).
//!
//! The imports are global functions, so the current call is stored in a thread-local variable.
//! Where the real host would trap, these functions panic.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound;

use prost::bytes::Bytes;

use crate::limits::{
    KEPT_BYTES_MAX, LOG_BYTES_MAX, RESULT_BYTES_MAX, SCAN_BYTES_MAX, SCAN_READ_BYTES_MAX,
    STORED_BYTES_MAX, STORED_KEY_BYTES_MAX, WAIT_RANGES_MAX,
};
use crate::log::Level;
use crate::node::{Member, Node, Usage};
use crate::scan::{Page, Range, items_max};
use crate::situation::Situation;
use crate::testing::World;
pub(crate) use crate::testing::{invoke, send, send_keyed, withdraw};

pub(crate) type State = BTreeMap<Vec<u8>, Vec<u8>>;
/// The previous value of each written key, in the order of the writes.
pub(crate) type Undo = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// Estimated fuel of a read, of a write or a scan, and of each row of a scan. Each byte adds one
/// unit, or two if it is written.
const READ_FUEL: u64 = 1000;
pub(crate) const WRITE_FUEL: u64 = 2000;
const ROW_FUEL: u64 = 200;

/// The current call.
#[derive(Debug, Default)]
pub(crate) struct Call {
    pub(crate) state: State,
    pub(crate) index: u64,
    pub(crate) time_ms: u64,
    pub(crate) running_ms: u64,
    pub(crate) elected_ms: u64,
    pub(crate) situation: Situation,
    pub(crate) random: [u8; 32],
    pub(crate) caller: Option<String>,
    pub(crate) claims: Option<String>,
    pub(crate) metadata: Option<String>,
    pub(crate) config: Option<String>,
    pub(crate) cluster: Cluster,
    /// The parts of the next message, and how large that message can be.
    pub(crate) parts: Vec<u8>,
    pub(crate) response_bytes: usize,
    /// The headers and the trailers of the response.
    pub(crate) response_metadata: [Vec<(String, String)>; 2],
    pub(crate) writable: bool,
    pub(crate) logs: Vec<(Level, String)>,
    /// The time that the call has set the alarm to; 0: it has cancelled it.
    pub(crate) alarm_ms: Option<u64>,
    /// The schedule for which the alarm is set, if nothing else needs it.
    pub(crate) alarm_owner: Option<&'static str>,
    /// The token of the next step of a backfill, if any. `None`: the call cannot begin one.
    pub(crate) backfill: Option<Option<Bytes>>,
    /// The messages of a stream.
    pub(crate) sent: Vec<Vec<u8>>,
    /// What a live stream has kept, and the result of [`seen`].
    pub(crate) resumed: Option<(Vec<u8>, u64)>,
    pub(crate) effect_names: std::collections::BTreeSet<String>,
    pub(crate) waits: Waits,
    pub(crate) undo: Undo,
    pub(crate) world: World,
    pub(crate) is_configure: bool,
    /// What nodes charge for reads and writes, since the last message of a stream.
    pub(crate) fuel: u64,
    /// The most before a message.
    pub(crate) fuel_max: u64,
}

/// What queries are told about their node.
#[derive(Debug, Clone)]
pub(crate) struct Cluster {
    pub(crate) node: Node,
    pub(crate) members: Vec<Member>,
    pub(crate) quota: Option<u64>,
}

impl Default for Cluster {
    fn default() -> Self {
        let member = Member {
            id: 1,
            name: "balsa-0".into(),
            is_voter: true,
            peer_addr: "127.0.0.1:6001".into(),
            client_addr: "127.0.0.1:6000".into(),
            ..Member::default()
        };
        let node = Node { cluster_id: 1, id: 1, leader: Some(1), term: 1, ..Node::default() };
        Self { node, members: vec![member], quota: None }
    }
}

/// What a live stream waits for.
#[derive(Debug, Default)]
pub(crate) struct Waits {
    pub(crate) ranges: Vec<Range>,
    /// What other modules have read for it, by their names.
    pub(crate) callees: Vec<(&'static str, Range)>,
    pub(crate) until_ms: Option<u64>,
    /// What the call has kept.
    pub(crate) kept: Option<Vec<u8>>,
}

/// Undoes all writes of a call.
pub(crate) fn roll_back(state: &mut State, undo: &mut Undo) {
    for (key, value) in undo.drain(..).rev() {
        match value {
            Some(value) => state.insert(key, value),
            None => state.remove(&key),
        };
    }
}

impl Call {
    pub(crate) fn expect_active(&self, what: &str) {
        let is_active = self.backfill.is_none() && !self.is_configure;
        assert!(is_active, "bad_host_call: init, migrate, configure and backfills cannot {what}");
    }

    fn write(&mut self, key: &[u8], value: Option<&[u8]>) -> bool {
        assert!(self.writable, "write_in_query: a query tried to write");
        assert!(
            !key.is_empty() && key.len() <= STORED_KEY_BYTES_MAX,
            "too_large: a key of {} bytes",
            key.len()
        );
        self.charge(WRITE_FUEL, 2 * (key.len() + value.map_or(0, <[u8]>::len)));
        let old = match value {
            Some(value) => self.state.insert(key.to_vec(), value.to_vec()),
            None => self.state.remove(key),
        };
        let existed = old.is_some();
        self.undo.push((key.to_vec(), old));
        existed
    }

    /// The message that ends with `last`, behind the parts.
    pub(crate) fn joined(&mut self, last: &[u8]) -> Vec<u8> {
        self.append(last);
        std::mem::take(&mut self.parts)
    }

    fn append(&mut self, part: &[u8]) {
        self.parts.extend_from_slice(part);
        let len = self.parts.len();
        assert!(len <= self.response_bytes, "bad_result: a message of {len} bytes");
    }

    fn refuel(&mut self) {
        self.fuel_max = self.fuel_max.max(std::mem::take(&mut self.fuel));
    }

    fn cluster(&self) -> &Cluster {
        assert!(!self.writable, "bad_host_call: only a query can ask about its node");
        &self.cluster
    }

    pub(crate) fn charge(&mut self, fuel: u64, bytes: usize) {
        self.fuel += fuel + bytes as u64;
    }

    fn get(&mut self, key: &[u8], len_max: usize) -> Option<Vec<u8>> {
        self.world.read(|| Range::key(key));
        let value = self.state.get(key).map(|value| value[..len_max.min(value.len())].to_vec());
        self.charge(READ_FUEL, value.as_ref().map_or(0, Vec::len));
        value
    }

    fn scan(&self, range: &Range) -> Page {
        let end = range.end.as_deref();
        if end.is_some_and(|end| end <= range.start.as_slice()) {
            return encode(std::iter::empty(), range);
        }
        let end = end.map_or(Bound::Unbounded, Bound::Excluded);
        let rows = self.state.range::<[u8], _>((Bound::Included(range.start.as_slice()), end));
        if range.reverse { encode(rows.rev(), range) } else { encode(rows, range) }
    }
}

/// Encodes a page like the host: at least one item, and as many as limit and size allow.
fn encode<'a>(rows: impl Iterator<Item = (&'a Vec<u8>, &'a Vec<u8>)>, range: &Range) -> Page {
    let mut page = vec![0; 5];
    let budget = (range.page_bytes as usize).min(SCAN_BYTES_MAX);
    let (mut count, mut read) = (0_u32, 0);
    for (key, value) in rows {
        read += value.len();
        let value = if range.keys_only { &[][..] } else { value };
        let full = page.len() + 8 + key.len() + value.len() > budget || read > SCAN_READ_BYTES_MAX;
        if full && count > 0 || count as usize == items_max(range) {
            page[4] = 1;
            break;
        }
        for field in [key, value] {
            page.extend_from_slice(&(field.len() as u32).to_le_bytes());
            page.extend_from_slice(field);
        }
        count += 1;
    }
    page[..4].copy_from_slice(&count.to_le_bytes());
    Page::new(page)
}

thread_local! {
    static CURRENT: RefCell<Option<Call>> = const { RefCell::new(None) };
}

/// Sets the current call, and returns the previous one.
pub(crate) fn replace(call: Option<Call>) -> Option<Call> {
    CURRENT.with(|current| current.replace(call))
}

pub(crate) fn with<T>(use_call: impl FnOnce(&mut Call) -> T) -> T {
    CURRENT.with(|current| {
        use_call(
            current
                .borrow_mut()
                .as_mut()
                .expect("the host is reached in a call of testing::Host only"),
        )
    })
}

pub(crate) fn get(key: &[u8]) -> Option<Vec<u8>> {
    get_head(key, usize::MAX)
}

pub(crate) fn get_many(mut keys: &[u8], budget: u32) -> Vec<u8> {
    let mut values = Vec::new();
    while let Some((len, rest)) = keys.split_first_chunk()
        && (values.is_empty() || values.len() < budget as usize)
    {
        let key;
        (key, keys) = rest.split_at(u32::from_le_bytes(*len) as usize);
        let value = get(key);
        values.extend(value.as_ref().map_or(u32::MAX, |value| value.len() as u32).to_le_bytes());
        values.extend(value.unwrap_or_default());
    }
    values
}

pub(crate) fn get_head(key: &[u8], len: usize) -> Option<Vec<u8>> {
    with(|call| call.get(key, len))
}

pub(crate) fn put(key: &[u8], value: &[u8]) {
    assert!(value.len() <= STORED_BYTES_MAX, "too_large: a value of {} bytes", value.len());
    crate::local::before_write(key, Some(value));
    with(|call| call.write(key, Some(value)));
}

pub(crate) fn delete(key: &[u8]) -> bool {
    crate::local::before_write(key, None);
    with(|call| call.write(key, None))
}

pub(crate) fn scan(range: &Range) -> Page {
    with(|call| {
        call.world.read(|| range.clone());
        let page = call.scan(range);
        call.charge(WRITE_FUEL + ROW_FUEL * page.len() as u64, page.rows().len());
        page
    })
}

pub(crate) fn count(range: &Range) -> u32 {
    with(|call| {
        call.world.read(|| range.clone());
        let keys = call.state.range(range.start.clone()..).map(|(key, _)| key);
        let count = keys.take_while(|key| range.contains(key)).take(range.limit as usize).count();
        call.charge(WRITE_FUEL + ROW_FUEL * count as u64, 0);
        count as u32
    })
}

pub(crate) fn append(part: &[u8]) {
    with(|call| {
        let mib = call.parts.len() >> 20;
        call.append(part);
        if !call.world.is_command && call.parts.len() >> 20 > mib {
            call.refuel();
        }
    });
}

pub(crate) fn output(message: &[u8]) {
    assert!(message.len() <= RESULT_BYTES_MAX, "bad_result: a message of {} bytes", message.len());
    with(|call| {
        let message = call.joined(message);
        call.sent.push(message);
        call.refuel();
    });
}

pub(crate) fn wait_range(range: &Range) {
    with(|call| {
        let ranges = &mut call.waits.ranges;
        assert!(ranges.len() < WAIT_RANGES_MAX, "bad_host_call: too many ranges");
        ranges.push(range.clone());
    });
}

pub(crate) fn wait_until(time_ms: u64) {
    with(|call| {
        let until_ms = &mut call.waits.until_ms;
        *until_ms = Some(until_ms.map_or(time_ms, |earlier| earlier.min(time_ms)));
    });
}

pub(crate) fn keep(bytes: &[u8]) {
    assert!(bytes.len() <= KEPT_BYTES_MAX, "too_large: {} bytes are kept", bytes.len());
    with(|call| call.waits.kept = Some(bytes.to_vec()));
}

pub(crate) fn kept() -> Option<Vec<u8>> {
    with(|call| call.resumed.as_ref().map(|(kept, _)| kept.clone()))
}

pub(crate) fn seen() -> u64 {
    with(|call| call.resumed.as_ref().map_or(0, |(_, seen)| *seen))
}

pub(crate) fn has_input() -> bool {
    with(|call| call.resumed.is_none())
}

pub(crate) fn index_and_time() -> (u64, u64) {
    with(|call| (call.index, call.time_ms))
}

pub(crate) fn situation() -> Situation {
    with(|call| call.situation.clone())
}

pub(crate) fn running_ms() -> u64 {
    with(|call| call.running_ms)
}

pub(crate) fn elected_ms() -> u64 {
    with(|call| call.elected_ms)
}

pub(crate) fn restored_at() -> u64 {
    with(|call| call.situation.gaps.last().map_or(0, |gap| gap.end))
}

pub(crate) fn set_alarm(time_ms: u64) {
    with(|call| {
        assert!(call.writable, "write_in_query: a query set the alarm");
        call.alarm_ms = Some(time_ms);
    });
}

/// The alarm that was set before this call, unless it is only for this schedule. On a node, that
/// one comes for nothing. Here it moves, so that tests see the time of the first entry.
pub(crate) fn alarm_before(schedule: &'static str) -> Option<u64> {
    with(|call| {
        let before_ms = call.situation.alarm_ms.filter(|time_ms| *time_ms != u64::MAX);
        let is_free = before_ms.is_none() && call.alarm_ms.is_none();
        let is_own = is_free || call.alarm_owner == Some(schedule);
        call.alarm_owner = is_own.then_some(schedule);
        before_ms.filter(|_| !is_own)
    })
}

/// Notes that the alarm is not only for one schedule.
pub(crate) fn share_alarm() {
    with(|call| call.alarm_owner = None);
}

pub(crate) fn backfill(token: &[u8]) {
    let bytes = token.len();
    with(|call| {
        let next = call.backfill.as_mut().expect(
            "bad_host_call: only init, migrate and the steps of a backfill can begin a backfill",
        );
        assert!(bytes <= STORED_KEY_BYTES_MAX, "too_large: a token of {bytes} bytes");
        *next = Some(Bytes::copy_from_slice(token));
    });
}

pub(crate) fn random() -> [u8; 32] {
    with(|call| call.random)
}

pub(crate) fn caller() -> Option<String> {
    with(|call| call.caller.clone())
}

pub(crate) fn origin() -> Option<String> {
    with(|call| call.world.origin.clone())
}

pub(crate) fn claims() -> Option<String> {
    with(|call| call.claims.clone())
}

pub(crate) fn metadata() -> Option<String> {
    with(|call| call.metadata.clone())
}

pub(crate) fn config() -> Option<String> {
    with(|call| call.config.clone())
}

pub(crate) fn node() -> Node {
    with(|call| {
        let node = call.cluster().node;
        if call.world.is_command { Node::default() } else { node }
    })
}

pub(crate) fn usage() -> Option<Usage> {
    with(|call| {
        let max_bytes = call.cluster().quota;
        let bytes = call.state.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum();
        (!call.world.is_command).then_some(Usage { bytes, max_bytes })
    })
}

pub(crate) fn members() -> Vec<Member> {
    with(|call| {
        let members = call.cluster().members.clone();
        if call.world.is_command { Vec::new() } else { members }
    })
}

pub(crate) fn set_metadata(is_trailer: bool, name: &str, value: &str) {
    let is_letter = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.');
    assert!(!name.is_empty() && name.bytes().all(is_letter), "bad_host_call: the name {name:?}");
    let is_text = value.bytes().all(|byte| (b' '..=b'~').contains(&byte)) && value.trim() == value;
    assert!(is_text, "bad_host_call: the value {value:?} of {name}");
    with(|call| call.response_metadata[usize::from(is_trailer)].push((name.into(), value.into())));
}

pub(crate) fn log(level: Level, text: &str) {
    let text = &text[..text.floor_char_boundary(LOG_BYTES_MAX)];
    with(|call| call.logs.push((level, text.to_owned())));
}
