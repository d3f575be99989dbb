//! `balsa recover --all`: running nodes without a leader continue from the newest log among them.
//!
//! The node that an operator calls asks all members for their logs, and makes a [`Plan`]. When the
//! operator has confirmed the plan, that node gives two rounds of orders:
//!
//! 1. All members but the chosen one give way: they never vote in the old cluster again.
//! 2. Only if all have agreed, the chosen member begins the new cluster. The others join it.
//!
//! No data is deleted before the new cluster runs, so an operator can repeat a run that has failed.
//! A member obeys only while it is as the plan has found it.
//!
//! Only the addresses in this node's file are called. In a restore drill, the addresses in the log
//! lead to the original cluster.

mod plan;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use balsa_consensus::cluster::Cluster;
use balsa_consensus::raft::codec::ToPb;
use balsa_consensus::raft::types::{Member, command_of};
use balsa_protocol::admin::{ClusterMember, MemberLog, RecoverRequest, RecoverResponse};
use balsa_protocol::ids::NodeId;
use balsa_protocol::peer::peer_client::PeerClient;
use balsa_protocol::peer::{RecoverOrder, ShowLogRequest, ShowLogResponse};
use futures::future::join_all;
use tonic::Code;

use self::plan::{Answer, Asked, Plan, Shown};
use crate::base::{Applied, Base, Files, Lifecycle, Quorum, Restored, Volume};
use crate::service::{Result, ServiceError};

/// For a member to show its log.
const SHOW_TIMEOUT: Duration = Duration::from_secs(3);
/// For a member to store an order. The disks of restored volumes can be slow at first.
const ORDER_TIMEOUT: Duration = Duration::from_secs(10);

/// This node's part in a recovery: it plans one for an operator, and obeys orders.
pub(crate) struct Recovery {
    cluster: Arc<Cluster>,
    applied: Arc<Applied>,
    lifecycle: Arc<Lifecycle>,
    quorum: Arc<Quorum>,
    restored: Arc<Restored>,
    volume: Arc<Volume>,
    files: Files,
    /// The name of the chosen member in the last order since the start. Locked during an order.
    chosen_before: tokio::sync::Mutex<String>,
}

impl Recovery {
    pub(super) fn new(base: &Base) -> Arc<Self> {
        Arc::new(Self {
            cluster: base.cluster.clone(),
            applied: base.applied.clone(),
            lifecycle: base.lifecycle.clone(),
            quorum: base.quorum.clone(),
            restored: base.restored.clone(),
            volume: base.volume.clone(),
            files: base.files.clone(),
            chosen_before: tokio::sync::Mutex::default(),
        })
    }

    /// Makes a plan, and carries it out if it is the one that `request` confirms.
    pub(crate) async fn answer_operator(
        self: Arc<Self>,
        request: RecoverRequest,
    ) -> Result<RecoverResponse> {
        let plan = Plan::new(self.ask_members().await);
        let mut response = plan.response();
        if request.plan.is_empty() || !response.refused.is_empty() {
            return Ok(response);
        }
        if request.plan != response.plan {
            response.refused = "the members have changed since they were shown; run the command \
                                again, to see them as they are now"
                .into();
            return Ok(response);
        }

        // In a task, so that the orders are completed even if the operator disconnects.
        let ordered = tokio::spawn(async move { self.give_orders(&plan).await });
        match ordered.await.map_err(|_| ServiceError::OutcomeUnknown)? {
            Ok(()) => response.started = true,
            Err(why) => {
                response.refused = format!("{why}. No data was deleted; run the command again");
            }
        }
        Ok(response)
    }

    /// Asks at each address of this node's file.
    async fn ask_members(&self) -> Vec<Asked> {
        let identity = self.cluster.identity();
        let mut places = BTreeMap::new();
        for place in &identity.beyond {
            places.insert(&place.name, (place, false));
        }
        for place in identity.members.iter().chain([&identity.own]) {
            places.insert(&place.name, (place, true));
        }

        let mut asked = Vec::new();
        for (place, is_expected) in places.into_values() {
            asked.push(async move {
                Asked { place: place.clone(), is_expected, answer: self.ask_member(place).await }
            });
        }
        join_all(asked).await
    }

    async fn ask_member(&self, place: &Member) -> Answer {
        if place.name == self.cluster.own_name() {
            return Answer::Shown(Box::new(self.shown().await));
        }

        let peers = self.cluster.peers();
        let (addr, request) = (&place.peer_addr, ShowLogRequest::default());
        let call = peers.call(NodeId(0), addr, SHOW_TIMEOUT, request, PeerClient::show_log);
        match call.await.map(Shown::from) {
            Ok(shown) if shown.log.name == place.name => Answer::Shown(Box::new(shown)),
            Ok(shown) => {
                // The address may have changed hands since the connection was made.
                peers.forget(addr);
                Answer::Absent(format!("the node at its address is {}", shown.log.name))
            }
            Err(status) => match status.code() {
                Code::Unauthenticated | Code::PermissionDenied => {
                    Answer::Unusable("it requires a node's certificate from its own CA")
                }
                _ => Answer::Absent(status.message().to_owned()),
            },
        }
    }

    async fn give_orders(self: &Arc<Self>, plan: &Plan) -> Result<(), String> {
        let (chosen, others) = plan.participants();
        let MemberLog { name, term, index, .. } = &chosen.log;
        tracing::warn!(chosen = name, term, index, "an operator has confirmed a recovery");

        let mut orders = Vec::new();
        for other in others {
            orders.push(self.give_order(other, name));
        }
        join_all(orders).await.into_iter().collect::<Result<(), String>>()?;
        self.give_order(chosen, name).await
    }

    async fn give_order(self: &Arc<Self>, to: &Shown, chosen: &str) -> Result<(), String> {
        let MemberLog { name, id, peer_addr, .. } = &to.log;
        let order = RecoverOrder { chosen: chosen.to_owned(), condition: to.condition() };

        let refused = if name == self.cluster.own_name() {
            self.obey(order).await.err()
        } else {
            let peers = self.cluster.peers();
            let call =
                peers.call(NodeId(*id), peer_addr, ORDER_TIMEOUT, order, PeerClient::recover);
            match call.await {
                Ok(response) => Some(response.refused).filter(|why| !why.is_empty()),
                Err(status) => Some(status.message().to_owned()),
            }
        };
        refused.map_or(Ok(()), |why| Err(format!("{name} has not agreed to the recovery: {why}")))
    }

    /// Durably takes this node's part in a recovery, or says why not.
    pub(crate) async fn obey(self: &Arc<Self>, order: RecoverOrder) -> Result<(), String> {
        // In a task, so that a caller that gives up does not leave the order half done.
        let this = self.clone();
        let obeyed = tokio::spawn(async move { this.carry_out(order).await });
        obeyed.await.map_err(|error| error.to_string())?
    }

    async fn carry_out(&self, order: RecoverOrder) -> Result<(), String> {
        let mut chosen_before = self.chosen_before.lock().await;
        let before = self.look(&chosen_before);
        if before.log.has_leader {
            return Err("it has a leader that a majority follows".into());
        }
        if before.condition() != order.condition {
            return Err("it has changed since it was asked".into());
        }

        if order.chosen == self.cluster.own_name() {
            self.restored.lead().await.map_err(|error| error.to_string())?;
        } else {
            self.restored.give_way(&order.chosen).await.map_err(|error| error.to_string())?;
            // Until then, a node on its original volume could still take entries from a leader.
            if self.log_end() != before.end() {
                return Err("its log has changed since it was asked".into());
            }
        }
        *chosen_before = order.chosen;
        Ok(())
    }

    /// What this node has, and whether that includes the entry of `request`.
    pub(crate) async fn show_log(&self, request: ShowLogRequest) -> ShowLogResponse {
        let Shown { log, members, chosen_before } = self.shown().await;
        let has_entry = !request.hash.is_empty()
            && self.cluster.entry_hash(request.index).await == Some(request.hash);
        ShowLogResponse { log: Some(log), members, chosen_before, has_entry }
    }

    /// What this node has.
    async fn shown(&self) -> Shown {
        let mut shown = self.look(&self.chosen_before.lock().await);
        let last_ms = self.time_of_entry(shown.log.index).await;
        shown.log.time_ms = shown.log.time_ms.max(last_ms.unwrap_or(0));
        shown
    }

    /// What this node has, as far as that needs no disk.
    fn look(&self, chosen_before: &str) -> Shown {
        let cluster = &self.cluster;
        let view = self.applied.view();
        let (term, index) = self.log_end();
        let fenced = self.lifecycle.fenced().map(|why| format!("it has fenced itself: {why}"));
        let damaged = self.restored.damage().or(fenced);

        let log = MemberLog {
            name: cluster.own_name().to_owned(),
            id: cluster.own_id().0,
            peer_addr: cluster.identity().own.peer_addr.clone(),
            cluster_id: self.restored.cluster_id().map(|id| id.to_string()).unwrap_or_default(),
            absent: String::new(),
            empty: index == 0 && damaged.is_none(),
            damaged: damaged.unwrap_or_default(),
            lost: cluster.lost().map(|lost| lost.to_string()).unwrap_or_default(),
            term,
            index,
            time_ms: view.progress().time_ms,
            restored: self.lifecycle.restored().unwrap_or_default(),
            has_leader: self.quorum.expect_led().is_ok(),
            has_targets: !(view.outboxes().is_empty() && self.files.get().targets.is_empty()),
        };
        Shown { log, members: self.logged_members(), chosen_before: chosen_before.to_owned() }
    }

    /// The term and the index of the last entry in this node's log or state.
    fn log_end(&self) -> (u64, u64) {
        let flushed = self.volume.log().flushed().map(|id| id.pb());
        let last = flushed.max(self.applied.view().progress().last_applied);
        last.map_or((0, 0), |id| (id.term, id.index))
    }

    fn logged_members(&self) -> Vec<ClusterMember> {
        let membership = self.cluster.membership();
        let members = membership.nodes().map(|(id, member)| ClusterMember {
            name: member.name.clone(),
            id: id.0,
            voter: membership.voter_ids().any(|voter| voter == *id),
            peer_addr: member.peer_addr.clone(),
            ..ClusterMember::default()
        });
        members.collect()
    }

    /// The log time of a command in the log. A node that waits has not applied its last entries.
    async fn time_of_entry(&self, index: u64) -> Option<u64> {
        let log = self.volume.log().clone();
        if !log.range().contains(&index) {
            return None;
        }
        let entries = tokio::task::spawn_blocking(move || log.read(index..index + 1));
        let entries = entries.await.ok()?.ok()?;
        Some(command_of(entries.first()?)?.decode().ok()?.time_ms)
    }
}
