//! What a timer, a handler or a command runs for. It is the same if they run again after a restore,
//! so the keys of their effects and the seeds of their timers are derived from it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

type Hash = [u8; 32];

/// How many ids after a restore [`has_new_id`] recognizes.
const NEW_IDS: u64 = 1 << 32;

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

/// Whether a name or a key has an id that `next_id` has given out since the last of the `gaps`, as a
/// number or in digits. The cluster from before that restore had another id in its place.
pub(crate) fn has_new_id(text: &[u8], gaps: &[Range<u64>]) -> bool {
    let Some(&Range { end: restored_at, .. }) = gaps.last() else { return false };
    // In a typed key, the first byte of a signed number has the sign.
    let as_number = text.array_windows().map(|bytes| u64::from_be_bytes(*bytes) & (u64::MAX >> 1));
    let digits = text.windows(restored_at.ilog10() as usize + 1);
    let in_digits = digits.filter_map(|digits| str::from_utf8(digits).ok()?.parse().ok());
    as_number.chain(in_digits).any(|id| (restored_at..restored_at + NEW_IDS).contains(&id))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ids_from_after_the_last_restore_are_new() {
        const RESTORED_AT: u64 = 1_799_563_559_399_514;
        let gaps = [9..RESTORED_AT - 60_000_000, RESTORED_AT - 50_000_000..RESTORED_AT];
        for (id, is_new) in [(17, false), (gaps[0].end + 1, false), (RESTORED_AT + 1, true)] {
            let signed = id | 1 << 63;
            let texts = [
                format!("order-{id}-ann").into_bytes(),
                format!("{id:020}").into_bytes(),
                [b"ann\0", &id.to_be_bytes()[..]].concat(),
                signed.to_be_bytes().to_vec(),
            ];
            for text in texts {
                assert_eq!(has_new_id(&text, &gaps), is_new, "{text:?}");
                assert!(!has_new_id(&text, &[]));
            }
        }
    }
}
