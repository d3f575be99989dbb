//! Findings that an author knows of. A host counts them, and looks on for others.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use balsa_engine::wasm::is_frame;

use super::Finding;
use crate::{Error, Host};

/// Texts, and how often each was met. A reset of the host keeps the counts.
#[derive(Debug, Clone, Default)]
pub(crate) struct Known(Vec<Arc<(String, AtomicU64)>>);

impl Known {
    pub(super) fn add(&mut self, text: &str) -> Result<(), Error> {
        if text.trim().is_empty() {
            return Err(Error::Invalid("an empty text would match every finding".into()));
        }
        self.0.push(Arc::new((text.into(), AtomicU64::new(0))));
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Counts the finding otherwise.
    pub(super) fn lacks(&self, finding: &Finding) -> bool {
        let text = finding.to_string();
        // Many bugs share the frames of a backtrace.
        let text = text.lines().filter(|it| !is_frame(it)).collect::<Vec<_>>().join("\n");
        let known = self.0.iter().find(|it| text.contains(&it.0));
        known.map(|it| it.1.fetch_add(1, Relaxed)).is_none()
    }
}

impl Host {
    /// The text of each [`Step::Known`](super::Step::Known), and how many findings have had it.
    pub fn known_findings(&self) -> Vec<(String, u64)> {
        self.leader.known.0.iter().map(|it| (it.0.clone(), it.1.load(Relaxed))).collect()
    }
}
