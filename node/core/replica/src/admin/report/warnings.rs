//! What an operator should know, in words.

use std::collections::BTreeMap;

use balsa_engine::clock::wall_clock_ms;
use balsa_engine::command::{Refusal, TrapClass};
use balsa_engine::state_machine::View;
use balsa_engine::wasm::embedded;
use balsa_protocol::ids::{NodeId, short};
use balsa_protocol::{admin, command, peer};
use balsa_review::compare::unmet_needs;
use balsa_tls::Certificates;

use crate::admin::Report;
use crate::desired::OPEN_PEERS;
use crate::health::tasks;
use crate::leader::versions;
use crate::service::Audience;
use crate::service::why_refused;

impl Report {
    pub(super) fn warnings(
        &self,
        nodes: &[admin::NodeStatus],
        causes: &BTreeMap<u64, peer::Causes>,
        tasks: &[admin::Task],
        files: &[admin::ModuleSpec],
        audience: Audience,
    ) -> Vec<String> {
        let mut warnings: Vec<_> = self.lifecycle.undecided().into_iter().collect();
        warnings.extend(self.quorum.expect_led().err());
        warnings.extend(self.other_clusters.warning());
        warnings.extend(self.clock.log_ahead());
        let mut refusals = self.refused_modules();
        refusals.iter_mut().for_each(|(_, refused)| audience.withhold_words(refused));
        let view = self.applied.view();
        warnings.extend(refusals.iter().map(|(row, why)| refused_in_words(row, why, &view)));
        let serves = |alarm: &&command::NextAlarm| view.registry().get(&alarm.module).is_some();
        warnings.extend(view.alarms().filter(serves).filter_map(alarm_in_words));
        warnings.extend(tasks.iter().filter_map(tasks::warning));
        warnings.extend(super::room::warnings(&view));
        let own = self.reads.warnings();
        warnings.extend(own.iter().map(|(name, text)| format!("module {name}: {text}")));
        warnings.extend(super::effects::warnings(&view));
        warnings.extend(unmet_needs(&view).iter().map(|need| format!("module {need}")));
        let store = view.registry().get(embedded::NAME);
        warnings.extend(store.and_then(|store| older_store(store.module.version())));
        warnings.extend(nodes.iter().flat_map(warnings_of));
        warnings.extend(super::laggards::warnings(nodes, causes));
        // Without a majority of the voters, the files are not what is wrong.
        let (heard, voters) = self.agreement.desired_states();
        if heard.len() > voters / 2 {
            warnings.extend(self.odd_files(nodes));
        }
        warnings.extend(self.shrunk.warning(self.agreement.desired_replicas()));
        warnings.extend(self.losses(nodes, audience));
        warnings.extend(super::archive::warnings(nodes, wall_clock_ms()));
        warnings.extend(self.rules.rules_warning());
        warnings.extend(self.rules.waiting_callers());
        warnings.extend(files.iter().filter_map(unchecked_in_words));
        warnings.extend(self.differences(files));
        warnings.extend(open_in_words(nodes));
        warnings.extend(open_peers_in_words(nodes));
        warnings.extend(versions::held(nodes, self.applied.apply_version()));
        // Beside members that are too old, an upgrade must not go on node by node.
        let outdated = || versions::outdated(nodes, self.applied.apply_version());
        warnings.extend(self.lifecycle.beside_older().or_else(outdated));
        warnings
    }

    /// Nodes whose files differ from those of a majority, or all nodes if there is no majority.
    pub(super) fn odd_files(&self, nodes: &[admin::NodeStatus]) -> Vec<String> {
        let (states, voters) = self.agreement.desired_states();
        let agreed = crate::desired::agreed(states.values(), voters).map(|state| &state.hash);
        let why = match agreed {
            Some(_) => "differ from those of a majority, and have no effect".to_owned(),
            None => format!("have no effect: no majority of the {voters} voters has the same"),
        };
        let is_odd = |node: &&admin::NodeStatus| {
            let hash = node.desired.as_ref().map(|state| &state.hash).filter(|it| !it.is_empty());
            node.reachable && node.fenced.is_empty() && hash.is_some() && hash != agreed
        };
        let say = |node: &admin::NodeStatus| {
            format!("{}'s files {why}; its own [tls], [web] and [[issuer]] apply", node.name)
        };
        nodes.iter().filter(is_odd).map(say).collect()
    }
}

/// Says that a node should renew its certificates.
pub(super) fn expires_soon(certificates: &Certificates, now_ms: u64) -> Option<String> {
    let when = match certificates.expires_ms.saturating_sub(now_ms) / (3600 * 1000) {
        _ if now_ms < certificates.renew_ms => return None,
        0 if now_ms >= certificates.expires_ms => "has expired".to_owned(),
        hours @ 0..48 => format!("expires in {hours} hours"),
        hours => format!("expires in {} days", hours / 24),
    };
    Some(format!("a certificate in tls.crt or ca.crt {when}; renew it"))
}

/// A warning if other machines can call modules without any rule.
fn open_in_words(nodes: &[admin::NodeStatus]) -> Option<String> {
    let open: Vec<_> = nodes.iter().filter(|node| node.open).map(|node| &*node.name).collect();
    (!open.is_empty()).then(|| {
        format!(
            "the cluster is open: anyone who can reach {} may call all modules; run `balsa close`, \
             or add an [[allow]] to balsa.toml, with who = [\"*\"] if that is intended",
            open.join(", ")
        )
    })
}

fn open_peers_in_words(nodes: &[admin::NodeStatus]) -> Option<String> {
    let open: Vec<_> = nodes.iter().filter(|it| it.open_peers).map(|it| &*it.name).collect();
    (!open.is_empty())
        .then(|| format!("the peer port of {} is open: {OPEN_PEERS}", open.join(", ")))
}

/// A warning if the files switch off the checks of a module's versions.
fn unchecked_in_words(spec: &admin::ModuleSpec) -> Option<String> {
    spec.allow_breaking.then(|| {
        format!(
            "module {}: `allow_breaking` lets every later version break clients or lose data; \
             remove it from balsa.toml once the version that needs it is active",
            spec.name
        )
    })
}

/// A warning if this version of the built-in store is older than the one in the binary.
fn older_store(version: &str) -> Option<String> {
    let numbers = |version: &str| -> Vec<u64> {
        version.split(['.', '-', '+']).map_while(|number| number.parse().ok()).collect()
    };
    (numbers(version) < numbers(embedded::VERSION)).then(|| {
        format!(
            "module {} is {version}, older than the {} in this binary; `balsa module push \
             k8s/base/kvstore.wasm` activates that one",
            embedded::NAME,
            embedded::VERSION
        )
    })
}

/// A warning if an alarm or a backfill keeps failing, or a backfill is under way.
fn alarm_in_words(alarm: &command::NextAlarm) -> Option<String> {
    let command::NextAlarm { module, failures, backfill, .. } = alarm;
    if *failures >= tasks::FAILURES {
        let what = if backfill.is_some() { "backfill" } else { "alarm" };
        return Some(format!(
            "module {module}: its {what} has failed {failures} times; the leader's log says why"
        ));
    }
    let converting = || format!("module {module} is converting its data, and answers no calls yet");
    backfill.is_some().then(converting)
}

fn refused_in_words(row: &command::Activation, refused: &command::Refused, view: &View) -> String {
    let command::Activation { name, version, hash, index, .. } = row;
    let why = why_refused(refused);
    if refused.by_configure && view.registry().row(name).is_some_and(|it| it.hash == hash) {
        return format!("module {name}: its new settings were refused at index {index}: {why}");
    }

    let title = format!("{version} {}", short(hash));
    let title = title.trim_start();
    format!("module {name}: {title} was refused at index {index}; the active module stays: {why}")
}

/// In one word, for a metric.
pub(super) fn refused_by(row: &command::Activation, refused: &command::Refused) -> &'static str {
    if row.trial.as_ref().is_some_and(|it| it.verdict() == command::TrialVerdict::Rejected) {
        return "trial";
    }
    match (TrapClass::from_number(refused.trap), Refusal::from_number(refused.refusal)) {
        (Some(class), _) => class.name(),
        (None, Some(Refusal::ServiceTaken)) => "service_taken",
        (None, Some(Refusal::MigrationFailed)) => "migrate",
        (None, Some(_)) => "log",
        (None, None) => "check",
    }
}

fn warnings_of(node: &admin::NodeStatus) -> Vec<String> {
    let name = &node.name;
    let mut warnings = Vec::new();
    if !node.reachable {
        warnings.push(format!("{name} does not answer"));
    }
    if !node.disk_full.is_empty() {
        warnings.push(format!("{name}: {}", node.disk_full));
    }
    // A node that no longer answers may have ended its wait, for example in a recovery.
    if node.reachable && !node.restored.is_empty() {
        warnings.push(format!("{name}: {}", node.restored));
    }
    if !node.restore_note.is_empty() {
        warnings.push(format!("{name}: {}", node.restore_note));
    }
    warnings.extend(super::evidence::warning(node));
    warnings.extend(node.problems.iter().map(|problem| format!("{name}: {problem}")));
    let restart = |key| format!("{name} needs a restart for {key}");
    warnings.extend(node.restart_for.iter().map(restart));
    warnings.extend(node.waiting.iter().cloned());
    warnings.extend(node.candidates.iter().map(|one| {
        let id = NodeId(one.id);
        format!("{} ({id}) at {} was refused: {}", one.name, one.peer_addr, one.refused)
    }));
    warnings
}

#[cfg(test)]
mod tests {
    use balsa_tls::create::Authority;

    use super::*;

    #[test]
    fn the_metric_blames_the_trial_only_if_the_trial_has_rejected_the_version() {
        let by = |verdict: command::TrialVerdict| {
            let trial = Some(command::Trial { verdict: verdict.into(), ..Default::default() });
            refused_by(&command::Activation { trial, ..Default::default() }, &Default::default())
        };
        assert_eq!(by(command::TrialVerdict::Rejected), "trial");
        assert_eq!(by(command::TrialVerdict::Warned), "check");
    }

    #[test]
    fn the_last_words_of_a_silent_node_advise_no_recovery() {
        let (name, restored) = ("a".into(), "run `balsa recover --all`".into());
        let silent = admin::NodeStatus { name, restored, ..Default::default() };
        assert_eq!(warnings_of(&silent), ["a does not answer"]);
        let waiting = admin::NodeStatus { reachable: true, ..silent };
        assert_eq!(warnings_of(&waiting), ["a: run `balsa recover --all`"]);
    }

    #[test]
    fn the_status_warns_of_a_store_that_is_older_than_the_built_in_one() {
        assert!(older_store("0.1.0").unwrap().starts_with("module kvstore-wasm is 0.1.0, older"));
        for version in [embedded::VERSION, "0.100.0", "7.0.0-rc.1"] {
            assert_eq!(older_store(version), None);
        }
    }

    #[test]
    fn the_status_warns_long_before_a_certificate_expires() {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::open_or_create(dir.path(), "test").unwrap();
        authority.issue_node(dir.path(), "test", &[]).unwrap();
        let own = Certificates::load(dir.path(), "test").unwrap();
        for (hours, warning) in [
            (91 * 24, None),
            (89 * 24 + 1, Some("expires in 89 days")),
            (47, Some("expires in 47 hours")),
            (0, Some("has expired")),
        ] {
            let said = expires_soon(&own, own.expires_ms - hours * 3600 * 1000);
            let expected =
                warning.map(|when| format!("a certificate in tls.crt or ca.crt {when}; renew it"));
            assert_eq!(said, expected);
        }
    }
}
