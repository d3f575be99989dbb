//! What only a leader does. It exists for one term.

mod alarms;
mod closing;
mod edits;
mod effects;
mod keys;
mod leading;
mod members;
mod modules;
mod outbox;

pub(crate) use self::members::versions;
pub(crate) use self::modules::SEND_TIMEOUT;
pub use self::outbox::queues;
pub(crate) use self::outbox::target_status;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use balsa_consensus::cluster::Cluster;
use balsa_consensus::fatal::Fatal;
use balsa_protocol::peer::operate_request::Call;
use balsa_protocol::peer::operate_response::Done;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use self::leading::Leading;
use crate::base::{Base, start};
use crate::checks::Checks;
use crate::health::Health;
use crate::service::{Result, ServiceError};
use crate::write::Writes;

/// Raft announces neither a resignation, nor that the same node has won another term.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Takes the stages of a call. It is closed when the operator has disconnected.
pub(crate) type Stages = mpsc::Sender<balsa_protocol::Stage>;

/// A term that this node has won.
pub(crate) struct Term {
    cluster: Arc<Cluster>,
    number: u64,
    has_ended: AtomicBool,
}

impl Term {
    /// Whether this node leads in it right now.
    fn holds(&self) -> bool {
        !self.has_ended() && self.cluster.leading_term() == Some(self.number)
    }

    /// Whether the [`Seat`] has let it go, which is final.
    fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
    }
}

/// Has a [`Leading`] while this node leads.
pub(crate) struct Seat {
    base: Base,
    health: Health,
    writes: Arc<Writes>,
    checks: Arc<Checks>,
    change_lock: members::ChangeLock,
    leading: Mutex<Option<Arc<Leading>>>,
}

impl Seat {
    pub(crate) fn new(
        base: &Base,
        health: &Health,
        writes: &Arc<Writes>,
        checks: &Arc<Checks>,
    ) -> Arc<Self> {
        Arc::new(Self {
            base: base.clone(),
            health: health.clone(),
            writes: writes.clone(),
            checks: checks.clone(),
            change_lock: Arc::default(),
            leading: Mutex::default(),
        })
    }

    pub(crate) fn start(self: &Arc<Self>, fatal: &Fatal) {
        start!(fatal, keep, self => follow_terms);
    }

    async fn follow_terms(&self) {
        loop {
            let leader = self.base.cluster.leader();
            self.leading();
            self.base.cluster.leader_change(&leader, CHECK_INTERVAL).await;
        }
    }

    /// This node as the leader, if it is that. Whoever asks first begins and ends a term, so that
    /// no call has to wait for a task to notice.
    pub(crate) fn leading(&self) -> Option<Arc<Leading>> {
        let (Self { base, health, .. }, mut leading) = (self, self.leading.lock());
        let won = base.cluster.leading_term();
        if let Some(lost) = leading.take_if(|it| Some(it.term().number) != won) {
            lost.term().has_ended.store(true, Ordering::Relaxed);
        }
        if let (None, Some(number)) = (&*leading, won) {
            let term = Arc::new(Term {
                cluster: base.cluster.clone(),
                number,
                has_ended: AtomicBool::new(false),
            });
            let new = Leading::new(
                base,
                health,
                &self.writes,
                &term,
                &self.checks,
                self.change_lock.clone(),
            );
            leading.insert(new).start(base, health);
        }
        leading.clone()
    }

    /// Carries out an operator's call, if this node leads.
    pub(crate) async fn carry_out(&self, call: Call, stages: &Stages) -> Result<Done> {
        self.base.lifecycle.accepting()?;
        let leading = self.leading().ok_or(ServiceError::NotLeader { leader: None })?;
        leading.carry_out(call, stages).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{leader, until};
    use balsa_protocol::admin::MemberChange;
    use balsa_protocol::admin::member_change::Kind;
    use balsa_protocol::command::{Tick, command};

    #[tokio::test]
    async fn a_repeated_transfer_of_leadership_does_not_go_on_to_a_third_node() {
        let (node, _dir) = leader().await;
        let own = node.peers().own().0;
        let no_successor = "no other voter answers and has caught up".to_owned();
        for (from, expected) in [
            (own, Err(ServiceError::Member(no_successor))),
            (own ^ 1, Ok("balsa-0 leads now".to_owned())),
        ] {
            let kind = Kind::TransferLeader.into();
            let change = MemberChange { kind, id: from, ..MemberChange::default() };
            assert_eq!(
                node.0.seat.leading().unwrap().members().change_members(&change).await,
                expected
            );
        }
    }

    #[tokio::test]
    async fn a_new_leader_gives_nodes_time_to_ask_it() {
        let (node, _dir) = leader().await;
        let (kind, name) = (Kind::Add.into(), "balsa-7".to_owned());
        let change = MemberChange { kind, name, ..MemberChange::default() };
        // Once the node has noted itself that it leads.
        while node.0.base.cluster.leader_changes() == 0 {
            tokio::task::yield_now().await;
        }
        for (seconds, is_refused) in [(0, false), (5, true)] {
            node.0.base.cluster.set_leader_age(Duration::from_secs(seconds));
            let error =
                node.0.seat.leading().unwrap().members().change_members(&change).await.unwrap_err();
            assert_eq!(matches!(error, ServiceError::Member(_)), is_refused, "{error}");
        }
    }

    #[tokio::test]
    async fn a_leader_and_its_tasks_end_with_their_term() {
        let (node, _dir) = leader().await;
        let (seat, cluster) = (&node.0.seat, &node.0.base.cluster);
        let leading = seat.leading().unwrap();
        assert!(Arc::ptr_eq(&leading, &seat.leading().unwrap()));
        // Each part and task of the term holds it.
        let term = Arc::downgrade(leading.term());
        cluster.resign(cluster.term());
        // Raft would still take it.
        let late = leading.modules().log_change(command::Kind::Tick(Tick {})).await;
        assert_eq!(ServiceError::from(late.unwrap_err()), ServiceError::NotLeader { leader: None });
        drop(leading);
        until(|| term.strong_count() == 0).await;
        assert!(seat.leading().is_none());
    }
}
