//! Tests of what `queue.proto` documents, on the SDK's in-memory host, whose clock the tests set.

mod timeouts;

use std::time::Duration;

use balsa_sdk::testing::{Host, Live};
use balsa_sdk::{Bytes, Code, Map};
use proptest::prelude::*;

use super::*;
use crate::rows::{BODIES, DEAD, IDLE, MESSAGES, SCHEDULE, WORKERS, WorkerRow};

const SECOND: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);

/// A host with helpers for common calls. The queue is `mail`, with a visibility timeout of 30 s.
struct Mail(Host);

impl Mail {
    fn new() -> Self {
        let mut host = Host::with(&rows::COLLECTIONS);
        host.set_now(1_000_000 * SECOND);
        let mut mail = Self(host);
        mail.configure(5);
        mail
    }

    fn configure(&mut self, max_attempts: u32) {
        let settings = Some(Settings { max_attempts, visibility_ms: 0 });
        self.0
            .command(Queues::configure, ConfigureRequest { queue: "mail".into(), settings })
            .unwrap();
    }

    fn enqueue(&mut self, body: &str, delay: Duration) -> u64 {
        let body = Bytes::copy_from_slice(body.as_bytes());
        let request =
            EnqueueRequest { queue: "mail".into(), body, delay_ms: delay.as_millis() as u64 };
        self.0.command(Queues::enqueue, request).unwrap().id
    }

    fn enqueue_all(&mut self, bodies: &[&str]) {
        for body in bodies {
            self.enqueue(body, Duration::ZERO);
        }
    }

    fn dequeue(&mut self, limit: u32) -> Vec<Delivery> {
        let request = DequeueRequest { queue: "mail".into(), limit, visibility_ms: 0 };
        self.0.command(Queues::dequeue, request).unwrap().deliveries
    }

    /// Dequeues messages and returns their bodies.
    fn bodies(&mut self, limit: u32) -> Vec<String> {
        self.dequeue(limit)
            .into_iter()
            .map(|delivery| String::from_utf8(delivery.body.to_vec()).unwrap())
            .collect()
    }

    /// Dequeues a message and returns its receipt.
    fn receipt(&mut self) -> String {
        self.dequeue(1).pop().expect("a message is available").receipt
    }

    fn ack(&mut self, receipt: &str) -> u32 {
        self.ack_and_ask(&[receipt], "", 0)
    }

    fn ack_and_ask(&mut self, receipts: &[&str], worker: &str, wait_s: u64) -> u32 {
        let receipts = receipts.iter().map(|receipt| (*receipt).into()).collect();
        let (queue, worker, wait_ms) = ("mail".into(), worker.into(), wait_s * 1000);
        let request = AckRequest { queue, receipts, worker, wait_ms };
        self.0.command(Queues::ack, request).unwrap().acked
    }

    /// A worker that waits for ten seconds, and its stream.
    fn worker(&mut self, name: &str) -> Worker {
        self.ack_and_ask(&[], name, 10);
        let request = ReceiveRequest { queue: "mail".into(), worker: name.into() };
        Worker { name: name.into(), stream: Live::new(Queues::receive, request) }
    }

    fn nack(&mut self, receipt: &str, delay: Duration) -> Result<NackResponse, Status> {
        let (queue, receipt, delay_ms) = ("mail".into(), receipt.into(), delay.as_millis() as u64);
        self.0.command(
            Queues::nack,
            NackRequest { queue, receipt, delay_ms, error: "no such address".into() },
        )
    }

    fn extend(&mut self, receipt: &str, visibility: Duration) -> Result<ExtendResponse, Status> {
        let (queue, receipt, visibility_ms) =
            ("mail".into(), receipt.into(), visibility.as_millis() as u64);
        self.0.command(Queues::extend, ExtendRequest { queue, receipt, visibility_ms })
    }

    fn requeue(&mut self, ids: &[u64]) -> RequeueResponse {
        self.0
            .command(Queues::requeue, RequeueRequest { queue: "mail".into(), ids: ids.into() })
            .unwrap()
    }

    fn purge(&mut self, ids: &[u64]) -> PurgeResponse {
        self.0
            .command(Queues::purge, PurgeRequest { queue: "mail".into(), ids: ids.into() })
            .unwrap()
    }

    fn withdraw(&mut self, id: u64) -> Result<bool, Code> {
        let response =
            self.0.command(Queues::withdraw, WithdrawRequest { queue: "mail".into(), id });
        response.map(|response| response.delivered).map_err(|status| status.code())
    }

    fn stats(&mut self) -> Stats {
        self.0
            .query(Queues::get_stats, GetStatsRequest { queue: "mail".into() })
            .unwrap()
            .stats
            .unwrap()
    }

    /// Numbers of messages that are waiting, in flight, and dead letters.
    fn counts(&mut self) -> (u64, u64, u64) {
        let stats = self.stats();
        (stats.waiting, stats.in_flight, stats.dead)
    }

    fn message(&mut self, id: u64) -> Result<Message, Status> {
        let response =
            self.0.query(Queues::get_message, GetMessageRequest { queue: "mail".into(), id });
        response.map(|response| response.message.unwrap())
    }

    fn dead(&mut self) -> Vec<Message> {
        let request = ListDeadRequest { queue: "mail".into(), ..Default::default() };
        self.0.query(Queues::list_dead, request).unwrap().messages
    }

    /// Turns waiting messages into dead letters.
    fn kill(&mut self, count: u32) {
        self.configure(1);
        for delivery in self.dequeue(count) {
            assert!(self.nack(&delivery.receipt, Duration::ZERO).unwrap().dead);
        }
    }
}

/// A worker that uses Receive.
struct Worker {
    name: String,
    stream: Live<ReceiveRequest, ReceiveResponse>,
}

impl Worker {
    /// The deliveries since the last call.
    fn deliveries(&mut self, mail: &mut Mail) -> Vec<Delivery> {
        let responses = self.stream.next(&mut mail.0).unwrap();
        responses.into_iter().map(|response| response.delivery.unwrap()).collect()
    }

    /// The bodies of the deliveries since the last call.
    fn bodies(&mut self, mail: &mut Mail) -> Vec<Bytes> {
        self.deliveries(mail).into_iter().map(|delivery| delivery.body).collect()
    }

    /// Acknowledges a message, and asks for the next one.
    fn ack(&self, mail: &mut Mail, receipt: &str) -> u32 {
        mail.ack_and_ask(&[receipt], &self.name, 10)
    }

    fn has_ended(&mut self, mail: &mut Mail) -> bool {
        assert!(self.deliveries(mail).is_empty());
        self.stream.has_ended()
    }
}

#[test]
fn the_conformance_scripts_pass_on_this_host_too() {
    balsa_conformance::run_natively::<QueueServer<Queues>>(BALSA_EXPORTS, "modules/queue").unwrap();
}

#[test]
fn receipts_that_a_restore_has_lost_match_no_later_delivery() {
    let [mut lost, mut restored] = [Mail::new(), Mail::new()];
    lost.enqueue_all(&["in the backup", "lost"]);
    restored.enqueue_all(&["in the backup"]);
    restored.0.restore_at(1000);
    assert_eq!(restored.enqueue("new", Duration::ZERO), 1001);
    for _ in 0..2 {
        let (old, new) = (lost.receipt(), restored.receipt());
        assert_eq!((restored.ack(&old), restored.ack(&new)), (0, 1));
    }
}

#[test]
fn calls_at_one_log_index_get_their_own_ids_and_receipts() {
    let mut mail = Mail::new();
    mail.0.set_caller("module:shop", &[]);
    let queue = || "mail".to_owned();
    let command = mail.0.change(|ctx| {
        let enqueue = EnqueueRequest { queue: queue(), ..EnqueueRequest::default() };
        let ids = [Queues::enqueue(ctx, enqueue.clone())?.id, Queues::enqueue(ctx, enqueue)?.id];
        let dequeue = DequeueRequest { queue: queue(), limit: 1, visibility_ms: 0 };
        let first = Queues::dequeue(ctx, dequeue.clone())?.deliveries.remove(0);
        let receipt = first.receipt.clone();
        Queues::nack(ctx, NackRequest { queue: queue(), receipt, ..NackRequest::default() })?;
        Ok((ids, first, Queues::dequeue(ctx, dequeue)?.deliveries.remove(0)))
    });
    let (ids, first, again) = command.unwrap();
    assert_eq!((ids, first.id, again.id), ([1, 2], 1, 1));
    assert_eq!((mail.ack(&first.receipt), mail.ack(&again.receipt)), (0, 1));
    assert_eq!(mail.dequeue(10)[0].id, 2);
}

#[test]
fn messages_come_in_the_order_in_which_they_were_enqueued() {
    let mut mail = Mail::new();
    mail.enqueue_all(&["a", "b", "c"]);
    assert_eq!(mail.bodies(2), ["a", "b"]);
    assert_eq!(mail.bodies(2), ["c"]);
    assert!(mail.bodies(2).is_empty());
}

#[test]
fn a_delayed_message_is_delivered_after_its_delay() {
    let mut mail = Mail::new();
    mail.enqueue("later", 10 * SECOND);
    mail.enqueue("now", Duration::ZERO);
    assert_eq!(mail.bodies(10), ["now"]);
    mail.0.advance(10 * SECOND - MS);
    assert!(mail.bodies(10).is_empty());
    mail.0.advance(MS);
    assert_eq!(mail.bodies(10), ["later"]);
}

#[test]
fn an_acknowledged_message_is_deleted() {
    let mut mail = Mail::new();
    let before = mail.0.state().len();
    mail.enqueue("a", Duration::ZERO);
    let receipt = mail.receipt();
    assert_eq!((mail.ack(&receipt), mail.ack(&receipt)), (1, 0));
    assert_eq!((mail.counts(), mail.0.state().len()), ((0, 0, 0), before));
}

#[test]
fn an_unacknowledged_message_is_delivered_again() {
    let mut mail = Mail::new();
    mail.enqueue("a", Duration::ZERO);
    let first = mail.dequeue(1).remove(0);
    mail.0.advance(30 * SECOND - MS);
    assert!(mail.dequeue(1).is_empty());
    mail.0.advance(MS);
    let second = mail.dequeue(1).remove(0);
    assert_eq!((second.id, first.attempt, second.attempt), (first.id, 1, 2));
    assert_eq!((mail.ack(&first.receipt), mail.ack(&second.receipt)), (0, 1));
}

#[test]
fn a_receipt_is_valid_after_the_timeout_until_the_next_delivery() {
    let mut mail = Mail::new();
    mail.enqueue("a", Duration::ZERO);
    let receipt = mail.receipt();
    mail.0.advance(60 * SECOND);
    assert_eq!(mail.ack(&receipt), 1);
}

#[test]
fn a_nacked_message_is_delivered_after_its_delay() {
    let mut mail = Mail::new();
    mail.enqueue_all(&["a", "b"]);
    let receipt = mail.receipt();
    mail.nack(&receipt, 5 * SECOND).unwrap();
    assert_eq!(mail.counts(), (2, 0, 0));
    assert_eq!(mail.bodies(10), ["b"]);
    mail.0.advance(5 * SECOND);
    assert_eq!(mail.bodies(10), ["a"]);
}

#[test]
fn an_extended_message_stays_in_flight() {
    let mut mail = Mail::new();
    mail.enqueue("a", Duration::ZERO);
    let receipt = mail.receipt();
    mail.0.advance(29 * SECOND);
    mail.extend(&receipt, 10 * SECOND).unwrap();
    mail.0.advance(10 * SECOND - MS);
    assert!(mail.dequeue(1).is_empty());
    assert_eq!(mail.ack(&receipt), 1);
}

#[test]
fn a_receipt_is_valid_for_one_delivery() {
    let mut mail = Mail::new();
    mail.enqueue("a", Duration::ZERO);
    let old = mail.receipt();
    mail.nack(&old, Duration::ZERO).unwrap();
    mail.receipt();
    for refused in
        [mail.nack(&old, Duration::ZERO).unwrap_err(), mail.extend(&old, SECOND).unwrap_err()]
    {
        assert_eq!(refused.code(), Code::FailedPrecondition);
        assert_eq!(refused.message(), "the receipt 1.1 has expired");
    }
}

#[test]
fn a_nack_or_timeout_of_the_last_attempt_creates_a_dead_letter() {
    let mut mail = Mail::new();
    mail.configure(2);
    mail.enqueue_all(&["given back", "timed out"]);
    for attempt in 1..=2 {
        let deliveries = mail.dequeue(2);
        let dead = mail.nack(&deliveries[0].receipt, 30 * SECOND).unwrap().dead;
        assert_eq!((deliveries.len(), dead), (2, attempt == 2));
        mail.0.advance(30 * SECOND);
    }
    assert!(mail.dequeue(2).is_empty());
    assert_eq!(mail.counts(), (0, 0, 2));
    let dead = mail.dead();
    assert_eq!((dead[0].last_error.as_str(), dead[1].last_error.as_str()), ("no such address", ""));
    assert_eq!((dead[0].state(), dead[0].attempts), (State::Dead, 2));
}

#[test]
fn a_timeout_ends_without_a_worker() {
    let mut mail = Mail::new();
    mail.configure(2);
    let id = mail.enqueue("a", Duration::ZERO);
    let receipt = mail.receipt();
    mail.0.advance(30 * SECOND);
    assert_eq!((mail.counts(), mail.message(id).unwrap().state()), ((1, 0, 0), State::Waiting));
    // The receipt is valid once more, and then not.
    mail.nack(&receipt, Duration::ZERO).unwrap();
    assert_eq!(mail.nack(&receipt, Duration::ZERO).unwrap_err().code(), Code::FailedPrecondition);
    mail.receipt();
    mail.0.advance(30 * SECOND);
    assert_eq!((mail.counts(), mail.0.alarm()), ((0, 0, 1), None));
}

#[test]
fn requeue_resets_attempts_but_not_receipts() {
    let mut mail = Mail::new();
    mail.enqueue_all(&["a", "b"]);
    mail.kill(2);
    assert_eq!(mail.requeue(&[2, 7]), RequeueResponse { requeued: 1, more: true });
    assert_eq!(mail.requeue(&[]), RequeueResponse { requeued: 1, more: false });
    let deliveries = mail.dequeue(2);
    // Both were requeued at the same time, so they are ordered by id.
    let seen: Vec<_> = deliveries.iter().map(|delivery| (delivery.id, delivery.attempt)).collect();
    assert_eq!(seen, [(1, 1), (2, 1)]);
    assert_eq!((mail.ack("1.1"), mail.ack("1.2")), (0, 1));
}

#[test]
fn a_purged_dead_letter_is_deleted() {
    let mut mail = Mail::new();
    let before = mail.0.state().len();
    mail.enqueue_all(&["a", "b"]);
    mail.kill(2);
    assert_eq!(mail.purge(&[1]), PurgeResponse { purged: 1, more: true });
    assert_eq!(mail.message(1).unwrap_err().code(), Code::NotFound);
    assert_eq!(mail.message(2).unwrap().body, "b");
    assert_eq!(mail.purge(&[]), PurgeResponse { purged: 1, more: false });
    assert_eq!(mail.0.state().len(), before);
}

#[test]
fn a_message_can_be_read_in_every_state() {
    let mut mail = Mail::new();
    mail.configure(1);
    let id = mail.enqueue("a", Duration::ZERO);
    assert_eq!(mail.message(id).unwrap().state(), State::Waiting);
    let receipt = mail.receipt();
    assert_eq!(mail.message(id).unwrap().state(), State::InFlight);
    mail.nack(&receipt, Duration::ZERO).unwrap();
    assert_eq!(mail.message(id).unwrap().state(), State::Dead);
}

#[test]
fn stats_have_the_time_of_the_next_message() {
    let mut mail = Mail::new();
    assert_eq!(mail.stats().next_ms, 0);
    mail.enqueue("a", 5 * SECOND);
    mail.enqueue("b", SECOND);
    let now_ms = mail.0.now().as_millis() as u64;
    assert_eq!((mail.counts(), mail.stats().next_ms), ((2, 0, 0), now_ms + 1000));
    mail.0.advance(SECOND);
    mail.dequeue(1);
    assert_eq!((mail.counts(), mail.stats().next_ms), ((1, 1, 0), now_ms + 5000));
}

#[test]
fn queues_are_independent() {
    let mut mail = Mail::new();
    mail.enqueue("a", Duration::ZERO);
    // Also if one name is a prefix of the other.
    for queue in ["mai", "mail2"] {
        let request = EnqueueRequest { queue: queue.into(), ..Default::default() };
        mail.0.command(Queues::enqueue, request).unwrap();
    }
    assert_eq!(mail.bodies(10), ["a"]);
    let queues = mail.0.query(Queues::list_queues, ListQueuesRequest::default()).unwrap().queues;
    let waiting: Vec<_> =
        queues.iter().map(|stats| (stats.queue.as_str(), stats.waiting)).collect();
    assert_eq!(waiting, [("mai", 1), ("mail", 0), ("mail2", 1)]);
}

#[test]
fn a_missing_queue_is_not_found() {
    let mut host = Host::with(&rows::COLLECTIONS);
    let request = DequeueRequest { queue: "mail".into(), ..Default::default() };
    assert_eq!(host.command(Queues::dequeue, request).unwrap_err().code(), Code::NotFound);
}

#[test]
fn deliveries_fit_a_response() {
    let mut mail = Mail::new();
    let body = "b".repeat(limits::BODY_MAX);
    for _ in 0..20 {
        mail.enqueue(&body, Duration::ZERO);
    }
    assert_eq!((mail.dequeue(100).len(), mail.dequeue(100).len()), (12, 8));
}

#[test]
fn one_dequeue_creates_at_most_500_dead_letters() {
    let mut mail = Mail::new();
    mail.configure(1);
    for _ in 0..700 {
        mail.enqueue("a", Duration::ZERO);
    }
    while !mail.dequeue(100).is_empty() {}
    mail.0.advance_without_timers(30 * SECOND);
    mail.enqueue("new", Duration::ZERO);
    let mut dequeue = || {
        mail.0
            .command(Queues::dequeue, DequeueRequest { queue: "mail".into(), ..Default::default() })
    };
    let first = dequeue().unwrap();
    assert_eq!((first.deliveries.len(), first.more), (0, true));
    let second = dequeue().unwrap();
    assert_eq!((&second.deliveries[0].body[..], second.more), (&b"new"[..], false));
    assert_eq!(mail.counts(), (0, 1, 700));
}

#[test]
fn a_message_is_sent_to_one_of_the_workers_that_wait() {
    let mut mail = Mail::new();
    let mut workers: Vec<_> = (0..100).map(|number| mail.worker(&format!("w{number}"))).collect();
    assert!(workers.iter_mut().all(|worker| worker.deliveries(&mut mail).is_empty()));
    let before = mail.0.index();
    mail.enqueue("a", Duration::ZERO);
    let sent: Vec<_> = workers.iter_mut().flat_map(|worker| worker.bodies(&mut mail)).collect();
    assert_eq!((sent, mail.counts()), (vec![Bytes::from("a")], (0, 1, 0)));
    assert_eq!(mail.0.index(), before + 1, "without another command");
}

#[test]
fn a_worker_is_sent_one_message_at_a_time_in_order() {
    let mut mail = Mail::new();
    mail.enqueue_all(&["a", "b"]);
    let mut worker = mail.worker("ann");
    mail.enqueue("c", Duration::ZERO);
    for (body, receipt) in [("a", "1.1"), ("b", "2.1"), ("c", "3.1")] {
        // Asking again changes nothing.
        mail.ack_and_ask(&[], "ann", 10);
        let deliveries = worker.deliveries(&mut mail);
        assert_eq!((deliveries.len(), &deliveries[0].body[..]), (1, body.as_bytes()));
        assert_eq!((deliveries[0].receipt.as_str(), worker.ack(&mut mail, receipt)), (receipt, 1));
    }
    assert_eq!((worker.deliveries(&mut mail).len(), mail.counts()), (0, (0, 0, 0)));
}

#[test]
fn a_worker_is_sent_a_delayed_message_when_it_becomes_available() {
    let mut mail = Mail::new();
    // As long as no worker waits, it has no alarm, as in earlier versions of this module.
    mail.enqueue("later", 5 * SECOND);
    assert_eq!(mail.0.alarm(), None);
    let (mut ann, mut bob) = (mail.worker("ann"), mail.worker("bob"));
    mail.enqueue("soon", 2 * SECOND);
    mail.0.advance(2 * SECOND - MS);
    assert!(ann.deliveries(&mut mail).is_empty() && bob.deliveries(&mut mail).is_empty());
    mail.0.advance(MS);
    assert_eq!(bob.bodies(&mut mail), ["soon"]);
    mail.0.advance(3 * SECOND);
    assert_eq!(ann.bodies(&mut mail), ["later"]);
}

#[test]
fn an_unacknowledged_message_is_sent_to_another_worker() {
    let mut mail = Mail::new();
    mail.enqueue("a", Duration::ZERO);
    let mut ann = mail.worker("ann");
    let first = ann.deliveries(&mut mail).remove(0);
    mail.0.advance(29 * SECOND);
    let mut bob = mail.worker("bob");
    assert!(bob.deliveries(&mut mail).is_empty() && !ann.has_ended(&mut mail));
    mail.0.advance(SECOND);
    let second = bob.deliveries(&mut mail).remove(0);
    assert_eq!((second.id, first.attempt, second.attempt), (first.id, 1, 2));
    assert!(ann.has_ended(&mut mail));
    assert_eq!((ann.ack(&mut mail, &first.receipt), bob.ack(&mut mail, &second.receipt)), (0, 1));
}

#[test]
fn workers_that_have_left_use_no_attempts() {
    for max_attempts in [1, 2, 5] {
        let mut mail = Mail::new();
        mail.configure(max_attempts);
        let mut ann = mail.worker("ann");
        mail.ack_and_ask(&[], "ann", 3000);
        for number in 0..20 {
            mail.ack_and_ask(&[], &format!("gone-{number}"), 3600);
        }
        mail.enqueue("a", Duration::ZERO);
        mail.0.advance(31 * SECOND);
        assert!(ann.has_ended(&mut mail));
        assert_eq!(mail.worker("ann").deliveries(&mut mail)[0].attempt, 1);
    }
}

#[test]
fn a_message_that_crashes_its_workers_becomes_a_dead_letter() {
    for (max_attempts, expected) in [(1, &[1][..]), (3, &[1, 1, 2, 3])] {
        let mut mail = Mail::new();
        mail.configure(max_attempts);
        mail.enqueue("poison", 5 * SECOND);
        let mut attempts = Vec::new();
        for number in 0..40 {
            let mut worker = mail.worker(&format!("w{number}"));
            mail.0.advance(9 * SECOND);
            attempts.extend(worker.deliveries(&mut mail).iter().map(|it| it.attempt));
        }
        assert_eq!((&attempts[..], mail.counts()), (expected, (0, 0, 1)));
    }
}

#[test]
fn any_call_of_a_waiting_worker_makes_its_attempt_count() {
    let calls: [fn(&mut Mail); 4] = [
        |mail| drop(mail.worker("ann")),
        |mail| assert!(mail.extend("1.1", SECOND).is_ok()),
        |mail| assert!(mail.nack("1.1", SECOND).is_ok()),
        |mail| {
            mail.0.advance(31 * SECOND);
            mail.nack("1.1", SECOND).unwrap();
        },
    ];
    for call in calls {
        let mut mail = Mail::new();
        mail.worker("ann");
        mail.enqueue("a", Duration::ZERO);
        call(&mut mail);
        mail.0.advance(30 * SECOND);
        assert_eq!(mail.dequeue(1)[0].attempt, 2);
    }
}

#[test]
fn a_message_can_be_withdrawn_unless_it_is_in_flight() {
    let mut mail = Mail::new();
    let mut ann = mail.worker("ann");
    let (first, second) = (mail.enqueue("a", SECOND), mail.enqueue("b", 2 * SECOND));
    assert_eq!((mail.withdraw(first), mail.withdraw(first)), (Ok(false), Err(Code::NotFound)));
    mail.0.advance(2 * SECOND);
    assert_eq!(ann.bodies(&mut mail), ["b"]);
    assert_eq!(mail.withdraw(second), Err(Code::FailedPrecondition));
    mail.nack("2.1", SECOND).unwrap();
    assert_eq!((mail.withdraw(second), mail.counts()), (Ok(true), (0, 0, 0)));
}

#[test]
fn a_worker_that_does_not_ask_again_gets_no_message() {
    let mut mail = Mail::new();
    let (mut ann, mut bob) = (mail.worker("ann"), mail.worker("bob"));
    assert!(!ann.has_ended(&mut mail));
    mail.0.advance(9 * SECOND);
    mail.ack_and_ask(&[], "bob", 10);
    mail.0.advance(SECOND);
    assert!(ann.has_ended(&mut mail) && !bob.has_ended(&mut mail));
    mail.0.advance(9 * SECOND);
    assert!(bob.has_ended(&mut mail));
    mail.enqueue("a", Duration::ZERO);
    assert_eq!((mail.counts(), mail.bodies(1)), ((1, 0, 0), vec!["a".to_owned()]));
}

#[test]
fn the_worker_that_has_asked_last_gets_the_next_message() {
    let mut mail = Mail::new();
    // Others may have disconnected.
    mail.worker("bob");
    mail.0.advance(SECOND);
    let mut ann = mail.worker("ann");
    mail.enqueue("a", Duration::ZERO);
    assert_eq!(ann.bodies(&mut mail), ["a"]);
}

#[test]
fn a_worker_that_opens_its_stream_again_is_sent_its_message_again() {
    let mut mail = Mail::new();
    mail.enqueue_all(&["a", "b"]);
    let first = mail.worker("ann").deliveries(&mut mail);
    assert_eq!(mail.worker("ann").deliveries(&mut mail), first);
}

#[test]
fn a_stream_ends_if_its_worker_does_not_ask_for_more() {
    let mut mail = Mail::new();
    mail.enqueue_all(&["a", "b"]);
    let mut worker = mail.worker("ann");
    let receipt = worker.deliveries(&mut mail).remove(0).receipt;
    mail.ack(&receipt);
    assert!(worker.has_ended(&mut mail));
    let mut worker = mail.worker("ann");
    let receipt = worker.deliveries(&mut mail).remove(0).receipt;
    mail.nack(&receipt, Duration::ZERO).unwrap();
    assert!(worker.has_ended(&mut mail));
    assert!(mail.0.state().keys().all(|key| !key.starts_with(b"workers")), "{}", mail.0.dump());
}

#[test]
fn an_extended_message_stays_with_its_worker() {
    let mut mail = Mail::new();
    mail.enqueue("a", Duration::ZERO);
    let mut worker = mail.worker("ann");
    let receipt = worker.deliveries(&mut mail).remove(0).receipt;
    mail.0.advance(29 * SECOND);
    mail.extend(&receipt, 10 * SECOND).unwrap();
    mail.0.advance(9 * SECOND);
    assert!(!worker.has_ended(&mut mail));
    assert_eq!(mail.worker("ann").bodies(&mut mail), ["a"]);
}

#[test]
fn alarms_deliver_what_is_too_much_for_one_command() {
    let mut mail = Mail::new();
    let count = 3 * limits::PUSHED_MAX as u32;
    for _ in 0..count {
        mail.enqueue("a", Duration::ZERO);
    }
    mail.kill(count);
    mail.configure(2);
    let names: Vec<_> = (0..count).map(|number| format!("w{number}")).collect();
    names.iter().for_each(|name| drop(mail.worker(name)));
    assert_eq!(mail.requeue(&[]).requeued, count);
    assert_eq!(mail.counts().1, limits::PUSHED_MAX as u64);
    mail.0.advance(MS);
    assert_eq!(mail.counts(), (0, count.into(), 0));
}

#[test]
fn a_late_alarm_ignores_what_was_delivered_meanwhile() {
    let mut mail = Mail::new();
    mail.worker("ann");
    mail.enqueue_all(&["in flight"]);
    mail.worker("bob");
    mail.enqueue("delivered", 5 * SECOND);
    mail.enqueue("acknowledged", 4 * SECOND);
    mail.0.advance_without_timers(20 * SECOND);
    let receipt = mail.receipt();
    mail.receipt();
    mail.ack(&receipt);
    mail.0.advance(Duration::ZERO);
    assert_eq!(mail.counts(), (0, 2, 0));
}

#[test]
fn a_timeout_ends_before_a_late_alarm() {
    for (max_attempts, state) in [(2, State::Waiting), (1, State::Dead)] {
        let mut mail = Mail::new();
        mail.configure(max_attempts);
        let id = mail.enqueue("a", Duration::ZERO);
        let mut worker = mail.worker("ann");
        assert_eq!(worker.bodies(&mut mail), ["a"]);
        mail.0.advance_without_timers(30 * SECOND);
        assert_eq!(mail.message(id).unwrap().state(), state);
        assert!(worker.has_ended(&mut mail));
        let again = mail.worker("ann").deliveries(&mut mail);
        assert_eq!(again.first().map(|it| it.attempt), (state == State::Waiting).then_some(2));
    }
}

#[test]
fn workers_that_do_not_ask_again_are_removed() {
    let mut mail = Mail::new();
    for number in 0..100 {
        mail.worker(&format!("w{number}"));
        mail.0.advance(SECOND);
    }
    assert!(mail.rows(WORKERS) < 20, "{}", mail.0.dump());
}

#[test]
fn a_worker_can_ask_again_after_a_version_without_workers() {
    let mut mail = Mail::new();
    mail.enqueue("a", Duration::ZERO);
    // That version has returned the message to its queue, and left this.
    let row = WorkerRow { until_ms: 0, id: 1 };
    mail.0.change(|ctx| WORKERS.insert(ctx, &("mail", "ann"), &row)).unwrap();
    assert_eq!(mail.worker("ann").bodies(&mut mail), ["a"]);
}

#[test]
fn a_worker_can_ask_before_its_queue_exists() {
    let mut host = Host::with(&rows::COLLECTIONS);
    let request = AckRequest { queue: "new".into(), worker: "ann".into(), ..Default::default() };
    host.command(Queues::ack, request).unwrap();
    let request = GetStatsRequest { queue: "new".into() };
    assert_eq!(host.query(Queues::get_stats, request).unwrap().stats.unwrap().waiting, 0);
}

#[test]
fn requests_beyond_the_limits_are_refused() {
    let mut mail = Mail::new();
    let body = vec![0; limits::BODY_MAX + 1].into();
    let refused =
        mail.0.command(Queues::enqueue, EnqueueRequest { queue: "mail".into(), body, delay_ms: 0 });
    assert_eq!(
        refused.unwrap_err().message(),
        "the length of body is 262145: at most 262144 is allowed"
    );
    let settings = Some(Settings { max_attempts: 1001, visibility_ms: 0 });
    let refused =
        mail.0.command(Queues::configure, ConfigureRequest { queue: "mail".into(), settings });
    assert_eq!(refused.unwrap_err().message(), "max_attempts is 1001: at most 1000 is allowed");
    let refused = mail.0.command(Queues::enqueue, EnqueueRequest::default());
    assert_eq!(refused.unwrap_err().message(), "queue is empty");
    let refused = mail.0.command(
        Queues::ack,
        AckRequest { queue: "mail".into(), receipts: vec!["x".into()], ..Default::default() },
    );
    assert_eq!(refused.unwrap_err().message(), "\"x\" is not a receipt");
    let request =
        AckRequest { queue: "mail".into(), worker: "w".repeat(129), ..Default::default() };
    let refused = mail.0.command(Queues::ack, request);
    assert_eq!(
        refused.unwrap_err().message(),
        "the length of worker is 129: at most 128 is allowed"
    );
    let request = ReceiveRequest { queue: "mail".into(), worker: String::new() };
    let refused = mail.0.stream(Queues::receive, request);
    assert_eq!(refused.unwrap_err().message(), "worker is empty");
    let (queue, worker) = ("mail".into(), "ann".into());
    let request = AckRequest { queue, worker, wait_ms: 3_600_001, ..Default::default() };
    let refused = mail.0.command(Queues::ack, request);
    assert_eq!(refused.unwrap_err().message(), "wait_ms is 3600001: at most 3600000 is allowed");
}

/// The entries of the schedule of that name.
const TIMEOUTS: Map<(u64, (String, u64)), ()> = Map::new("timeouts");

/// A random step. Numbers choose one of the receipts so far, valid or expired.
#[derive(Debug, Clone)]
enum Step {
    Enqueue(u64),
    Dequeue(u32),
    Ack(usize),
    Nack(usize),
    Extend(usize),
    Requeue,
    Purge(u64),
    Withdraw(u64),
    /// A worker asks for a message.
    Ask(usize),
    Wait(u64),
    Outage(u64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..20_u64).prop_map(Step::Enqueue),
        4 => (0..4_u32).prop_map(Step::Dequeue),
        2 => any::<usize>().prop_map(Step::Ack),
        2 => any::<usize>().prop_map(Step::Nack),
        1 => any::<usize>().prop_map(Step::Extend),
        1 => Just(Step::Requeue),
        1 => (0..20_u64).prop_map(Step::Purge),
        1 => (0..20_u64).prop_map(Step::Withdraw),
        3 => any::<usize>().prop_map(Step::Ask),
        3 => (0..20_u64).prop_map(Step::Wait),
        1 => (0..60_u64).prop_map(Step::Outage),
    ]
}

impl Mail {
    /// Runs a step, and returns how many messages it deleted.
    fn take(&mut self, step: Step, receipts: &mut Vec<String>) -> u64 {
        let pick = |number: usize| {
            receipts.get(number % receipts.len().max(1)).cloned().unwrap_or("0.0".into())
        };
        match step {
            Step::Enqueue(delay_s) => drop(self.enqueue("a", delay_s as u32 * SECOND)),
            Step::Dequeue(limit) => {
                receipts.extend(self.dequeue(limit).into_iter().map(|delivery| delivery.receipt))
            }
            Step::Ack(number) => return self.ack(&pick(number)).into(),
            Step::Nack(number) => drop(self.nack(&pick(number), SECOND)),
            Step::Extend(number) => drop(self.extend(&pick(number), 5 * SECOND)),
            Step::Requeue => drop(self.requeue(&[])),
            Step::Purge(id) => return self.purge(&[id]).purged.into(),
            Step::Withdraw(id) => return self.withdraw(id).is_ok().into(),
            Step::Ask(number) => {
                let deliveries = self.worker(["ann", "bob", "eve"][number % 3]).deliveries(self);
                receipts.extend(deliveries.into_iter().map(|delivery| delivery.receipt))
            }
            Step::Wait(seconds) => self.0.advance(seconds as u32 * SECOND),
            Step::Outage(seconds) => {
                self.0.pass_outage(seconds as u32 * SECOND);
                self.0.advance(Duration::ZERO);
            }
        }
        0
    }

    fn rows<K: balsa_sdk::Key, V>(&mut self, map: Map<K, V>) -> u64
    where
        V: balsa_sdk::Value,
    {
        self.0.read(|ctx| Ok(map.range(ctx, ..).keys().count() as u64)).unwrap()
    }

    /// Messages in flight with workers that use Receive.
    fn received(&mut self) -> u64 {
        let messages = self.0.read(|ctx| MESSAGES.range(ctx, ..).collect::<Result<Vec<_>, _>>());
        messages.unwrap().iter().filter(|(_, message)| !message.worker.is_empty()).count() as u64
    }

    /// Whether a worker waits although a message is available.
    fn has_missed_one(&mut self) -> bool {
        let now_ms = self.0.now().as_millis() as u64;
        let idle = self.0.read(|ctx| IDLE.range(ctx, ..).keys().collect::<Result<Vec<_>, _>>());
        let is_waiting = idle.unwrap().iter().any(|(_, until_ms, _)| *until_ms > now_ms);
        is_waiting && (1..=now_ms).contains(&self.stats().next_ms)
    }
}

proptest! {
    /// After any steps, no message is lost or stored twice, the counts are right, and no worker
    /// waits while a message is available.
    #[test]
    fn every_message_is_in_one_place(steps in prop::collection::vec(step(), 0..80)) {
        let mut mail = Mail::new();
        mail.configure(2);
        let mut receipts = Vec::new();
        let (mut enqueued, mut removed) = (0, 0);
        for step in steps {
            enqueued += u64::from(matches!(step, Step::Enqueue(_)));
            removed += mail.take(step, &mut receipts);
            let (waiting, in_flight, dead) = mail.counts();
            prop_assert_eq!(waiting + in_flight + dead, enqueued - removed);
            prop_assert_eq!(mail.rows(MESSAGES), waiting + in_flight);
            prop_assert_eq!(mail.rows(SCHEDULE), waiting + in_flight);
            // Also of delayed messages for which workers wait.
            prop_assert!((in_flight..=in_flight + waiting).contains(&mail.rows(TIMEOUTS)));
            prop_assert_eq!(mail.rows(DEAD), dead);
            prop_assert_eq!(mail.rows(BODIES), waiting + in_flight + dead);
            prop_assert_eq!(mail.rows(WORKERS), mail.rows(IDLE) + mail.received());
            prop_assert!(!mail.has_missed_one());
            prop_assert_eq!(mail.0.query(|ctx, ()| invariant::check(ctx), ()), Ok(()));
        }
    }
}
