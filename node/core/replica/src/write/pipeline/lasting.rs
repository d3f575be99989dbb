//! Streams of commands that outlast their leader.
//!
//! Such a stream is a series of ordinary ones, its *legs*. A leg ends when the client pauses, or
//! when its leader has surely applied none of the unanswered commands, which then begin the next
//! leg. So no command runs twice or out of order. An unknown outcome ends the whole stream.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use balsa_engine::command::{Executed, Outcome};
use futures::stream::{self, Fuse};
use futures::{StreamExt, TryFutureExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::service::{Commands, Execute, Outcomes, Result, ServiceError};
use crate::write::{COMMAND_TIMEOUT, RETRY_DELAY, Writes};

/// A leg ends after so long without a command.
const PAUSE: Duration = Duration::from_millis(100);
/// No more commands are read while the unanswered ones take so much memory.
const UNANSWERED_BYTES: usize = 128 * 1024;

struct Lasting {
    writes: Arc<Writes>,
    commands: Fuse<Commands>,
    /// Oldest first.
    unanswered: VecDeque<Execute>,
    unanswered_bytes: usize,
    leg: Option<Leg>,
}

/// A stream to one leader.
struct Leg {
    commands: mpsc::UnboundedSender<Execute>,
    outcomes: Outcomes,
    /// Once this is dropped, commands that are still queued are not sent.
    _open: DropGuard,
}

/// Runs `commands`, whichever node leads.
pub(super) fn run(writes: Arc<Writes>, commands: Commands) -> Outcomes {
    let (commands, unanswered) = (commands.fuse(), VecDeque::new());
    let lasting = Lasting { writes, commands, unanswered, unanswered_bytes: 0, leg: None };
    super::in_order(stream::unfold(Some(lasting), async |lasting| {
        let mut lasting = lasting?;
        lasting.await_command().await?;
        let result = lasting.oldest().await;
        let goes_on = matches!(&result, Ok(Executed { outcome: Outcome::Ok(_), .. }));
        Some((result, goes_on.then_some(lasting)))
    }))
}

impl Lasting {
    /// Waits until a command is unanswered. `None` at the end of the stream.
    async fn await_command(&mut self) -> Option<()> {
        while self.unanswered.is_empty() {
            debug_assert_eq!(self.unanswered_bytes, 0, "answered commands take no memory");
            let next = match self.leg.is_some() {
                true => timeout(PAUSE, self.commands.next()).await.ok().flatten(),
                false => Some(self.commands.next().await?),
            };
            match next {
                Some(command) => self.add(command),
                None => self.finish_leg(),
            }
        }
        Some(())
    }

    fn add(&mut self, command: Execute) {
        if let Some(leg) = &self.leg {
            // If it has ended, its outcomes say why.
            let _ = leg.commands.send(command.clone());
        }
        self.unanswered_bytes += memory_of(&command);
        self.unanswered.push_back(command);
    }

    /// Reads the leg to its end: HTTP/2 closes a connection on which many streams are reset.
    fn finish_leg(&mut self) {
        if let Some(Leg { outcomes, .. }) = self.leg.take() {
            tokio::spawn(timeout(COMMAND_TIMEOUT, outcomes.count()));
        }
    }

    /// Returns the result of the oldest command, and sends others until there is one.
    async fn oldest(&mut self) -> Result<Executed> {
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        loop {
            let Some(leg) = &mut self.leg else {
                await_leader(&self.writes, deadline).await?;
                self.leg = Some(Leg::begin(self.writes.clone(), &self.unanswered));
                continue;
            };
            let result = tokio::select! {
                biased;
                Some(next) = self.commands.next(), if self.unanswered_bytes < UNANSWERED_BYTES => {
                    self.add(next);
                    continue;
                }
                result = leg.outcomes.next() => result.unwrap_or(Err(ServiceError::OutcomeUnknown)),
            };
            if !result.as_ref().is_err_and(needs_other_leader) || Instant::now() >= deadline {
                self.unanswered_bytes -= self.unanswered.pop_front().as_ref().map_or(0, memory_of);
                return result;
            }
            self.leg = None;
            sleep(RETRY_DELAY).await;
        }
    }
}

impl Leg {
    fn begin(writes: Arc<Writes>, first: &VecDeque<Execute>) -> Self {
        let ((commands, later), ended) = (mpsc::unbounded_channel(), CancellationToken::new());
        let all = stream::iter(first.clone()).chain(UnboundedReceiverStream::new(later));
        let all = all.take_until(ended.clone().cancelled_owned()).boxed();
        let outcomes = async move { writes.pass_to_leader(all).await }.try_flatten_stream().boxed();
        Self { commands, outcomes, _open: ended.drop_guard() }
    }
}

/// Waits until a majority confirms a leader. It takes seconds to notice that one is gone without a
/// word, and a command that was sent to it meanwhile would have an unknown outcome.
async fn await_leader(writes: &Writes, deadline: Instant) -> Result<()> {
    let confirmed = async {
        loop {
            writes.lifecycle.accepting()?;
            let leader = writes.cluster.leader();
            if writes.quorum.confirm_any_lead().await.is_ok() {
                return Ok(());
            }
            writes.cluster.leader_change(&leader, RETRY_DELAY).await;
        }
    };
    timeout_at(deadline, confirmed).await.unwrap_or(Err(ServiceError::NoLeader))
}

/// Whether a leg that ends like this has applied no unanswered command, and another leader might.
fn needs_other_leader(error: &ServiceError) -> bool {
    use ServiceError::{CutOff, Fenced, NoLeader, NotLeader, NotReady, ShuttingDown, StreamEnded};
    matches!(
        error,
        NoLeader
            | NotLeader { .. }
            | NotReady(_)
            | CutOff
            | StreamEnded(_)
            | ShuttingDown
            | Fenced(_)
    )
}

fn memory_of(command: &Execute) -> usize {
    size_of::<Execute>() + command.bytes() + command.metadata.len()
}
