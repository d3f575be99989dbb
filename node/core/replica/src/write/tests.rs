//! Commands on a node that has no parts above this one.

use super::*;
use crate::tests::Rig;
use crate::tests::put;
use balsa_protocol::command::Tick;
use balsa_protocol::limits::PENDING_COMMANDS_MAX;
use balsa_protocol::peer::peer_client::PeerClient;

#[tokio::test]
async fn only_a_connection_that_was_never_made_proves_that_nothing_was_sent() {
    let unreachable = std::io::Error::from(std::io::ErrorKind::HostUnreachable);
    let broken = tonic::Status::from_error(Box::new(unreachable));
    assert_eq!(unanswered(&broken), ServiceError::OutcomeUnknown);

    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let peers = balsa_consensus::raft::peers::Peers::new(NodeId(1), None, Default::default());
    let (addr, request) = (closed.to_string(), peer::ReadIndexRequest::default());
    let call = peers.call(NodeId(2), &addr, COMMAND_TIMEOUT, request, PeerClient::read_index);
    assert_eq!(unanswered(&call.await.unwrap_err()), ServiceError::NotLeader { leader: None });
}

#[tokio::test]
async fn a_command_does_not_wait_for_the_disk_of_a_leader_that_has_resigned() {
    let Rig { base, writes, .. } = &Rig::leading().await;
    base.volume.log().backlog().add(balsa_protocol::limits::UNSYNCED_BYTES_MAX);
    let (command, deadline) = (put("a=1"), Instant::now() + COMMAND_TIMEOUT);
    let resign = async { base.cluster.resign(base.cluster.term()) };
    let (done, ()) = tokio::join!(writes.propose_call(&command, deadline), resign);
    assert_eq!(done, Err(ServiceError::NotLeader { leader: None }));
}

#[test]
fn what_may_have_been_applied_stays_so_when_the_node_stops_meanwhile() {
    let unknown = ServiceError::OutcomeUnknown;
    assert_eq!(less_certain(unknown.clone(), ServiceError::ShuttingDown), unknown);
    assert_eq!(
        less_certain(ServiceError::NoLeader, ServiceError::ShuttingDown),
        ServiceError::ShuttingDown
    );
}

#[tokio::test]
async fn clients_do_not_delay_entries_of_the_node_itself() {
    let Rig { writes, .. } = &Rig::leading().await;
    let accept = |_| writes.admission.accept(1).unwrap();
    let _pending: Vec<_> = (0..PENDING_COMMANDS_MAX).map(accept).collect();
    let deadline = Instant::now() + Duration::from_secs(20);
    writes.propose(None, Kind::Tick(Tick {}), deadline).await.unwrap();
}

#[tokio::test]
async fn random_digits_are_not_taken_for_a_uuid_from_the_future() {
    let Rig { writes, .. } = &Rig::open().await;
    let is_valid = |key| writes.check_key(Some(key)).is_ok();
    assert!(!is_valid("ffffffff-ffff-7fff-bfff-ffffffffffff"));
    assert!(is_valid("ffffffffffff7fffbfffffffffffffff"));
    assert!(is_valid("ffffffff-ffff-7fff-ffff-ffffffffffff"), "another variant");
}

#[tokio::test]
async fn a_command_with_a_key_is_applied_once() {
    let Rig { writes, .. } = &Rig::leading().await;
    let command = Execute { key: Some("key".into()), ..put("a=1") };
    let first = writes.run_command(command.clone()).await.unwrap();
    let again = writes.run_command(command).await.unwrap();
    assert_eq!((first.replayed, again.replayed, again.index), (false, true, first.index));
}

#[tokio::test]
async fn a_command_that_has_waited_for_a_leader_counts_as_received_before_its_wait() {
    let Rig { writes, .. } = &Rig::leading().await;
    let fresh = Execute { key: Some("key".into()), ..put("a=1") };
    let waiting_since = Instant::now().checked_sub(Duration::from_secs(10));

    let waited = writes.receive(Execute { waiting_since, ..fresh.clone() });
    assert!(waited.received_ms + 9_000 < writes.receive(fresh).received_ms);
}

#[tokio::test]
async fn a_node_that_drains_logs_no_command() {
    let Rig { base, writes, .. } = &Rig::leading().await;
    let last = base.cluster.last_index();
    base.lifecycle.drain();
    assert_eq!(writes.run_command(put("a=1")).await, Err(ServiceError::ShuttingDown));
    assert_eq!(base.cluster.last_index(), last);
}

#[tokio::test]
async fn no_entry_has_a_version_below_the_oldest_one() {
    let Rig { base, writes, .. } = &Rig::open().await;
    assert!(base.applied.apply_version() < OLDEST_APPLY_VERSION);
    let version_of = |kind| {
        let command = writes.stamp(kind).unwrap();
        <pb::Command as prost::Message>::decode(command.bytes).unwrap().apply_version
    };
    let switch_to = |apply_version| Kind::UseVersion(pb::UseVersion { apply_version });

    assert_eq!(version_of(Kind::Tick(Tick {})), OLDEST_APPLY_VERSION);
    assert_eq!(version_of(switch_to(5)), OLDEST_APPLY_VERSION);
    assert_eq!(version_of(switch_to(OLDEST_APPLY_VERSION + 1)), OLDEST_APPLY_VERSION + 1);
}
