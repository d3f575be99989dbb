//! Work queues: an example of an index. `proto/queue.proto` documents the service.
//!
//! - [`rows`]: the stored rows
//! - [`queue`]: settings, Enqueue, Withdraw, and the state changes of a message
//! - [`delivery`]: Dequeue, Ack, Nack and Extend, and the module's alarm
//! - [`workers`]: Receive, and workers that wait for messages
//! - [`dead`]: dead letters
//! - [`stats`]: the queries
//! - [`limits`]: limits of requests
//! - [`invariant`]: what must always be true
//!
//! One index, the schedule, orders all messages except dead letters by the time at which they
//! become available. A message in flight becomes available at the end of its visibility timeout.
//! The alarm returns it to the queue then, so that counts and dead letters are right without a
//! worker. The cost of each step does not depend on the length of the queue.
//!
//! The schedule is in log time, but a timeout is measured by `running_ms`, which leaves out outages.
//! So a message can come due too early, never too late. It is then postponed by what is left.

mod dead;
mod delivery;
mod invariant;
mod limits;
mod queue;
mod rows;
mod stats;
mod workers;

#[cfg(test)]
mod tests;

use balsa_sdk::{Context, Sender, Status, View};

balsa_sdk::include_proto!("queue.v1");

struct Queues;

impl Queue for Queues {
    fn configure(
        ctx: &mut Context,
        request: ConfigureRequest,
    ) -> Result<ConfigureResponse, Status> {
        queue::configure(ctx, request)
    }

    fn enqueue(ctx: &mut Context, request: EnqueueRequest) -> Result<EnqueueResponse, Status> {
        queue::enqueue(ctx, request)
    }

    fn withdraw(ctx: &mut Context, request: WithdrawRequest) -> Result<WithdrawResponse, Status> {
        queue::withdraw(ctx, request)
    }

    fn dequeue(ctx: &mut Context, request: DequeueRequest) -> Result<DequeueResponse, Status> {
        delivery::dequeue(ctx, request)
    }

    fn ack(ctx: &mut Context, request: AckRequest) -> Result<AckResponse, Status> {
        delivery::ack(ctx, request)
    }

    fn nack(ctx: &mut Context, request: NackRequest) -> Result<NackResponse, Status> {
        delivery::nack(ctx, request)
    }

    fn extend(ctx: &mut Context, request: ExtendRequest) -> Result<ExtendResponse, Status> {
        delivery::extend(ctx, request)
    }

    fn requeue(ctx: &mut Context, request: RequeueRequest) -> Result<RequeueResponse, Status> {
        dead::requeue(ctx, request)
    }

    fn purge(ctx: &mut Context, request: PurgeRequest) -> Result<PurgeResponse, Status> {
        dead::purge(ctx, request)
    }

    fn receive(
        ctx: &View,
        request: ReceiveRequest,
        out: &mut Sender<ReceiveResponse>,
    ) -> Result<(), Status> {
        workers::receive(ctx, request, out)
    }

    fn get_stats(ctx: &View, request: GetStatsRequest) -> Result<GetStatsResponse, Status> {
        stats::of_one(ctx, &request.queue)
    }

    fn list_queues(ctx: &View, request: ListQueuesRequest) -> Result<ListQueuesResponse, Status> {
        stats::of_all(ctx, request)
    }

    fn list_dead(ctx: &View, request: ListDeadRequest) -> Result<ListDeadResponse, Status> {
        dead::list(ctx, request)
    }

    fn get_message(ctx: &View, request: GetMessageRequest) -> Result<GetMessageResponse, Status> {
        stats::message(ctx, request)
    }
}

balsa_sdk::export!(
    QueueServer<Queues>,
    collections = rows::COLLECTIONS,
    shares_index = true,
    invariant = invariant::check
);
