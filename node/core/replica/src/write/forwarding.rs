//! Forwards clients' commands to the leader.
//!
//! All single commands share one stream. With a call for each, puts through a follower took half as
//! much processor time again.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use balsa_consensus::raft::peers::{Peers, Purpose};
use balsa_protocol::ids::NodeId;
use balsa_protocol::peer::peer_client::PeerClient;
use balsa_protocol::peer::{ExecuteRequest, ExecuteResponse};
use futures::StreamExt;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use crate::write::COMMAND_TIMEOUT;

/// The stream to the leader.
#[derive(Default)]
pub(super) struct Forwarding {
    open: Mutex<Option<Open>>,
}

struct Open {
    leader: NodeId,
    addr: String,
    /// See [`Identity::outdated`](balsa_tls::Identity::outdated).
    outdated: CancellationToken,
    commands: mpsc::UnboundedSender<(ExecuteRequest, Waiting)>,
}

/// Where the answer to a command goes, and what the command holds until then.
struct Waiting {
    answer: oneshot::Sender<Answer>,
    _permits: [OwnedSemaphorePermit; 2],
}

type Answer = Result<ExecuteResponse, Status>;

/// The commands that were sent but not answered yet, by number.
#[derive(Default)]
struct Sent {
    waiting: BTreeMap<u64, Waiting>,
    /// No more commands are sent.
    has_ended: bool,
}

impl Forwarding {
    /// Sends a command to the leader. The channel closes without an answer if the
    /// command was not sent.
    pub(super) fn send(
        &self,
        peers: &Peers,
        (leader, addr): (NodeId, &str),
        command: ExecuteRequest,
        permits: [OwnedSemaphorePermit; 2],
    ) -> oneshot::Receiver<Answer> {
        let (answer, answered) = oneshot::channel();
        let is_usable = |open: &Open| {
            (open.leader, &*open.addr) == (leader, addr)
                && !open.outdated.is_cancelled()
                && !open.commands.is_closed()
        };
        let mut open = self.open.lock();
        let usable = open.take().filter(is_usable);
        let open = open.insert(usable.unwrap_or_else(|| Open::new(peers, leader, addr)));
        let _ = open.commands.send((command, Waiting { answer, _permits: permits }));
        answered
    }
}

impl Open {
    fn new(peers: &Peers, leader: NodeId, addr: &str) -> Self {
        let outdated = peers.tls().outdated();
        let (commands, queue) = mpsc::unbounded_channel();
        let peers = peers.clone();
        let addr = addr.to_owned();
        tokio::spawn(run(peers, leader, addr.clone(), UnboundedReceiverStream::new(queue)));
        Self { leader, addr, outdated, commands }
    }
}

/// Sends the commands in `queue`, and passes on the answers until the stream ends.
async fn run(
    peers: Peers,
    leader: NodeId,
    addr: String,
    queue: UnboundedReceiverStream<(ExecuteRequest, Waiting)>,
) {
    let sent = Arc::new(Mutex::new(Sent::default()));
    let requests = queue.zip(futures::stream::iter(1..)).map({
        let sent = Arc::clone(&sent);
        move |((command, waiting), number)| {
            let mut sent = sent.lock();
            (!sent.has_ended).then(|| {
                sent.waiting.insert(number, waiting);
                ExecuteRequest { number, ..command }
            })
        }
    });
    let requests = tokio_stream::StreamExt::map_while(requests, |request| request);

    let request = peers.addressed(leader, requests);
    let rpc = PeerClient::forward;
    let answers = peers.send(&addr, Purpose::Forward, COMMAND_TIMEOUT, request, rpc).await;
    let error = match answers {
        Ok(answers) => pass_on(answers, &sent).await,
        Err(error) => error,
    };

    let mut sent = sent.lock();
    sent.has_ended = true;
    for (_, waiting) in take(&mut sent.waiting) {
        let _ = waiting.answer.send(Err(error.clone()));
    }
}

/// Passes each answer to the command that waits for it. Returns why the stream has ended.
async fn pass_on(mut answers: Streaming<ExecuteResponse>, sent: &Mutex<Sent>) -> Status {
    loop {
        match answers.message().await {
            Ok(Some(answer)) => {
                if let Some(waiting) = sent.lock().waiting.remove(&answer.number) {
                    let _ = waiting.answer.send(Ok(answer));
                }
            }
            Ok(None) => return Status::unavailable("the leader has ended the stream"),
            Err(error) => return error,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use balsa_engine::command::{Executed, Outcome};
    use http_body_util::BodyExt;
    use tempfile::TempDir;

    use crate::Replica;
    use crate::service::{Execute, ServiceError};
    use crate::tests::{lead_alone, open, serve, serve_as};
    use crate::tests::{put, with_module};
    use balsa_consensus::fatal::Fatal;

    use super::*;

    /// A node of the same cluster that does not lead.
    async fn follower_of(leader: &Replica) -> (Replica, TempDir) {
        let (node, dir) = open(&Fatal::default()).await;
        node.peers().set_cluster(leader.peers().cluster().unwrap());
        (node, dir)
    }

    /// A node with a module, a leader that it may call, and the address of a leader that takes one
    /// command and `ends` the stream or falls silent. The receiver gets a message then.
    async fn with_lost_command(
        ends: bool,
    ) -> ([(Replica, TempDir); 2], String, mpsc::Receiver<()>) {
        let nodes = [with_module().await, with_module().await];
        nodes[0].0.peers().set_cluster(nodes[1].0.peers().cluster().unwrap());
        let (taken, lost) = mpsc::channel(1);
        let addr = serve_as(move |mut request| {
            let taken = taken.clone();
            async move {
                let path = request.uri().path();
                if path.ends_with("/Forward") || path.ends_with("/ExecuteMany") {
                    request.body_mut().frame().await;
                    let _ = taken.try_send(());
                    if ends {
                        return Ok(Status::ok("").into_http());
                    }
                }
                std::future::pending().await
            }
        });
        (nodes, addr.await, lost)
    }

    /// The result of a command that a leader has lost, after which another one takes over.
    async fn after_a_loss(command: Execute, ends: bool) -> Result<Executed, ServiceError> {
        let ([(node, _dir), (next, _next_dir)], addr, mut lost) = with_lost_command(ends).await;
        node.0.base.cluster.follow(NodeId(1), &addr).await;
        let election = async {
            lost.recv().await;
            node.0.base.cluster.follow(next.peers().own(), &serve(next.clone()).await).await;
        };
        tokio::join!(node.0.writes.run_command(command), election).0
    }

    #[tokio::test]
    async fn a_command_goes_to_a_new_leader_without_waiting_for_a_silent_one() {
        let done = after_a_loss(put("a=1"), false).await;
        assert!(matches!(done, Ok(Executed { outcome: Outcome::Ok(_), .. })), "{done:?}");
    }

    #[tokio::test]
    async fn a_stream_does_not_wait_for_a_silent_leader_that_was_replaced() {
        let ([(node, _dir), _next], addr, mut lost) = with_lost_command(false).await;
        node.0.base.cluster.follow(NodeId(1), &addr).await;
        let mut outcomes = node.0.writes.run_commands(futures::stream::iter([put("a=1")]).boxed());
        let election = async {
            lost.recv().await;
            node.0.base.cluster.follow(NodeId(2), &addr).await;
        };
        // Without a new leader, the stream would fail after twice this time.
        let first = tokio::time::timeout(COMMAND_TIMEOUT / 2, outcomes.next());
        assert_eq!(tokio::join!(first, election).0, Ok(Some(Err(ServiceError::OutcomeUnknown))));
    }

    #[tokio::test]
    async fn no_refusal_follows_an_attempt_with_an_unknown_outcome() {
        let removed = Execute { method: "no/method".into(), ..put("") };
        assert_eq!(after_a_loss(removed, true).await, Err(ServiceError::OutcomeUnknown));
    }

    fn soon() -> Instant {
        Instant::now() + Duration::from_secs(20)
    }

    #[tokio::test]
    async fn each_command_gets_its_own_answer_even_if_a_later_one_is_answered_first() {
        let (node, _dir) = open(&Fatal::default()).await;
        lead_alone(&node.0.base, &node.0.writes).await;
        let (follower, _other_dir) = follower_of(&node).await;
        let blocked = node.0.writes.admission.block(1);
        let id = node.peers().own();
        let addr = serve(node.clone()).await;
        let (late, surplus) = (put("a=1"), put("b=2"));
        let overtaking = async {
            let done = follower.0.writes.forward(id, &addr, &surplus, soon()).await;
            drop(blocked);
            done
        };
        let late = follower.0.writes.forward(id, &addr, &late, soon());
        let (late, surplus) = tokio::join!(biased; late, overtaking);
        assert!(matches!(late, Ok(Executed { outcome: Outcome::Ok(_), .. })), "{late:?}");
        assert!(matches!(surplus, Err(ServiceError::Overloaded(_))), "{surplus:?}");
    }

    #[tokio::test]
    async fn the_outcome_is_unknown_if_the_stream_ends_after_the_command_was_sent() {
        let (node, _dir) = with_module().await;
        let (follower, _other_dir) = follower_of(&node).await;
        let addr = serve_as(|mut request| async move {
            request.body_mut().frame().await;
            Ok(Status::ok("").into_http())
        });
        let done =
            follower.0.writes.forward(node.peers().own(), &addr.await, &put("a=1"), soon()).await;
        assert_eq!(done.unwrap_err(), ServiceError::OutcomeUnknown);
        assert_eq!(follower.0.writes.admission.pending(), 0);
    }
}
