//! Collects queries from all nodes during a trial, since a client usually stays with one node.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use balsa_consensus::cluster::Cluster;
use balsa_consensus::raft::peers::Peers;
use balsa_engine::policy::Caller;
use balsa_engine::rehearsal::trial::Sampler;
use balsa_engine::state_machine::View;
use balsa_protocol::ids::NodeId;
use balsa_protocol::peer::peer_client::PeerClient;
use balsa_protocol::peer::{SampleQueriesRequest, SampleQueriesResponse};
use futures::future::{join_all, ready};
use futures::stream::{self, BoxStream, StreamExt};
use tokio::time::timeout;

use crate::base::Traffic;

/// A node that says nothing for so long does not keep the trial going.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// How long a peer may take to begin its stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

type Responses = BoxStream<'static, SampleQueriesResponse>;

/// The streams of all nodes. Dropping them ends the sampling on each.
pub(in crate::checks) struct Samples {
    streams: Vec<Responses>,
    load: Load,
}

/// For each node, whether it expects more calls. At first all do, until they have answered.
#[derive(Clone)]
pub(in crate::checks) struct Load(Arc<[AtomicBool]>);

impl Load {
    pub(super) fn goes_on(&self) -> bool {
        self.0.iter().any(|expects_calls| expects_calls.load(Relaxed))
    }
}

impl Samples {
    pub(in crate::checks) fn of(
        module: &str,
        view: &View,
        traffic: &Arc<Traffic>,
        cluster: &Cluster,
    ) -> Self {
        let of_peers = cluster.others().into_iter().map(|(id, member)| {
            let request = SampleQueriesRequest { module: module.into() };
            of_peer(cluster.peers().clone(), id, member.peer_addr, request)
        });
        let streams: Vec<_> = of_peers.chain([traffic.sample(view, module)]).collect();
        let load = Load(streams.iter().map(|_| AtomicBool::new(true)).collect());
        Self { streams, load }
    }

    pub(in crate::checks) fn load(&self) -> Load {
        self.load.clone()
    }

    /// Passes the queries on, until all streams have ended.
    pub(in crate::checks) async fn collect(self, sampler: Sampler) {
        let nodes = self.streams.into_iter().zip(self.load.0.iter());
        let nodes: Vec<_> = nodes.map(|(stream, flag)| follow(stream, flag, &sampler)).collect();
        join_all(nodes).await;
    }
}

/// Empty if the peer is down.
fn of_peer(peers: Peers, id: NodeId, addr: String, request: SampleQueriesRequest) -> Responses {
    let open = async move {
        let opened = peers.call(id, &addr, OPEN_TIMEOUT, request, PeerClient::sample_queries).await;
        stream::iter(opened.ok()).flatten()
    };
    stream::once(open).flatten().filter_map(|response| ready(response.ok())).boxed()
}

async fn follow(mut responses: Responses, expects_calls: &AtomicBool, sampler: &Sampler) {
    while sampler.is_open() {
        let response = match timeout(SILENCE_MAX, responses.next()).await {
            Ok(Some(response)) => response,
            Ok(None) => break,
            Err(_) => SampleQueriesResponse::default(),
        };
        for call in &response.queries {
            let caller =
                Caller { name: &call.caller, claims: &call.claims, metadata: &call.metadata };
            sampler.offer(&call.method, caller, &call.request);
        }
        expects_calls.store(response.expects_calls, Relaxed);
    }
    expects_calls.store(false, Relaxed);
}
