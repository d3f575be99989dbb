//! Ways to disturb Raft, for tests.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use balsa_protocol::ids::NodeId;
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::errors::{ClientWriteError, ForwardToLeader};
use openraft::raft::AppendEntriesRequest;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use tokio::sync::oneshot;

use super::Proposal;
use crate::cluster::Cluster;
use crate::log_store::LogStore;
use crate::raft::codec::log_id;
use crate::raft::types::{Command, Entry, Member, Membership, TypeConfig, Vote};

impl Cluster {
    /// Makes this node follow the leader `id` at `addr`, in a new term. It stands for no election.
    pub async fn follow(&self, id: NodeId, addr: &str) {
        let (term, prev) = (self.term() + 1, self.log.flushed());
        let leader = Member { peer_addr: addr.into(), ..Member::default() };
        let before = self.membership().membership().clone();
        let mut members: BTreeMap<_, _> =
            before.nodes().map(|(id, it)| (*id, it.clone())).collect();
        members.extend([(self.own_id(), Member::default()), (id, leader)]);
        let joint = before.get_joint_config().iter().cloned().chain([[id].into()]).collect();
        let joint = Membership::new(joint, members.clone()).unwrap();
        members.retain(|member, _| [self.own_id(), id].contains(member));
        let membership = Membership::new(vec![[id].into()], members).unwrap();
        let [first, next] = [1, 2].map(|ahead| log_id(term, self.last_index() + ahead));
        let entries = [(first, joint), (next, membership)];
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(term, id),
            prev_log_id: prev,
            entries: entries.map(|(at, it)| Entry::new(at, EntryPayload::Membership(it))).into(),
            leader_commit: Some(next),
        };
        assert!(self.raft.append_entries(request).await.unwrap().is_ok());
    }

    pub async fn make_raft_panic(&self) {
        self.raft.external_request(|_| panic!("on purpose")).await.unwrap();
    }

    pub fn set_leader_age(&self, age: Duration) {
        *self.leader_since.lock() = Instant::now() - age;
    }
}

impl Proposal {
    /// One that Raft has refused, because this node does not lead.
    pub fn refused() -> Self {
        let (refuse, result) = oneshot::channel();
        refuse.send(Err(ClientWriteError::ForwardToLeader(ForwardToLeader::empty()))).unwrap();
        Self(result)
    }
}

/// Appends a blank entry to an empty log, and then the commands.
pub async fn append(log: &mut LogStore, commands: impl IntoIterator<Item = Command>) {
    let payloads = commands.into_iter().map(EntryPayload::Normal);
    let payloads = std::iter::once(EntryPayload::Blank).chain(payloads);
    let entries = (0..).zip(payloads).map(|(at, payload)| Entry::new(log_id(1, at), payload));
    let (sender, done) = TypeConfig::oneshot();
    log.append(entries.collect::<Vec<_>>(), IOFlushed::signal(sender)).await.unwrap();
    done.await.unwrap().unwrap();
}
