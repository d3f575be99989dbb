//! What clients of the key/value store saw, and the check that it is linearizable.
//!
//! The check needs no search. The store's list of changes gives the order of the commands that
//! were applied, including those with an unknown outcome, because each command puts a value of its
//! own. `balsa-index` gives the place of each query. The history is linearizable if this order
//! explains every answer, and agrees with real time. The list is not trusted: if it is wrong, it
//! contradicts an answer.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use balsa_client::Read;

/// Everything that clients saw.
#[derive(Debug, Clone, Default)]
pub(crate) struct History {
    pub(crate) puts: Vec<Put>,
    /// Only those that succeeded.
    pub(crate) gets: Vec<Get>,
}

/// When a call began and ended, since the start of the history.
pub(crate) type Span = std::ops::Range<Duration>;

/// One attempt of a command. Attempts with the same idempotency key have the same value.
#[derive(Debug, Clone)]
pub(crate) struct Put {
    #[expect(dead_code, reason = "violations show it")]
    pub(crate) node: usize,
    pub(crate) span: Span,
    pub(crate) key: String,
    pub(crate) value: u64,
    pub(crate) outcome: Outcome,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Acknowledged, with this log index.
    Applied(u64),
    /// This error says that the attempt was not applied.
    Refused(String),
    Unknown,
}

#[derive(Debug, Clone)]
pub(crate) struct Get {
    #[expect(dead_code, reason = "violations show it")]
    pub(crate) node: usize,
    pub(crate) span: Span,
    pub(crate) key: String,
    pub(crate) read: Read,
    pub(crate) index: u64,
    pub(crate) value: Option<u64>,
}

/// A put that the store has applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) index: u64,
    pub(crate) key: String,
    pub(crate) value: u64,
    /// Number of puts of this key so far.
    pub(crate) version: u64,
}

/// Why a history is wrong.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Violation {
    #[error("the changes have a gap, or are out of order, at {0:?}")]
    Disorder(Change),
    #[error("a command was applied twice: {0:?} and {1:?}")]
    AppliedTwice(Change, Change),
    #[error("{0:?} was applied, although every attempt was refused: {1:?}")]
    NotSent(Change, Vec<Put>),
    #[error("an acknowledged command is not at its index: {0:?}")]
    Lost(Put),
    #[error("{0:?} should have found {1:?} at its index")]
    WrongValue(Get, Option<u64>),
    #[error("a stale query ignored its minimum index: {0:?}")]
    BelowMinIndex(Get),
    #[error("a stale read: {0:?} began after the end of {1}")]
    StaleRead(Get, String),
    #[error("{0:?} is too early in the log: it was sent after the end of {1}")]
    EarlyWrite(Change, String),
}

type Checked = Result<(), Box<Violation>>;

fn expect(holds: bool, otherwise: impl FnOnce() -> Violation) -> Checked {
    if holds { Ok(()) } else { Err(Box::new(otherwise())) }
}

impl History {
    /// Checks the history against all `changes` of its keys, which did not exist before.
    pub(crate) fn check(&self, changes: &[Change]) -> Checked {
        let by_value = check_changes(changes)?;
        self.check_puts(&by_value)?;
        self.check_gets(changes)?;
        self.check_real_time(changes)
    }

    fn check_puts(&self, by_value: &BTreeMap<u64, &Change>) -> Checked {
        let index_of = |value| by_value.get(&value).map(|change| change.index);
        for put in &self.puts {
            let applied = index_of(put.value);
            if let Outcome::Applied(index) = put.outcome {
                expect(applied == Some(index), || Violation::Lost(put.clone()))?;
            }
        }
        Ok(())
    }

    fn check_gets(&self, changes: &[Change]) -> Checked {
        for get in &self.gets {
            let before = &changes[..changes.partition_point(|change| change.index <= get.index)];
            let value = before.iter().rfind(|change| change.key == get.key).map(|it| it.value);
            expect(get.value == value, || Violation::WrongValue(get.clone(), value))?;
            if let Read::Stale { min_index } = get.read {
                expect(get.index >= min_index, || Violation::BelowMinIndex(get.clone()))?;
            }
        }
        Ok(())
    }

    /// A call takes effect after everything that any client had seen when it began.
    fn check_real_time(&self, changes: &[Change]) -> Checked {
        let seen = self.seen();
        let seen_before = |time| seen[..seen.partition_point(|seen| seen.time < time)].last();
        for get in self.gets.iter().filter(|get| get.read == Read::Linearizable) {
            if let Some(seen) = seen_before(get.span.start) {
                let stale = || Violation::StaleRead(get.clone(), format!("{:?}", seen.by));
                expect(get.index >= seen.index, stale)?;
            }
        }
        let mut attempts: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for put in &self.puts {
            attempts.entry((&put.key, put.value)).or_default().push(put.clone());
        }
        for change in changes {
            let attempts = attempts.remove(&(&change.key, change.value)).unwrap_or_default();
            let causes = attempts.iter().filter(|put| !matches!(put.outcome, Outcome::Refused(_)));
            let Some(sent) = causes.map(|put| put.span.start).min() else {
                return Err(Box::new(Violation::NotSent(change.clone(), attempts)));
            };
            if let Some(seen) = seen_before(sent) {
                let early = || Violation::EarlyWrite(change.clone(), format!("{:?}", seen.by));
                expect(change.index > seen.index, early)?;
            }
        }
        Ok(())
    }

    /// Each time at which a client saw a higher index than any before, in order.
    fn seen(&self) -> Vec<Seen<'_>> {
        let puts = self.puts.iter().filter_map(|put| match put.outcome {
            Outcome::Applied(index) => Some(Seen { time: put.span.end, index, by: put }),
            Outcome::Refused(_) | Outcome::Unknown => None,
        });
        let gets = self.gets.iter().map(|by| Seen { time: by.span.end, index: by.index, by });
        let mut seen: Vec<_> = puts.chain(gets).collect();
        seen.sort_by_key(|seen| seen.time);
        seen.dedup_by(|later, earlier| later.index <= earlier.index);
        seen
    }
}

/// A client knew at `time` that `index` was committed.
struct Seen<'a> {
    time: Duration,
    index: u64,
    by: &'a dyn std::fmt::Debug,
}

/// Checks the list by itself. Returns the change of each value.
fn check_changes(changes: &[Change]) -> Result<BTreeMap<u64, &Change>, Box<Violation>> {
    let (mut by_value, mut versions, mut index) = (BTreeMap::new(), BTreeMap::new(), 0);
    for change in changes {
        let version = versions.insert(&change.key, change.version).unwrap_or(0);
        let is_next = change.index > index && change.version == version + 1;
        expect(is_next, || Violation::Disorder(change.clone()))?;
        index = change.index;
        if let Some(first) = by_value.insert(change.value, change) {
            return Err(Box::new(Violation::AppliedTwice(first.clone(), change.clone())));
        }
    }
    Ok(by_value)
}
