// The table `config` of the module in balsa.toml.

import { type Context, Status, type View } from "balsa-sdk";
import { seats } from "./seats.ts";

/** Each message of `Watch` has all seats. A larger hall would use a feed of changes. */
const SEATS_MAX = 1000;
const MS_MAX = 2 ** 32 - 1;

export function seatCount(ctx: View): number {
  return ctx.config().integer("seats", { min: 1, max: SEATS_MAX }) ?? 40;
}

export function holdMs(ctx: View): number {
  return ctx.config().integer("hold_ms", { min: 1, max: MS_MAX }) ?? 60_000;
}

/** 0: the payment service sends no webhooks, so a charge that it has only accepted is cancelled. */
export function confirmMs(ctx: View): number {
  return ctx.config().integer("confirm_ms", { min: 0, max: MS_MAX }) ?? 0;
}

export function configure(ctx: Context): void {
  ctx.config().expectOnly(["confirm_ms", "hold_ms", "seats"]);
  confirmMs(ctx);
  holdMs(ctx);
  const count = seatCount(ctx);
  const beyond = seats.range(ctx, { gt: count }).first();
  if (beyond) {
    throw Status.failedPrecondition(`config.seats is ${count}, but seat ${beyond[0]} is taken`);
  }
}
