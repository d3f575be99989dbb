// Charges at the payment service, whose protocol modules/booking/payments.py documents.
//
// A seat is released only if the card is not charged, and never will be. An attempt without an
// answer may have arrived, or may still arrive, so such a charge is cancelled first.

import { type Context, Status, handler, key, map, target, timers, value } from "balsa-sdk";
import { Events, type Seat, State } from "./proto.ts";
import { find, release, seats, store } from "./seats.ts";
import { confirmMs } from "./settings.ts";

/** The price of a seat without its deposit. */
const REST_CENTS = "2000";
const CARD_BYTES_MAX = 256;
const RETRY_MS = 5000;
export const OK = 200;
const ACCEPTED = 202;
const DECLINED = 402;

const utf8 = new TextEncoder();
const payments = target("payments");
/** When to repeat a cancellation that has failed, by seat. */
export const retries = timers("retries", key.u32, cancel);
/** When to stop waiting for the confirmation of a charge, by seat. */
export const deadlines = timers("deadlines", key.u32, abandon);
/** Seats that a webhook has sold before their charge was answered. */
const overtaken = map("overtaken", key.u32, value.empty);

/** Charges a card once this command is committed. Returns the id of the charge. */
export function charge(ctx: Context, { number, expiresMs }: Seat, card: string): string {
  if (card === "" || utf8.encode(card).length > CARD_BYTES_MAX) {
    throw Status.invalidArgument(`card must have 1 to ${CARD_BYTES_MAX} bytes`);
  }
  const form = { seat: String(number), card, cents: REST_CENTS };
  // A hold is charged once, even if a restore lets its customer pay again.
  const id = `seat-${number}-${expiresMs}`;
  return payments.post("/charges").form(form).key(id).send(ctx, charged, number);
}

export const charged = handler("charged", value.u32, (ctx, number, { answer, isCertain }) => {
  // The webhook can overtake the answer.
  if (overtaken.delete(ctx, number)) return;
  const seat = find(ctx, number, State.PAYING);
  if (answer?.status === OK) {
    store(ctx, seat, State.SOLD);
  } else if (answer?.status === ACCEPTED && confirmMs(ctx) > 0) {
    deadlines.set(ctx, number, ctx.nowMs() + confirmMs(ctx));
  } else if (isCertain && (!answer || answer.status === DECLINED)) {
    // Without an answer, the request has never left.
    release(ctx, seat);
  } else {
    abandon(ctx, number);
  }
});

export const events = Events.serve({
  receive(ctx, { type, data }) {
    const seat = data && seats.get(ctx, data.seat);
    if (type !== "charge.succeeded" || seat?.state !== State.PAYING || seat.charge !== data?.id) {
      // After an error, the service would send it again.
      return { result: "ignored" };
    }
    if (!deadlines.cancel(ctx, seat.number)) overtaken.set(ctx, seat.number, null);
    store(ctx, seat, State.SOLD);
    return { result: "sold" };
  },
});

/** Stops waiting for a charge that may have been made. */
function abandon(ctx: Context, number: number): void {
  store(ctx, find(ctx, number, State.PAYING), State.CANCELLING);
  cancel(ctx, number);
}

function cancel(ctx: Context, number: number): void {
  const seat = find(ctx, number, State.CANCELLING);
  const cancellation = payments.delete("/charges").segment(seat.charge);
  cancellation.name(`cancel-${number}`).send(ctx, cancelled, number);
}

export const cancelled = handler("cancelled", value.u32, (ctx, number, { answer }) => {
  const seat = find(ctx, number, State.CANCELLING);
  if (answer?.status === OK) {
    release(ctx, seat);
  } else {
    console.warn(`the charge ${seat.charge} is not cancelled yet`);
    retries.set(ctx, number, ctx.nowMs() + RETRY_MS);
  }
});
