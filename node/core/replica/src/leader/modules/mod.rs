//! Carries out the [plan](crate::deploy) for each module.
//!
//! ```text
//! the files of a majority ([`reconcile`]) ─┐
//!                                          ├─▶ Want ─▶ a review ([`change`]) ─▶ Activate or Refuse
//! a push, rollback or retry ([`operate`]) ─┘
//! ```
//!
//! Only the log says what is wanted, so a new leader reads the same [rows](rows), and goes on. The
//! leader's [notes](notes) have only texts of progress, and the code of pushes.

mod change;
mod code;
mod notes;
mod operate;
mod policy;
mod preflight;
mod reconcile;
mod review;
mod rows;
mod takeover;

use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_consensus::cluster::Cluster;
use balsa_consensus::fatal::Fatal;
use balsa_engine::command::{Outcome, Refusal};
use balsa_engine::wasm::HostFault;
use balsa_protocol::admin;
use balsa_protocol::command::command::Kind;
use bytes::Bytes;

use self::notes::Notes;
use self::rows::Rows;
use crate::base::{Applied, Base, Files, Lifecycle, Quorum};
use crate::checks::Checks;
use crate::health::{Agreement, Health, PeerStatus, Rules};
use crate::leader::Term;
use crate::service::{Result, ServiceError};
use crate::write::{Writes, decode};

/// How long a module may take from one node to another: 32 MiB at 5 Mbit/s.
pub(crate) const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// How long one proposal may take.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Changes modules, limits and rules during one term.
pub(crate) struct Modules {
    cluster: Arc<Cluster>,
    applied: Arc<Applied>,
    lifecycle: Arc<Lifecycle>,
    quorum: Arc<Quorum>,
    files: Files,
    fatal: Fatal,
    peers: Arc<PeerStatus>,
    agreement: Arc<Agreement>,
    rules: Arc<Rules>,
    writes: Arc<Writes>,
    checks: Arc<Checks>,
    term: Arc<Term>,
    rows: Rows,
    notes: Notes,
    /// Held from reading the policy until the next one is logged.
    policy_lock: tokio::sync::Mutex<()>,
}

/// Why a change was not decided.
#[derive(Debug, Clone, thiserror::Error)]
pub(in crate::leader) enum Undecided {
    /// The change may be tried again.
    #[error(transparent)]
    Service(#[from] ServiceError),
    /// The module's row asks for something else by now.
    #[error("the change is no longer wanted")]
    Cancelled,
    /// The upload has expired, or there are other voters or modules: the change begins anew.
    #[error("the cluster has changed meanwhile")]
    Outdated,
    /// By the log, at this index.
    #[error("{0}")]
    Refused(Refusal, u64),
}

impl From<HostFault> for Undecided {
    fn from(fault: HostFault) -> Self {
        Self::Service(fault.into())
    }
}

impl From<Undecided> for ServiceError {
    fn from(why: Undecided) -> Self {
        match why {
            Undecided::Service(error) => error,
            other => Self::Module(other.to_string()),
        }
    }
}

impl Modules {
    pub(super) fn new(
        base: &Base,
        health: &Health,
        writes: &Arc<Writes>,
        checks: &Arc<Checks>,
        term: &Arc<Term>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cluster: base.cluster.clone(),
            applied: base.applied.clone(),
            lifecycle: base.lifecycle.clone(),
            quorum: base.quorum.clone(),
            files: base.files.clone(),
            fatal: base.fatal.clone(),
            peers: health.peers.clone(),
            agreement: health.agreement.clone(),
            rules: health.rules.clone(),
            writes: writes.clone(),
            checks: checks.clone(),
            term: term.clone(),
            rows: Rows::default(),
            notes: Notes::default(),
            policy_lock: tokio::sync::Mutex::default(),
        })
    }

    /// Why changes cannot go on, for `status`.
    pub(crate) fn problems(&self) -> Vec<String> {
        self.notes.problems()
    }

    /// The changes under way, for `status`.
    pub(crate) fn running(&self) -> Vec<admin::Change> {
        self.notes.running()
    }

    /// Logs an entry about modules; returns its index, as of which the state can be read here, and
    /// its result.
    pub(in crate::leader) async fn log_change(
        &self,
        kind: Kind,
    ) -> Result<(u64, Bytes), Undecided> {
        // This node may lead again, and have decided otherwise since.
        self.expect_term()?;

        let deadline = Instant::now() + PROPOSAL_TIMEOUT;
        let reply = self.writes.propose(None, kind, deadline).await?;
        self.applied.wait_published(reply.index, deadline).await?;
        if let Some(detail) = &reply.trap_detail {
            tracing::warn!(index = reply.index, "a module was refused: {detail}");
        }

        match decode(reply.outcome)? {
            Outcome::Ok(result) => Ok((reply.index, result)),
            Outcome::Refused(refusal) => Err(Undecided::Refused(refusal, reply.index)),
            Outcome::Status(_) | Outcome::Trap(_) => unreachable!("only calls end so"),
        }
    }

    fn expect_term(&self) -> Result<()> {
        if self.term.holds() { Ok(()) } else { Err(ServiceError::NotLeader { leader: None }) }
    }
}
