//! What a version is tried on: a state, the real entries that follow it, and remembered calls.

use std::sync::Arc;

use balsa_engine::state_machine::{Reader, Tap, Tapped, View};
use balsa_protocol::command::Call;

use crate::rehearsal::LateKeys;
use crate::{Candidate, Rewind};

/// Evidence that is still being collected. It holds pages of the state's file, so finish it soon.
#[derive(Debug)]
pub struct Listening {
    evidence: Evidence,
    tap: Tap,
}

#[derive(Debug)]
pub struct Evidence {
    /// The real state, which may go on changing.
    pub(crate) real: Reader,
    /// The state that is copied.
    pub(crate) start: Arc<View>,
    /// The entries after `start`.
    pub(crate) entries: Vec<Tapped>,
    /// Recent commands and queries, the oldest first. `None`: there is no cluster to ask for them.
    pub(crate) calls: Option<Vec<Call>>,
    /// Recent commands with their earlier rows.
    pub(crate) rewinds: Vec<Rewind>,
    /// Only if an activation follows: the keys written after `start`.
    pub(crate) written: Option<LateKeys>,
}

impl Evidence {
    /// A state without clients, such as that of a backup.
    pub fn of_state(real: &Reader) -> Self {
        Self {
            real: real.clone(),
            start: real.view(),
            entries: Vec::new(),
            calls: None,
            rewinds: Vec::new(),
            written: None,
        }
    }

    /// `calls` are those that the nodes [remember](crate::Sample).
    pub fn with_calls(self, calls: Vec<Call>, rewinds: Vec<Rewind>) -> Self {
        Self { calls: Some(calls), rewinds, ..self }
    }
}

impl Listening {
    /// Takes the newest state. This waits for the batch that the state machine is applying.
    pub fn begin(real: &Reader, candidate: &Candidate, will_activate: bool) -> Self {
        let written = will_activate.then(|| LateKeys::watch(real, &candidate.module)).flatten();

        let (tap, start) = real.tap(candidate.name());
        Self { evidence: Evidence { start, written, ..Evidence::of_state(real) }, tap }
    }

    /// How many entries have followed the state so far.
    pub fn entries(&self) -> usize {
        self.tap.count()
    }

    /// Whether no further entry fits.
    pub fn is_full(&self) -> bool {
        self.tap.is_full()
    }

    pub fn stop(self) -> Evidence {
        Evidence { entries: self.tap.into_entries(), calls: Some(Vec::new()), ..self.evidence }
    }
}
