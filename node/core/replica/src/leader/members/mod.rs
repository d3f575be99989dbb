//! Automatic membership changes.
//!
//! ```text
//! a new node ─▶ `Join`: finds the cluster, asks its leader ───▶ [`admit`]: a learner
//!                                                                │ caught up
//! `replicas` of the files, status of the members                 ▼
//!   ─▶ [`decide`]: the next step, or why none ─▶ [`reconcile`] ─▶ a voter; the old id is removed
//! an operator ─▶ [`operate`]
//! ```
//!
//! A node is identified by a random id, which exists as long as its log, not by its name. A node
//! with a new volume is therefore a new member with an old name. It joins as a learner. Once it has
//! caught up, it replaces the old id in one joint change, unless that id still answers.
//!
//! Nothing is remembered outside the log: a new leader finds the membership as it is and goes on.
//! Changes on one leader take turns.
//!
//! A node that was removed while it was away learns it from the first peer that refuses it, has the
//! leader confirm it, and stops for good.

mod admit;
mod decide;
mod operate;
mod reconcile;
pub(crate) mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_consensus::cluster::Cluster;
use balsa_protocol::ids::NodeId;
use balsa_protocol::{admin, peer};
use parking_lot::Mutex;

use crate::base::{Applied, Base, Lifecycle, Quorum};
use crate::health::{Agreement, Elections, Health, PeerStatus};
use crate::leader::Term;
use crate::leader::effects::Effects;
use crate::service::ServiceError;
use crate::write::Writes;

/// How long a refused candidate is shown.
const CANDIDATE_SHOWN_FOR: Duration = Duration::from_secs(30);

/// Held by the one change that is under way, and while the apply version is raised. All terms share
/// it, because a change can outlast its own.
pub(super) type ChangeLock = Arc<tokio::sync::Mutex<()>>;

/// Why the members were not changed, without the kind of error.
fn reason(error: ServiceError) -> String {
    match error {
        ServiceError::Member(why) | ServiceError::NotReady(why) => why,
        ServiceError::CutOff => balsa_consensus::error::CUT_OFF.into(),
        ServiceError::OutcomeUnknown => "the membership change is not committed yet".into(),
        error => error.to_string(),
    }
}

/// Names of members, each once.
fn names<'a>(members: impl Iterator<Item = &'a String>) -> String {
    let names: BTreeSet<_> = members.map(String::as_str).collect();
    names.into_iter().collect::<Vec<_>>().join(", ")
}

/// Changes the membership during one term.
pub(crate) struct Members {
    cluster: Arc<Cluster>,
    applied: Arc<Applied>,
    lifecycle: Arc<Lifecycle>,
    quorum: Arc<Quorum>,
    peers: Arc<PeerStatus>,
    agreement: Arc<Agreement>,
    elections: Arc<Elections>,
    writes: Arc<Writes>,
    term: Arc<Term>,
    effects: Arc<Effects>,
    /// The names that nodes may have, by ordinal.
    names: Vec<String>,
    held_apply_version: Option<u32>,
    change_lock: ChangeLock,
    /// Nodes that were not admitted, and when they asked.
    candidates: Mutex<BTreeMap<NodeId, (admin::Candidate, Instant)>>,
    /// Steps that cannot be taken yet, and why.
    waiting: Mutex<Vec<String>>,
}

impl Members {
    pub(crate) fn new(
        base: &Base,
        health: &Health,
        writes: &Arc<Writes>,
        term: &Arc<Term>,
        effects: &Arc<Effects>,
        change_lock: ChangeLock,
    ) -> Arc<Self> {
        Arc::new(Self {
            cluster: base.cluster.clone(),
            applied: base.applied.clone(),
            lifecycle: base.lifecycle.clone(),
            quorum: base.quorum.clone(),
            peers: health.peers.clone(),
            agreement: health.agreement.clone(),
            elections: health.elections.clone(),
            writes: writes.clone(),
            term: term.clone(),
            effects: effects.clone(),
            names: base.volume.config().cluster.names.clone(),
            held_apply_version: base.volume.config().held_apply_version,
            change_lock,
            candidates: Mutex::default(),
            waiting: Mutex::default(),
        })
    }

    fn ordinal_of(&self, name: &str) -> Option<u32> {
        self.names.iter().position(|known| known == name).and_then(|at| u32::try_from(at).ok())
    }

    /// Steps that the leader cannot take yet, and why.
    pub(crate) fn waiting(&self) -> Vec<String> {
        self.waiting.lock().clone()
    }

    /// Nodes that were refused lately.
    pub(crate) fn candidates(&self) -> Vec<admin::Candidate> {
        let mut candidates = self.candidates.lock();
        candidates.retain(|_, (_, at)| at.elapsed() < CANDIDATE_SHOWN_FOR);
        candidates.values().map(|(candidate, _)| candidate.clone()).collect()
    }

    fn note_candidate(&self, request: &peer::JoinRequest, why: &str) {
        let (name, id, addr) = (&request.name, NodeId(request.id), &request.peer_addr);
        let candidate = admin::Candidate {
            name: name.clone(),
            id: request.id,
            peer_addr: addr.clone(),
            refused: why.to_owned(),
        };
        let before = self.candidates.lock().insert(id, (candidate, Instant::now()));
        if before.is_none_or(|(before, _)| before.refused != why) {
            tracing::info!(name, %id, addr, why, "a node is not admitted");
        }
    }
}
