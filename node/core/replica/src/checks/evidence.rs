//! Collects the calls for a review: the commands of the next seconds, and what all nodes remember.

use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_consensus::cluster::Cluster;
use balsa_consensus::raft::types::Member;
use balsa_protocol::command::Call;
use balsa_protocol::ids::NodeId;
use balsa_protocol::peer::peer_client::PeerClient;
use balsa_protocol::peer::{SampleQueriesRequest, SampleQueriesResponse};
use balsa_review::{Candidate, Evidence, Listening, merge_samples};
use futures::future::join_all;
use prost::Message;
use tokio::time::{sleep, timeout};

use super::blocking;
use super::watch::Watch;
use crate::base::{Applied, Base, Traffic};
use crate::service::Result;

/// For so long, a review collects the commands that follow its copy of the state.
const LISTEN_TIME: Duration = Duration::from_secs(5);
/// So many entries are enough, once slower clients have had some time for theirs.
const ENTRIES_ENOUGH: usize = 5_000;
const LISTEN_TIME_MIN: Duration = Duration::from_secs(1);
/// After so long without a call, no more are expected.
const QUIET_TIME: Duration = Duration::from_millis(500);
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// For a peer to begin its stream, and for each further response.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);
/// Of the calls in one response of a peer.
const RESPONSE_BYTES: usize = 256 * 1024;

pub(super) struct Collector {
    cluster: Arc<Cluster>,
    applied: Arc<Applied>,
    traffic: Arc<Traffic>,
}

impl Collector {
    pub(super) fn new(base: &Base) -> Self {
        let Base { cluster, applied, traffic, .. } = base.clone();
        Self { cluster, applied, traffic }
    }

    /// Also returns the names of the members that have not sent what they remember.
    pub(super) async fn collect(
        &self,
        candidate: &Arc<Candidate>,
        will_activate: bool,
        watch: &Watch,
    ) -> Result<(Evidence, Vec<String>)> {
        let real = self.applied.reader().clone();
        let of_thread = candidate.clone();
        let begin = move || Ok(Listening::begin(&real, &of_thread, will_activate));
        let listening = blocking(begin).await?;
        if !candidate.gets_trial(&self.applied.view()) {
            return Ok((listening.stop(), Vec::new()));
        }

        self.listen(&listening, candidate.name(), watch).await;
        let evidence = listening.stop();

        // Otherwise a review soon after a restart would miss the requests before that restart.
        while let entries_left @ 1.. = self.traffic.refill_some().await {
            watch.report_refill(entries_left);
        }

        let others = self.cluster.others();
        let of_peers = others.iter().map(|(id, member)| self.ask(*id, member, candidate.name()));
        let of_peers = join_all(of_peers).await;
        let silent = others.iter().zip(&of_peers).filter(|(_, calls)| calls.is_none());
        let silent = silent.map(|((_, member), _)| member.name.clone()).collect();

        let traffic = self.traffic.clone();
        let view = self.applied.view();
        let candidate = candidate.clone();
        let merge = move || {
            let mut calls = traffic.remembered(&view, candidate.name());
            of_peers.into_iter().flatten().for_each(|of_peer| merge_samples(&mut calls, of_peer));
            Ok(evidence.with_calls(calls, traffic.rewinds(&view, candidate.name())))
        };
        Ok((blocking(merge).await?, silent))
    }

    /// Waits while clients go on calling.
    async fn listen(&self, listening: &Listening, module: &str, watch: &Watch) {
        let begun = Instant::now();
        loop {
            let last_call = self.traffic.last_call(&self.applied.view(), module);
            let is_quiet = last_call.is_none_or(|last| last.elapsed() >= QUIET_TIME);
            let has_enough = listening.is_full()
                || listening.entries() >= ENTRIES_ENOUGH && begun.elapsed() >= LISTEN_TIME_MIN;
            if is_quiet || has_enough || begun.elapsed() >= LISTEN_TIME {
                return;
            }
            watch.report_listening();
            sleep(LOOK_INTERVAL).await;
        }
    }

    /// `None` if the peer does not send all that it remembers.
    async fn ask(&self, id: NodeId, member: &Member, module: &str) -> Option<Vec<Call>> {
        let request = SampleQueriesRequest { module: module.into() };
        let peers = self.cluster.peers();
        let rpc = PeerClient::sample_queries;
        let mut responses =
            peers.call(id, &member.peer_addr, PEER_TIMEOUT, request, rpc).await.ok()?;

        let mut calls = Vec::new();
        loop {
            let response = timeout(PEER_TIMEOUT, responses.message()).await.ok()?.ok()??;
            calls.extend(response.calls);
            if !response.has_more {
                return Some(calls);
            }
        }
    }
}

/// What a node sends to the node that reviews a version.
pub(crate) fn sample_responses(calls: Vec<Call>) -> Vec<SampleQueriesResponse> {
    let mut responses = Vec::new();
    let mut next = SampleQueriesResponse::default();
    let mut bytes = 0;
    for call in calls {
        if bytes > 0 && bytes + call.encoded_len() > RESPONSE_BYTES {
            responses.push(SampleQueriesResponse { has_more: true, ..std::mem::take(&mut next) });
            bytes = 0;
        }
        bytes += call.encoded_len();
        next.calls.push(call);
    }
    responses.push(next);
    responses
}
