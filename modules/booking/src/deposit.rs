//! Deposits, in the module ledger. Each transfer is part of the command that makes it.

use balsa_sdk::{Code, Context, Status};

use crate::Seat;
use crate::ledger::{LedgerClient, Posting, TransferRequest};

pub(crate) const DEPOSIT_CENTS: i64 = 500;

pub(crate) fn take(ctx: &mut Context, seat: &Seat) -> Result<(), Status> {
    transfer(ctx, seat, DEPOSIT_CENTS).map_err(|status| match status.code() {
        // The ledger's message would reveal a balance.
        Code::FailedPrecondition => Status::failed_precondition("no credit for the deposit"),
        _ => status,
    })
}

pub(crate) fn refund(ctx: &mut Context, seat: &Seat) -> Result<(), Status> {
    transfer(ctx, seat, -DEPOSIT_CENTS)
}

fn transfer(ctx: &mut Context, seat: &Seat, cents: i64) -> Result<(), Status> {
    let request = TransferRequest {
        postings: vec![
            // The prefix keeps clients away from the ledger's other accounts.
            Posting { account: format!("customers/{}", seat.customer), amount: -cents },
            Posting { account: "box-office".into(), amount: cents },
        ],
        description: format!("deposit for seat {}", seat.number),
        ..TransferRequest::default()
    };
    LedgerClient::transfer(ctx, &request).map(drop)
}
