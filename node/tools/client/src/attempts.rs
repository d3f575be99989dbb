//! What a call remembers between its attempts, and what follows from a failed one.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use super::failure::{Cause, Failure, Retry};
use super::{Call, Client, Error, Kind, new_key};

/// An unused key of this age is replaced. Nodes would refuse it after their window.
const KEY_AGE_MAX: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 5 });

/// No cluster forgets a key sooner.
const WINDOW_MIN: Duration = Duration::from_secs(1);

/// The state of a call over its attempts.
pub(super) struct Attempts<'a> {
    client: &'a Client,
    key: Option<String>,
    /// When the client made the key, if it is its own.
    key_made: Option<Instant>,
    /// When the first attempt began that may have run, or the last one.
    first_sent: SystemTime,
    /// Whether attempts tell that time. Only an opaque key needs it.
    tells_time: bool,
    begun: Instant,
    deadline: Instant,
    pub(super) may_have_run: bool,
    failures: usize,
    last: String,
    last_cause: Cause,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(client: &'a Client, key: Option<&str>) -> Self {
        let (begun, deadline) = (Instant::now(), client.deadline());
        let last = "there was no time to try".to_owned();
        Self {
            client,
            key: key.map(str::to_owned),
            key_made: None,
            first_sent: SystemTime::now(),
            tells_time: key.is_some_and(|key| !is_uuid_v7(key)),
            begun,
            deadline,
            may_have_run: false,
            failures: 0,
            last,
            last_cause: Cause::Other,
        }
    }

    /// Nobody else knows the key, so it can be replaced as long as no attempt may have run.
    pub(super) fn owning_the_key(self) -> Self {
        Self { key_made: Some(self.begun), ..self }
    }

    /// Gives `call` the key for its next attempt. Returns the time that it is to tell.
    pub(super) fn prepare(&mut self, call: &mut Call) -> Option<SystemTime> {
        if !self.may_have_run {
            self.first_sent = SystemTime::now();
            if self.key_made.is_some_and(|made| made.elapsed() > KEY_AGE_MAX) {
                call.kind = Kind::Command { key: self.key.insert(new_key()).clone() };
                self.key_made = Some(Instant::now());
            }
        }
        self.tells_time.then_some(self.first_sent)
    }

    /// Whether a node has refused the time of an attempt at once, so this machine's clock is wrong.
    fn has_wrong_clock(&self, error: &Error) -> bool {
        let Error::Refused(refusal) = error else { return false };
        matches!(refusal.reason.as_deref(), Some("KEY_FORGOTTEN" | "KEY_INVALID"))
            && self.tells_time
            && !self.may_have_run
            && self.first_sent.elapsed().is_ok_and(|age| age < WINDOW_MIN)
    }

    /// The time for the next attempt. `share` computes it from that of the call.
    pub(super) fn timeout(&self, share: fn(Duration) -> Duration) -> Duration {
        self.left().min(share(self.client.options.timeout))
    }

    /// Waits until the next attempt is due, or returns the error that ends the call.
    pub(super) async fn pause_after(&mut self, failure: Failure) -> Result<(), Error> {
        tracing::debug!(node = %failure.at, error = %failure.text, "an attempt failed");
        let pause = self.judge(failure)?;
        if pause + attempt_min(self.deadline - self.begun) >= self.left() {
            return Err(self.give_up());
        }
        tokio::time::sleep(pause).await;
        Ok(())
    }

    /// The rest of the timeout, which is `first_contact` until a node has accepted a connection.
    fn left(&self) -> Duration {
        let mut deadline = self.deadline;
        if !self.client.connections.ever_connected() {
            deadline = deadline.min(self.begun + self.client.options.first_contact);
        }
        deadline.saturating_duration_since(Instant::now())
    }

    /// Records a failure; returns the pause before the next attempt, or the error that ends the
    /// call.
    pub(super) fn judge(&mut self, failure: Failure) -> Result<Duration, Error> {
        let connections = &self.client.connections;
        if failure.broken {
            connections.forget(&failure.at);
        }
        self.failures += 1;
        self.last = failure.text;
        self.last_cause = failure.cause;
        let Retry { may_have_run, pushback, leader } = match (failure.verdict, &self.key) {
            (Ok(retry), _) => retry,
            // This also settles the attempts before.
            (Err(Error::Refused(refusal)), _) if refusal.has_succeeded => {
                return Err(Error::Refused(refusal));
            }
            // An opaque key must work with any clock.
            (Err(error), _) if self.has_wrong_clock(&error) => {
                self.tells_time = false;
                return Ok(Duration::ZERO);
            }
            (Err(error), Some(key)) if self.may_have_run && error.is_of_this_attempt() => {
                let last = std::mem::take(&mut self.last);
                return Err(Error::OutcomeUnknown { key: key.into(), last });
            }
            (Err(error), _) => return Err(error),
        };
        self.may_have_run |= may_have_run;
        // One address is often a load balancer's, whose next connection avoids this node.
        if pushback.is_none() && self.client.options.endpoints.len() == 1 {
            connections.forget(&failure.at);
        }
        connections.advance(&failure.at, leader);
        Ok(pushback.unwrap_or_else(|| self.pause()))
    }

    /// No pause until every address was tried, then exponential backoff with jitter.
    fn pause(&self) -> Duration {
        let endpoints = self.client.options.endpoints.len();
        if !self.failures.is_multiple_of(endpoints) {
            return Duration::ZERO;
        }
        let rounds = (self.failures / endpoints).min(10);
        let pause = Duration::from_millis(10 << rounds).min(self.client.options.pause_max);
        pause.mul_f64(rand::random_range(0.5..=1.0))
    }

    pub(super) fn give_up(&self) -> Error {
        let last = self.last.clone();
        match &self.key {
            Some(key) if self.may_have_run => Error::OutcomeUnknown { key: key.into(), last },
            _ => Error::Unavailable {
                tried: self.client.options.endpoints.clone(),
                connected: self.client.connections.ever_answered(),
                last,
                cause: self.last_cause,
            },
        }
    }
}

/// No attempt starts with less time than this: its timeout would replace the known error, and turn
/// a command that was not run into one with an unknown outcome.
pub(super) fn attempt_min(whole: Duration) -> Duration {
    (whole / 4).min(Duration::from_millis(200))
}

fn is_uuid_v7(key: &str) -> bool {
    key.len() == uuid::fmt::Hyphenated::LENGTH
        && uuid::Uuid::try_parse(key).is_ok_and(|key| key.get_version_num() == 7)
}
