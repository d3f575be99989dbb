//! The status of this node, and of the others as of their last answers.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use balsa_engine::clock::wall_clock_ms;
use balsa_engine::command::{APPLY_VERSION, Refusal, TrapClass};
use balsa_engine::state_machine::ActiveModule;
use balsa_engine::wasm::embedded;
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::ids::{NodeId, short};
use balsa_protocol::{admin, command};
use balsa_tls::Certificates;
use openraft::ServerState;

use super::rules::NO_RULES;
use super::{Node, tasks, versions};
use crate::readiness::{Check, Readiness};
use crate::service::why_refused;

/// Digests in a status: enough that two nodes under load have an index in common.
const DIGESTS_SENT: usize = 64;
/// Methods in a status, which nodes exchange each second.
const METHODS_SENT: usize = 256;
/// A node that has not answered for this long is shown as unreachable.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(2);

impl Node {
    /// The cluster, as of the last exchange of status.
    pub(super) fn cluster_status(&self) -> admin::StatusResponse {
        let mut nodes = vec![self.own_status()];
        nodes.extend(self.0.cluster.others().into_iter().map(|(id, member)| {
            let known = self.0.peer_status.of(id).map(|view| admin::NodeStatus {
                reachable: view.at.elapsed() < UNREACHABLE_AFTER,
                known_apply_version: versions::known(view.status.known_apply_version),
                ..view.status.clone()
            });
            admin::NodeStatus {
                name: member.name,
                id: id.0,
                client_addr: member.client_addr,
                peer_addr: member.peer_addr,
                ..known.unwrap_or_default()
            }
        }));
        let leader = nodes.iter().filter(|node| node.role == "leader");
        let last = leader.map(|node| node.last_index).max().unwrap_or(nodes[0].last_index);
        for node in &mut nodes {
            node.lag = last.saturating_sub(node.applied_index);
            // Any client may ask for the status, and the rules name all callers.
            node.desired.iter_mut().for_each(|desired| desired.policy = None);
        }
        nodes.sort_by(|left, right| left.name.cmp(&right.name));
        let tasks = self.tasks();
        admin::StatusResponse {
            cluster_id: self.0.cluster.peers.cluster().map(|id| id.to_string()).unwrap_or_default(),
            answered_by: self.0.cluster.own_name().to_owned(),
            warnings: self.warnings(&nodes, &tasks),
            changes: nodes.iter().flat_map(|node| node.changes.clone()).collect(),
            apply_version: self.apply_version(),
            nodes,
            tasks,
        }
    }

    fn warnings(&self, nodes: &[admin::NodeStatus], tasks: &[admin::Task]) -> Vec<String> {
        let mut warnings: Vec<_> = self.0.lifecycle.undecided.lock().clone().into_iter().collect();
        warnings.extend(self.expect_led().err());
        warnings.extend(self.0.members.rival());
        warnings.extend(self.refused_modules().iter().map(refused_in_words));
        let view = self.0.reads.view();
        let serves = |alarm: &&command::NextAlarm| view.registry().get(&alarm.module).is_some();
        warnings.extend(view.alarms().filter(serves).filter_map(alarm_in_words));
        warnings.extend(tasks.iter().filter_map(tasks::warning));
        let store = view.registry().get(embedded::NAME);
        warnings.extend(store.and_then(|store| older_store(store.module.version())));
        warnings.extend(nodes.iter().flat_map(warnings_of));
        warnings.extend(self.odd_files(nodes));
        warnings.extend(self.shrunk());
        warnings.extend(self.rules_warning());
        warnings.extend(open_in_words(nodes));
        warnings.extend(versions::outdated(nodes, self.apply_version()));
        warnings
    }

    /// Refusals of modules that are in the desired state.
    pub(super) fn refused_modules(&self) -> Vec<(command::Activation, command::Refused)> {
        let view = self.0.reads.view();
        let decisions = view.decisions().unwrap_or_default();
        let refused = decisions.iter().filter(|(_, decided)| decided.refused);
        let row = |(name, decided): (&String, &command::Decided)| {
            let mut history = view.history(Some(name)).ok()?.into_iter();
            let mut row = history.find(|row| row.index == decided.index)?;
            let Some(Outcome::Refused(refused)) = row.outcome.take() else { return None };
            Some((row, refused))
        };
        refused.filter_map(row).collect()
    }

    /// Nodes whose files differ from those of a majority, or all nodes if there is no majority.
    pub(super) fn odd_files(&self, nodes: &[admin::NodeStatus]) -> Vec<String> {
        let (states, voters) = self.desired_states();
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

    /// This node alone.
    pub(super) fn own_status(&self) -> admin::NodeStatus {
        let metrics = self.0.cluster.metrics();
        let member = &self.0.cluster.identity.own;
        let progress = self.0.reads.view().progress().clone();
        let files = self.0.modules.files();
        let certificates = self.0.storage.config.tls.certificates();
        let issuers = files.issuers.iter().filter_map(|issuer| issuer.problem.clone());
        let expiry = certificates.and_then(|own| expires_soon(&own, wall_clock_ms()));
        admin::NodeStatus {
            name: member.name.clone(),
            id: self.0.cluster.own_id().0,
            client_addr: member.client_addr.clone(),
            peer_addr: member.peer_addr.clone(),
            reachable: true,
            role: self.role(&metrics.state).into(),
            term: metrics.current_term,
            leader_id: self.0.cluster.leader_member().map_or(0, |(id, _)| id.0),
            last_index: metrics.last_log_index.unwrap_or(0),
            committed_index: self.committed().unwrap_or(0),
            applied_index: self.0.reads.published(),
            digest: progress.digest().0.to_vec().into(),
            digest_index: progress.index(),
            modules: self.module_status(),
            lag: 0,
            version: env!("CARGO_PKG_VERSION").into(),
            fenced: self.0.lifecycle.fenced.get().cloned().unwrap_or_default(),
            time_ms: progress.time_ms,
            recent: self.0.reads.recent_digests(DIGESTS_SENT),
            desired: Some(files.desired.clone()),
            problems: files.problems.iter().cloned().chain(issuers).chain(expiry).collect(),
            restart_for: files.restart_for.clone(),
            changes: self.0.modules.running(),
            waiting: self.0.members.waiting(),
            candidates: self.0.members.candidates(),
            cannot_lead: self.0.lifecycle.is_stopping()
                || !self.may_lead()
                || self.0.storage.disks.check_log().is_err(),
            disk_full: self.0.storage.disk_full(),
            disk_room: Some(self.0.storage.room()),
            not_ready: self.readiness().failures(),
            methods: self.method_status(),
            known_apply_version: APPLY_VERSION,
            tls_clients: files.clients.to_string(),
            tls_peers: self.0.storage.config.tls.mode().to_string(),
            open: files.is_reachable
                && self.0.reads.has_module()
                && !self.0.reads.reader.policy().has_rules(),
        }
    }

    fn role(&self, state: &ServerState) -> &'static str {
        if self.0.lifecycle.fenced.initialized() {
            return "fenced";
        }
        match state {
            ServerState::Leader if self.0.cluster.is_leader() => "leader",
            ServerState::Leader | ServerState::Follower => "follower",
            ServerState::Candidate => "candidate",
            ServerState::Learner if self.0.lifecycle.joining.lock().is_some() => "joining",
            ServerState::Learner if self.0.cluster.peers.cluster().is_none() => "starting",
            ServerState::Learner => "learner",
            _ => "stopped",
        }
    }

    fn module_status(&self) -> Vec<admin::ModuleStatus> {
        let (view, files) = (self.0.reads.view(), self.0.modules.files());
        let of = |(name, active): (&str, &ActiveModule)| {
            // A state that cannot be read ends the node wherever it is used.
            let usage = view.usage(name).ok().flatten().unwrap_or_default();
            let spec = files.desired.modules.iter().find(|spec| spec.name == name);
            let limits = active.limits(view.limits());
            admin::ModuleStatus {
                name: name.into(),
                version: active.module.version().into(),
                hash: active.module.hash().0.to_vec().into(),
                generation: active.generation,
                file_hash: spec.map(|spec| spec.hash.clone()).unwrap_or_default(),
                size: active.module.size() as u64,
                max_bytes: active.limits.max_bytes.unwrap_or(0),
                state_bytes: usage.bytes,
                counting: usage.next.is_some(),
                command_fuel: limits.command_fuel,
                query_fuel: limits.query_fuel,
                memory_bytes: limits.memory_bytes,
            }
        };
        view.registry().iter().map(of).collect()
    }

    /// Calls and runs on this node, for each method that had any.
    fn method_status(&self) -> Vec<admin::MethodStatus> {
        let (registry, calls) = (self.0.reads.reader.registry(), self.meters().calls.by_path());
        let methods = registry.modules().flat_map(|module| {
            module.methods().iter().map(move |method| (method, module.meter(method)))
        });
        let status = methods.map(|(method, runs)| {
            let calls = calls.get(&method.path);
            let latency = calls.into_iter().flat_map(|calls| calls.latency().buckets());
            let mut latency: Vec<_> = latency.map(|(_, count)| count).collect();
            latency.truncate(latency.iter().rposition(|count| *count > 0).map_or(0, |at| at + 1));
            admin::MethodStatus {
                method: method.path.trim_start_matches('/').into(),
                latency,
                errors: calls.map_or(0, |calls| calls.errors()),
                runs: runs.fuel.count(),
                fuel: runs.fuel.sum(),
            }
        });
        sent(status)
    }

    /// Whether clients should be sent here, check by check, for probes.
    pub fn check_readiness(&self) -> Readiness {
        let readiness = self.readiness();
        self.0.lifecycle.was_ready.fetch_or(readiness.is_ready(), Ordering::Relaxed);
        readiness
    }

    /// The same for metrics, which send no clients.
    pub(super) fn readiness(&self) -> Readiness {
        let (cluster, lifecycle, reads) = (&self.0.cluster, &self.0.lifecycle, &self.0.reads);
        let expect = |is: bool, otherwise: &str| if is { Ok(()) } else { Err(otherwise.into()) };
        let none = |problem: Option<String>| problem.map_or(Ok(()), Err);
        let no_voter = match &*lifecycle.joining.lock() {
            Some(why) => format!("this node is not a member of its cluster yet: {why}"),
            None => "this node is not a voter of a cluster yet".to_owned(),
        };
        let recovered = lifecycle.recovered.load(Ordering::Relaxed);
        let clock_off = cluster.clock_off.load(Ordering::Relaxed);
        let caught_up = reads.lag.lock().check(reads.published(), Instant::now());
        // An operator reads them from top to bottom: what is first explains what follows.
        let needed = [
            ("not_draining", expect(!lifecycle.is_stopping(), "the node is stopping")),
            ("not_fenced", none(lifecycle.fenced.get().cloned())),
            ("disk_answers", self.0.storage.disks.check_log()),
            ("states_agree", none(lifecycle.undecided.lock().clone())),
            ("one_cluster", self.0.members.prevails()),
            ("recovered", expect(recovered, "it is catching up with the log after its start")),
            ("voter", expect(cluster.is_committed_voter(), &no_voter)),
            ("leader_known", self.expect_led()),
            ("module_active", expect(reads.has_module(), "no module is active yet")),
            ("rules_hold", self.expect_rules().map_err(|_| NO_RULES.into())),
            ("caught_up", caught_up),
        ];
        // With a wrong clock its answers are right all the same, since log time is the majority's.
        // With a full disk it answers queries, and commands that make room.
        let clock = "this machine's clock is more than 5 s off the majority's; it leads only if no \
                     other can";
        let disk_full = Some(self.0.storage.disk_full()).filter(|why| !why.is_empty());
        let shown = [("clock", expect(!clock_off, clock)), ("disk_space", none(disk_full))];
        let needed = needed.map(|(name, result)| Check { name, result, needed: true });
        let shown = shown.map(|(name, result)| Check { name, result, needed: false });
        Readiness { checks: needed.into_iter().chain(shown).collect() }
    }
}

/// Leaves out methods that were never run, and those beyond the limit.
fn sent(methods: impl Iterator<Item = admin::MethodStatus>) -> Vec<admin::MethodStatus> {
    let was_run = |status: &admin::MethodStatus| status.runs > 0 || !status.latency.is_empty();
    methods.filter(was_run).take(METHODS_SENT).collect()
}

/// Says that a node should renew its certificates.
fn expires_soon(certificates: &Certificates, now_ms: u64) -> Option<String> {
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
            "the cluster is open: anyone who can reach {} may call all modules; add an [[allow]] \
             to balsa.toml, with who = [\"*\"] if that is intended",
            open.join(", ")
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

fn refused_in_words((row, refused): &(command::Activation, command::Refused)) -> String {
    let (name, version, hash, index) = (&row.name, &row.version, short(&row.hash), row.index);
    let why = why_refused(refused);
    format!(
        "module {name}: {version} {hash} was refused at index {index}; the active module stays: \
         {why}"
    )
}

/// In one word, for a metric.
pub(super) fn refused_by(refused: &command::Refused) -> &'static str {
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
    fn a_status_has_at_most_256_methods_and_only_those_that_were_run() {
        let method = |number: u64| admin::MethodStatus { runs: number % 2, ..Default::default() };
        let counts = [100, 1000].map(|methods| sent((0..methods).map(method)).len());
        assert_eq!(counts, [50, 256]);
    }

    #[test]
    fn the_status_warns_of_a_store_that_is_older_than_the_built_in_one() {
        assert!(older_store("0.1.0").unwrap().starts_with("module kvstore-wasm is 0.1.0, older"));
        for version in [embedded::VERSION, "0.100.0", "7.0.0-rc.1"] {
            assert_eq!(older_store(version), None);
        }
    }

    #[test]
    fn the_status_warns_two_weeks_before_a_certificate_expires() {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::open_or_create(dir.path(), "test").unwrap();
        authority.issue_node(dir.path(), "test", &[]).unwrap();
        let own = Certificates::load(dir.path(), "test").unwrap();
        for (hours, warning) in [
            (14 * 24 + 1, None),
            (13 * 24 + 1, Some("expires in 13 days")),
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
