//! Limits of requests, and their checks.

use balsa_sdk::Status;

use crate::Settings;

/// Bytes of the name of a queue or worker.
const NAME_MAX: u64 = 128;
pub(crate) const BODY_MAX: usize = 256 * 1024;
/// Bodies in one Dequeue, which must fit a response of about 4 MiB.
pub(crate) const DELIVERED_BYTES_MAX: usize = 3 * 1024 * 1024;
/// Messages in one Dequeue, and receipts in one Ack.
pub(crate) const BATCH_MAX: usize = 100;
/// Messages that one Dequeue reads, including those that become dead letters.
pub(crate) const STEPS_MAX: usize = 500;
/// Messages that one command or timeout delivers to waiting workers. The next timeout, which is due
/// at once, delivers the rest.
pub(crate) const PUSHED_MAX: usize = 5;
/// Dead letters in one call.
pub(crate) const DEAD_MAX: usize = 500;
/// Queues in one list.
pub(crate) const QUEUES_MAX: usize = 100;

const ERROR_MAX: usize = 1024;
const ATTEMPTS_MAX: u32 = 1000;
const SECOND_MS: u64 = 1000;
const HOUR_MS: u64 = 3600 * SECOND_MS;
const VISIBILITY_MAX_MS: u64 = 12 * HOUR_MS;
const DELAY_MAX_MS: u64 = 30 * 24 * HOUR_MS;
const WAIT_MAX_MS: u64 = HOUR_MS;

/// Defaults, for settings of 0.
const ATTEMPTS: u32 = 5;
const VISIBILITY_MS: u64 = 30 * SECOND_MS;
const WAIT_MS: u64 = 60 * SECOND_MS;

pub(crate) fn settings(asked: &Settings) -> Result<Settings, Status> {
    at_most("max_attempts", u64::from(asked.max_attempts), u64::from(ATTEMPTS_MAX))?;
    Ok(Settings {
        max_attempts: if asked.max_attempts == 0 { ATTEMPTS } else { asked.max_attempts },
        visibility_ms: visibility(asked.visibility_ms, VISIBILITY_MS)?,
    })
}

pub(crate) fn visibility(asked_ms: u64, default_ms: u64) -> Result<u64, Status> {
    at_most("visibility_ms", asked_ms, VISIBILITY_MAX_MS)?;
    Ok(if asked_ms == 0 { default_ms } else { asked_ms })
}

pub(crate) fn wait(asked_ms: u64) -> Result<u64, Status> {
    at_most("wait_ms", asked_ms, WAIT_MAX_MS)?;
    Ok(if asked_ms == 0 { WAIT_MS } else { asked_ms })
}

pub(crate) fn check_delay(delay_ms: u64) -> Result<(), Status> {
    at_most("delay_ms", delay_ms, DELAY_MAX_MS)
}

pub(crate) fn check_name(what: &str, name: &str) -> Result<(), Status> {
    if name.is_empty() {
        return Err(Status::invalid_argument(format!("{what} is empty")));
    }
    at_most(&format!("the length of {what}"), name.len() as u64, NAME_MAX)
}

pub(crate) fn check_body(body: &[u8]) -> Result<(), Status> {
    at_most("the length of body", body.len() as u64, BODY_MAX as u64)
}

pub(crate) fn check_error(error: &str) -> Result<(), Status> {
    at_most("the length of error", error.len() as u64, ERROR_MAX as u64)
}

pub(crate) fn check_count(what: &str, count: usize, most: usize) -> Result<(), Status> {
    at_most(&format!("the number of {what}"), count as u64, most as u64)
}

fn at_most(what: &str, value: u64, most: u64) -> Result<(), Status> {
    if value <= most {
        return Ok(());
    }
    Err(Status::invalid_argument(format!("{what} is {value}: at most {most} is allowed")))
}
