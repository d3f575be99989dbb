// The seats that are taken.

import { type Context, Status, type View, key, map, timers } from "balsa-sdk";
import { refundDeposit } from "./deposit.ts";
import { Seat, State } from "./proto.ts";

/** By number. */
export const seats = map("seats", key.u32, Seat);

/** Returns a seat, which must be in this state. */
export function find(ctx: View, number: number, state: State): Seat {
  const seat = seats.get(ctx, number);
  if (seat?.state !== state) {
    throw Status.failedPrecondition(`seat ${number} is not ${State[state]}`);
  }
  return seat;
}

export function store(ctx: Context, seat: Seat, state: State): Seat {
  seat.state = state;
  seats.set(ctx, seat.number, seat);
  return seat;
}

/** Frees a seat, and refunds its deposit. */
export function release(ctx: Context, seat: Seat): void {
  seats.delete(ctx, seat.number);
  refundDeposit(ctx, seat);
}

/** When each hold expires. */
export const expiries = timers("expiries", key.u32, (ctx, number) => {
  release(ctx, find(ctx, number, State.HELD));
});
