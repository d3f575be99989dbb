//! A running replica.
//!
//! Each component owns its state; what concerns several of them is a method of [`Node`] beside the
//! component that it changes. Servers see the node through [`Backend`], other nodes through
//! [`peer_service`].
//!
//! | component | |
//! |---|---|
//! | [`cluster`] | Raft: leader, voters, members |
//! | [`lifecycle`] | whether the node serves |
//! | [`peer_status`] | the status of the other members |
//! | [`proposals`] | the path of a command |
//! | [`admission`] | how many commands are under way |
//! | [`forwarding`] | commands on their way to the leader |
//! | [`pipeline`] | the path of a stream of commands |
//! | [`reads`] | the path of a query |
//! | [`live`] | streams that wait for changes |
//! | [`modules`] | changes of modules, for the files and operators |
//! | [`tasks`] | what modules do by themselves, and whether it has stalled |
//! | [`rules`] | the access rules that the files ask for |
//! | [`members`] | nodes that join, vote and leave |
//! | [`versions`] | the apply version that all members know |
//! | [`storage`] | checkpoints, the length of the log, free space |
//! | [`stalls`] | a disk or an apply thread that is stuck |
//!
//! [`open`] starts and closes a node, [`background`] and [`alarms`] are what runs in between.
//! [`admin`] and [`audit`] are for operators.

mod admin;
mod admission;
mod alarms;
mod audit;
mod background;
mod cluster;
mod fencing;
mod forwarding;
mod gauges;
mod healing;
mod lag;
mod leadership;
mod lifecycle;
mod live;
mod members;
mod modules;
mod open;
mod peer_service;
mod peer_status;
mod pipeline;
mod proposals;
mod queries;
mod reads;
mod rules;
mod shrunk;
mod stalls;
mod status;
mod storage;
mod streams;
mod tasks;
#[cfg(test)]
mod tests;
mod versions;

use std::sync::Arc;

use balsa_engine::command::Executed;
use balsa_engine::policy::Policy;
use balsa_engine::state_machine::Registry;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub use self::open::{EXIT_RETIRED, Error};
pub(crate) use self::open::{blocking, open_log};
use crate::fatal::Fatal;
use crate::metrics::Meters;
use crate::raft::peers::Peers;
use crate::service::{
    Backend, Commands, Execute, Memory, Outcomes, Query, Requests, Result, ServiceError, Streaming,
    Turn,
};
use crate::traces::Traces;

/// A running node. Clones are the same one.
#[derive(Clone)]
pub struct Node(Arc<Components>);

struct Components {
    cluster: cluster::Cluster,
    lifecycle: lifecycle::Lifecycle,
    peer_status: peer_status::PeerStatus,
    proposals: proposals::Proposals,
    reads: reads::Reads,
    modules: modules::Modules,
    members: members::Members,
    storage: storage::Storage,
    fatal: Fatal,
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (name, id) = (self.0.cluster.own_name(), self.0.cluster.own_id());
        f.debug_struct("Node").field("name", &name).field("id", &id).finish()
    }
}

/// Takes a permit until it is dropped, or refuses the call.
fn acquire(permits: &Arc<Semaphore>, overloaded: &'static str) -> Result<OwnedSemaphorePermit> {
    permits.clone().try_acquire_owned().map_err(|_| ServiceError::Overloaded(overloaded))
}

impl Node {
    /// What the node measures while it works.
    pub fn meters(&self) -> &Meters {
        &self.0.proposals.meters
    }

    /// Traces of calls.
    pub fn traces(&self) -> &Traces {
        &self.0.proposals.traces
    }

    /// The other nodes.
    pub fn peers(&self) -> &Peers {
        &self.0.cluster.peers
    }

    /// Waits until this node was removed from its cluster; returns why it must end.
    pub async fn retires(&self) -> String {
        self.0.lifecycle.retired.wait().await.clone()
    }
}

impl Backend for Node {
    async fn execute(&self, command: Execute) -> Result<Executed> {
        self.run_command(command).await
    }

    fn execute_many(&self, commands: Commands) -> Outcomes {
        self.run_commands(commands)
    }

    async fn query(&self, query: Query) -> Result<Executed> {
        self.0.lifecycle.serving()?;
        self.expect_rules()?;
        self.run_query(query).await
    }

    async fn query_stream(
        &self,
        query: Query,
        requests: Option<Requests>,
        turn: Turn,
        memory: Memory,
    ) -> Result<Streaming> {
        self.0.lifecycle.serving()?;
        self.expect_rules()?;
        self.run_stream(query, requests, turn, memory).await
    }

    fn catalog(&self) -> Arc<Registry> {
        self.0.reads.reader.registry()
    }

    fn policy(&self) -> Arc<Policy> {
        self.0.reads.reader.policy()
    }

    fn rules_hold(&self) -> Result<()> {
        self.expect_rules()
    }

    async fn refresh(&self) -> Result<()> {
        self.0.lifecycle.serving()?;
        self.0.reads.linearizable.read_index().await.map(drop)
    }

    fn ready(&self) -> bool {
        self.check_readiness().is_ready()
    }

    fn node_name(&self) -> &str {
        self.0.cluster.own_name()
    }
}
