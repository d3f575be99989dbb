//! Timeouts across outages, and what a message says of them.

use super::*;
use crate::rows::MessageRow;

const HOUR: Duration = Duration::from_secs(3600);

impl Mail {
    fn now_ms(&self) -> u64 {
        self.0.now().as_millis() as u64
    }

    /// Lets the rest of a timeout pass, and checks that the message stays in flight until then.
    #[track_caller]
    fn times_out_in(&mut self, id: u64, rest: Duration) {
        let visible_ms = self.now_ms() + rest.as_millis() as u64;
        for pause in [Duration::ZERO, rest - MS] {
            self.0.advance(pause);
            let message = self.message(id).unwrap();
            assert_eq!((message.state(), message.since_ms), (State::InFlight, visible_ms));
            assert_eq!((self.counts(), self.stats().next_ms), ((0, 1, 0), visible_ms));
            self.0.read(invariant::check).unwrap();
        }
        self.0.advance(MS);
        assert_eq!(self.counts().1, 0);
    }
}

#[test]
fn a_timeout_stands_still_while_the_cluster_is_down() {
    for outages in [&[SECOND][..], &[HOUR], &[HOUR, SECOND, HOUR]] {
        let mut mail = Mail::new();
        mail.0.pass_outage(HOUR);
        let id = mail.enqueue("a", Duration::ZERO);
        assert_eq!(mail.dequeue(1)[0].visible_ms, mail.now_ms() + 30_000);
        for outage in outages {
            mail.0.advance(SECOND);
            mail.0.pass_outage(*outage);
        }
        let rest = 30 * SECOND - outages.len() as u32 * SECOND;
        let visible_ms = mail.now_ms() + rest.as_millis() as u64;
        assert_eq!(mail.message(id).unwrap().since_ms, visible_ms);
        mail.0.advance(rest - MS);
        mail.times_out_in(id, MS);
        assert_eq!(mail.dequeue(1)[0].attempt, 2);
    }
}

#[test]
fn no_call_takes_a_message_between_an_outage_and_the_alarm() {
    let calls: [fn(&mut Mail); 5] = [
        |mail| assert!(mail.dequeue(1).is_empty()),
        |mail| assert!(mail.worker("bob").deliveries(mail).is_empty()),
        |mail| assert_eq!(mail.withdraw(1), Err(Code::FailedPrecondition)),
        |mail| assert_eq!(mail.message(1).unwrap().state(), State::InFlight),
        |mail| {
            let again = mail.worker("ann").deliveries(mail).remove(0);
            assert_eq!((&*again.receipt, again.visible_ms), ("1.1", mail.now_ms() + 30_000));
        },
    ];
    for (call, max_attempts) in calls.into_iter().flat_map(|call| [(call, 1), (call, 2)]) {
        let mut mail = Mail::new();
        mail.configure(max_attempts);
        let id = mail.enqueue("a", Duration::ZERO);
        mail.worker("ann");
        mail.0.pass_outage(HOUR);
        call(&mut mail);
        mail.times_out_in(id, 30 * SECOND);
    }
}

#[test]
fn a_worker_keeps_its_stream_and_its_message_over_an_outage() {
    let mut mail = Mail::new();
    let mut ann = mail.worker("ann");
    mail.enqueue("a", Duration::ZERO);
    assert_eq!(ann.bodies(&mut mail), ["a"]);
    mail.0.pass_outage(HOUR);
    assert!(!ann.has_ended(&mut mail));
    mail.0.advance(29 * SECOND);
    assert!(!ann.has_ended(&mut mail));
    assert_eq!(ann.ack(&mut mail, "1.1"), 1);
}

#[test]
fn delays_and_the_waits_of_workers_run_on_while_the_cluster_is_down() {
    let mut mail = Mail::new();
    mail.enqueue("a", HOUR);
    let mut gone = mail.worker("gone");
    mail.0.pass_outage(HOUR);
    mail.0.advance(Duration::ZERO);
    assert!(gone.has_ended(&mut mail));
    assert_eq!(mail.bodies(1), ["a"]);
}

#[test]
fn a_delivery_of_an_earlier_version_ends_by_log_time_unless_it_is_extended() {
    for is_extended in [false, true] {
        let mut mail = Mail::new();
        let id = mail.enqueue("a", Duration::ZERO);
        let receipt = mail.receipt();
        let as_before = |ctx: &mut Context| {
            let row = MESSAGES.get_or_default(ctx, &("mail", id))?;
            MESSAGES.insert(ctx, &("mail", id), &MessageRow { running_until_ms: 0, ..row })
        };
        mail.0.change(as_before).unwrap();
        if is_extended {
            mail.extend(&receipt, 30 * SECOND).unwrap();
        }
        mail.0.pass_outage(10 * SECOND);
        let rest = if is_extended { 30 * SECOND } else { 20 * SECOND };
        mail.0.advance(rest - MS);
        mail.times_out_in(id, MS);
    }
}

#[test]
fn a_message_says_whether_its_last_delivery_has_timed_out() {
    let endings: [fn(&mut Mail); 3] = [
        |mail| mail.0.advance(Duration::ZERO),
        |mail| assert!(mail.dequeue(1).is_empty()),
        |mail| assert!(mail.worker("ann").deliveries(mail).is_empty()),
    ];
    for ending in endings {
        let mut mail = Mail::new();
        mail.configure(2);
        let id = mail.enqueue("a", Duration::ZERO);
        let receipt = mail.receipt();
        mail.0.advance(30 * SECOND);
        assert!(mail.message(id).unwrap().timed_out);
        mail.nack(&receipt, Duration::ZERO).unwrap();
        assert!(!mail.message(id).unwrap().timed_out);
        mail.receipt();
        mail.0.advance_without_timers(30 * SECOND);
        assert!(mail.message(id).unwrap().timed_out);
        ending(&mut mail);
        let dead = mail.dead().remove(0);
        assert_eq!((dead.timed_out, &*dead.last_error), (true, "no such address"));
        mail.requeue(&[]);
        assert!(!mail.message(id).unwrap().timed_out);
    }
}

#[test]
fn a_nacked_dead_letter_has_not_timed_out() {
    let mut mail = Mail::new();
    mail.enqueue("a", Duration::ZERO);
    mail.kill(1);
    assert!(!mail.dead()[0].timed_out);
}
