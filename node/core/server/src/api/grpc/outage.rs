//! How long a call waits at a node that has had no leader for seconds.
//!
//! Such a node cannot tell whether it is cut off, or the whole cluster has no leader. If it is cut
//! off, a client should try another node at once. If the cluster has no leader, quick rejections
//! use up a client's attempts within seconds, long before its deadline. So the fewer attempts a
//! client has left, the longer its call waits here:
//!
//! | call | waits for a leader |
//! |---|---|
//! | the first attempt | not at all |
//! | attempts 2, 3 and 4 of a gRPC library | 1/8, 1/4 and 1/2 of its time, and 10 s at most |
//! | attempt 5, which is the last that libraries allow | until its deadline |
//! | a command without a key, which libraries must not repeat | like attempt 4, at least |
//! | a call with one response and no deadline, as from curl | 10 s |
//! | a command of a sequence | not at all |
//!
//! The command line and the TypeScript client repeat a call until its deadline, and each of their
//! attempts counts as a first one.
//!
//! A call waits here and not in the replica, because here it stays charged to its client's memory
//! budget, and the wait ends when the client hangs up.

use std::time::Duration;

use balsa_engine::state_machine::SequenceKey;
use balsa_engine::wasm::MethodKind;
use balsa_replica::service::{Backend, ServiceError};
use tokio::time::{Instant, sleep_until};

use super::admission::Admitted;
use super::shared::Core;

/// With this header, gRPC libraries count the attempts of their retry policy.
const PREVIOUS_ATTEMPTS: &str = "grpc-previous-rpc-attempts";
/// Libraries make five attempts at most, whatever their policy says.
const LAST_RETRY: u32 = 4;
/// The time of a call without a deadline, and the longest wait of a call that can be repeated.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// A wait ends so long before the deadline. The client then learns that its command has not run,
/// which a timeout would leave open.
const TIME_TO_REJECT: Duration = Duration::from_millis(200);
/// How soon a call goes on when there is a leader again.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Until when a call waits for a leader, after the replica has rejected it for lack of one.
#[derive(Debug, Clone, Copy)]
pub(super) struct OutageWait {
    until: Instant,
}

impl OutageWait {
    /// `None` if the call does not wait. The call must still have its headers.
    pub(super) fn of<B>(call: &Admitted<'_, B>) -> Option<Self> {
        let route = &call.record.route;
        // The client of a sequence repeats its commands for as long as it takes, and sends no
        // deadline. A wait would outlast its attempt, and leave the outcome in doubt.
        let key = call.headers.get("idempotency-key").and_then(|key| key.to_str().ok());
        if key.and_then(SequenceKey::parse).is_some() {
            return None;
        }
        // These callers ask in order to learn whether the node has a leader.
        if route.options.is_probe || call.leaderless.is_asked_for() {
            return None;
        }

        let started = call.record.started;
        let retries = call.headers.get(PREVIOUS_ATTEMPTS);
        let attempt = Attempt {
            retries: retries.and_then(|it| it.to_str().ok()?.parse().ok()).unwrap_or(0),
            timeout: call.deadline.map(|deadline| deadline - started),
            is_stream: route.method.streaming,
            lacks_key: route.method.kind == MethodKind::Command && key.is_none(),
        };
        let wait = attempt.wait();
        (!wait.is_zero()).then(|| Self { until: started + wait })
    }

    /// Waits until there is a leader or the time is over, and returns `true`: the call is to be
    /// tried again. Returns `false` if the time was over already, or the node stops.
    pub(super) async fn wait<B: Backend>(self, core: &Core<B>) -> bool {
        if Instant::now() >= self.until {
            return false;
        }
        loop {
            let next_check = self.until.min(Instant::now() + CHECK_INTERVAL);
            tokio::select! {
                biased;
                () = core.stopping.cancelled() => return false,
                () = sleep_until(next_check) => {}
            }
            if next_check == self.until || !core.backend.is_leaderless() {
                return true;
            }
        }
    }
}

/// Whether the replica has rejected a call for lack of a leader. Such a command has not run.
pub(super) fn is_rejected<T>(result: &Result<T, ServiceError>) -> bool {
    matches!(result, Err(ServiceError::CutOff))
}

/// What a call tells about its client's chances to try again.
#[derive(Debug, Clone, Copy, Default)]
struct Attempt {
    /// The attempts before this one.
    retries: u32,
    timeout: Option<Duration>,
    is_stream: bool,
    lacks_key: bool,
}

impl Attempt {
    fn wait(self) -> Duration {
        // Streams rarely have a deadline, and their clients must open them again in any case.
        if self.timeout.is_none() && !self.is_stream {
            return WAIT_MAX;
        }

        let time = self.timeout.map_or(WAIT_MAX, |it| it.saturating_sub(TIME_TO_REJECT));
        match self.retries {
            LAST_RETRY.. => time,
            _ if self.lacks_key => WAIT_MAX.min(time / 2),
            0 => Duration::ZERO,
            retries => WAIT_MAX.min(time / (1 << (LAST_RETRY - retries))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// When the five attempts of a library end, if each is rejected and repeated at once.
    fn ends_of_attempts(timeout: Duration) -> [f64; 5] {
        let mut elapsed = Duration::ZERO;
        [0, 1, 2, 3, 4].map(|retries| {
            let timeout = Some(timeout - elapsed);
            elapsed += Attempt { retries, timeout, ..Attempt::default() }.wait();
            (elapsed.as_secs_f64() * 10.0).round() / 10.0
        })
    }

    #[test]
    fn the_attempts_of_a_library_begin_quickly_and_last_until_the_deadline() {
        assert_eq!(ends_of_attempts(20 * SECOND), [0.0, 2.5, 6.8, 13.3, 19.8]);
        assert_eq!(ends_of_attempts(5 * SECOND), [0.0, 0.6, 1.7, 3.2, 4.8]);
        assert_eq!(ends_of_attempts(3600 * SECOND), [0.0, 10.0, 20.0, 30.0, 3599.8]);
        assert_eq!(ends_of_attempts(SECOND / 10), [0.0; 5]);
    }

    #[test]
    fn a_call_that_no_library_repeats_waits_at_its_first_attempt() {
        let without_deadline = Attempt::default();
        assert_eq!(without_deadline.wait(), WAIT_MAX);
        assert_eq!(Attempt { is_stream: true, ..without_deadline }.wait(), Duration::ZERO);

        let timeout = Some(8 * SECOND + TIME_TO_REJECT);
        assert_eq!(Attempt { timeout, lacks_key: true, ..Attempt::default() }.wait(), 4 * SECOND);
    }
}
