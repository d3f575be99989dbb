//! Settings, Enqueue, Withdraw, and the state changes of a message.
//!
//! Only the methods of [`Open`] change the rows of a message and the counts of its queue. At the
//! end of each command, [`Open::save`] delivers available messages to waiting workers, and writes
//! the queue's own row.

use balsa_sdk::{Context, Status, View};

use crate::rows::{BODIES, DEAD, MESSAGES, MessageRow, QUEUES, QueueRow, SCHEDULE, TIMEOUTS};
use crate::rows::{WORKERS, WorkerRow};
use crate::{
    ConfigureRequest, ConfigureResponse, EnqueueRequest, EnqueueResponse, Settings,
    WithdrawRequest, WithdrawResponse, limits, workers,
};

pub(crate) fn configure(
    ctx: &mut Context,
    request: ConfigureRequest,
) -> Result<ConfigureResponse, Status> {
    let settings = limits::settings(&request.settings.unwrap_or_default())?;
    let mut queue = Open::or_new(ctx, request.queue)?;
    queue.row.max_attempts = settings.max_attempts;
    queue.row.visibility_ms = settings.visibility_ms;
    queue.save(ctx)?;
    Ok(ConfigureResponse { settings: Some(settings) })
}

pub(crate) fn enqueue(
    ctx: &mut Context,
    request: EnqueueRequest,
) -> Result<EnqueueResponse, Status> {
    limits::check_body(&request.body)?;
    limits::check_delay(request.delay_ms)?;
    let mut queue = Open::or_new(ctx, request.queue)?;
    queue.row.last_id = ctx.next_id(queue.row.last_id);
    let id = queue.row.last_id;
    BODIES.insert(ctx, &(&queue.name, id), &request.body)?;
    let message = MessageRow { enqueued_ms: ctx.now_ms(), ..MessageRow::default() };
    let available_ms = ctx.now_ms() + request.delay_ms;
    queue.make_waiting(ctx, id, message, available_ms)?;
    queue.save(ctx)?;
    Ok(EnqueueResponse { id, available_ms })
}

pub(crate) fn withdraw(
    ctx: &mut Context,
    request: WithdrawRequest,
) -> Result<WithdrawResponse, Status> {
    let (id, mut queue) = (request.id, Open::existing(ctx, request.queue)?);
    let message = match queue.message(ctx, id)? {
        Some(message) if message.in_flight && !message.is_overdue(ctx) => {
            return Err(Status::failed_precondition(format!("message {id} is in flight")));
        }
        Some(message) => {
            // A delayed message has a timer if workers wait for it.
            TIMEOUTS.cancel(ctx, &(&queue.name, id))?;
            queue.take(ctx, id, &message)?;
            message
        }
        None => queue
            .take_dead(ctx, id)?
            .ok_or_else(|| Status::not_found(format!("{} has no message {id}", queue.name)))?,
    };
    queue.delete_body(ctx, id);
    queue.save(ctx)?;
    Ok(WithdrawResponse { delivered: message.deliveries > 0 })
}

/// A queue that a command is working on.
pub(crate) struct Open {
    pub(crate) name: String,
    pub(crate) row: QueueRow,
    /// The end of the wait and the name of the worker that asks for a message in this command.
    pub(crate) asking: Option<(u64, String)>,
}

impl Open {
    pub(crate) fn existing(ctx: &View, name: String) -> Result<Self, Status> {
        limits::check_name("queue", &name)?;
        match QUEUES.get(ctx, &name)? {
            Some(row) => Ok(Self { name, row, asking: None }),
            None => Err(Status::not_found(format!("there is no queue {name}"))),
        }
    }

    /// A missing queue is created with the default settings.
    pub(crate) fn or_new(ctx: &View, name: String) -> Result<Self, Status> {
        limits::check_name("queue", &name)?;
        if let Some(row) = QUEUES.get(ctx, &name)? {
            return Ok(Self { name, row, asking: None });
        }
        let Settings { max_attempts, visibility_ms } = limits::settings(&Settings::default())?;
        let row = QueueRow { max_attempts, visibility_ms, ..QueueRow::default() };
        Ok(Self { name, row, asking: None })
    }

    pub(crate) fn is_asking(&self, worker: &str) -> bool {
        self.asking.as_ref().is_some_and(|(_, name)| name == worker)
    }

    pub(crate) fn save(mut self, ctx: &mut Context) -> Result<(), Status> {
        workers::push(ctx, &mut self)?;
        QUEUES.insert(ctx, &self.name, &self.row)
    }

    pub(crate) fn message(&self, ctx: &View, id: u64) -> Result<Option<MessageRow>, Status> {
        MESSAGES.get(ctx, &(&self.name, id))
    }

    /// Makes a message available from `at_ms` on. It must be new, or taken out before.
    pub(crate) fn make_waiting(
        &mut self,
        ctx: &mut Context,
        id: u64,
        message: MessageRow,
        at_ms: u64,
    ) -> Result<(), Status> {
        self.row.waiting += 1;
        self.schedule(ctx, id, &MessageRow { since_ms: at_ms, ..message.at_rest() })
    }

    /// Puts a message in flight for `visibility_ms`, and returns it. It must be taken out before.
    pub(crate) fn make_in_flight(
        &mut self,
        ctx: &mut Context,
        id: u64,
        message: MessageRow,
        visibility_ms: u64,
    ) -> Result<MessageRow, Status> {
        let since_ms = ctx.now_ms() + visibility_ms;
        let running_until_ms = ctx.running_ms() + visibility_ms;
        self.row.in_flight += 1;
        TIMEOUTS.set(ctx, &(&self.name, id), since_ms)?;
        if !message.worker.is_empty() {
            let row = WorkerRow { until_ms: 0, id };
            WORKERS.insert(ctx, &(&self.name, &message.worker), &row)?;
        }
        let row =
            MessageRow { in_flight: true, timed_out: false, since_ms, running_until_ms, ..message };
        self.schedule(ctx, id, &row)?;
        Ok(row)
    }

    /// Moves a message in flight to the end of its timeout, if an outage has made that later.
    pub(crate) fn postpone(
        &self,
        ctx: &mut Context,
        id: u64,
        message: MessageRow,
    ) -> Result<(), Status> {
        let since_ms = message.available_ms(ctx);
        SCHEDULE.remove(ctx, &(&self.name, message.since_ms, id));
        TIMEOUTS.set(ctx, &(&self.name, id), since_ms)?;
        self.schedule(ctx, id, &MessageRow { since_ms, ..message })
    }

    /// Counts the delivery of a message in flight as an attempt.
    pub(crate) fn confirm(
        &self,
        ctx: &mut Context,
        id: u64,
        message: MessageRow,
    ) -> Result<(), Status> {
        MESSAGES.insert(ctx, &(&self.name, id), &message.confirmed())
    }

    /// Ends the timeout of a message in flight: it is available again, or a dead letter after its
    /// last attempt.
    pub(crate) fn time_out(
        &mut self,
        ctx: &mut Context,
        id: u64,
        message: MessageRow,
    ) -> Result<(), Status> {
        self.take(ctx, id, &message)?;
        if message.attempts >= self.row.max_attempts {
            return self.make_dead(ctx, id, message);
        }
        self.row.waiting += 1;
        self.schedule(ctx, id, &MessageRow { timed_out: true, ..message.at_rest() })
    }

    /// Makes a message a dead letter. It must be taken out before, and be at rest if it was answered.
    pub(crate) fn make_dead(
        &mut self,
        ctx: &mut Context,
        id: u64,
        message: MessageRow,
    ) -> Result<(), Status> {
        self.row.dead += 1;
        let timed_out = message.in_flight || message.timed_out;
        let row = MessageRow { since_ms: ctx.now_ms(), timed_out, ..message.at_rest() };
        DEAD.insert(ctx, &(&self.name, id), &row)
    }

    /// Takes out a dead letter, if it exists.
    pub(crate) fn take_dead(
        &mut self,
        ctx: &mut Context,
        id: u64,
    ) -> Result<Option<MessageRow>, Status> {
        let message = DEAD.take(ctx, &(&self.name, id))?;
        self.row.dead -= u64::from(message.is_some());
        Ok(message)
    }

    /// Takes out a message that is waiting or in flight. The caller puts it into its next state, or
    /// deletes its body.
    pub(crate) fn take(
        &mut self,
        ctx: &mut Context,
        id: u64,
        message: &MessageRow,
    ) -> Result<(), Status> {
        let count = if message.in_flight { &mut self.row.in_flight } else { &mut self.row.waiting };
        *count -= 1;
        if message.in_flight {
            TIMEOUTS.cancel(ctx, &(&self.name, id))?;
        }
        if !message.worker.is_empty() {
            WORKERS.remove(ctx, &(&self.name, &message.worker));
        }
        MESSAGES.remove(ctx, &(&self.name, id));
        SCHEDULE.remove(ctx, &(&self.name, message.since_ms, id));
        Ok(())
    }

    /// Deletes the body of a message that was taken out, and with it the message.
    pub(crate) fn delete_body(&self, ctx: &mut Context, id: u64) {
        BODIES.remove(ctx, &(&self.name, id));
    }

    fn schedule(&self, ctx: &mut Context, id: u64, message: &MessageRow) -> Result<(), Status> {
        SCHEDULE.insert(ctx, &(&self.name, message.since_ms, id), &())?;
        MESSAGES.insert(ctx, &(&self.name, id), message)
    }
}

/// The time at which the next message of a queue becomes or became available, and its id.
pub(crate) fn next(ctx: &View, queue: &str) -> Result<Option<(u64, u64)>, Status> {
    let next = SCHEDULE.prefix(ctx, &(queue,)).limit(1).keys().next().transpose()?;
    Ok(next.map(|(_, at_ms, id)| (at_ms, id)))
}
