//! Effects: requests that modules send to targets outside the cluster.
//!
//! An effect is a row, which is written with the command that asks for it. The leader reads the
//! rows, sends them, and logs the answers. Nothing here sends, so a replay does not either.
//!
//! ```text
//! send ─▶ waiting ── answer ─┬─▶ deleted   the handler took it, or it is a success without one
//!                            ├─▶ unknown   the handler took "unknown"; it is only listed
//!                            ├─▶ held      the handler cannot run now; the leader retries it
//!                            └─▶ failed    an operator can retry it
//! ```
//!
//! An answer counts only while its row waits, and the row is deleted together with the writes of
//! its handler. So the module gets one answer for each effect, however many are logged. A row that
//! has an answer for its handler has lost its request, and cannot be sent again.
//!
//! An effect that a restore may [repeat](super::repeats), and that is not safe to send twice, is *in
//! doubt*: it is held with its request, until an operator lets it wait again or drops it.
//!
//! The *outbox* of a target has a queue for each state, and a row that counts them.

mod answers;
mod change;
mod intents;
mod outbox;
mod queues;
mod withdrawal;

use balsa_protocol::command as pb;
use bytes::Bytes;

pub use self::intents::Departure;
pub use self::outbox::Outbox;
pub(super) use self::outbox::{Outboxes, note};
use crate::command::Timing;

/// What an entry has done with an effect. It is not replicated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EffectEvent {
    /// Its row, without headers, bodies and tag.
    pub effect: pb::Effect,
    /// What has become of it.
    pub fate: Fate,
    /// Of its handler, if that ran.
    pub timing: Timing,
    /// This node's text of the handler's trap or refusal.
    pub detail: Option<String>,
}

/// What becomes of an effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It waits: a module has asked for it, or an operator has retried it.
    Asked,
    /// It was answered, and is deleted.
    Done,
    /// Its handler cannot run now, or it is in doubt.
    Held,
    /// It needs an operator.
    Failed,
    /// Its handler was told that the outcome is unknown.
    Unknown,
    /// An operator has deleted it, or its module has withdrawn it.
    Dropped,
}

impl EffectEvent {
    fn new(row: pb::Effect, fate: Fate) -> Self {
        let status_of = |it: &pb::Response| pb::Response { status: it.status, ..<_>::default() };
        let response = row.response.as_ref().map(status_of);
        let effect = pb::Effect {
            response,
            tag: Bytes::new(),
            excerpt: String::new(),
            ..without_request(row)
        };
        Self { effect, fate, timing: Timing::default(), detail: None }
    }
}

/// Whether a stored effect can still be sent.
fn has_request(row: &pb::Effect) -> bool {
    let is_unanswered = row.state() == pb::EffectState::Waiting || row.is_in_doubt;
    !row.is_withdrawn && (is_unanswered || row.handler.is_empty())
}

/// The method and the path stay, for operators.
fn without_request(row: pb::Effect) -> pb::Effect {
    pb::Effect { headers: Vec::new(), body: Bytes::new(), ..row }
}

/// Why an effect is held, has failed or has an unknown outcome. Empty if it waits.
pub fn effect_problem(row: &pb::Effect) -> String {
    let pb::Effect { handler, failure, .. } = row;
    match (row.state(), &row.response) {
        (pb::EffectState::Waiting, _) => String::new(),
        _ if row.is_in_doubt => format!(
            "it may have been sent before the restore, and the target could act twice ({}); look it \
             up there, and then retry or drop it",
            row.reason
        ),
        (pb::EffectState::Held, _) => format!("handler {handler} cannot run now: {failure}"),
        (pb::EffectState::Failed, _) if !handler.is_empty() => {
            format!("handler {handler} failed: {failure}")
        }
        (_, Some(response)) => format!("the target answered with status {}", response.status),
        (_, None) if row.is_certain => format!("it has not reached the target: {}", row.reason),
        (_, None) => format!("the outcome is unknown: {}", row.reason),
    }
}
