//! Logs the access rules and the cluster's limits that the files of a majority ask for.

use balsa_engine::state_machine::clamp;
use balsa_protocol::command as pb;
use balsa_protocol::command::command::Kind;
use balsa_protocol::limits::Replicated;

use super::{Modules, Undecided};
use crate::desired;

impl Modules {
    /// The policy and the limits need no agreement on modules. They come first, since new modules
    /// and their migrations run under them.
    pub(super) async fn reconcile_policy(&self) -> Result<(), Undecided> {
        let _changing = self.policy_lock.lock().await;
        let (view, (states, voters)) = (self.applied.view(), self.agreement.desired_states());
        let policy =
            self.rules.wanted_policy(view.policy().pb()).filter(|new| new != view.policy().pb());
        let was_fixed = view.progress().has_fixed_keys;
        let limits = desired::agreed_limits(states.values(), voters)
            .map(|(new, is_fixed)| (clamp(new.into()), is_fixed.unwrap_or(was_fixed)))
            .filter(|new| *new != (*view.limits(), was_fixed));
        drop(view);
        if let Some(policy) = policy {
            self.set_policy(policy).await?;
        }
        if let Some((limits, has_fixed_keys)) = limits {
            self.set_limits(limits, has_fixed_keys).await?;
        }
        Ok(())
    }

    /// Closes the cluster, and keeps its rules.
    pub(in crate::leader) async fn close_policy(&self) -> Result<(), Undecided> {
        let _changing = self.policy_lock.lock().await;
        self.quorum.read_index().await?;
        let in_force = self.applied.reader().policy();
        self.set_policy(pb::Policy { closed: true, ..in_force.pb().clone() }).await
    }

    async fn set_limits(&self, limits: Replicated, has_fixed_keys: bool) -> Result<(), Undecided> {
        let set = pb::SetLimits { limits: Some(limits.into()), has_fixed_keys };
        let (index, _) = self.log_change(Kind::SetLimits(set)).await?;
        tracing::info!(index, ?limits, "the limits have changed");
        Ok(())
    }

    async fn set_policy(&self, policy: pb::Policy) -> Result<(), Undecided> {
        let (tokens, rules, targets) =
            (policy.tokens.len(), policy.rules.len(), policy.targets.len());
        let closed = policy.closed;
        let set = pb::SetPolicy { policy: Some(policy) };
        let (index, _) = self.log_change(Kind::SetPolicy(set)).await?;
        tracing::info!(
            target: "balsa::audit", index, tokens, rules, targets, closed, "access rules changed"
        );
        Ok(())
    }
}
