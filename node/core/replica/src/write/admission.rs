//! Limits how many commands are under way. Further ones wait, or are refused.
//!
//! **Fuel.** Only a little work is logged ahead, and callers take [turns](super::turns).
//!
//! **Disks.** What the commands in the log write must fit on the disks of all members. If they have
//! little room, few commands are logged at once, and at a low [pace](super::pace). None is logged
//! while too much of this node's log waits for its disk.
//!
//! Entries that no client has sent have no limits. There are few at a time, and the cluster needs
//! them most when clients send too much.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use balsa_consensus::log_store::Backlog;
use balsa_engine::command::Reply;
use balsa_protocol::limits::{
    PENDING_BYTES_MAX, PENDING_COMMANDS_MAX, STREAMED_BYTES_MAX, STREAMED_COMMAND_BYTES,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout_at;

use super::pace::Pace;
use super::turns::{Ticket, Turns};
use crate::base::acquire;
use crate::service::{Execute, Result, ServiceError};

/// How long a command of a stream waits for its permits.
const STREAMED_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 10 });
/// Why acquiring permits cannot fail.
const NEVER_CLOSED: &str = "these semaphores are never closed";
/// What a command writes can take this many times its size, until old pages can be used again.
pub(super) const COPIES: u64 = 2;
/// About what an entry of the log takes besides its request.
const ENTRY_BYTES: u64 = 256;

/// What a command holds until it is applied.
pub(super) struct Permits {
    ticket: Ticket,
    pace: Arc<Pace>,
    _held: [OwnedSemaphorePermit; 3],
}

impl Permits {
    /// Gives them back, and counts what the command has cost. Its response may be stored too.
    pub(super) fn applied(self, reply: &Reply) {
        self.pace.spend(COPIES * (reply.timing.changed_bytes + reply.outcome.len()) as u64);
        self.ticket.applied(&reply.timing);
    }
}

/// Permits for commands that are proposed and not applied yet, and for their bytes. Far fewer
/// commands are permitted than fit in openraft's channels: if those were full, its core would wait,
/// and miss heartbeats.
pub(super) struct Admission {
    commands: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    /// The same for the bytes of commands in streams.
    streamed: Arc<Semaphore>,
    /// For what the commands in the log may write to the disks.
    room: Arc<Semaphore>,
    /// How many permits of `room` the next command takes.
    room_each: AtomicU32,
    /// Entries can be applied long before they are synced here.
    backlog: Backlog,
    pub(super) pace: Arc<Pace>,
    pub(super) turns: Turns,
}

impl Admission {
    pub(super) fn new(backlog: Backlog) -> Self {
        Self {
            commands: Arc::new(Semaphore::new(PENDING_COMMANDS_MAX)),
            bytes: Arc::new(Semaphore::new(PENDING_BYTES_MAX)),
            streamed: Arc::new(Semaphore::new(STREAMED_BYTES_MAX)),
            room: Arc::new(Semaphore::new(PENDING_COMMANDS_MAX)),
            room_each: AtomicU32::new(1),
            backlog,
            pace: Arc::default(),
            turns: Turns::default(),
        }
    }
}

impl Admission {
    /// Accepts a command of `bytes` until it is answered, unless too many are pending.
    pub(super) fn accept(&self, bytes: usize) -> Result<[OwnedSemaphorePermit; 2]> {
        let command = acquire(&self.commands, "too many commands are waiting to be applied")?;
        let bytes = u32::try_from(bytes.min(PENDING_BYTES_MAX)).expect("the limit is 32 MiB");
        let bytes = self.bytes.clone().try_acquire_many_owned(bytes).map_err(|_| {
            ServiceError::Overloaded("too many bytes of commands are waiting to be applied")
        })?;
        Ok([command, bytes])
    }

    /// The same for a command that this node logs. Waits for its turn and the disks.
    pub(super) async fn admit(&self, command: &Execute, deadline: Instant) -> Result<Permits> {
        let accepted = self.accept(command.bytes())?;
        self.admit_to_log(command, accepted, deadline).await
    }

    /// The same for a command of a stream, which also waits while too many are pending.
    pub(super) async fn admit_streamed(&self, command: &Execute) -> Result<Permits> {
        let bytes = command.bytes().clamp(STREAMED_COMMAND_BYTES, STREAMED_BYTES_MAX);
        let bytes = u32::try_from(bytes).expect("the limit is 2 MiB");
        let deadline = Instant::now() + STREAMED_TIMEOUT;
        let accepted = async {
            let bytes = self.streamed.clone().acquire_many_owned(bytes).await;
            let command = self.commands.clone().acquire_owned().await;
            [command, bytes].map(|permit| permit.expect(NEVER_CLOSED))
        };
        let accepted = timeout_at(deadline.into(), accepted).await;
        let accepted = accepted.map_err(|_| {
            ServiceError::Overloaded("too many commands of streams are waiting to be applied")
        })?;
        self.admit_to_log(command, accepted, deadline).await
    }

    /// Waits for the command's turn, and until the disks have room for what it may write.
    async fn admit_to_log(
        &self,
        command: &Execute,
        [place, bytes]: [OwnedSemaphorePermit; 2],
        deadline: Instant,
    ) -> Result<Permits> {
        let permits = async {
            let mut ticket = self.turns.enter(command);
            ticket.turn().await;
            let room = self.wait_for_room().await;
            self.pace.spend(ENTRY_BYTES + command.bytes() as u64);
            Permits { ticket, pace: self.pace.clone(), _held: [place, bytes, room] }
        };
        // A leader without a majority applies nothing, and releases no permits.
        timeout_at(deadline.into(), permits)
            .await
            .map_err(|_| ServiceError::Overloaded("too many commands are waiting to be applied"))
    }

    /// Commands must not queue at a lock here. It would pass one in each round of the scheduler,
    /// and Raft would get no batches for as long as the load lasts.
    async fn wait_for_room(&self) -> OwnedSemaphorePermit {
        loop {
            let each = self.room_each.load(Ordering::Relaxed);
            let room = self.room.clone().acquire_many_owned(each).await.expect(NEVER_CLOSED);
            self.backlog.has_room().await;
            self.pace.has_credit().await;
            // A lower limit also holds for those that have waited.
            if self.room_each.load(Ordering::Relaxed) <= each {
                return room;
            }
        }
    }

    /// Sets how many commands may be logged and not applied yet. `max` is at least one.
    pub(super) fn limit_logged(&self, max: usize) {
        debug_assert!(max > 0, "some command can always be logged");
        let each = u32::try_from(PENDING_COMMANDS_MAX.div_ceil(max)).expect("the limit is 16 384");
        self.room_each.store(each, Ordering::Relaxed);
    }

    /// For tests: no command is logged, and only `accepted` more are accepted, until the result is
    /// dropped.
    #[cfg(test)]
    pub(super) fn block(&self, accepted: u32) -> [OwnedSemaphorePermit; 2] {
        let all = PENDING_COMMANDS_MAX as u32;
        let held = [(&self.room, all), (&self.commands, all - accepted)];
        held.map(|(permits, count)| permits.clone().try_acquire_many_owned(count).unwrap())
    }

    /// The number of commands that are not applied yet.
    pub(super) fn pending(&self) -> usize {
        PENDING_COMMANDS_MAX - self.commands.available_permits()
    }

    /// Their size.
    pub(super) fn pending_bytes(&self) -> usize {
        PENDING_BYTES_MAX - self.bytes.available_permits() + STREAMED_BYTES_MAX
            - self.streamed.available_permits()
    }
}

#[cfg(test)]
mod tests {

    use balsa_protocol::limits::UNSYNCED_BYTES_MAX;
    use futures::FutureExt;

    use super::*;

    async fn admit(admission: &Admission) -> Result<Permits> {
        admission.admit(&Execute::default(), Instant::now() + Duration::from_millis(100)).await
    }

    #[test]
    fn commands_are_refused_while_too_many_are_pending() {
        let admission = Admission::new(Backlog::default());
        let mut permits: Vec<_> =
            (0..PENDING_COMMANDS_MAX).map(|_| admission.accept(1).unwrap()).collect();
        assert!(matches!(admission.accept(1), Err(ServiceError::Overloaded(_))));
        permits.pop();
        assert!(admission.accept(1).is_ok());
        assert_eq!(admission.pending(), PENDING_COMMANDS_MAX - 1);
    }

    #[test]
    fn commands_are_refused_while_too_many_bytes_are_pending() {
        let admission = Admission::new(Backlog::default());
        let _permits = admission.accept(PENDING_BYTES_MAX + 1).unwrap();
        assert!(matches!(admission.accept(1), Err(ServiceError::Overloaded(_))));
        assert_eq!(admission.pending(), 1, "a refused command takes no permit");
    }

    #[tokio::test]
    async fn a_command_waits_until_the_disks_have_room() {
        let admission = Admission::new(Backlog::default());
        admission.limit_logged(2);
        let first = admit(&admission).await.unwrap();
        let _second = admit(&admission).await.unwrap();
        assert!(matches!(admit(&admission).await, Err(ServiceError::Overloaded(_))));
        let (third, ()) = tokio::join!(admit(&admission), async { drop(first) });
        assert!(third.is_ok());
    }

    #[tokio::test]
    async fn a_command_waits_while_too_much_of_the_log_is_not_synced() {
        let backlog = Backlog::default();
        let admission = Admission::new(backlog.clone());
        backlog.add(UNSYNCED_BYTES_MAX);
        assert!(matches!(admit(&admission).await, Err(ServiceError::Overloaded(_))));
        let (next, ()) = tokio::join!(admit(&admission), async { backlog.remove(1) });
        assert!(next.is_ok());
    }

    #[tokio::test]
    async fn what_a_small_command_has_written_delays_the_next() {
        let admission = Admission::new(Backlog::default());
        admission.pace.renew(10_000);
        let mut reply = Reply::default();
        reply.timing.changed_bytes = 5_000;
        admit(&admission).await.unwrap().applied(&reply);

        assert!(matches!(admit(&admission).await, Err(ServiceError::Overloaded(_))));
        admission.pace.renew(10_000);
        assert!(admit(&admission).await.is_ok());
    }

    #[tokio::test]
    async fn commands_that_get_room_do_not_wait_for_each_other() {
        let admission = Admission::new(Backlog::default());
        admission.limit_logged(2);
        let logged = [admit(&admission).await.unwrap(), admit(&admission).await.unwrap()];
        let mut waiting = [(); 2].map(|()| Box::pin(admit(&admission)));
        assert!(waiting.iter_mut().all(|it| it.now_or_never().is_none()));
        drop(logged);
        assert!(matches!(waiting[1].as_mut().now_or_never(), Some(Ok(_))));
    }

    #[tokio::test]
    async fn a_lower_limit_also_holds_for_commands_that_wait() {
        let admission = Admission::new(Backlog::default());
        admission.limit_logged(2);
        let logged = [admit(&admission).await.unwrap(), admit(&admission).await.unwrap()];
        let applied = async {
            admission.limit_logged(1);
            drop(logged);
        };
        let (next, last, ()) = futures::join!(admit(&admission), admit(&admission), applied);
        assert_eq!((next.is_ok(), last.is_ok()), (true, false));
    }

    #[tokio::test]
    async fn a_command_of_a_stream_is_refused_if_earlier_ones_are_not_applied() {
        let admission = Admission::new(Backlog::default());
        let large = Execute { request: vec![0; STREAMED_BYTES_MAX].into(), ..Execute::default() };
        let _permits = admission.admit_streamed(&large).await.unwrap();
        let refused = admission.admit_streamed(&Execute::default()).await;
        assert!(matches!(refused, Err(ServiceError::Overloaded(_))));
    }
}
