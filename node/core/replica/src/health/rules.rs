//! The access rules that the voters' files ask for, and whether they are in force.
//!
//! No broken module or limit delays a revocation; only new [`grants`] wait for a
//! module. No missing line widens access: a cluster that has had rules keeps one, for nobody,
//! when its files have none.
//!
//! The policy also says whether the cluster is closed. The files decide that only for the first
//! policy of a cluster. Later, only an operator closes a cluster, and nothing opens it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use balsa_protocol::command::{People, Policy, Rule};

use crate::base::{Applied, Base, Files, Lifecycle};
use crate::deploy::stored;
use crate::desired::grants::{self, Served};
use crate::desired::next_policy;
use crate::health::Agreement;
use crate::service::{Result, ServiceError};

/// Why a node that has started does not serve yet.
pub(super) const NO_RULES: &str = "the access rules of balsa.toml are not in force yet";

/// A policy without its rules for nobody, and whether it has any.
fn effect(mut policy: Policy) -> (Policy, bool) {
    let has_rules = !policy.rules.is_empty();
    let are_any =
        |it: &People| !(it.subjects.is_empty() && it.values.is_empty() && it.scopes.is_empty());
    policy.rules.retain(|rule| !rule.who.is_empty() || rule.people.as_ref().is_some_and(are_any));
    (policy, has_rules)
}

/// Compares the rules in force with those of the files.
pub(crate) struct Rules {
    applied: Arc<Applied>,
    lifecycle: Arc<Lifecycle>,
    files: Files,
    agreement: Arc<Agreement>,
    /// Since the node has caught up, the rules have been those that the files ask for.
    held: AtomicBool,
}

impl Rules {
    pub(crate) fn new(base: &Base, agreement: &Arc<Agreement>) -> Arc<Self> {
        Arc::new(Self {
            applied: base.applied.clone(),
            lifecycle: base.lifecycle.clone(),
            files: base.files.clone(),
            agreement: agreement.clone(),
            held: AtomicBool::new(false),
        })
    }

    /// The policy that should replace `in_force`, which may be the same. `None` if too few voters
    /// have answered.
    pub(crate) fn wanted_policy(&self, in_force: &Policy) -> Option<Policy> {
        self.plan(in_force).map(|(policy, _)| policy)
    }

    /// The same, and the modules for which new grants wait.
    fn plan(&self, in_force: &Policy) -> Option<(Policy, Vec<String>)> {
        let (states, voters) = self.agreement.desired_states();
        let files: Vec<_> =
            states.values().map(|it| it.policy.clone().unwrap_or_default()).collect();
        let mut next = next_policy(in_force, &files, voters)?;
        next.closed |= self.must_close();
        if next.rules == in_force.rules {
            return Some((next, Vec::new()));
        }

        // Files can agree on rules and differ in modules. Those with older rules have no say.
        let (view, mut methods) = (self.applied.view(), Vec::new());
        let is_agreed =
            |own: &Policy| files.iter().filter(|it| it.rules == own.rules).count() > voters / 2;
        let granting: Vec<_> =
            states.values().filter(|it| it.policy.as_ref().is_some_and(is_agreed)).collect();
        for (module, active) in view.registry().iter() {
            let row = view.registry().row(module)?;
            let wanted = stored::load(&view, module).ok()?;
            let settled = granting.iter().filter(|files| grants::is_settled(files, row, &wanted));
            let is_pending = settled.count() <= voters / 2;
            methods.extend(active.module.methods().iter().map(|method| Served {
                module,
                path: method.path.trim_start_matches('/'),
                kind: method.kind,
                is_pending,
            }));
        }

        let awaited = grants::hold_back(&mut next, &in_force.clone().into(), &methods);
        Some((next, awaited.into_iter().map(String::from).collect()))
    }

    /// Whether the cluster is new, and must be closed before it gets a module. One voter's files
    /// are enough, so that a voter that answers late cannot leave the cluster open.
    pub(crate) fn must_close(&self) -> bool {
        !self.applied.has_module()
            && !self.applied.reader().policy().is_closed()
            && self.agreement.desired_states().0.values().any(|state| state.begins_closed)
    }

    /// A warning for each module for which new grants wait.
    pub(crate) fn waiting_callers(&self) -> impl Iterator<Item = String> {
        let (_, awaited) = self.plan(self.applied.reader().policy().pb()).unwrap_or_default();
        awaited.into_iter().map(|name| {
            format!(
                "new callers in [[allow]] are refused, and other new grants to call module {name} \
                 wait, until its version and settings in balsa.toml have taken effect"
            )
        })
    }

    /// Fails from the node's start until the rules in force are those of its own file, or of a
    /// majority's. Those of a backup, or from before the start, may allow more.
    pub(crate) fn expect_rules(&self) -> Result<()> {
        let lifecycle = &self.lifecycle;
        if self.held.load(Ordering::Relaxed) {
            return Ok(());
        }
        // Until then, the log may bring other rules.
        let has_caught_up = lifecycle.is_recovered();
        let policy = self.applied.reader().policy();
        let own = [self.files.get().desired.policy.clone().unwrap_or_default()];
        let holds =
            |wanted: Option<Policy>| wanted.map(effect) == Some(effect(policy.pb().clone()));
        let is_own = holds(next_policy(policy.pb(), &own, 1));
        let is_planned = |(wanted, awaited): (Policy, Vec<String>)| {
            // While grants wait for a module, it is enough that no rule allows more than the file.
            let Policy { tokens, rules, .. } = policy.pb();
            let grants_less =
                *tokens == wanted.tokens && rules.iter().all(|it| grants::is_within(it, &own[0]));
            !awaited.is_empty() && grants_less || holds(Some(wanted))
        };
        if !(is_own || has_caught_up && self.plan(policy.pb()).is_some_and(is_planned)) {
            return Err(ServiceError::NotReady(NO_RULES.into()));
        }
        self.held.fetch_or(has_caught_up, Ordering::Relaxed);
        Ok(())
    }

    /// Whether this node's file gives the target `at_most_once`.
    pub(crate) fn wants_at_most_once(&self, target: &str) -> bool {
        let files = self.files.get();
        let mut targets = files.desired.policy.iter().flat_map(|policy| &policy.targets);
        targets.any(|it| it.at_most_once && it.name == target)
    }

    /// A warning if the rules in force allow less than this node's file seems to say.
    pub(crate) fn rules_warning(&self) -> Option<String> {
        let (in_force, files) = (self.applied.reader().policy(), self.files.get());
        let rules = files.desired.policy.as_ref().map_or(&[][..], |policy| &policy.rules);
        let admits_nobody = in_force.pb().rules == [Rule::default()] && !in_force.is_closed();
        (rules.is_empty() && admits_nobody).then(|| {
            "balsa.toml has no [[allow]] any more, so nobody may call modules; to open the cluster \
             to anyone, add one with who = [\"*\"] and call = [\"*\"]"
                .to_owned()
        })
    }
}
