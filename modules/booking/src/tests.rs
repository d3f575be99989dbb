//! Tests on the SDK's in-memory host, with the real ledger. They play the payment service.

use std::time::Duration;

use balsa_sdk::Code;
use balsa_sdk::effects::Response;
use balsa_sdk::testing::{Effect, Host, Live};

use super::*;
use crate::ledger::{
    GetBalanceRequest, LedgerClient, Limits, OpenAccountRequest, SetLimitsRequest,
};

const MS: Duration = Duration::from_millis(1);
const HOLD: Duration = Duration::from_secs(60);

struct Hall(Host);

impl Hall {
    /// Each account has credit for two deposits.
    fn new() -> Self {
        let mut host = Host::of(BALSA_EXPORTS);
        host.add(ledger_native::BALSA_EXPORTS.named("ledger"));
        for name in ["box-office", "customers/ann", "customers/bob", "savings"] {
            let limits = Some(Limits { least: Some(-1000), most: None });
            let request = OpenAccountRequest { name: name.into(), unit: "cent".into(), limits };
            host.request(LedgerClient::OPEN_ACCOUNT, &request).unwrap();
        }
        Self(host)
    }

    /// A hall in which ann has begun to pay for seat 7.
    fn paying() -> Self {
        let mut hall = Self::new();
        hall.hold(7, "ann").unwrap();
        hall.pay(7, "ann", "visa").unwrap();
        hall
    }

    /// The same with a service that sends webhooks, and the id of the charge.
    fn with_webhooks() -> (Self, String) {
        let mut hall = Self::paying();
        hall.0.configure(&[("confirm_ms", "60000")], settings::check).unwrap();
        let charge = hall.effect().key;
        (hall, charge)
    }

    /// Delivers an event about a charge for seat 7, and returns the result.
    fn deliver(&mut self, kind: &str, charge: &str) -> String {
        let event =
            Event { r#type: kind.into(), data: Some(Charge { id: charge.into(), seat: 7 }) };
        self.0.command(BoxOffice::receive, event).unwrap().result
    }

    fn hold(&mut self, seat: u32, customer: &str) -> Result<Seat, Code> {
        let request = HoldRequest { seat, customer: customer.into() };
        self.0.command(BoxOffice::hold, request).map_err(|status| status.code())
    }

    fn pay(&mut self, seat: u32, customer: &str, card: &str) -> Result<Seat, Code> {
        let request = PayRequest { seat, customer: customer.into(), card: card.into() };
        self.0.command(BoxOffice::pay, request).map_err(|status| status.code())
    }

    /// The only effect that waits.
    fn effect(&mut self) -> Effect {
        let mut effects = self.0.effects();
        assert_eq!(effects.len(), 1);
        effects.remove(0)
    }

    /// Answers that effect with a status, or gives it up.
    fn answer(&mut self, status: Option<u16>) -> Result<(), Status> {
        let effect = self.effect();
        match status {
            Some(status) => self.0.answer(&effect, Response::new(status, "")),
            None => self.0.give_up(&effect),
        }
    }

    /// The states of the taken seats. Checks that customers have paid a deposit for exactly these.
    fn states(&mut self) -> Vec<State> {
        self.0.check().unwrap();
        let taken = self.0.query(BoxOffice::get_seats, SeatsRequest {}).unwrap().taken;
        for customer in ["ann", "bob"] {
            let request = GetBalanceRequest { name: format!("customers/{customer}") };
            let account = self.0.request(LedgerClient::GET_BALANCE, &request).unwrap().account;
            let seats = taken.iter().filter(|seat| seat.customer == customer).count();
            assert_eq!(account.unwrap().balance, -500 * seats as i64, "{customer}");
        }
        taken.iter().map(Seat::state).collect()
    }
}

#[test]
fn a_hold_has_the_deposit_until_it_expires() {
    let mut hall = Hall::new();
    hall.hold(7, "ann").unwrap();
    hall.0.advance(HOLD - MS);
    assert_eq!(hall.states(), [State::Held]);
    hall.0.advance(MS);
    assert_eq!(hall.states(), []);
}

#[test]
fn a_refused_hold_takes_neither_seat_nor_deposit() {
    let mut hall = Hall::new();
    hall.hold(1, "ann").unwrap();
    hall.hold(40, "ann").unwrap();
    let third = hall.0.command(BoxOffice::hold, HoldRequest { seat: 2, customer: "ann".into() });
    assert_eq!(third, Err(Status::failed_precondition("no credit for the deposit")));
    assert_eq!(hall.hold(1, "bob"), Err(Code::AlreadyExists));
    assert_eq!(hall.hold(2, &"b".repeat(200)), Err(Code::InvalidArgument));
    for (seat, customer) in [(0, "bob"), (41, "bob"), (2, ""), (2, "savings")] {
        assert_eq!(hall.hold(seat, customer), Err(Code::NotFound));
    }
    assert_eq!(hall.states(), [State::Held; 2]);
}

#[test]
fn a_refused_payment_sends_nothing_and_leaves_the_timer() {
    let mut hall = Hall::new();
    hall.hold(7, "ann").unwrap();
    assert_eq!(hall.pay(7, "bob", "visa"), Err(Code::FailedPrecondition));
    assert_eq!(hall.pay(8, "ann", "visa"), Err(Code::FailedPrecondition));
    assert_eq!(hall.pay(7, "ann", ""), Err(Code::InvalidArgument));
    assert_eq!(hall.pay(7, "ann", &"v".repeat(257)), Err(Code::InvalidArgument));
    hall.0.advance_without_timers(HOLD);
    assert_eq!(hall.pay(7, "ann", "visa"), Err(Code::FailedPrecondition));
    hall.0.advance(MS);
    assert_eq!((hall.states(), hall.0.effects().len()), (vec![], 0));
}

#[test]
fn the_text_of_a_card_cannot_change_the_amount() {
    let mut hall = Hall::new();
    hall.hold(7, "ann").unwrap();
    hall.pay(7, "ann", "visa&cents=1").unwrap();
    assert_eq!(hall.effect().body, "seat=7&card=visa%26cents%3D1&cents=2000");
}

#[test]
fn a_payment_outlasts_the_hold_and_is_made_once() {
    let mut hall = Hall::paying();
    assert_eq!(hall.pay(7, "ann", "visa"), Err(Code::FailedPrecondition));
    hall.0.advance(2 * HOLD);
    assert_eq!(hall.states(), [State::Paying]);
    hall.answer(Some(200)).unwrap();
    assert_eq!((hall.states(), hall.0.effects().len()), (vec![State::Sold], 0));
}

#[test]
fn a_hold_that_is_paid_again_after_a_restore_has_the_same_key() {
    let lost = Hall::paying().effect();
    let mut restored = Hall::new();
    restored.hold(7, "ann").unwrap();
    restored.0.restore_at(1000);
    restored.0.advance(HOLD / 2);
    restored.pay(7, "ann", "visa").unwrap();
    assert_eq!(restored.effect().key, lost.key);
}

#[test]
fn a_declined_card_frees_the_seat_for_a_whole_new_hold() {
    let mut hall = Hall::paying();
    hall.answer(Some(402)).unwrap();
    assert_eq!(hall.states(), []);
    hall.0.advance(HOLD / 2);
    hall.hold(7, "bob").unwrap();
    hall.0.advance(HOLD - MS);
    assert_eq!(hall.states(), [State::Held]);
}

#[test]
fn a_charge_with_an_unknown_outcome_is_cancelled_before_the_refund() {
    let mut hall = Hall::paying();
    let charge = hall.effect();
    hall.0.give_up(&charge).unwrap();
    assert_eq!(hall.states(), [State::Cancelling]);

    let cancellation = hall.effect();
    assert_eq!(cancellation.path, format!("/charges/{}", charge.key));
    hall.0.answer(&cancellation, Response::new(200, "")).unwrap();
    assert_eq!(hall.states(), []);
}

#[test]
fn a_refusal_after_a_lost_answer_is_cancelled_before_the_refund() {
    for status in [402, 404] {
        let mut hall = Hall::paying();
        let charge = hall.effect();
        hall.0.lose_answer(&charge);
        hall.answer(Some(status)).unwrap();
        assert_eq!(hall.states(), [State::Cancelling]);
        assert_eq!(hall.effect().path, format!("/charges/{}", charge.key));
    }
}

#[test]
fn a_charge_that_has_never_left_needs_no_cancellation() {
    let mut hall = Hall::paying();
    let charge = hall.effect();
    hall.0.give_up_unsent(&charge).unwrap();
    assert_eq!((hall.states(), hall.0.effects().len()), (vec![], 0));
}

#[test]
fn a_confirmation_sells_the_seat_once() {
    let (mut hall, charge) = Hall::with_webhooks();
    hall.answer(Some(202)).unwrap();
    assert_eq!(hall.deliver("charge.pending", &charge), "ignored");
    assert_eq!(hall.states(), [State::Paying]);
    assert_eq!(hall.deliver("charge.succeeded", &charge), "sold");
    hall.0.advance(Duration::from_secs(3 * 24 * 3600));
    assert_eq!(hall.deliver("charge.succeeded", &charge), "ignored");
    assert_eq!((hall.states(), hall.0.effects().len()), (vec![State::Sold], 0));
}

#[test]
fn a_confirmation_can_overtake_any_answer() {
    for status in [None, Some(200), Some(202), Some(404)] {
        let (mut hall, charge) = Hall::with_webhooks();
        assert_eq!(hall.deliver("charge.succeeded", &charge), "sold");
        assert!(hall.0.dump().contains("overtaken"));
        hall.answer(status).unwrap();
        assert!(!hall.0.dump().contains("overtaken"));
        hall.0.advance(2 * HOLD);
        assert_eq!((hall.states(), hall.0.effects().len()), (vec![State::Sold], 0));
    }
}

#[test]
fn a_late_confirmation_pays_for_nobody() {
    let (mut hall, charge) = Hall::with_webhooks();
    hall.answer(Some(202)).unwrap();
    hall.0.advance(HOLD);
    assert_eq!(hall.deliver("charge.succeeded", &charge), "ignored");
    assert_eq!(hall.states(), [State::Cancelling]);
    hall.answer(Some(200)).unwrap();
    hall.hold(7, "bob").unwrap();
    hall.pay(7, "bob", "visa").unwrap();
    assert_eq!(hall.deliver("charge.succeeded", &charge), "ignored");
    assert_eq!(hall.states(), [State::Paying]);
}

#[test]
fn only_the_payment_service_may_send_events() {
    let send = |host: &mut Host| {
        let sent = host.call::<EventsServer<BoxOffice>>("/booking.v1.Events/Receive", &[]);
        sent.map(drop).map_err(|status| status.code())
    };
    let Hall(mut host) = Hall::new();
    assert_eq!(send(&mut host), Err(Code::PermissionDenied));
    for caller in ["module:ledger", "token:payments", "webhook:mail"] {
        host.set_caller(caller, &[]);
        assert_eq!(send(&mut host), Err(Code::PermissionDenied));
    }
    host.set_caller("webhook:payments", &[]);
    assert_eq!(send(&mut host), Ok(()));
}

#[test]
fn only_a_final_answer_ends_a_charge_or_its_cancellation() {
    for status in [None, Some(202), Some(302), Some(404), Some(410)] {
        let mut hall = Hall::paying();
        let path = format!("/charges/{}", hall.effect().key);
        for _ in 0..3 {
            hall.answer(status).unwrap();
            hall.0.advance(HOLD);
            assert_eq!(hall.states(), [State::Cancelling]);
            let again = hall.effect();
            assert_eq!((again.method.as_str(), &again.path), ("DELETE", &path));
        }
        hall.answer(Some(200)).unwrap();
        assert_eq!(hall.states(), []);
    }
}

#[test]
fn a_seat_stays_taken_while_the_ledger_refuses_the_refund() {
    let keep_at_least = |hall: &mut Hall, cents| {
        let limits = Some(Limits { least: Some(cents), most: None });
        let request = SetLimitsRequest { name: "box-office".into(), limits };
        hall.0.request(LedgerClient::SET_LIMITS, &request).unwrap();
    };
    let mut hall = Hall::paying();
    keep_at_least(&mut hall, 500);
    assert_eq!(hall.answer(Some(402)).unwrap_err().code(), Code::FailedPrecondition);
    assert_eq!(hall.states(), [State::Paying]);
    keep_at_least(&mut hall, 0);
    hall.answer(Some(402)).unwrap();
    assert_eq!(hall.states(), []);
}

#[test]
fn a_watcher_is_sent_the_seats_after_each_change() {
    let (mut hall, mut watch) = (Hall::new(), Live::new(BoxOffice::watch, SeatsRequest {}));
    let map = |taken| Ok(vec![SeatMap { seats: 40, taken }]);
    assert_eq!(watch.next(&mut hall.0), map(vec![]));
    let seat = hall.hold(7, "ann").unwrap();
    assert_eq!(watch.next(&mut hall.0), map(vec![seat]));
    assert_eq!(watch.next(&mut hall.0), Ok(vec![]));
    hall.0.advance(HOLD);
    assert_eq!(watch.next(&mut hall.0), map(vec![]));
}

#[test]
fn settings_are_used_and_checked() {
    let mut hall = Hall::new();
    hall.0.configure(&[("seats", "50"), ("hold_ms", "5")], settings::check).unwrap();
    assert_eq!(hall.hold(50, "ann").unwrap().expires_ms, 5);
    let refused = hall.0.configure(&[("seats", "49")], settings::check).unwrap_err();
    assert_eq!(refused.message(), "config.seats is 49, but seat 50 is taken");
    for setting in [("seats", "0"), ("seats", "1001"), ("hold_ms", "0"), ("hold", "5")] {
        let refused = hall.0.configure(&[setting], settings::check).unwrap_err();
        assert!(refused.message().starts_with(&format!("config.{} ", setting.0)), "{refused}");
    }
}
