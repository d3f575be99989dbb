//! Commands of sequences. A client sends several at once, and they can overtake each other.

use std::time::{Duration, Instant};

use balsa_engine::policy::Caller;
use balsa_engine::state_machine::SequenceKey;

use super::Writes;
use crate::service::Execute;

/// How long a command waits for those before it. Then the log refuses it, and its client retries.
const TURN_TIMEOUT: Duration = Duration::from_secs(2);
/// The pauses between two looks at the sequence grow with the wait.
const PAUSES: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(50)];

impl Writes {
    /// Waits until this node has applied the earlier commands of the sequence. That only saves a
    /// retry: the state machine keeps the order.
    pub(super) async fn wait_for_turn(&self, key: SequenceKey, command: &Execute) {
        let caller = Caller { name: &command.caller, claims: &command.claims, metadata: "" };
        let begun = Instant::now();
        while begun.elapsed() < TURN_TIMEOUT
            && self.applied.view().awaits_turn(caller, key).unwrap_or(false)
        {
            tokio::time::sleep((begun.elapsed() / 8).clamp(PAUSES[0], PAUSES[1])).await;
        }
    }
}
