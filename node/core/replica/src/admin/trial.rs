//! The last trial of a module, from the history and from the memory of the node that has run it.

use std::time::Duration;

use balsa_protocol::admin::{ModuleTrialRequest, ModuleTrialResponse};
use balsa_protocol::command::Activation;
use balsa_protocol::peer::peer_client::PeerClient;
use futures::future::join_all;

use super::Admin;
use crate::checks::is_about;
use crate::service::Result;

/// A node that is down must not keep an operator from the report.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

const LOST: &str = "the details were only in the memory of the node that ran the trial, and that \
                    node has run another trial since, has restarted, or does not answer";

impl Admin {
    /// The response has data of users.
    pub(crate) async fn module_trial(&self, name: String) -> Result<ModuleTrialResponse> {
        let history = self.module_history(Some(name.clone())).await?;
        let Some(recorded) = history.into_iter().rfind(|row| row.trial.is_some()) else {
            return Ok(ModuleTrialResponse::default());
        };

        let mut kept = vec![self.checks.last_trials().of(&name)];
        if has_findings(&recorded) && !is_about(&kept[0], &recorded) {
            kept.extend(self.last_trials_of_peers(&name).await);
        }
        Ok(combined(recorded, kept))
    }

    async fn last_trials_of_peers(&self, name: &str) -> Vec<ModuleTrialResponse> {
        let (peers, others) = (self.cluster.peers(), self.cluster.others());
        let answers = others.iter().map(|(id, member)| {
            let request = ModuleTrialRequest { name: name.into() };
            peers.call(*id, &member.peer_addr, PEER_TIMEOUT, request, PeerClient::last_trial)
        });
        join_all(answers).await.into_iter().flatten().collect()
    }
}

/// Adds the details to the `recorded` trial, if a node has `kept` them.
fn combined(recorded: Activation, kept: Vec<ModuleTrialResponse>) -> ModuleTrialResponse {
    let details =
        kept.into_iter().find(|kept| is_about(kept, &recorded)).unwrap_or_default().details;
    let details_missing = if details.is_empty() && has_findings(&recorded) { LOST } else { "" };
    ModuleTrialResponse {
        activation: Some(recorded),
        details,
        details_missing: details_missing.into(),
    }
}

/// Warnings count too, since they have details.
fn has_findings(row: &Activation) -> bool {
    row.trial.as_ref().is_some_and(|it| !it.findings.is_empty() || !it.warnings.is_empty())
}

#[cfg(test)]
mod tests {
    use balsa_protocol::admin::TrialDetail;
    use balsa_protocol::command::activation::Outcome;
    use balsa_protocol::command::{Activated, Trial, TrialFinding};

    use super::*;

    fn row(index: u64) -> Activation {
        let findings = vec![TrialFinding::default()];
        Activation {
            index,
            outcome: Some(Outcome::Activated(Activated::default())),
            trial: Some(Trial { from_index: index - 1, findings, ..Trial::default() }),
            ..Activation::default()
        }
    }

    fn kept(row: Activation, message: &str) -> ModuleTrialResponse {
        let details = vec![TrialDetail { message: message.into(), ..TrialDetail::default() }];
        ModuleTrialResponse { activation: Some(row), details, ..ModuleTrialResponse::default() }
    }

    fn undecided(index: u64) -> Activation {
        Activation { index: 0, outcome: None, ..row(index) }
    }

    #[test]
    fn the_details_are_those_of_the_recorded_trial_even_if_its_leader_missed_the_decision() {
        let nodes = vec![kept(row(5), "old"), kept(undecided(9), "new")];
        assert_eq!(combined(row(9), nodes), kept(row(9), "new"));
    }

    #[test]
    fn the_details_of_an_earlier_trial_do_not_stand_in_for_lost_ones() {
        let response = combined(row(9), vec![kept(row(5), "old")]);
        assert_eq!((response.details, &*response.details_missing), (Vec::new(), LOST));
    }
}
