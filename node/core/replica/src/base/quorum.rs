//! What a majority has confirmed: read indexes, the leader, and how far this node is behind.

use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_consensus::cluster::{CONFIRM_TIMEOUT, Cluster, Leader, LeaderCommit};
use balsa_consensus::fatal::Fatal;
use balsa_consensus::raft::peers::Purpose;
use balsa_consensus::raft::read_index::{ReadIndexBatcher, Urgency};
use balsa_engine::marks::Mark;
use balsa_protocol::ids::NodeId;
use balsa_protocol::peer::ReadIndexRequest;
use balsa_protocol::peer::peer_client::PeerClient;
use balsa_protocol::peer::read_index_response::Result as Answer;
use parking_lot::Mutex;

use super::confirmed::Leadership;
use super::outages::Outages;
use crate::base::{Applied, Lag, Lifecycle, confirmed, every, lag, start};
use crate::service::{Result, ServiceError};

/// How long a follower waits for a read index: its request may have to wait for a confirmation
/// that is under way.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a node that has started asks the same leader for a read index.
const RECOVER_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct Quorum {
    cluster: Arc<Cluster>,
    applied: Arc<Applied>,
    lifecycle: Arc<Lifecycle>,
    /// For this node's own queries: the index to read at, once it can be read here.
    linearizable: ReadIndexBatcher,
    /// For all read indexes, also those of followers: confirms that this node leads.
    leadership: ReadIndexBatcher,
    /// For streams of commands: confirms the leader, however far this node is behind.
    any_lead: ReadIndexBatcher,
    /// When a majority last confirmed the leader.
    confirmed: Mutex<Leadership>,
    /// How far applying is behind committing.
    lag: Mutex<Lag>,
    outages: Outages,
}

impl Quorum {
    pub(super) fn new(
        cluster: &Arc<Cluster>,
        applied: &Arc<Applied>,
        lifecycle: &Arc<Lifecycle>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cluster: cluster.clone(),
            applied: applied.clone(),
            lifecycle: lifecycle.clone(),
            linearizable: ReadIndexBatcher::default(),
            leadership: ReadIndexBatcher::default(),
            any_lead: ReadIndexBatcher::default(),
            confirmed: Mutex::new(Leadership::new(Instant::now())),
            lag: Mutex::default(),
            outages: Outages::default(),
        })
    }

    pub(crate) fn start(self: &Arc<Self>, fatal: &Fatal) {
        start!(fatal, spawn, self => recover);
        start!(fatal, keep, self => find_read_indexes, confirm_for_followers, confirm_for_streams);
        start!(fatal, keep, self => watch_leadership, watch_lag);
    }

    /// Waits until this node's state has all that was acknowledged so far, and returns that index.
    pub(crate) async fn read_index(&self) -> Result<u64> {
        self.read_index_with(Urgency::Now).await
    }

    /// Waits like [`Self::read_index`], for a query that may have other things to wait for.
    pub(crate) async fn read_index_with(&self, urgency: Urgency) -> Result<u64> {
        self.linearizable.read_index_with(urgency).await
    }

    /// Returns the read index of a query that has taken `commit` when it arrived. That is the index
    /// of `commit`, which this node's state may still lack. After an election or an outage, it is
    /// that of [`Self::read_index`].
    pub(crate) async fn confirm_commit(
        &self,
        commit: LeaderCommit,
        urgency: Urgency,
    ) -> Result<u64> {
        self.leadership.read_index_with(urgency).await?;
        // Terms only grow. If this is still the term, it is the one that was confirmed.
        let is_confirmed = self.cluster.term() == commit.term;
        let has_present_time = self.outages.renewed().is_some_and(|index| index <= commit.index);
        if is_confirmed && has_present_time { Ok(commit.index) } else { self.read_index().await }
    }

    /// Gets the read index of those that have asked with [`Urgency::Later`].
    pub(crate) fn hurry_read_index(&self) {
        self.linearizable.hurry();
        self.leadership.hurry();
    }

    /// Has a majority confirm that this node leads; returns the index that is committed then.
    pub(crate) async fn confirm_own_lead(&self) -> Result<u64> {
        self.leadership.read_index().await
    }

    /// Confirms this node's lead for a request of any node, and returns the committed index. The
    /// index of a query also has the present log time.
    pub(crate) async fn answer_read_index(
        &self,
        from: NodeId,
        request: ReadIndexRequest,
    ) -> Result<u64> {
        if !request.for_query {
            return self.confirm_own_lead().await;
        }
        let committed = match self.confirmed_by_request(from, request) {
            Some(committed) => committed,
            None => self.confirm_own_lead().await?,
        };

        match tokio::time::timeout(CONFIRM_TIMEOUT, self.outages.renewed_at()).await {
            Ok(renewed) => Ok(committed.max(renewed)),
            Err(_) => Err(ServiceError::NotReady("log time is still from before an outage".into())),
        }
    }

    /// The committed index, if the request of a follower is all the confirmation that it needs.
    fn confirmed_by_request(&self, from: NodeId, request: ReadIndexRequest) -> Option<u64> {
        let term = request.followed_term?;
        // Only heartbeats show that this leader can commit, and so keep the log time up to date.
        if self.outages.is_under_way(term, Instant::now()) {
            return None;
        }
        self.cluster.read_index_for(from, term)
    }

    pub(crate) fn outages(&self) -> &Outages {
        &self.outages
    }

    /// Has a majority confirm whichever node leads.
    pub(crate) async fn confirm_any_lead(&self) -> Result<u64> {
        self.any_lead.read_index().await
    }

    /// Whether there has been no leader for many elections.
    pub(crate) fn misses_leader(&self) -> bool {
        self.confirmed.lock().is_missing(self.cluster.election_timeout(), Instant::now())
    }

    /// Whether a majority has confirmed no leader for longer than a failover takes.
    pub(crate) fn is_leaderless(&self) -> bool {
        self.confirmed.lock().is_lost(self.cluster.election_timeout(), Instant::now())
    }

    /// Refuses a call that needs a leader, if none is to be expected soon. Its client can then try
    /// another node.
    pub(crate) fn expect_leader_soon(&self) -> Result<()> {
        let (cluster, election) = (&self.cluster, self.cluster.election_timeout());
        if !self.confirmed.lock().keeps_failing(election, Instant::now()) {
            return Ok(());
        }

        // Such leaders take commands, although they are not confirmed in time.
        let is_new = cluster.leader() != Leader::Unknown && cluster.leader_age() < ASK_TIMEOUT;
        let has_slow_disks = cluster.patience().slack() > election;
        if is_new || has_slow_disks {
            return Ok(());
        }
        Mark::LeaderlessRefusal.note();
        Err(ServiceError::CutOff)
    }

    /// Refuses a query if no leader, or none of its entries, is to be expected soon. This node has
    /// the entries up to `last`.
    pub(crate) fn expect_entries_soon(&self, last: u64) -> Result<()> {
        self.expect_leader_soon()?;

        let missing_for = self.lag(last);
        if missing_for <= confirmed::calls_wait(self.cluster.election_timeout()) {
            return Ok(());
        }
        let seconds = missing_for.as_secs();
        Err(ServiceError::NotReady(format!("it lacks entries that were committed {seconds} s ago")))
    }

    /// Whether this node has applied what was committed a moment ago; if not, why.
    pub(crate) fn expect_caught_up(&self) -> Result<(), String> {
        self.lag.lock().check(self.applied.published(), Instant::now())
    }

    /// How long a committed entry after `applied` has been waiting.
    pub(crate) fn lag(&self, applied: u64) -> Duration {
        self.lag.lock().behind(applied, Instant::now())
    }

    /// Has the leader confirm that it leads; returns the index that is committed then.
    async fn confirm_leader(&self) -> Result<u64> {
        self.ask_leader(ReadIndexRequest { for_query: false, followed_term: None }).await
    }

    async fn ask_leader(&self, request: ReadIndexRequest) -> Result<u64> {
        match self.cluster.leader() {
            Leader::This => self.answer_read_index(self.cluster.own_id(), request).await,
            Leader::Other(id, member) => {
                let asked = self.ask_read_index(id, &member.peer_addr, request);
                self.cluster.unless_replaced(asked).await.unwrap_or(Err(ServiceError::NoLeader))
            }
            Leader::Unknown => Err(ServiceError::NoLeader),
        }
    }

    async fn ask_read_index(
        &self,
        id: NodeId,
        addr: &str,
        request: ReadIndexRequest,
    ) -> Result<u64> {
        let peers = self.cluster.peers();
        let followed_term = self.cluster.followed_term(id);
        let request = peers.addressed(id, ReadIndexRequest { followed_term, ..request });
        let (purpose, rpc) = (Purpose::Heartbeat, PeerClient::read_index);
        match peers.send(addr, purpose, ASK_TIMEOUT, request, rpc).await.map(|it| it.result) {
            Ok(Some(Answer::Index(index))) => Ok(index),
            Ok(Some(Answer::Failure(failure))) => Err(failure.into()),
            Ok(None) | Err(_) => Err(ServiceError::NoLeader),
        }
    }

    /// Confirms an index, and waits until it can be read here.
    async fn linearizable_round(&self) -> Result<u64> {
        let request = ReadIndexRequest { for_query: true, followed_term: None };
        let index = self.ask_leader(request).await?;
        self.applied.wait_published(index, Instant::now() + CONFIRM_TIMEOUT).await?;
        debug_assert!(self.applied.view().index() >= index, "a published index can be read");
        Ok(index)
    }

    /// Whether a leader is known and a majority has confirmed it lately; if not, why not.
    pub(crate) fn expect_led(&self) -> Result<(), String> {
        let leader = self.cluster.leader_member().map(|(_, leader)| leader.name);
        self.confirmed.lock().check(leader.as_deref(), Instant::now())
    }

    /// The commit index of the cluster. Raft does not learn it if the leader cannot connect to this
    /// node, but a confirmation has it too.
    pub(crate) fn committed(&self) -> Option<u64> {
        let replicated = self.cluster.position().committed;
        replicated.max(self.confirmed.lock().committed())
    }

    async fn find_read_indexes(&self) {
        self.linearizable.run(|| self.linearizable_round()).await;
    }

    async fn confirm_for_followers(&self) {
        self.leadership.run(|| self.leadership_round()).await;
    }

    async fn leadership_round(&self) -> Result<u64> {
        let committed = self.cluster.confirm_leadership().await?;
        self.outages.note_confirmed(self.cluster.term(), Instant::now());
        Ok(committed)
    }

    async fn confirm_for_streams(&self) {
        self.any_lead.run(|| self.confirm_leader()).await;
    }

    /// After a restart the state is that of the last checkpoint. Nothing is served before it has
    /// caught up with everything that this node may have answered before, as a read index has.
    ///
    /// openraft's own test waits until the whole log is committed. On a slow link, that never holds
    /// while clients write.
    async fn recover(&self) {
        let catch_up = async || {
            let until = self.confirm_leader().await.ok()?;
            self.applied.indexes().wait_for(|at| *at >= until).await.ok().map(drop)
        };
        loop {
            let leader = self.cluster.leader();
            // The index can be a leader's first entry, which its successor lacks. If that is this
            // node, the log would never get there, since it logs nothing until it has recovered.
            match self.cluster.unless_replaced(catch_up()).await {
                Some(Some(())) => break,
                Some(None) => {}
                None => Mark::CatchUpRestarted.note(),
            }
            self.cluster.leader_change(&leader, RECOVER_INTERVAL).await;
        }
        self.lifecycle.set_recovered();
        tracing::info!(index = self.applied.published(), "caught up with the log; serving");
    }

    /// Measures how long a committed entry takes to be applied here.
    async fn watch_lag(&self) {
        let mut ticks = every(lag::INTERVAL);
        loop {
            ticks.tick().await;
            let committed = self.committed().filter(|_| self.cluster.leader() != Leader::Unknown);
            let applied = self.applied.published();
            self.lag.lock().update(committed, applied, Instant::now());
        }
    }

    /// Has a majority confirm the leader.
    async fn watch_leadership(&self) {
        let mut ticks = every(confirmed::INTERVAL);
        loop {
            ticks.tick().await;
            let begun = Instant::now();
            match self.confirm_leader().await {
                Ok(committed) => self.confirmed.lock().confirm(committed, Instant::now()),
                Err(_) => {
                    // If it took longer than its timeout, this process was paused.
                    let pause = begun.elapsed().saturating_sub(ASK_TIMEOUT);
                    self.confirmed.lock().fail(begun + pause);
                    ticks.reset_after(confirmed::RETRY_INTERVAL);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use balsa_protocol::peer::ReadIndexResponse;
    use bytes::Bytes;
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use prost::Message;
    use tonic::Status;

    use super::*;
    use crate::tests::{Rig, put, serve_as, until};

    /// The address of a leader that confirms this index.
    async fn leader_at(index: u64) -> String {
        serve_as(move |_| async move {
            let message = ReadIndexResponse { result: Some(Answer::Index(index)) }.encode_to_vec();
            let data = Bytes::from([&[0, 0, 0, 0, message.len() as u8], &message[..]].concat());
            let mut trailers = http::HeaderMap::new();
            Status::ok("").add_header(&mut trailers).unwrap();
            let frames = [Frame::data(data), Frame::trailers(trailers)].map(Ok::<_, Status>);
            Ok(http::Response::new(tonic::body::Body::new(StreamBody::new(tokio_stream::iter(
                frames,
            )))))
        })
        .await
    }

    /// A leader's commit, and the index of a command that it has applied since.
    async fn overtaken(Rig { base, writes, .. }: &Rig) -> (LeaderCommit, u64) {
        let commit = base.cluster.leader_commit().expect("it leads");
        let later = writes.run_command(put("a=1")).await.expect("it leads").index;
        until(|| base.applied.published() >= later).await;
        assert!(commit.index < later);
        (commit, later)
    }

    #[tokio::test]
    async fn a_query_at_the_leader_needs_no_command_that_is_committed_after_it_has_arrived() {
        let rig = Rig::leading().await;
        let (commit, _) = overtaken(&rig).await;
        assert_eq!(rig.base.quorum.confirm_commit(commit, Urgency::Now).await, Ok(commit.index));
    }

    #[tokio::test]
    async fn the_commit_of_an_earlier_term_is_no_read_index() {
        let rig = Rig::leading().await;
        let (commit, later) = overtaken(&rig).await;
        let earlier = LeaderCommit { term: commit.term - 1, ..commit };
        assert!(rig.base.quorum.confirm_commit(earlier, Urgency::Now).await.unwrap() >= later);
    }

    #[tokio::test]
    async fn a_commit_from_before_an_outage_is_no_read_index() {
        let rig = Rig::leading().await;
        let (commit, later) = overtaken(&rig).await;
        // A confirmation in another term ends an outage.
        rig.base.quorum.outages.note_confirmed(commit.term - 1, Instant::now());
        assert!(rig.base.quorum.confirm_commit(commit, Urgency::Now).await.unwrap() >= later);
    }

    #[tokio::test]
    async fn a_start_does_not_wait_for_an_index_that_only_an_earlier_leader_had() {
        let Rig { base, .. } = &Rig::open().await;
        base.cluster.bootstrap().await.unwrap();
        until(|| base.applied.published() > 0).await;
        base.cluster.follow(NodeId(1), &leader_at(99).await).await;
        until(|| matches!(base.cluster.leader(), Leader::Other(..))).await;
        base.quorum.start(&base.fatal);
        until(|| base.quorum.committed() == Some(99)).await;
        assert!(!base.lifecycle.is_recovered());
        base.cluster.follow(NodeId(2), &leader_at(1).await).await;
        until(|| base.lifecycle.is_recovered()).await;
    }
}
