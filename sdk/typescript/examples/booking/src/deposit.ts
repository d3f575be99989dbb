// Deposits, in the module ledger. Each transfer is part of the command that makes it.

import { Code, type Context, Status } from "balsa-sdk";
import { Ledger, type Seat } from "./proto.ts";

export const DEPOSIT_CENTS = 500n;
export const BOX_OFFICE = "box-office";

export function takeDeposit(ctx: Context, seat: Seat): void {
  try {
    transfer(ctx, seat, DEPOSIT_CENTS);
  } catch (error) {
    // The ledger's message would reveal a balance.
    if (error instanceof Status && error.code === Code.FailedPrecondition) {
      throw Status.failedPrecondition("no credit for the deposit");
    }
    throw error;
  }
}

export function refundDeposit(ctx: Context, seat: Seat): void {
  transfer(ctx, seat, -DEPOSIT_CENTS);
}

function transfer(ctx: Context, seat: Seat, cents: bigint): void {
  Ledger.transfer(ctx, {
    postings: [
      // The prefix keeps clients away from the ledger's other accounts.
      { account: `customers/${seat.customer}`, amount: -cents },
      { account: BOX_OFFICE, amount: cents },
    ],
    description: `deposit for seat ${seat.number}`,
  });
}
