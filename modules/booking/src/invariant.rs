//! What must be true after every command. `balsa module fuzz` searches for steps that break it.

use std::collections::{BTreeMap, BTreeSet};

use balsa_sdk::effects::{Effects, Outcome};
use balsa_sdk::{Code, Status, View};

use crate::deposit::DEPOSIT_CENTS;
use crate::ledger::{GetTransferRequest, LedgerClient, ListHistoryRequest};
use crate::payment::{CANCELLED, CHARGED, DEADLINES, OK, RETRIES};
use crate::{EXPIRIES, SEATS, State, find};

const BOX_OFFICE: &str = "box-office";

/// Each taken seat has one deposit from its customer, and all others are refunded. Each hold
/// expires, no charge pays for two seats, and no timer outlasts its purpose.
pub(crate) fn check(ctx: &View) -> Result<(), Status> {
    let expiries: BTreeSet<_> = EXPIRIES.entries(ctx).collect::<Result<_, _>>()?;
    let (mut deposits, mut charges) = (deposits(ctx)?, BTreeSet::new());
    for row in SEATS.range(ctx, ..) {
        let (number, seat) = row?;
        let account = format!("customers/{}", seat.customer);
        if deposits.remove(&(number, account)) != Some(DEPOSIT_CENTS.into()) {
            return broken(number, "does not have one deposit from its customer");
        }
        if seat.state() == State::Held {
            if !expiries.contains(&(number, seat.expires_ms)) {
                return broken(number, "has no timer at the end of its hold");
            }
        } else if seat.charge.is_empty() || !charges.insert(seat.charge) {
            return broken(number, "has no charge of its own");
        }
    }
    if let Some(((number, account), cents)) = deposits.iter().find(|(_, cents)| **cents != 0) {
        return broken(*number, &format!("has cost {account:?} {cents} cents for nothing"));
    }
    let purposes =
        [(EXPIRIES, State::Held), (DEADLINES, State::Paying), (RETRIES, State::Cancelling)];
    for (timers, state) in purposes {
        for timer in timers.entries(ctx) {
            let (number, _) = timer?;
            if find(ctx, number, state).is_err() {
                return broken(number, &format!("has a timer from being {}", state.as_str_name()));
            }
        }
    }
    Ok(())
}

/// A charge that may have been made is the only one for a taken seat, unless it is cancelled.
pub(crate) fn check_charges(ctx: &View, effects: &Effects) -> Result<(), Status> {
    let mut cancels = effects.of(&CANCELLED)?;
    cancels.retain(|it| matches!(&it.outcome, Some(Outcome::Answered(it)) if it.status() == OK));
    let cancelled: BTreeSet<_> = cancels.into_iter().map(|it| it.path).collect();
    for charge in effects.of(&CHARGED)? {
        if !charge.may_have_acted || cancelled.contains(&format!("/charges/{}", charge.key)) {
            continue;
        }
        let Some(seat) = SEATS.get(ctx, &charge.tag)? else {
            return broken(charge.tag, "may be charged, but is not booked");
        };
        if seat.charge != charge.key {
            return broken(charge.tag, "may be charged twice");
        }
    }
    Ok(())
}

/// What each account has paid for each seat, less its refunds. The balance of the box office would
/// not do, because others may use that account too.
fn deposits(ctx: &View) -> Result<BTreeMap<(u32, String), i128>, Status> {
    let mut paid = BTreeMap::new();
    let mut request = ListHistoryRequest { account: BOX_OFFICE.into(), ..Default::default() };
    loop {
        let page = match LedgerClient::list_history(ctx, &request) {
            Err(status) if status.code() == Code::NotFound => return Ok(paid),
            page => page?,
        };
        for entry in page.entries {
            let request = GetTransferRequest { id: entry.transfer_id, ..Default::default() };
            let transfer = LedgerClient::get_transfer(ctx, &request)?.transfer.unwrap_or_default();
            let number = transfer.description.strip_prefix("deposit for seat ").map(str::parse);
            let Some(Ok(number)) = number else { continue };
            for posting in transfer.postings.into_iter().filter(|it| it.account != BOX_OFFICE) {
                *paid.entry((number, posting.account)).or_default() -= i128::from(posting.amount);
            }
        }
        if page.next_page_token.is_empty() {
            return Ok(paid);
        }
        request.page_token = page.next_page_token;
    }
}

fn broken(number: u32, what: &str) -> Result<(), Status> {
    Err(Status::internal(format!("seat {number} {what}")))
}
