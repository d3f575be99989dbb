//! The rules for sending effects that a leader and a test host share. Applying an entry depends on
//! none of them.

use std::fmt;

use balsa_protocol::command::{Answer, Effect, Target};
use balsa_sdk::Code;

use crate::fail_point::FailPoint;
use crate::state_machine::View;

/// The default of `key_lifetime_ms`. Most services keep an idempotency key for 24 hours, and one
/// hour is left for wrong clocks and slow networks.
pub const KEY_LIFETIME_MS: u64 = 23 * 3_600_000;

/// Why an effect is given up that is no longer wanted.
pub const WITHDRAWN: &str = "the module has withdrawn the effect";

/// Why an effect that may have arrived is not sent again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NotAgain {
    /// It has only one attempt.
    AtMostOnce,
    /// The target may have forgotten its key.
    TooLate,
    /// Before a restore, it may have had another key.
    AnotherKey,
}

impl NotAgain {
    /// The setting of the target that forbids another attempt, or the cause in a few words.
    fn cause(self) -> &'static str {
        match self {
            Self::AtMostOnce => "at_most_once",
            Self::TooLate => "key_lifetime_ms",
            Self::AnotherKey => {
                "it may have had another idempotency key then, so go by its request"
            }
        }
    }
}

impl fmt::Display for NotAgain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::AtMostOnce => "it may have arrived, and is not sent again (at_most_once)",
            Self::TooLate => {
                "it may have arrived, and is not sent again this late (key_lifetime_ms)"
            }
            Self::AnotherKey => "it may have arrived with another idempotency key",
        })
    }
}

/// Like 5xx, these leave open whether the target has acted.
const ALWAYS_RETRIED: [Code; 6] = [
    Code::Cancelled,
    Code::Unknown,
    Code::DeadlineExceeded,
    Code::Internal,
    Code::Unavailable,
    Code::DataLoss,
];

/// The default of `retry_on`. None of these says that an earlier attempt has done nothing.
pub const RETRY_ON: [u32; 10] = [
    Code::PermissionDenied as u32,
    Code::ResourceExhausted as u32,
    Code::Aborted as u32,
    Code::Unauthenticated as u32,
    401,
    403,
    408,
    409,
    425,
    429,
];

/// A target for all modules, with the defaults of `[[target]]`.
pub fn target(name: &str) -> Target {
    Target {
        name: name.into(),
        modules: vec!["*".into()],
        timeout_ms: 10_000,
        give_up_after_ms: 3_600_000,
        max_in_flight: 64,
        max_waiting: 100_000,
        retry_on: RETRY_ON.into(),
        at_most_once: false,
    }
}

/// Whether a status of HTTP fails an attempt, and so is no answer.
pub fn retries_http(target: &Target, status: u32) -> bool {
    !(200..500).contains(&status) || target.retry_on.contains(&status)
}

/// Whether a code of gRPC fails an attempt, and so is no answer.
pub fn retries_grpc(target: &Target, code: u32) -> bool {
    ALWAYS_RETRIED.iter().any(|it| *it as u32 == code) || target.retry_on.contains(&code)
}

/// Whether an answer tells what its attempt has done. A redirect can follow a success, and 499 is
/// gRPC's CANCELLED.
pub fn is_conclusive(status: u32) -> bool {
    !matches!(status, 300..400 | 499)
}

/// Whether `status` can mean that the target has the effect's key from another request. That happens
/// if a lost command runs again with new ids, so during the first day after a restore, while
/// clients retry and targets have the earlier keys.
pub fn may_reject_a_repeat(view: &View, key_lifetime_ms: u64, status: u32) -> bool {
    const STATUSES: [u32; 5] =
        [400, 409, 422, Code::InvalidArgument as u32, Code::AlreadyExists as u32];
    let doubted_ms = key_lifetime_ms.min(KEY_LIFETIME_MS);
    STATUSES.contains(&status) && view.restored_ago_ms().is_some_and(|ms| ms < doubted_ms)
}

/// Why the target could act twice on an effect that may have arrived `age_ms` ago.
pub fn why_not_again(
    view: &View,
    target: &Target,
    key_lifetime_ms: u64,
    effect: &Effect,
    age_ms: u64,
) -> Option<NotAgain> {
    // First, because an operator would otherwise look for the effect by its key, and find nothing.
    if view.may_have_had_another_key(effect) {
        return Some(NotAgain::AnotherKey);
    }
    if effect.intent.is_some() || target.at_most_once {
        return Some(NotAgain::AtMostOnce);
    }
    let is_too_late = age_ms.saturating_add(target.timeout_ms) >= key_lifetime_ms;
    (is_too_late && !FailPoint::OverdueEffectSent.is_on()).then_some(NotAgain::TooLate)
}

/// What to log in place of giving such an effect up, if a restore may have repeated it. Nobody knows
/// whether it was ever sent, so an operator decides.
pub fn doubt(effect: &Effect, why: NotAgain) -> Option<Answer> {
    effect.repeats_ms.map(|_| Answer {
        target: effect.target.clone(),
        number: effect.number,
        key: effect.key.clone(),
        reason: why.cause().into(),
        is_in_doubt: true,
        ..Answer::default()
    })
}

/// Why an effect is given up that has waited too long.
pub fn given_up(target: &Target, last_error: &str) -> String {
    format!("given up after {} ms: {last_error}", target.give_up_after_ms)
}
