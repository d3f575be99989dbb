//! Limits how many anonymous sequences one address opens, and how many it keeps in use.
//!
//! The log has no addresses, so the state machine counts all anonymous visitors as one caller.
//! Without this limit, one client could take their whole room, and keep it with one command for
//! each sequence. The leader counts, so the limit holds for the whole cluster.
//!
//! An opening above the limit is not logged. It gets `KEYS_FULL`, like any opening without room, so
//! its client goes on with plain idempotency keys.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use balsa_engine::command::{Outcome, Refusal, Reply};
use balsa_engine::policy::Caller;
use balsa_engine::state_machine::SequenceKey;
use balsa_protocol::command as pb;
use balsa_telemetry::metrics::Meters;
use parking_lot::Mutex;
use prost::Message;

use super::Writes;
use crate::service::Execute;

/// An address may open this many sequences at once, and then one in each interval.
const BURST: u32 = 2048;
const INTERVAL: Duration = Duration::from_millis(500);
/// An address with this many sequences in use opens no more. That is a quarter of the room.
const IN_USE_MAX: usize = 8192;
/// The state machine does not evict a sequence for this long after a command.
const IN_USE_FOR: Duration = Duration::from_secs(3600);
/// Bounds the leader's memory. All anonymous callers together have half as many sequences.
const REMEMBERED_MAX: usize = 65_536;
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Why a client got no sequence.
#[derive(Debug, Clone, Copy)]
enum Cause {
    Address,
    Full,
}

impl Cause {
    fn label(self) -> [(&'static str, &'static str); 1] {
        match self {
            Self::Address => [("cause", "address")],
            Self::Full => [("cause", "full")],
        }
    }

    fn text(self) -> &'static str {
        match self {
            Self::Address => {
                "one address opens too many sequences (if that is a proxy, check web.trusted_proxies)"
            }
            Self::Full => "there is no room for another sequence",
        }
    }
}

#[derive(Default)]
pub(super) struct Openings {
    addresses: Mutex<Addresses>,
    last_warning: Mutex<Option<Instant>>,
}

impl Openings {
    pub(super) fn new(meters: &Meters) -> Self {
        // An alert sees the first increase only of a counter that was there before.
        for cause in [Cause::Address, Cause::Full] {
            meters.sequence_refusals.get_or_create(&cause.label()).inc_by(0);
        }
        Self::default()
    }
}

#[derive(Default)]
struct Addresses {
    /// For each address, the time at which it has its whole burst again.
    rested_at: HashMap<u64, Instant>,
    /// For each sequence in use, the first address that used it, and the time of its last use.
    uses: HashMap<[u8; 16], (u64, Instant)>,
    /// How many of those sequences each address has.
    in_use: HashMap<u64, usize>,
    last_sweep: Option<Instant>,
}

impl Addresses {
    /// Counts an opening, unless its address is above the limit.
    fn admit(&mut self, address: u64, now: Instant) -> bool {
        self.sweep(now);
        if self.in_use.get(&address).is_some_and(|count| *count >= IN_USE_MAX) {
            return false;
        }

        let rested_at = self.rested_at.entry(address).or_insert(now);
        let with_this_one = now.max(*rested_at) + INTERVAL;
        let is_within_limit = with_this_one <= now + INTERVAL * BURST;
        if is_within_limit {
            *rested_at = with_this_one;
        }
        is_within_limit
    }

    /// Notes that a client has used a sequence, which keeps the sequence from being evicted.
    fn note_use(&mut self, address: u64, id: [u8; 16], now: Instant) {
        self.sweep(now);
        if let Some((_, last_use)) = self.uses.get_mut(&id) {
            *last_use = now;
        } else if self.uses.len() < REMEMBERED_MAX {
            self.uses.insert(id, (address, now));
            *self.in_use.entry(address).or_default() += 1;
        }
    }

    /// Forgets what no longer limits any address.
    fn sweep(&mut self, now: Instant) {
        if self.last_sweep.is_some_and(|last| now < last + SWEEP_INTERVAL) {
            return;
        }
        self.last_sweep = Some(now);

        self.uses.retain(|_, (address, last_use)| {
            let is_in_use = now < *last_use + IN_USE_FOR;
            if !is_in_use {
                self.in_use.entry(*address).and_modify(|count| *count -= 1);
            }
            is_in_use
        });
        self.in_use.retain(|_, count| *count > 0);
        self.rested_at.retain(|_, rested_at| *rested_at > now);
    }
}

fn sequence_key(command: &Execute) -> Option<SequenceKey> {
    SequenceKey::parse(command.key.as_deref()?)
}

impl Writes {
    /// The rejection of an opening whose address is above the limit.
    pub(super) fn limit_opening(&self, command: &Execute) -> Option<Reply> {
        let SequenceKey { id, place } = sequence_key(command)?;
        if place.is_some() || !command.caller.is_empty() {
            return None;
        }

        let view = self.applied.view();
        let anonymous = Caller { name: "", claims: "", metadata: "" };
        // Keeping an open sequence for another day takes no more room.
        let is_exempt = view.has_sequence(anonymous, id).unwrap_or(false);
        if is_exempt || self.openings.addresses.lock().admit(command.host, Instant::now()) {
            return None;
        }

        self.report_rejected_opening(Cause::Address);
        Some(Reply {
            index: view.index(),
            outcome: pb::Outcome::from(&Outcome::Refused(Refusal::KeysFull)).encode_to_vec().into(),
            trap_detail: Some(Cause::Address.text().into()),
            ..Reply::default()
        })
    }

    /// Learns from the reply to a command whether a sequence was used, or there was no room for it.
    pub(super) fn note_sequence(&self, command: &Execute, reply: &Reply) {
        let Some(SequenceKey { id, place }) = sequence_key(command) else { return };
        let is_opening = place.is_none();
        match super::decode(reply.outcome.clone()) {
            Ok(Outcome::Refused(Refusal::KeysFull)) if is_opening => {
                self.report_rejected_opening(Cause::Full);
            }
            Ok(Outcome::Refused(_)) | Err(_) => {}
            // A new sequence is not in use before its first command.
            Ok(_) if is_opening && !reply.replayed => {}
            Ok(_) if command.caller.is_empty() => {
                self.openings.addresses.lock().note_use(command.host, id, Instant::now());
            }
            Ok(_) => {}
        }
    }

    fn report_rejected_opening(&self, cause: Cause) {
        self.meters.sequence_refusals.get_or_create(&cause.label()).inc();

        let mut last_warning = self.openings.last_warning.lock();
        if last_warning.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
            *last_warning = Some(Instant::now());
            tracing::warn!(
                "a client got no sequence, so it can retry its commands only for as long as \
                 idempotency keys last: {}",
                cause.text()
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{put, with_module};

    #[tokio::test]
    async fn openings_above_the_limit_of_an_address_are_counted_and_not_logged() {
        let (node, _dir) = with_module().await;
        let writes = &node.0.writes;
        let opens = async |caller: &str, host: u64, id: u128| {
            let key = Some(SequenceKey { id: id.to_be_bytes(), place: None }.to_string());
            let opening = Execute { key, host, caller: caller.into(), ..put("") };
            let executed = writes.run_command(opening).await.unwrap();
            // The reply can arrive before the state is published, and this test reads the state.
            let deadline = Instant::now() + Duration::from_secs(20);
            writes.applied.wait_published(executed.index, deadline).await.unwrap();
            match executed.outcome {
                Outcome::Ok(_) => true,
                Outcome::Refused(Refusal::KeysFull) => false,
                other => panic!("{other:?}"),
            }
        };
        let rejected =
            |cause: Cause| writes.meters.sequence_refusals.get_or_create(&cause.label()).get();
        assert!(opens("", 1, 0).await);

        // The address has used up its burst, and does not recover during this test.
        let tomorrow = Instant::now() + Duration::from_secs(86_400);
        writes.openings.addresses.lock().rested_at.insert(1, tomorrow);
        assert!(!opens("", 1, 1).await);
        assert_eq!((writes.applied.view().progress().sequences, rejected(Cause::Address)), (1, 1));

        assert!(opens("", 1, 0).await, "an open sequence can be kept");
        assert_eq!(writes.openings.addresses.lock().in_use, HashMap::from([(1, 1)]));
        assert!(opens("", 2, 2).await, "another address is not limited");
        assert!(opens("token:ann", 1, 3).await, "a named caller has its own limit");

        for id in 10..265 {
            assert!(opens("token:ann", 1, id).await);
        }
        assert!(opens("token:ann", 1, 300).await, "an unused sequence is evicted");
        assert_eq!(rejected(Cause::Full), 0);
    }

    fn admitted(addresses: &mut Addresses, address: u64, now: Instant) -> usize {
        (0..10_000).take_while(|_| addresses.admit(address, now)).count()
    }

    #[test]
    fn an_address_opens_a_burst_of_sequences_and_then_two_a_second() {
        let mut addresses = Addresses::default();
        let start = Instant::now();
        assert_eq!(admitted(&mut addresses, 1, start), 2048);
        assert_eq!(admitted(&mut addresses, 2, start), 2048);
        assert_eq!(admitted(&mut addresses, 1, start + Duration::from_secs(10)), 20);
    }

    #[test]
    fn an_address_that_keeps_a_quarter_of_the_room_in_use_opens_no_more_sequences() {
        let mut addresses = Addresses::default();
        let start = Instant::now();
        let after = |minutes: u64| start + Duration::from_secs(60 * minutes);
        for minutes in [0, 55, 110] {
            for id in 0..8192_u128 {
                addresses.note_use(1, id.to_be_bytes(), after(minutes));
            }
        }
        assert!(!addresses.admit(1, after(165)));
        assert!(addresses.admit(2, after(165)));
        assert!(addresses.admit(1, after(171)));
        assert!(addresses.uses.is_empty() && addresses.in_use.is_empty());
    }

    #[test]
    fn an_address_that_has_stopped_opening_sequences_takes_no_memory() {
        let mut addresses = Addresses::default();
        let start = Instant::now();
        assert!((0..1000).all(|address| addresses.admit(address, start)));
        assert!(addresses.admit(0, start + SWEEP_INTERVAL));
        assert_eq!(addresses.rested_at.len(), 1);
    }
}
