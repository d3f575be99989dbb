//! What must be true after every command. `balsa module fuzz` searches for steps that break it.

use std::collections::BTreeSet;

use balsa_sdk::{Status, View};

use crate::queue;
use crate::rows::{BODIES, DEAD, IDLE, MESSAGES, QUEUES, QueueRow, SCHEDULE, TIMEOUTS, WORKERS};

pub(crate) fn check(ctx: &View) -> Result<(), Status> {
    let timers: BTreeSet<_> = TIMEOUTS.entries(ctx).collect::<Result<_, _>>()?;
    for row in QUEUES.range(ctx, ..) {
        let (name, row) = row?;
        check_messages(ctx, &name, &row)?;
        check_workers(ctx, &name)?;
        for (at_ms, id) in awaited(ctx, &name)? {
            let at = |time_ms| ((name.clone(), id), time_ms);
            if timers.range(at(0)..=at(at_ms.max(ctx.now_ms()))).next().is_none() {
                return broken(&name, &format!("has no timer for message {id}"));
            }
        }
    }
    Ok(())
}

/// Each message is in one place, has a body, is counted, and has had its whole timeout.
fn check_messages(ctx: &View, name: &str, row: &QueueRow) -> Result<(), Status> {
    let mut bodies: BTreeSet<_> = BODIES.prefix(ctx, &(name,)).keys().collect::<Result<_, _>>()?;
    if bodies.last().is_some_and(|(_, id)| *id > row.last_id) {
        return broken(name, "will use the id of a message again");
    }
    let (mut waiting, mut in_flight, mut dead) = (0, 0, 0);
    for entry in MESSAGES.prefix(ctx, &(name,)) {
        let (key @ (_, id), message) = entry?;
        if !bodies.remove(&key) {
            return broken(name, &format!("has no body for message {id}"));
        }
        if !SCHEDULE.contains(ctx, &(name, message.since_ms, id)) {
            return broken(name, &format!("will never deliver message {id}"));
        }
        if u64::from(message.attempt()) > message.deliveries {
            return broken(name, &format!("counts more attempts than deliveries of message {id}"));
        }
        if message.timed_out && message.running_until_ms > ctx.running_ms() {
            return broken(name, &format!("has ended the timeout of message {id} too early"));
        }
        let worker = &message.worker;
        if !worker.is_empty() && WORKERS.get_or_default(ctx, &(name, worker))?.id != id {
            return broken(name, &format!("does not send message {id} to its worker"));
        }
        *(if message.in_flight { &mut in_flight } else { &mut waiting }) += 1;
    }
    for key in DEAD.prefix(ctx, &(name,)).keys() {
        let key @ (_, id) = key?;
        if !bodies.remove(&key) {
            return broken(name, &format!("has dead letter {id} twice, or without a body"));
        }
        dead += 1;
    }
    if let Some((_, id)) = bodies.first() {
        return broken(name, &format!("has only the body of message {id}"));
    }
    if ctx.count(&SCHEDULE.prefix(ctx, &(name,)).into()) != waiting + in_flight {
        return broken(name, "has more in its schedule than its messages");
    }
    let (counted, found) = ([row.waiting, row.in_flight, row.dead], [waiting, in_flight, dead]);
    if counted != found {
        let what = format!("counts {counted:?} as waiting, in flight and dead, but has {found:?}");
        return broken(name, &what);
    }
    Ok(())
}

/// Each worker either waits, or has a message in flight.
fn check_workers(ctx: &View, name: &str) -> Result<(), Status> {
    let mut idle = 0;
    for entry in WORKERS.prefix(ctx, &(name,)) {
        let ((_, worker), row) = entry?;
        let is_idle = IDLE.contains(ctx, &(name, row.until_ms, &worker));
        let message = MESSAGES.get(ctx, &(name, row.id))?;
        if is_idle == message.is_some_and(|message| message.in_flight && message.worker == worker) {
            return broken(name, &format!("has lost track of the worker {worker:?}"));
        }
        idle += u64::from(is_idle);
    }
    if ctx.count(&IDLE.prefix(ctx, &(name,)).into()) != idle {
        return broken(name, "would deliver to a worker that does not wait");
    }
    Ok(())
}

/// The times and ids of the messages that need a timer: those in flight, and the next one if a
/// worker waits for it.
fn awaited(ctx: &View, name: &str) -> Result<Vec<(u64, u64)>, Status> {
    let mut awaited = Vec::new();
    for entry in MESSAGES.prefix(ctx, &(name,)) {
        let ((_, id), message) = entry?;
        awaited.extend(message.in_flight.then_some((message.since_ms, id)));
    }
    let last = IDLE.prefix(ctx, &(name,)).reverse().limit(1).keys().next().transpose()?;
    if last.is_some_and(|(_, until_ms, _)| until_ms > ctx.now_ms()) {
        awaited.extend(queue::next(ctx, name)?);
    }
    Ok(awaited)
}

fn broken(name: &str, what: &str) -> Result<(), Status> {
    Err(Status::internal(format!("queue {name:?} {what}")))
}
