//! The status of this node, and of the others as of their last answers.

mod archive;
mod audience;
mod deployments;
mod effects;
mod evidence;
mod gauges;
mod laggards;
mod leaders;
mod losses;
mod names;
mod released_sdks;
mod room;
mod warnings;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use balsa_consensus::cluster::{Cluster, Role};
use balsa_consensus::raft::types::Member;
use balsa_engine::clock::wall_clock_ms;
use balsa_engine::command::APPLY_VERSION;
use balsa_engine::state_machine::ActiveModule;
use balsa_protocol::admin;
use balsa_protocol::ids::NodeId;
use balsa_protocol::peer::Causes;
use balsa_telemetry::metrics::Meters;
use bytes::Bytes;
use parking_lot::Mutex;

use self::warnings::expires_soon;
use crate::base::{Applied, Base, Files, Lifecycle, Quorum, Restored, Volume};
use crate::deploy::stored;
use crate::health::{
    Agreement, Clock, Departure, Elections, Fitness, Health, OtherClusters, PeerStatus, Rules,
    Shrunk, Tasks,
};
use crate::leader::{Seat, target_status};
use crate::read::Reads;
use crate::service::Audience;
use crate::write::Writes;

/// Digests in a status: enough that two nodes under load have an index in common.
const DIGESTS_SENT: usize = 64;
/// Methods in a status, which nodes exchange each second.
const METHODS_SENT: usize = 256;
/// A node that has not answered for this long is shown as unreachable.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(2);

const CLOSED: &str = "the cluster is closed to strangers (docs/operating/security.md)";

/// Gathers what the other parts know, for operators and peers.
pub(crate) struct Report {
    cluster: Arc<Cluster>,
    applied: Arc<Applied>,
    lifecycle: Arc<Lifecycle>,
    quorum: Arc<Quorum>,
    restored: Arc<Restored>,
    volume: Arc<Volume>,
    files: Files,
    meters: Meters,
    peers: Arc<PeerStatus>,
    agreement: Arc<Agreement>,
    clock: Arc<Clock>,
    elections: Arc<Elections>,
    rules: Arc<Rules>,
    other_clusters: Arc<OtherClusters>,
    shrunk: Arc<Shrunk>,
    tasks: Arc<Tasks>,
    fitness: Arc<Fitness>,
    departure: Arc<Departure>,
    writes: Arc<Writes>,
    reads: Arc<Reads>,
    seat: Arc<Seat>,
    archive: Mutex<Option<admin::ArchiveStatus>>,
}

impl Report {
    pub(crate) fn new(
        base: &Base,
        health: &Health,
        writes: &Arc<Writes>,
        reads: &Arc<Reads>,
        seat: &Arc<Seat>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cluster: base.cluster.clone(),
            applied: base.applied.clone(),
            lifecycle: base.lifecycle.clone(),
            quorum: base.quorum.clone(),
            restored: base.restored.clone(),
            volume: base.volume.clone(),
            files: base.files.clone(),
            meters: base.meters.clone(),
            peers: health.peers.clone(),
            agreement: health.agreement.clone(),
            clock: health.clock.clone(),
            elections: health.elections.clone(),
            rules: health.rules.clone(),
            other_clusters: health.other_clusters.clone(),
            shrunk: health.shrunk.clone(),
            tasks: health.tasks.clone(),
            fitness: health.fitness.clone(),
            departure: health.departure.clone(),
            writes: writes.clone(),
            reads: reads.clone(),
            seat: seat.clone(),
            archive: Mutex::default(),
        })
    }

    /// The members as this node knows them.
    pub(super) fn member_list(&self) -> admin::MembersResponse {
        let (cluster, peers) = (&self.cluster, &self.peers);
        let (own, membership) = (cluster.own_id(), cluster.membership());
        let leader = cluster.leader_member().map(|(id, _)| id);
        let voters: Vec<_> = membership.voter_ids().collect();
        let one = |(id, member): (&NodeId, &Member)| admin::ClusterMember {
            name: member.name.clone(),
            id: id.0,
            voter: voters.contains(id),
            leader: leader == Some(*id),
            reachable: *id == own || (peers.is_fresh(*id) && !self.has_missed_election(*id)),
            pinned: member.pinned,
            peer_addr: member.peer_addr.clone(),
            client_addr: member.client_addr.clone(),
        };
        let mut members: Vec<_> = membership.nodes().map(one).collect();
        members.sort_by(|left, right| (&left.name, left.id).cmp(&(&right.name, right.id)));
        // The other nodes know these from the leader's status.
        let told = leader.filter(|id| *id != own).and_then(|id| peers.of(id));
        let (candidates, mut waiting) = match told {
            Some(view) => (view.status.candidates.clone(), view.status.waiting.clone()),
            None => (self.candidates(), self.waiting()),
        };
        waiting.extend(self.other_clusters.warning());
        admin::MembersResponse {
            members,
            replicas: self.agreement.desired_replicas().unwrap_or(0),
            candidates,
            waiting,
            answered_by: cluster.own_name().to_owned(),
        }
    }

    /// Whether a peer does not answer, and has last answered in an earlier term. Its status is then
    /// outdated, however recent it is.
    fn has_missed_election(&self, id: NodeId) -> bool {
        let term = self.cluster.position().term;
        !self.peers.has_answered(id) && self.peers.of(id).is_some_and(|it| it.status.term < term)
    }

    /// Steps that this node cannot take yet, and why: changes of the members, and its own stop.
    fn waiting(&self) -> Vec<String> {
        let changes = self.seat.leading().map(|it| it.members().waiting()).unwrap_or_default();
        changes.into_iter().chain(self.departure.waiting()).collect()
    }

    /// Nodes that it has refused lately as the leader.
    fn candidates(&self) -> Vec<admin::Candidate> {
        self.seat.leading().map(|it| it.members().candidates()).unwrap_or_default()
    }

    /// The cluster, as of the last exchange of status.
    pub(crate) fn cluster_status(&self, audience: Audience) -> admin::StatusResponse {
        let (own, own_causes) = self.own_status_with_causes();
        let mut causes = BTreeMap::from([(own.id, own_causes)]);
        let mut nodes = vec![own];
        nodes.extend(self.cluster.others().into_iter().map(|(id, member)| {
            let view = self.peers.of(id);
            causes.insert(id.0, view.as_ref().map(|view| view.causes.clone()).unwrap_or_default());
            let known = view.map(|view| admin::NodeStatus {
                reachable: view.at.elapsed() < UNREACHABLE_AFTER && !self.has_missed_election(id),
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
        leaders::demote_replaced(&mut nodes);
        let leader = nodes.iter().filter(|node| node.role == "leader");
        let last = leader.map(|node| node.last_index).max().unwrap_or(nodes[0].last_index);
        for node in &mut nodes {
            node.lag = last.saturating_sub(node.applied_index);
            if let Some(desired) = &mut node.desired {
                // Any client may ask for the status, and the rules name all callers.
                desired.policy = None;
                // It says nothing about a cluster that exists.
                desired.begins_closed = false;
            }
            for spec in node.desired.iter_mut().flat_map(|desired| &mut desired.modules) {
                spec.hash = self.code_hash(spec);
            }
            if audience == Audience::Anyone {
                audience::withhold_files(node, &causes[&node.id].public_problems);
            }
        }
        nodes.sort_by(|left, right| left.name.cmp(&right.name));
        let (tasks, view) = (self.tasks.all(), self.applied.view());
        let is_active = |name: &str| view.registry().get(name).is_some();
        let names = names::notes(view.policy().pb(), is_active).into_iter();
        let names = names.filter(|_| audience != Audience::Anyone);
        let files = self.agreement.agreed_state().unwrap_or_default().modules;
        let warnings = self.warnings(&nodes, &causes, &tasks, &files, audience);
        if audience != Audience::Operators {
            audience::withhold_settings(&mut nodes, view.registry(), audience);
        }
        let closed = view.policy().is_closed().then(|| CLOSED.to_owned());
        let notes = self.new_cluster(&nodes).into_iter().chain(closed).chain(names);
        let notes = notes.chain(evidence::note(&nodes));
        admin::StatusResponse {
            cluster_id: self.cluster.peers().cluster().map(|id| id.to_string()).unwrap_or_default(),
            answered_by: self.cluster.own_name().to_owned(),
            warnings,
            notes: notes.chain(laggards::notes(&nodes)).collect(),
            changes: nodes.iter().flat_map(|node| node.changes.clone()).collect(),
            apply_version: self.applied.apply_version(),
            archive: archive::best(nodes.iter()).cloned(),
            nodes,
            tasks,
            targets: target_status(&view),
            task_runs: self.task_runs(),
            effects_paused: view.are_effects_paused(),
            unused_files: self.unused_files(&files),
        }
    }

    /// This node alone.
    pub(crate) fn own_status(&self) -> admin::NodeStatus {
        self.own_status_with_causes().0
    }

    /// The status of this node alone, and what its texts mean.
    pub(crate) fn own_status_with_causes(&self) -> (admin::NodeStatus, Causes) {
        let position = self.cluster.position();
        let member = &self.cluster.identity().own;
        let progress = self.applied.view().progress().clone();
        let files = self.files.get();
        let certificates = self.volume.config().tls.certificates();
        let issuers = files.issuers.iter().filter_map(|issuer| issuer.problem.clone());
        let expiry = certificates.and_then(|own| expires_soon(&own, wall_clock_ms()));
        let archive = self.archive.lock().clone();
        let lost = self.cluster.lost().map(|lost| lost.advice());
        let is_restricted = self.applied.reader().policy().is_restricted();
        let masked = |text: String| if is_restricted { text } else { files.mask.apply(&text) };

        let readiness = self.fitness.readiness();
        let first_failure = readiness.checks.iter().find(|check| check.is_blocking());
        let causes = Causes {
            public_problems: expiry.into_iter().chain(lost).collect(),
            has_silent_disk: first_failure.is_some_and(|check| check.name == Fitness::DISK_ANSWERS),
            is_tls_raised: files.is_tls_raised,
            outsiders: files.outsiders.clone(),
            departure: self.departure.intent().into(),
        };

        let status = admin::NodeStatus {
            name: member.name.clone(),
            id: self.cluster.own_id().0,
            client_addr: member.client_addr.clone(),
            peer_addr: member.peer_addr.clone(),
            reachable: true,
            role: self.role(position.role).into(),
            term: position.term,
            leader_id: self.cluster.leader_member().map_or(0, |(id, _)| id.0),
            last_index: position.last_index,
            committed_index: self.quorum.committed().unwrap_or(0),
            applied_index: self.applied.published(),
            digest: progress.digest().0.to_vec().into(),
            digest_index: progress.index(),
            modules: self.module_status(),
            lag: 0,
            version: env!("CARGO_PKG_VERSION").into(),
            fenced: self.lifecycle.fenced().unwrap_or_default(),
            restored: self.lifecycle.restored().unwrap_or_default(),
            restore_note: self.restored.note().unwrap_or_default().into(),
            unread_claim: self.restored.unread_claim().unwrap_or_default(),
            lacks_evidence: self.restored.lacks_evidence(),
            time_ms: progress.time_ms,
            recent: self.applied.recent_digests(DIGESTS_SENT),
            desired: Some(files.desired.clone()),
            problems: self
                .file_problems()
                .into_iter()
                .chain(issuers)
                .map(masked)
                .chain(causes.public_problems.iter().cloned())
                .collect(),
            restart_for: files.restart_for.iter().cloned().map(masked).collect(),
            changes: self.seat.leading().map(|it| it.modules().running()).unwrap_or_default(),
            waiting: self.waiting(),
            candidates: self.candidates(),
            cannot_lead: self.lifecycle.is_stopping()
                || self.lifecycle.restored().is_some()
                || !self.elections.may_lead()
                || self.volume.disks().check_log().is_err(),
            disk_full: self.volume.disk_full(),
            disk_room: Some(self.volume.room()),
            disk_budget: self.volume.space().budget(),
            not_ready: readiness.failures(),
            methods: self.method_status(),
            known_apply_version: APPLY_VERSION,
            held_apply_version: self.volume.config().held_apply_version.unwrap_or(0),
            archive,
            transfers: self.transfers(),
            tls_clients: files.clients.to_string(),
            tls_peers: self.volume.config().tls.mode().to_string(),
            open: files.is_reachable && self.applied.has_module() && !is_restricted,
            open_peers: files.has_open_peers,
        };
        (status, causes)
    }

    /// What is wrong with this node's files, and with those that it fetches as the leader.
    fn file_problems(&self) -> Vec<String> {
        let unfetched = self.seat.leading().map(|it| it.modules().problems());
        [self.files.get().problems.clone(), unfetched.unwrap_or_default()].concat()
    }

    /// The hash to compare with that of active code. A file at a URL has one once it is fetched.
    fn code_hash(&self, spec: &admin::ModuleSpec) -> Bytes {
        let fetched = || stored::load(&self.applied.view(), &spec.name).ok()?.code_of(spec);
        (!spec.sha256.is_empty()).then(fetched).flatten().unwrap_or_else(|| spec.hash.clone())
    }

    fn role(&self, state: Role) -> &'static str {
        if self.lifecycle.is_fenced() {
            return "fenced";
        }
        if self.lifecycle.restored().is_some() {
            return "restored";
        }
        match state {
            Role::Leader if self.cluster.is_leader() => "leader",
            Role::Leader | Role::Follower => "follower",
            Role::Candidate => "candidate",
            Role::Learner if self.lifecycle.joining().is_some() => "joining",
            Role::Learner if self.cluster.peers().cluster().is_none() => "starting",
            Role::Learner => "learner",
            Role::Stopped => "stopped",
        }
    }

    fn module_status(&self) -> Vec<admin::ModuleStatus> {
        let (view, files) = (self.applied.view(), self.files.get());
        let of = |(name, active): (&str, &ActiveModule)| {
            // A state that cannot be read ends the node wherever it is used.
            let usage = view.usage(name).ok().flatten().unwrap_or_default();
            let spec = files.desired.modules.iter().find(|spec| spec.name == name);
            let limits = view.limits_of(active);
            admin::ModuleStatus {
                name: name.into(),
                version: active.module.version().into(),
                hash: active.module.hash().0.to_vec().into(),
                generation: active.generation,
                file_hash: spec.map(|spec| self.code_hash(spec)).unwrap_or_default(),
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

    /// Runs of timers and handlers on this node.
    fn task_runs(&self) -> Vec<admin::TaskRuns> {
        let registry = self.applied.reader().registry();
        let all = registry.modules().flat_map(|module| {
            module.tasks().map(move |task| admin::TaskRuns {
                module: module.name().into(),
                kind: task.kind.into(),
                name: task.name.clone(),
                latency: task.meter.runs.time.buckets().map(|(_, count)| count).collect(),
                errors: task.meter.outcomes().skip(1).map(|(_, count)| count).sum(),
                runs: task.meter.runs.fuel.count(),
                fuel: task.meter.runs.fuel.sum(),
            })
        });
        all.take(METHODS_SENT).collect()
    }

    /// Calls and runs on this node, for each method that had any.
    fn method_status(&self) -> Vec<admin::MethodStatus> {
        let (registry, calls) = (self.applied.reader().registry(), self.meters.calls.by_path());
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
}

/// Leaves out methods that were never run, and those beyond the limit.
fn sent(methods: impl Iterator<Item = admin::MethodStatus>) -> Vec<admin::MethodStatus> {
    let was_run = |status: &admin::MethodStatus| status.runs > 0 || !status.latency.is_empty();
    methods.filter(was_run).take(METHODS_SENT).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_has_at_most_256_methods_and_only_those_that_were_run() {
        let method = |number: u64| admin::MethodStatus { runs: number % 2, ..Default::default() };
        let counts = [100, 1000].map(|methods| sent((0..methods).map(method)).len());
        assert_eq!(counts, [50, 256]);
    }
}
