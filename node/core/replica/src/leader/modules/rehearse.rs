//! Before an activation, the leader [rehearses](balsa_engine::rehearsal) it while the old version
//! serves. If it lacks the room or the time for that, it warns, and goes on.

use std::pin::pin;
use std::time::{Duration, Instant};

use balsa_engine::rehearsal::Findings;
use balsa_engine::wasm::Module;
use balsa_protocol::admin::StageKind;
use balsa_protocol::command as pb;
use tokio::sync::watch;
use tokio::time::timeout;

use super::change::{Change, INTERVAL, Undecided};

/// For a rollback, which is urgent, and for clients whose timeouts allow for no rehearsal.
pub(super) const DEFAULT_TIME: Duration = Duration::from_secs(10);

impl Change {
    /// Rehearses once for each generation, however often the activation is attempted.
    pub(super) async fn rehearse(
        &self,
        module: &Module,
        activate: &pb::Activate,
    ) -> Result<Findings, Undecided> {
        let generation = activate.expected_generation;
        let known = self.rehearsed.lock().clone().filter(|(of, _)| *of == generation);
        if let Some((_, findings)) = known {
            return Ok(findings);
        }

        let time = self.operator.as_ref().map(|operator| operator.rehearsal_time);
        let deadline = time.and_then(|time| Instant::now().checked_add(time));
        let (stages, mut progress) = watch::channel(String::new());
        let rehearsals = self.modules.checks.rehearsals();
        let is_rollback = self.is_rollback();
        let mut running =
            pin!(rehearsals.before_activation(module, activate, is_rollback, deadline, stages));
        let mut findings = loop {
            if let Ok(findings) = timeout(INTERVAL, &mut running).await {
                break findings?;
            }
            self.expect_requested()?;
            if progress.has_changed().unwrap_or(false) {
                let text = format!("rehearsing: {}", *progress.borrow_and_update());
                self.stage_of_kind(StageKind::Rehearsing, &text);
            }
        };

        findings.warnings.extend(findings.unfinished.take());
        *self.rehearsed.lock() = Some((generation, findings.clone()));
        Ok(findings)
    }
}
