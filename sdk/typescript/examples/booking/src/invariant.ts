// What must be true after every command. `balsa module fuzz` searches for steps that break it.

import { Code, type Effects, Status, type View } from "balsa-sdk";
import { BOX_OFFICE, DEPOSIT_CENTS } from "./deposit.ts";
import { OK, cancelled, charged, deadlines, retries } from "./payment.ts";
import { type Entry, Ledger, State } from "./proto.ts";
import { expiries, find, seats } from "./seats.ts";

/**
 * Each taken seat has one deposit from its customer, and all others are refunded. Each hold
 * expires, no charge pays for two seats, and no timer outlasts its purpose.
 */
export function invariant(ctx: View): void {
  const paid = deposits(ctx);
  const charges = new Set<string>();
  for (const [number, seat] of seats.range(ctx)) {
    const deposit = `deposit for seat ${number} from customers/${seat.customer}`;
    check(paid.get(deposit) === DEPOSIT_CENTS, `there is not one ${deposit}`);
    paid.delete(deposit);
    if (seat.state === State.HELD) {
      const expires = expiries.get(ctx, number) === Number(seat.expiresMs);
      check(expires, `seat ${number} has no timer at the end of its hold`);
    } else {
      const isOwn = seat.charge !== "" && !charges.has(seat.charge);
      check(isOwn, `seat ${number} has no charge of its own`);
      charges.add(seat.charge);
    }
  }
  for (const [deposit, cents] of paid) check(cents === 0n, `the ${deposit} is not refunded once`);
  for (const [number] of expiries.entries(ctx)) find(ctx, number, State.HELD);
  for (const [number] of deadlines.entries(ctx)) find(ctx, number, State.PAYING);
  for (const [number] of retries.entries(ctx)) find(ctx, number, State.CANCELLING);
}

/** A charge that may have been made is the only one for a taken seat, unless it is cancelled. */
export function effectsInvariant(ctx: View, effects: Effects): void {
  const cancels = effects.of(cancelled).filter((it) => it.outcome?.answer?.status === OK);
  const paths = new Set(cancels.map((it) => it.path));
  for (const { key, tag: number, mayHaveActed } of effects.of(charged)) {
    if (!mayHaveActed || paths.has(`/charges/${key}`)) continue;
    const seat = seats.get(ctx, number);
    check(seat !== undefined, `seat ${number} may be charged, but is not booked`);
    check(seat?.charge === key, `seat ${number} may be charged twice`);
  }
}

function check(holds: boolean, otherwise: string): void {
  if (!holds) throw Status.internal(otherwise);
}

/** What each account has paid for each seat, less its refunds. */
function deposits(ctx: View): Map<string, bigint> {
  const paid = new Map<string, bigint>();
  for (const entry of history(ctx)) {
    const { transfer } = Ledger.getTransfer(ctx, { id: entry.transferId });
    // Others may use the account of the box office too.
    if (!transfer || !/^deposit for seat \d+$/.test(transfer.description)) continue;
    for (const { account, amount } of transfer.postings) {
      const deposit = `${transfer.description} from ${account}`;
      if (account !== BOX_OFFICE) paid.set(deposit, (paid.get(deposit) ?? 0n) - amount);
    }
  }
  return paid;
}

function* history(ctx: View): Generator<Entry> {
  let pageToken: Uint8Array = new Uint8Array();
  try {
    do {
      const page = Ledger.listHistory(ctx, { account: BOX_OFFICE, pageToken });
      yield* page.entries;
      pageToken = page.nextPageToken;
    } while (pageToken.length > 0);
  } catch (error) {
    if (!(error instanceof Status && error.code === Code.NotFound)) throw error;
  }
}
