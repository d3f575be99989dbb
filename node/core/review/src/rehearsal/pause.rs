//! Estimates for how long a migration in steps stops the calls of its module, and objects to a long
//! pause.
//!
//! The estimate is measured with this machine's clock. So only a leader may put it into an entry,
//! and nothing that applies an entry may compute it.

use std::time::Duration;

use balsa_engine::wasm::Module;

use crate::compare::{Kind, Objection};
use crate::words;

/// A longer pause is an objection. Clients that retry for 30 s have time to spare.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// A migration may never end. At this estimate, a rehearsal gives up on a pause that is not accepted.
const HOPELESS: Duration = Duration::from_secs(600);
/// What the log adds to each entry: the leader proposes a step when the last one is committed.
const COMMIT_TIME: Duration = Duration::from_millis(2);
/// The limits of a module end an entry sooner. So more time means that this machine has stalled,
/// which must not reject a version.
const ENTRY_TIME_MAX: Duration = Duration::from_secs(2);

/// The time from an activation to the last step of its migrations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Pause {
    time: Duration,
    /// Otherwise the rehearsal has ended early, and the real pause is longer.
    pub(super) is_complete: bool,
    version: String,
}

impl Pause {
    pub(super) fn of(module: &Module) -> Self {
        let version = module.version().to_owned();
        Self { time: Duration::ZERO, is_complete: false, version }
    }

    /// Counts an entry that took so long on the copy.
    pub(super) fn add_entry(&mut self, took: Duration) {
        self.time += took.min(ENTRY_TIME_MAX) + COMMIT_TIME;
    }

    pub(super) fn is_hopeless(&self) -> bool {
        self.time > HOPELESS
    }

    /// The estimate, or 0 if it is not known.
    pub(super) fn ms(&self) -> u64 {
        if self.is_complete { self.time.as_millis() as u64 } else { 0 }
    }

    /// `None` if the pause is short. Otherwise also returns the words of a rejection.
    pub(super) fn objection(&self) -> Option<(Objection, String)> {
        let text = format!(
            "its migration would stop calls for {} {} s; change values with `versioned`, or keys \
             with a copy, which need no pause (docs/modules/migrations.md)",
            if self.is_complete { "about" } else { "at least" },
            self.time.as_secs()
        );
        let objection = Objection { kind: Kind::Pause, place: self.version.clone(), text };
        let why = words::with_remedy(&objection);
        (self.time > PAUSE_MAX).then_some((objection, why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(entries: u32, each: Duration) -> Pause {
        let version = "0.2.0".into();
        let mut pause = Pause { time: Duration::ZERO, is_complete: true, version };
        (0..entries).for_each(|_| pause.add_entry(each));
        pause
    }

    #[test]
    fn a_pause_above_ten_seconds_is_an_objection() {
        let id = |entries| Some(after(entries, Duration::ZERO).objection()?.0.id());
        assert_eq!([5000, 5001].map(id), [None, Some("pause:0.2.0".into())]);
    }

    #[test]
    fn a_stall_of_the_machine_rejects_nothing() {
        let pause = after(1, Duration::from_secs(600));
        assert_eq!((pause.ms(), pause.objection()), (2002, None));
    }

    #[test]
    fn an_unfinished_rehearsal_gives_no_estimate_but_can_object() {
        let pause = Pause { is_complete: false, ..after(12, Duration::from_secs(1)) };
        let (_, why) = pause.objection().unwrap();
        assert!(why.contains("for at least 12 s"), "{why}");
        assert_eq!(pause.ms(), 0);
    }
}
