//! Workers that use Receive. Each has one message at a time, or waits for one.
//!
//! A worker asks for a message with Ack, which stores a row in [`WORKERS`]. Its stream waits for
//! changes of this row. The command that makes a message available also delivers it to a waiting
//! worker.
//!
//! A command cannot know whether that worker is still connected. So the delivery counts as an
//! attempt only when the worker makes its next call. If it never does, the message goes only to
//! workers that ask for it afterwards, and the streams of the waiting ones end so that they do.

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
        Some(message) if message.is_overdue(ctx) => queue.time_out(ctx, row.id, message)?,
        Some(message) if message.unconfirmed => return queue.confirm(ctx, row.id, message),
        Some(_) => return Ok(()),
        None => {}
    }
    IDLE.remove(ctx, &(&queue.name, row.until_ms, worker));
    remove_expired(ctx, &queue.name, now_ms)?;
    queue.asking = Some((until_ms, worker.to_owned()));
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
    while let Some(idle) = next_idle(ctx, queue)?
        && let Some((at_ms, id)) = queue::next(ctx, &queue.name)?
    {
        if at_ms > now_ms || left == 0 {
            return TIMEOUTS.set(ctx, &(&queue.name, id), at_ms);
        }
        left -= 1;
        if let Some(message) = delivery::deliverable(ctx, queue, id)? {
            IDLE.remove(ctx, &idle);
            if queue.is_asking(&idle.2) || may_go_unconfirmed(queue, &message) {
                let visibility_ms = queue.row.visibility_ms;
                delivery::deliver(ctx, queue, id, message, idle.2, visibility_ms)?;
                queue.asking = None;
            } else {
                WORKERS.remove(ctx, &(&queue.name, &idle.2));
            }
        }
    }
    Ok(())
}

/// A worker that crashes on a message looks like one that had left. So only one delivery may go
/// uncounted, and none in a queue that never delivers twice.
fn may_go_unconfirmed(queue: &Open, message: &MessageRow) -> bool {
    queue.row.max_attempts > 1 && !message.unconfirmed && !message.missed
}

/// The worker that is the most likely to be connected: the one that asks in this command, or else
/// the one whose wait ends last.
fn next_idle(ctx: &View, queue: &Open) -> Result<Option<(String, u64, String)>, Status> {
    if let Some((until_ms, worker)) = queue.asking.clone() {
        return Ok(Some((queue.name.clone(), until_ms, worker)));
    }
    let last = IDLE.prefix(ctx, &(&queue.name,)).reverse().limit(1).keys().next().transpose()?;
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
    if let Some(message) = message.filter(|message| !message.is_overdue(ctx)) {
        out.wait_until(message.available_ms(ctx));
        let body = BODIES.get_or_default(ctx, &(&queue.name, row.id))?;
        let delivery = delivery::delivery(ctx, row.id, &message, body);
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
