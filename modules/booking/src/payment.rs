//! Charges at the payment service, whose protocol `payments.py` documents.
//!
//! A seat is released only if the card is not charged, and never will be. An attempt without an
//! answer may have arrived, or may still arrive, so such a charge is cancelled first.

use balsa_sdk::effects::{Handler, Outcome, Target};
use balsa_sdk::{Context, Map, Status, Timers};

use crate::{
    BoxOffice, Event, Events, Receipt, SEATS, Seat, State, find, release, settings, store,
};

const PAYMENTS: Target = Target::new("payments");
pub(crate) const CHARGED: Handler<u32> = Handler::new("charged", charged);
pub(crate) const CANCELLED: Handler<u32> = Handler::new("cancelled", cancelled);
/// When to repeat a cancellation that has failed, by seat.
pub(crate) const RETRIES: Timers<u32> = Timers::new("retries", cancel);
/// When to stop waiting for the confirmation of a charge, by seat.
pub(crate) const DEADLINES: Timers<u32> = Timers::new("deadlines", abandon);
/// Seats that a webhook has sold before their charge was answered. A version without webhooks would
/// fail on that answer. It lacks this map, so nodes refuse a rollback while the map has rows.
pub(crate) const OVERTAKEN: Map<u32, ()> = Map::new("overtaken");

/// The price of a seat without its deposit.
const REST_CENTS: &str = "2000";
const CARD_BYTES_MAX: usize = 256;
const RETRY_MS: u64 = 5000;
pub(crate) const OK: u16 = 200;
const ACCEPTED: u16 = 202;
const DECLINED: u16 = 402;

/// Charges a card once this command is committed. Returns the id of the charge.
pub(crate) fn charge(ctx: &mut Context, seat: &Seat, card: &str) -> Result<String, Status> {
    if !(1..=CARD_BYTES_MAX).contains(&card.len()) {
        return Err(Status::invalid_argument(format!(
            "card must have 1 to {CARD_BYTES_MAX} bytes"
        )));
    }
    let number = seat.number.to_string();
    let form = [("seat", number.as_str()), ("card", card), ("cents", REST_CENTS)];
    // A hold is charged once, even if a restore lets its customer pay again.
    let key = format!("seat-{number}-{}", seat.expires_ms);
    PAYMENTS.post("/charges").form(&form).key(&key).send(ctx, &CHARGED, &seat.number)
}

fn charged(ctx: &mut Context, number: u32, outcome: Outcome) -> Result<(), Status> {
    // The webhook can overtake the answer.
    if OVERTAKEN.remove(ctx, &number) {
        return Ok(());
    }
    let seat = find(ctx, number, State::Paying)?;
    let confirm_ms = u64::from(settings::confirm_ms(ctx)?);
    let is_certain = ctx.is_outcome_certain();
    match outcome {
        Outcome::Answered(reply) => match reply.status() {
            OK => store(ctx, seat, State::Sold).map(drop),
            ACCEPTED if confirm_ms > 0 => DEADLINES.set(ctx, &number, ctx.now_ms() + confirm_ms),
            DECLINED if is_certain => release(ctx, &seat),
            _ => abandon(ctx, number),
        },
        // The request has never left.
        _ if is_certain => release(ctx, &seat),
        _ => abandon(ctx, number),
    }
}

impl Events for BoxOffice {
    fn receive(ctx: &mut Context, event: Event) -> Result<Receipt, Status> {
        let charge = event.data.unwrap_or_default();
        let seat = SEATS.get(ctx, &charge.seat)?.unwrap_or_default();
        let is_awaited = seat.state() == State::Paying && seat.charge == charge.id;
        if event.r#type != "charge.succeeded" || !is_awaited {
            // After an error, the service would send it again.
            return Ok(Receipt { result: "ignored".into() });
        }
        if !DEADLINES.cancel(ctx, &seat.number)? {
            OVERTAKEN.insert(ctx, &seat.number, &())?;
        }
        store(ctx, seat, State::Sold)?;
        Ok(Receipt { result: "sold".into() })
    }
}

/// Stops waiting for a charge that may have been made.
fn abandon(ctx: &mut Context, number: u32) -> Result<(), Status> {
    let seat = find(ctx, number, State::Paying)?;
    store(ctx, seat, State::Cancelling)?;
    cancel(ctx, number)
}

fn cancel(ctx: &mut Context, number: u32) -> Result<(), Status> {
    let seat = find(ctx, number, State::Cancelling)?;
    let cancellation = PAYMENTS.delete("/charges").segment(&seat.charge);
    cancellation.name(&format!("cancel-{number}")).send(ctx, &CANCELLED, &number).map(drop)
}

fn cancelled(ctx: &mut Context, number: u32, outcome: Outcome) -> Result<(), Status> {
    let seat = find(ctx, number, State::Cancelling)?;
    match outcome {
        Outcome::Answered(reply) if reply.status() == OK => release(ctx, &seat),
        _ => {
            balsa_sdk::warn!("the charge {} is not cancelled yet", seat.charge);
            RETRIES.set(ctx, &number, ctx.now_ms() + RETRY_MS)
        }
    }
}
