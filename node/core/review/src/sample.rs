//! The recent requests of each method, so that a review can try a method that nobody calls now.
//!
//! Requests are users' data, so a sample is only in memory, and a restarted node refills it from
//! its log. A busy method does not displace the requests of other methods, and a request that
//! repeats does not displace other requests.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use balsa_engine::policy::Caller;
use balsa_protocol::command::Call;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use xxhash_rust::xxh3::xxh3_64;

/// Different requests of one method.
const METHOD_REQUESTS_MAX: usize = 1_000;
/// Their memory. The newest request of a method is kept even if it is larger.
const METHOD_BYTES_MAX: usize = 1024 * 1024;
/// The memory of all methods. Above it, the method that has the most gives up its oldest request.
const BYTES_MAX: usize = 8 * 1024 * 1024;
/// What a request takes in memory besides its bytes.
const REQUEST_BYTES: usize = 96;

/// The last different requests of each method.
#[derive(Debug, Default)]
pub struct Sample {
    methods: BTreeMap<String, Requests>,
    bytes: usize,
    /// Counts the requests that were kept, which orders those of all methods.
    kept: u64,
    /// For the request that is being offered.
    buffer: Vec<u8>,
}

#[derive(Debug, Default)]
struct Requests {
    oldest_first: VecDeque<Request>,
    /// How often each was offered, by its hash.
    counts: HashMap<u64, u32>,
    last_offer: Option<Instant>,
    bytes: usize,
}

#[derive(Debug)]
struct Request {
    number: u64,
    hash: u64,
    /// A [`Call`] without its method and its idempotency key.
    encoded: Arc<[u8]>,
}

/// The requests of some methods, which share their memory with a [`Sample`].
#[derive(Debug)]
pub struct Selection(Vec<(u64, Arc<str>, Arc<[u8]>)>);

impl Sample {
    /// Keeps a request of `method`, in place of its oldest one if there is no room.
    pub fn offer(&mut self, method: &str, caller: Caller<'_>, request: &[u8]) {
        let mut encoded = std::mem::take(&mut self.buffer);
        encode(caller, request, &mut encoded);
        self.keep(method, &encoded, 1, Some(Instant::now()));
        self.buffer = encoded;
    }

    /// Adds the requests of a sample that has ended before this one began.
    pub fn prepend(&mut self, mut earlier: Self) {
        earlier.methods.values_mut().for_each(|requests| requests.last_offer = None);
        let later = std::mem::replace(self, earlier);

        let mut all = Vec::new();
        for (method, requests) in &later.methods {
            all.extend(requests.oldest_first.iter().map(|request| (method, requests, request)));
        }
        all.sort_by_key(|(.., request)| request.number);
        for (method, requests, request) in all {
            let times = requests.counts[&request.hash];
            self.keep(method, &request.encoded, times, requests.last_offer);
        }
    }

    /// Keeps a request that was offered so many `times`.
    fn keep(&mut self, method: &str, encoded: &[u8], times: u32, last_offer: Option<Instant>) {
        debug_assert!(times > 0, "a count of 0 stands for a request that is not kept");
        let hash = xxh3_64(encoded);
        let requests = match self.methods.get_mut(method) {
            Some(requests) => requests,
            None => self.methods.entry(method.to_owned()).or_default(),
        };

        requests.last_offer = last_offer;
        let count = requests.counts.entry(hash).or_default();
        let is_known = *count > 0;
        *count = count.saturating_add(times);
        if is_known {
            return;
        }

        self.kept += 1;
        let request = Request { number: self.kept, hash, encoded: encoded.into() };
        self.bytes += request.memory();
        requests.bytes += request.memory();
        requests.oldest_first.push_back(request);

        while requests.oldest_first.len() > METHOD_REQUESTS_MAX
            || requests.oldest_first.len() > 1 && requests.bytes > METHOD_BYTES_MAX
        {
            self.bytes -= requests.forget_oldest();
        }
        while self.bytes > BYTES_MAX
            && let Some(largest) = self.methods.values_mut().max_by_key(|requests| requests.bytes)
        {
            self.bytes -= largest.forget_oldest();
            if largest.oldest_first.is_empty() {
                self.methods.retain(|_, requests| !requests.oldest_first.is_empty());
            }
        }
    }

    /// When a request of one of the wanted methods has last come.
    pub fn last_offer(&self, is_wanted: impl Fn(&str) -> bool) -> Option<Instant> {
        let wanted = self.methods.iter().filter(|(method, _)| is_wanted(method));
        wanted.filter_map(|(_, requests)| requests.last_offer).max()
    }

    /// Forgets the requests of the methods that are no longer served.
    pub fn retain(&mut self, is_served: impl Fn(&str) -> bool) {
        self.methods.retain(|method, _| is_served(method));
        self.bytes = self.methods.values().map(|requests| requests.bytes).sum();
    }

    /// The requests of the methods that are wanted. With `repeats`, a request is there as often as
    /// it was offered, while its method has room: a command can fail only at its fiftieth run.
    pub fn select(&self, is_wanted: impl Fn(&str) -> bool, repeats: bool) -> Selection {
        let mut selected = Vec::new();
        for (method, requests) in self.methods.iter().filter(|(method, _)| is_wanted(method)) {
            let method = Arc::<str>::from(method.as_str());
            let by_count = METHOD_REQUESTS_MAX / requests.oldest_first.len().max(1);
            let by_bytes = METHOD_BYTES_MAX / requests.bytes.max(1);
            let runs_max = if repeats { by_count.min(by_bytes).max(1) } else { 1 };

            for request in &requests.oldest_first {
                let runs = runs_max.min(requests.counts[&request.hash] as usize);
                let run = (request.number, method.clone(), request.encoded.clone());
                selected.extend(std::iter::repeat_n(run, runs));
            }
        }
        Selection(selected)
    }
}

impl Selection {
    /// The oldest first. This copies the requests, so call it without the lock of the sample.
    pub fn into_calls(mut self) -> Vec<Call> {
        self.0.sort_by_key(|(number, ..)| *number);
        let decode = |(_, method, encoded): (u64, Arc<str>, Arc<[u8]>)| {
            let call = Call::decode(&encoded[..]).expect("the sample has encoded it");
            Call { method: method.to_string(), ..call }
        };
        self.0.into_iter().map(decode).collect()
    }
}

impl Requests {
    /// Returns the memory that is freed.
    fn forget_oldest(&mut self) -> usize {
        let oldest = self.oldest_first.pop_front().expect("a method with bytes has a request");
        self.counts.remove(&oldest.hash);
        self.bytes -= oldest.memory();
        oldest.memory()
    }
}

impl Request {
    fn memory(&self) -> usize {
        REQUEST_BYTES + self.encoded.len()
    }
}

/// Writes these fields of a [`Call`]. Building one would allocate for each client's call.
fn encode(caller: Caller<'_>, request: &[u8], buffer: &mut Vec<u8>) {
    buffer.clear();
    let Caller { name, claims, metadata } = caller;
    let fields =
        [(2, request), (4, name.as_bytes()), (6, claims.as_bytes()), (8, metadata.as_bytes())];
    for (number, bytes) in fields {
        encode_key(number, WireType::LengthDelimited, buffer);
        encode_varint(bytes.len() as u64, buffer);
        buffer.extend_from_slice(bytes);
    }
}

/// Adds the calls of another node to `all`. All nodes remember the same commands, so a call is
/// added only as far as that node has it more often.
pub fn merge_samples(all: &mut Vec<Call>, of_node: Vec<Call>) {
    let hash = |call: &Call| xxh3_64(&call.encode_to_vec());
    let mut known: HashMap<u64, u32> = HashMap::new();
    for call in &*all {
        *known.entry(hash(call)).or_default() += 1;
    }

    for call in of_node {
        match known.get_mut(&hash(&call)) {
            Some(count @ 1..) => *count -= 1,
            _ => all.push(call),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(sample: &mut Sample, method: &str, request: impl ToString) {
        sample.offer(method, "".into(), request.to_string().as_bytes());
    }

    fn requests(sample: &Sample, method: &str, repeats: bool) -> Vec<String> {
        let calls = sample.select(|other| other == method, repeats).into_calls();
        calls.iter().map(|call| String::from_utf8_lossy(&call.request).into_owned()).collect()
    }

    #[test]
    fn a_call_returns_with_its_caller_and_in_the_order_of_all_methods() {
        let mut sample = Sample::default();
        sample.offer("/b", Caller { name: "ann", claims: "iss\tx", metadata: "a\tb" }, b"1");
        offer(&mut sample, "/a", "2");

        let first = Call {
            method: "/b".into(),
            request: "1".into(),
            caller: "ann".into(),
            claims: "iss\tx".into(),
            metadata: "a\tb".into(),
            ..Call::default()
        };
        let second = Call { method: "/a".into(), request: "2".into(), ..Call::default() };
        assert_eq!(sample.select(|_| true, true).into_calls(), [first, second]);
    }

    #[test]
    fn a_busy_method_keeps_its_last_requests_and_displaces_no_other_method() {
        let mut sample = Sample::default();
        offer(&mut sample, "/rare", "once");
        (0..50_000).for_each(|number| offer(&mut sample, "/busy", number));

        let last: Vec<_> = (49_000..50_000).map(|number| number.to_string()).collect();
        assert_eq!(requests(&sample, "/busy", true), last);
        assert_eq!(requests(&sample, "/rare", true), ["once"]);
    }

    #[test]
    fn a_request_that_repeats_displaces_no_other_request() {
        let mut sample = Sample::default();
        offer(&mut sample, "/m", "odd");
        (0..50_000).for_each(|_| offer(&mut sample, "/m", "usual"));

        assert_eq!(requests(&sample, "/m", false), ["odd", "usual"]);
        assert_eq!(requests(&sample, "/m", true).len(), 1 + METHOD_REQUESTS_MAX / 2);
    }

    #[test]
    fn large_requests_stay_within_the_memory_and_leave_small_ones_alone() {
        let mut sample = Sample::default();
        offer(&mut sample, "/small", "a");
        offer(&mut sample, "/huge", "a".repeat(2 * METHOD_BYTES_MAX));
        assert_eq!(requests(&sample, "/huge", true).len(), 1);

        for number in 0..2_000 {
            offer(&mut sample, &format!("/{}", number % 40), format!("{number:50000}"));
            assert!(sample.bytes <= BYTES_MAX);
        }
        assert!((0..40).all(|method| !requests(&sample, &format!("/{method}"), true).is_empty()));

        sample.retain(|method| method == "/small");
        assert_eq!(requests(&sample, "/small", true), ["a"]);
        assert!(sample.bytes < 200);
    }

    #[test]
    fn earlier_requests_come_first_and_displace_no_later_one() {
        let mut earlier = Sample::default();
        offer(&mut earlier, "/rare", "both");
        offer(&mut earlier, "/old", "once");
        (0..1_000).for_each(|number| offer(&mut earlier, "/busy", number));

        let mut sample = Sample::default();
        ["new", "both", "new"].iter().for_each(|request| offer(&mut sample, "/rare", request));
        (1_000..1_600).for_each(|number| offer(&mut sample, "/busy", number));
        sample.prepend(earlier);

        let last: Vec<_> = (600..1_600).map(|number| number.to_string()).collect();
        assert_eq!(requests(&sample, "/busy", true), last);
        assert_eq!(requests(&sample, "/rare", true), ["both", "both", "new", "new"]);
        let has_clients = |method| sample.last_offer(|other| other == method).is_some();
        assert_eq!(["/old", "/rare"].map(has_clients), [false, true]);
    }

    #[test]
    fn the_commands_that_all_nodes_remember_count_once() {
        let calls = |requests: &str| -> Vec<_> {
            let call = |letter| Call { request: vec![letter].into(), ..Call::default() };
            requests.bytes().map(call).collect()
        };
        let mut all = calls("aab");
        merge_samples(&mut all, calls("caaab"));
        assert_eq!(all, calls("aabca"));
    }
}
