//! What a timer, a handler or a command runs for. It is the same if they run again after a restore,
//! so the keys of their effects and the seeds of their timers are derived from it.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

type Hash = [u8; 32];

/// The occurrence of a timer, the effect that is answered, or a request with its idempotency key.
/// Callees get a clone.
#[derive(Debug, Clone)]
pub struct Cause {
    /// Also stands for the module of this call, whichever calls came before.
    pub(super) of_module: Hash,
    /// For seeds, and for effects without a name. It can stand for this call's place instead.
    pub(super) hash: Hash,
    outermost: Hash,
    pub(crate) is_command: bool,
    counts: Arc<Mutex<Counts>>,
}

/// What all calls with one cause have sent.
#[derive(Debug, Default)]
struct Counts {
    /// How often each request or name was used.
    uses: BTreeMap<Hash, u64>,
    /// The names, in the order of their use.
    names: Vec<Hash>,
}

/// The names that a cause had used before a callee ran.
#[derive(Debug)]
pub(crate) struct UsedNames(Arc<Mutex<Counts>>, usize);

impl Cause {
    pub(super) fn new(hash: Hash) -> Box<Self> {
        let counts = Arc::default();
        Box::new(Self { of_module: hash, hash, outermost: hash, is_command: false, counts })
    }

    pub(crate) fn of_command(hash: Hash) -> Box<Self> {
        Box::new(Self { is_command: true, ..*Self::new(hash) })
    }

    /// Makes it the cause of the callee `name`. With `place`, [`Self::hash`] depends on the calls
    /// that came before.
    pub(crate) fn pass_to(&mut self, name: &str, place: Option<&[u8]>) {
        self.of_module =
            blake3::keyed_hash(&self.outermost, &[b"module ", name.as_bytes()].concat()).into();
        self.hash = place.map_or(self.of_module, |it| blake3::keyed_hash(&self.hash, it).into());
    }

    /// Counts a request, and returns how many equal ones came before it.
    pub(super) fn count(&self, request: Hash) -> u64 {
        let mut counts = self.counts.lock();
        let count = counts.uses.entry(request).or_default();
        std::mem::replace(count, *count + 1)
    }

    /// The same for a name. Its use can be [undone](UsedNames::restore).
    pub(super) fn count_name(&self, name: Hash) -> u64 {
        self.counts.lock().names.push(name);
        self.count(name)
    }

    pub(crate) fn used_names(&self) -> UsedNames {
        UsedNames(self.counts.clone(), self.counts.lock().names.len())
    }
}

impl UsedNames {
    /// Frees the names of a callee that has failed, since its effects are not sent.
    pub(crate) fn restore(self) {
        let Counts { uses, names } = &mut *self.0.lock();
        for name in names.drain(self.1..) {
            *uses.get_mut(&name).expect("the name was counted") -= 1;
        }
    }
}
