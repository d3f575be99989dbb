//! The stored rows.

use balsa_sdk::collections::Collections;
use balsa_sdk::{Bytes, Map, Timers, View};
use prost::Message;

/// Queues by name.
pub(crate) const QUEUES: Map<String, QueueRow> = Map::new("queues");
/// Messages that are waiting or in flight, by queue and id.
pub(crate) const MESSAGES: Map<(String, u64), MessageRow> = Map::new("messages");
/// An index of these messages, by queue, `since_ms` and id.
pub(crate) const SCHEDULE: Map<(String, u64, u64), ()> = Map::new("schedule");
/// The ends of the visibility timeouts, by queue and id. If workers wait, also the time at which
/// the next message becomes available.
pub(crate) const TIMEOUTS: Timers<(String, u64)> =
    Timers::new("timeouts", crate::delivery::time_out);
/// Dead letters by queue and id.
pub(crate) const DEAD: Map<(String, u64), MessageRow> = Map::new("dead");
/// Bodies of all messages, by queue and id. They have rows of their own because the rest of a
/// message changes often.
pub(crate) const BODIES: Map<(String, u64), Bytes> = Map::new("bodies");
/// Workers that use Receive, by queue and name, while they wait for a message or have one.
pub(crate) const WORKERS: Map<(String, String), WorkerRow> = Map::new("workers");
/// An index of those that wait, by queue, `until_ms` and name.
pub(crate) const IDLE: Map<(String, u64, String), ()> = Map::new("idle");
pub(crate) static COLLECTIONS: Collections =
    balsa_sdk::collections![QUEUES, MESSAGES, SCHEDULE, TIMEOUTS, DEAD, BODIES, WORKERS, IDLE];

#[derive(Clone, PartialEq, Message)]
pub(crate) struct QueueRow {
    #[prost(uint32, tag = "1")]
    pub(crate) max_attempts: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) visibility_ms: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) last_id: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) waiting: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) in_flight: u64,
    #[prost(uint64, tag = "6")]
    pub(crate) dead: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct MessageRow {
    #[prost(uint64, tag = "1")]
    pub(crate) enqueued_ms: u64,
    /// When the message becomes available; for a dead letter, when it became one.
    #[prost(uint64, tag = "2")]
    pub(crate) since_ms: u64,
    #[prost(bool, tag = "3")]
    pub(crate) in_flight: bool,
    /// Deliveries since the message was enqueued or requeued, without unconfirmed ones.
    #[prost(uint32, tag = "4")]
    pub(crate) attempts: u32,
    /// The number of the last delivery. Part of the receipt, so each is valid for one delivery.
    #[prost(uint64, tag = "5")]
    pub(crate) deliveries: u64,
    #[prost(string, tag = "6")]
    pub(crate) last_error: String,
    /// The message is waiting or dead because its timeout has ended. While it is waiting, its
    /// receipt is still valid.
    #[prost(bool, tag = "7")]
    pub(crate) timed_out: bool,
    /// The worker that has the message in flight, if it uses Receive.
    #[prost(string, tag = "8")]
    pub(crate) worker: String,
    /// The last delivery was to a waiting worker that has made no call since, and may have left.
    #[prost(bool, tag = "9")]
    pub(crate) unconfirmed: bool,
    /// An earlier delivery was never confirmed.
    #[prost(bool, tag = "10")]
    pub(crate) missed: bool,
    /// The end of the last timeout by `running_ms`. Versions before 0.6 did not store it, so their
    /// timeouts end at `since_ms`.
    #[prost(uint64, tag = "11")]
    pub(crate) running_until_ms: u64,
}

impl MessageRow {
    /// The number of the attempt that the last delivery is, if its worker is there.
    pub(crate) fn attempt(&self) -> u32 {
        self.attempts + u32::from(self.unconfirmed)
    }

    /// Counts the last delivery, because its worker has made a call.
    pub(crate) fn confirmed(self) -> Self {
        Self { attempts: self.attempt(), unconfirmed: false, ..self }
    }

    /// Like `since_ms`, but with the outages that have moved the end of its timeout since.
    pub(crate) fn available_ms(&self, ctx: &View) -> u64 {
        match self.running_until_ms.saturating_sub(ctx.running_ms()) {
            rest_ms @ 1.. if self.in_flight => ctx.now_ms() + rest_ms,
            _ => self.since_ms,
        }
    }

    /// Whether its timeout has ended, and the alarm has not returned it to the queue yet.
    pub(crate) fn is_overdue(&self, ctx: &View) -> bool {
        self.in_flight && self.available_ms(ctx) <= ctx.now_ms()
    }

    /// Clears the fields that apply only in flight or after a timeout.
    pub(crate) fn at_rest(self) -> Self {
        Self { in_flight: false, timed_out: false, worker: String::new(), ..self }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct WorkerRow {
    /// When the worker stops waiting; 0 if it has a message.
    #[prost(uint64, tag = "1")]
    pub(crate) until_ms: u64,
    /// The message that it has in flight; 0 if it waits.
    #[prost(uint64, tag = "2")]
    pub(crate) id: u64,
}
