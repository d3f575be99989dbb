//! Limits how fast one address opens anonymous sequences.
//!
//! The log has no addresses, so the state machine counts all anonymous visitors as one caller.
//! Without this limit, one client could take their whole room, and keep it with one command for
//! each sequence. The leader counts, so the limit holds for the whole cluster.
//!
//! An opening above the limit is not logged. It gets `KEYS_FULL`, like any opening without room, so
//! its client goes on with plain idempotency keys.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use balsa_engine::command::{EVICTION_APPLY_VERSION, Outcome, Refusal, Reply};
use balsa_engine::policy::Caller;
use balsa_engine::state_machine::SequenceKey;
use balsa_protocol::command as pb;
use balsa_telemetry::metrics::Meters;
use parking_lot::Mutex;
use prost::Message;

use super::Writes;
use crate::service::Execute;

/// A sequence is safe from eviction for an hour. With these two numbers, one address opens at most
/// 9248 sequences in an hour, which leaves over two thirds of the room to other visitors.
const BURST: u32 = 2048;
const INTERVAL: Duration = Duration::from_millis(500);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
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
                "one address opens too many sequences; behind a proxy, set web.trusted_proxies"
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
    last_sweep: Option<Instant>,
}

impl Addresses {
    /// Counts an opening, unless its address is above the limit.
    fn admit(&mut self, address: u64, now: Instant) -> bool {
        if self.last_sweep.is_none_or(|last| last + SWEEP_INTERVAL <= now) {
            self.rested_at.retain(|_, rested_at| *rested_at > now);
            self.last_sweep = Some(now);
        }

        let rested_at = self.rested_at.entry(address).or_insert(now);
        let with_this_one = now.max(*rested_at) + INTERVAL;
        let is_within_limit = with_this_one <= now + INTERVAL * BURST;
        if is_within_limit {
            *rested_at = with_this_one;
        }
        is_within_limit
    }
}

/// The id of the sequence that `command` opens, if the command is an opening.
fn opened_id(command: &Execute) -> Option<[u8; 16]> {
    let key = SequenceKey::parse(command.key.as_deref()?)?;
    key.place.is_none().then_some(key.id)
}

impl Writes {
    /// The rejection of an opening whose address is above the limit.
    pub(super) fn limit_opening(&self, command: &Execute) -> Option<Reply> {
        let id = opened_id(command).filter(|_| command.caller.is_empty())?;
        let view = self.applied.view();
        let anonymous = Caller { name: "", claims: "", metadata: "" };
        let is_exempt = view.progress().apply_version() < EVICTION_APPLY_VERSION
            // Keeping an open sequence for another day takes no more room.
            || view.has_sequence(anonymous, id).unwrap_or(false);
        if is_exempt || self.openings.addresses.lock().admit(command.host, Instant::now()) {
            return None;
        }

        self.report_rejected_opening(Cause::Address);
        Some(Reply {
            index: view.index(),
            outcome: no_room().into(),
            trap_detail: Some(Cause::Address.text().into()),
            ..Reply::default()
        })
    }

    /// Tells the operator if `command` was an opening for which the state machine had no room.
    pub(super) fn note_opening(&self, command: &Execute, reply: &Reply) {
        if opened_id(command).is_some() && reply.outcome == no_room() {
            self.report_rejected_opening(Cause::Full);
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

/// The encoded outcome of an opening that is rejected.
fn no_room() -> Vec<u8> {
    pb::Outcome::from(&Outcome::Refused(Refusal::KeysFull)).encode_to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{put, until, with_module};

    #[tokio::test]
    async fn openings_above_the_limit_of_an_address_are_counted_and_not_logged() {
        let (node, _dir) = with_module().await;
        let writes = &node.0.writes;
        until(|| writes.applied.apply_version() >= EVICTION_APPLY_VERSION).await;
        let opens = async |caller: &str, host: u64, id: u128| {
            let key = Some(SequenceKey { id: id.to_be_bytes(), place: None }.to_string());
            let opening = Execute { key, host, caller: caller.into(), ..put("") };
            match writes.run_command(opening).await.unwrap().outcome {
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
    fn an_address_that_has_stopped_opening_sequences_takes_no_memory() {
        let mut addresses = Addresses::default();
        let start = Instant::now();
        assert!((0..1000).all(|address| addresses.admit(address, start)));
        assert!(addresses.admit(0, start + Duration::from_secs(2)));
        assert_eq!(addresses.rested_at.len(), 1);
    }
}
