//! What a timer, a handler or a command runs for. It is the same if they run again after a restore,
//! so the keys of their effects and the seeds of their timers are derived from it.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// The occurrence of a timer, the effect that is answered, or a request with its idempotency key.
/// Callees get a clone.
#[derive(Debug, Clone)]
pub struct Cause {
    /// Also stands for this call's place among the callees.
    pub(super) hash: [u8; 32],
    outermost: [u8; 32],
    pub(crate) is_command: bool,
    /// How often all these calls have made each request.
    requests: Arc<Mutex<BTreeMap<[u8; 32], u64>>>,
}

impl Cause {
    pub(super) fn new(hash: [u8; 32]) -> Box<Self> {
        Box::new(Self { hash, outermost: hash, is_command: false, requests: Arc::default() })
    }

    pub(crate) fn of_command(hash: [u8; 32]) -> Box<Self> {
        Box::new(Self { hash, outermost: hash, is_command: true, requests: Arc::default() })
    }

    /// Makes it the cause of a callee, by the place of that call.
    pub(crate) fn pass_to_place(&mut self, place: &[u8]) {
        self.hash = blake3::keyed_hash(&self.hash, place).into();
    }

    /// Makes it the cause of a callee, whichever calls came before.
    pub(crate) fn pass_to_module(&mut self, name: &str) {
        self.hash =
            blake3::keyed_hash(&self.outermost, &[b"module ", name.as_bytes()].concat()).into();
    }

    /// Counts a request, and returns how many equal ones came before it.
    pub(super) fn count(&self, request: [u8; 32]) -> u64 {
        let mut requests = self.requests.lock();
        let count = requests.entry(request).or_default();
        std::mem::replace(count, *count + 1)
    }
}
