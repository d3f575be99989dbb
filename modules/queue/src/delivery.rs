//! Dequeue, the answers with a receipt (Ack, Nack and Extend), and timeouts.

use balsa_sdk::{Bytes, Context, Status, View, page_limit};

use crate::queue::Open;
use crate::rows::{BODIES, MessageRow, SCHEDULE};
use crate::{AckRequest, AckResponse, Delivery, DequeueRequest, DequeueResponse};
use crate::{ExtendRequest, ExtendResponse, NackRequest, NackResponse, limits, workers};

/// Delivers available messages, in the order of the schedule. Messages without attempts left become
/// dead letters. The loop only adds entries to the schedule that are later than those it reads.
pub(crate) fn dequeue(
    ctx: &mut Context,
    request: DequeueRequest,
) -> Result<DequeueResponse, Status> {
    let mut queue = Open::existing(ctx, request.queue)?;
    let visibility_ms = limits::visibility(request.visibility_ms, queue.row.visibility_ms)?;
    // 0 means 1 here, not the maximum.
    let limit = page_limit(request.limit.max(1), limits::BATCH_MAX);
    let due = (queue.name.clone(), 0, 0)..(queue.name.clone(), ctx.now_ms() + 1, 0);

    let mut deliveries = Vec::new();
    let mut room = limits::DELIVERED_BYTES_MAX;
    for key in SCHEDULE.range(ctx, due.clone()).limit(limits::STEPS_MAX).keys() {
        let (_, _, id) = key?;
        let Some(message) = deliverable(ctx, &mut queue, id)? else { continue };
        if deliveries.len() == limit {
            break;
        }
        let body = BODIES.get_or_default(ctx, &(&queue.name, id))?;
        if body.len() > room {
            break;
        }
        room -= body.len();
        let message = deliver(ctx, &mut queue, id, message, String::new(), visibility_ms)?;
        deliveries.push(delivery(ctx, id, &message, body));
    }
    queue.save(ctx)?;
    let more = SCHEDULE.range(ctx, due).limit(1).keys().next().is_some();
    Ok(DequeueResponse { deliveries, more })
}

/// A message that is due in the schedule, if it can be delivered. Without attempts left it becomes a
/// dead letter, and after an outage it may still be in flight.
pub(crate) fn deliverable(
    ctx: &mut Context,
    queue: &mut Open,
    id: u64,
) -> Result<Option<MessageRow>, Status> {
    let Some(message) = queue.message(ctx, id)? else {
        return Err(Status::data_loss(format!("message {id} is scheduled but does not exist")));
    };
    if message.in_flight && !message.is_overdue(ctx) {
        return queue.postpone(ctx, id, message).map(|()| None);
    }
    if message.attempts < queue.row.max_attempts {
        return Ok(Some(message));
    }
    queue.take(ctx, id, &message)?;
    queue.make_dead(ctx, id, message)?;
    Ok(None)
}

/// Puts a message in flight for its next attempt. `worker` is empty for Dequeue.
pub(crate) fn deliver(
    ctx: &mut Context,
    queue: &mut Open,
    id: u64,
    message: MessageRow,
    worker: String,
    visibility_ms: u64,
) -> Result<MessageRow, Status> {
    queue.take(ctx, id, &message)?;
    let is_caller = worker.is_empty() || queue.is_asking(&worker);
    let message = MessageRow {
        attempts: message.attempts + u32::from(is_caller),
        deliveries: ctx.next_id(message.deliveries),
        unconfirmed: !is_caller,
        missed: message.missed || message.unconfirmed,
        worker,
        ..message
    };
    queue.make_in_flight(ctx, id, message, visibility_ms)
}

/// What a worker is sent for a message in flight.
pub(crate) fn delivery(ctx: &View, id: u64, message: &MessageRow, body: Bytes) -> Delivery {
    Delivery {
        id,
        receipt: Receipt { id, delivery: message.deliveries }.to_string(),
        body,
        attempt: message.attempt(),
        enqueued_ms: message.enqueued_ms,
        visible_ms: message.available_ms(ctx),
    }
}

pub(crate) fn ack(ctx: &mut Context, request: AckRequest) -> Result<AckResponse, Status> {
    let AckRequest { queue, receipts, worker, wait_ms } = request;
    limits::check_count("receipts", receipts.len(), limits::BATCH_MAX)?;
    let asks = !worker.is_empty();
    let mut queue = if asks { Open::or_new(ctx, queue)? } else { Open::existing(ctx, queue)? };
    let mut acked = 0;
    for receipt in &receipts {
        let receipt = Receipt::parse(receipt)?;
        if let Some(message) = receipt.find(ctx, &queue)? {
            queue.take(ctx, receipt.id, &message)?;
            queue.delete_body(ctx, receipt.id);
            acked += 1;
        }
    }
    if asks {
        workers::ask(ctx, &mut queue, &worker, wait_ms)?;
    }
    queue.save(ctx)?;
    Ok(AckResponse { acked })
}

pub(crate) fn nack(ctx: &mut Context, request: NackRequest) -> Result<NackResponse, Status> {
    limits::check_delay(request.delay_ms)?;
    limits::check_error(&request.error)?;
    let mut queue = Open::existing(ctx, request.queue)?;
    let (id, message) = Receipt::parse(&request.receipt)?.take(ctx, &mut queue)?;
    let message = MessageRow { last_error: request.error, ..message.at_rest() };
    let dead = message.attempts >= queue.row.max_attempts;
    let available_ms = if dead { 0 } else { ctx.now_ms() + request.delay_ms };
    if dead {
        queue.make_dead(ctx, id, message)?;
    } else {
        queue.make_waiting(ctx, id, message, available_ms)?;
    }
    queue.save(ctx)?;
    Ok(NackResponse { dead, available_ms })
}

pub(crate) fn extend(ctx: &mut Context, request: ExtendRequest) -> Result<ExtendResponse, Status> {
    let mut queue = Open::existing(ctx, request.queue)?;
    let visibility_ms = limits::visibility(request.visibility_ms, queue.row.visibility_ms)?;
    let (id, message) = Receipt::parse(&request.receipt)?.take(ctx, &mut queue)?;
    let visible_ms = queue.make_in_flight(ctx, id, message, visibility_ms)?.since_ms;
    queue.save(ctx)?;
    Ok(ExtendResponse { visible_ms })
}

/// Returns a message to its queue when its timeout has ended. If workers wait, it
/// also runs when a delayed message becomes available, and [`Open::save`] delivers that.
///
/// If the alarm is late, a message may have been delivered or even acknowledged before.
pub(crate) fn time_out(ctx: &mut Context, (name, id): (String, u64)) -> Result<(), Status> {
    let mut queue = Open::existing(ctx, name)?;
    match queue.message(ctx, id)? {
        Some(message) if message.is_overdue(ctx) => queue.time_out(ctx, id, message)?,
        Some(message) if message.in_flight => queue.postpone(ctx, id, message)?,
        _ => {}
    }
    queue.save(ctx).map(drop)
}

/// Identifies a delivery of a message: `17.1` is the first one of message 17.
struct Receipt {
    id: u64,
    delivery: u64,
}

impl Receipt {
    fn parse(text: &str) -> Result<Self, Status> {
        let parse = |(id, delivery): (&str, &str)| {
            Some(Self { id: id.parse().ok()?, delivery: delivery.parse().ok()? })
        };
        let receipt = text.split_once('.').and_then(parse);
        receipt.ok_or_else(|| Status::invalid_argument(format!("{text:?} is not a receipt")))
    }

    /// The message, if it was neither answered nor delivered again. Its timeout may have passed.
    fn find(&self, ctx: &View, queue: &Open) -> Result<Option<MessageRow>, Status> {
        let is_open = |message: &MessageRow| {
            (message.in_flight || message.timed_out) && message.deliveries == self.delivery
        };
        Ok(queue.message(ctx, self.id)?.filter(is_open))
    }

    fn take(&self, ctx: &mut Context, queue: &mut Open) -> Result<(u64, MessageRow), Status> {
        let Some(message) = self.find(ctx, queue)? else {
            return Err(Status::failed_precondition(format!("the receipt {self} has expired")));
        };
        queue.take(ctx, self.id, &message)?;
        Ok((self.id, message.confirmed()))
    }
}

impl std::fmt::Display for Receipt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.id, self.delivery)
    }
}
