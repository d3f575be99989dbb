// Sells seats: modules/booking in TypeScript. proto/booking.proto documents the service.
//
// Until it is sold, a taken seat waits for exactly one timer or one answer. So these never race.
// A webhook can come at any time, but only sells a seat, which is final.

import { Status, type View, defineModule } from "balsa-sdk";
import { takeDeposit } from "./deposit.ts";
import { effectsInvariant, invariant } from "./invariant.ts";
import { charge, events } from "./payment.ts";
import { Booking, Ledger, type SeatMap, State } from "./proto.ts";
import { expiries, find, seats, store } from "./seats.ts";
import { configure, holdMs, seatCount } from "./settings.ts";

function getSeats(ctx: View): SeatMap {
  return { seats: seatCount(ctx), taken: seats.range(ctx).values().toArray() };
}

const booking = Booking.serve({
  hold(ctx, { seat: number, customer }) {
    if (number < 1 || number > seatCount(ctx)) throw Status.notFound(`there is no seat ${number}`);
    if (seats.has(ctx, number)) throw Status.alreadyExists(`seat ${number} is taken`);
    const expiresMs = ctx.nowMs() + holdMs(ctx);
    const seat = { number, state: State.HELD, customer, expiresMs: BigInt(expiresMs), charge: "" };
    takeDeposit(ctx, seat);
    expiries.set(ctx, number, expiresMs);
    seats.set(ctx, number, seat);
    return seat;
  },

  pay(ctx, { seat: number, customer, card }) {
    const seat = find(ctx, number, State.HELD);
    // The timer can be late.
    if (seat.customer !== customer || seat.expiresMs <= ctx.nowMs()) {
      throw Status.failedPrecondition("the customer does not hold this seat");
    }
    expiries.cancel(ctx, number);
    seat.charge = charge(ctx, seat, card);
    seat.expiresMs = 0n;
    return store(ctx, seat, State.PAYING);
  },

  getSeats,

  watch(ctx, _request, out) {
    out.send(getSeats(ctx));
    out.waitFor(seats.range(ctx));
  },
});

export default defineModule({
  services: [booking, events],
  calls: [Ledger.transfer, Ledger.getTransfer, Ledger.listHistory],
  configure,
  invariant,
  effectsInvariant,
});
