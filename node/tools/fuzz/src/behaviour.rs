//! Tells apart what steps have done. Fuel stands in for coverage: another path costs another amount.

use balsa_host::{Outcome, Run};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::values::NAMES;

/// Hashes of what a step has done.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Behaviour {
    /// The code that ran last, and whether it wrote.
    pub(crate) family: u64,
    /// The code that ran, its outcome, its writes and the shape of its reply.
    pub(crate) rough: u64,
    /// The same with its fuel, to about an eighth.
    pub(crate) fine: u64,
}

impl Behaviour {
    /// `shape` tells what the runs do not.
    pub(crate) fn of(runs: &[Run], shape: u64) -> Self {
        let (mut rough, mut fuel) = (shape, 0);
        // Many timers in one step would make each step a new one.
        for run in runs.iter().take(3) {
            let writes = u64::from(run.writes.max(1).ilog2()) + run.writes.min(8);
            rough = xxh3_64_with_seed(run.source.as_bytes(), mix(rough, writes));
            rough = mix(rough, kind(&run.outcome));
            fuel += run.fuel;
        }
        let dropped = fuel.max(8).ilog2() - 3;
        let family = runs.last().map_or(0, |run| {
            let has_written = run.writes > 0 && matches!(run.outcome, Outcome::Ok(_));
            xxh3_64_with_seed(run.source.as_bytes(), has_written.into())
        });
        Self { family, rough, fine: mix(rough, fuel >> dropped << dropped) }
    }
}

pub(crate) fn mix(a: u64, b: u64) -> u64 {
    xxh3_64_with_seed(&a.to_le_bytes(), b)
}

/// The same for outcomes that differ only in names and numbers.
pub(crate) fn kind(outcome: &Outcome) -> u64 {
    match outcome {
        Outcome::Ok(_) => 0,
        Outcome::Status(status) => mix(status.code.into(), wording(&status.message)),
        Outcome::Trap(_) => 1,
        Outcome::Refused(refusal) => 2 + *refusal as u64,
    }
}

/// A hash of the plain words of a message.
pub(crate) fn wording(message: &str) -> u64 {
    let is_plain = |word: &&str| {
        (2..20).contains(&word.len())
            && word.bytes().all(|it| it.is_ascii_alphabetic() || it == b'_')
            && !NAMES.contains(word)
    };
    let words = message.split_ascii_whitespace().take(12).filter(is_plain);
    words.fold(0, |hash, word| xxh3_64_with_seed(word.as_bytes(), hash))
}
