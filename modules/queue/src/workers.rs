//! Workers that use Receive. Each has one message at a time, or waits for one.
//!
//! A worker asks for a message with Ack, which stores a row in [`WORKERS`]. Its stream waits for
//! changes of this row. The command that makes a message available also delivers it to a waiting
//! worker.

use balsa_sdk::{Context, Range, Sender, Status, View};

use crate::queue::{self, Open};
use crate::rows::{BODIES, IDLE, MessageRow, TIMEOUTS, WORKERS, WorkerRow};
use crate::{ReceiveRequest, ReceiveResponse, delivery, limits};

/// Adds a worker to those that wait for a message, unless it has one in flight.
pub(crate) fn ask(
    ctx: &mut Context,
    queue: &mut Open,
    worker: &str,
    wait_ms: u64,
) -> Result<(), Status> {
    limits::check_name("worker", worker)?;
    let now_ms = ctx.now_ms();
    let until_ms = now_ms + limits::wait(wait_ms)?;
    let row = WORKERS.get_or_default(ctx, &(&queue.name, worker))?;
    match in_flight(ctx, queue, worker, &row)? {
        Some(message) if message.is_overdue(now_ms) => queue.time_out(ctx, row.id, message)?,
        Some(_) => return Ok(()),
        None => {}
    }
    IDLE.remove(ctx, &(&queue.name, row.until_ms, worker));
    remove_expired(ctx, &queue.name, now_ms)?;
    IDLE.insert(ctx, &(&queue.name, until_ms, worker), &())?;
    WORKERS.insert(ctx, &(&queue.name, worker), &WorkerRow { until_ms, id: 0 })
}

/// Removes up to two workers whose wait has ended. Each call of [`ask`] adds at most one, so few
/// remain.
fn remove_expired(ctx: &mut Context, queue: &str, now_ms: u64) -> Result<(), Status> {
    for key in IDLE.prefix(ctx, &(queue,)).limit(2).keys() {
        let (_, until_ms, worker) = key?;
        if until_ms <= now_ms {
            IDLE.remove(ctx, &(queue, until_ms, &worker));
            WORKERS.remove(ctx, &(queue, &worker));
        }
    }
    Ok(())
}

/// Delivers available messages of a queue to waiting workers. If workers still wait, sets the alarm
/// for the next message: at once if more are available than one command delivers.
pub(crate) fn push(ctx: &mut Context, queue: &mut Open) -> Result<(), Status> {
    let (now_ms, mut left) = (ctx.now_ms(), limits::PUSHED_MAX);
    while let Some(idle) = last_idle(ctx, &queue.name)?
        && let Some((at_ms, id)) = queue::next(ctx, &queue.name)?
    {
        if at_ms > now_ms || left == 0 {
            return TIMEOUTS.set(ctx, &(&queue.name, id), at_ms);
        }
        left -= 1;
        if let Some(message) = delivery::deliverable(ctx, queue, id)? {
            IDLE.remove(ctx, &idle);
            let until_ms = now_ms + queue.row.visibility_ms;
            delivery::deliver(ctx, queue, id, message, idle.2, until_ms)?;
        }
    }
    Ok(())
}

/// The worker whose wait ends last. Usually it has asked most recently, so it is the most likely to
/// be still connected.
fn last_idle(ctx: &View, queue: &str) -> Result<Option<(String, u64, String)>, Status> {
    let last = IDLE.prefix(ctx, &(queue,)).reverse().limit(1).keys().next().transpose()?;
    Ok(last.filter(|(_, until_ms, _)| *until_ms > ctx.now_ms()))
}

/// The message that a worker has in flight. The row can be out of date if an earlier version of the
/// module, without workers, was active in between.
fn in_flight(
    ctx: &View,
    queue: &Open,
    worker: &str,
    row: &WorkerRow,
) -> Result<Option<MessageRow>, Status> {
    Ok(queue.message(ctx, row.id)?.filter(|message| message.worker == worker))
}

pub(crate) fn receive(
    ctx: &View,
    request: ReceiveRequest,
    out: &mut Sender<ReceiveResponse>,
) -> Result<(), Status> {
    let ReceiveRequest { queue, worker } = request;
    limits::check_name("worker", &worker)?;
    let queue = Open::existing(ctx, queue)?;
    let key = (&queue.name, &worker);
    let row = WORKERS.get_or_default(ctx, &key)?;
    let message = in_flight(ctx, &queue, &worker, &row)?;
    if let Some(message) = message.filter(|message| !message.is_overdue(ctx.now_ms())) {
        out.wait_until(message.since_ms);
        let body = BODIES.get_or_default(ctx, &(&queue.name, row.id))?;
        let delivery = delivery::delivery(row.id, &message, body);
        if out.kept()?.as_ref() != Some(&delivery.receipt) {
            out.keep(&delivery.receipt);
            out.send(ReceiveResponse { delivery: Some(delivery) });
        }
    } else if row.until_ms > ctx.now_ms() {
        out.wait_until(row.until_ms);
    } else {
        return Ok(());
    }
    out.wait_for(Range::key(WORKERS.stored_key(&key)));
    Ok(())
}
