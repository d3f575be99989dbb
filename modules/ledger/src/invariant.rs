//! What must be true after every command. `balsa module fuzz` searches for steps that break it.

use std::collections::BTreeMap;

use balsa_sdk::{Bytes, Status, View};

use crate::{ACCOUNTS, Entry, LAST_TRANSFER, LIMITS, StoredAccount, TRANSFERS, account, journal};

/// Each transfer adds up to 0 in every unit, and each account is what the transfers have made it.
pub(crate) fn check(ctx: &View) -> Result<(), Status> {
    let accounts: BTreeMap<_, _> = ACCOUNTS.range(ctx, ..).collect::<Result<_, _>>()?;
    let last_id = LAST_TRANSFER.get_or_default(ctx)?;
    let mut postings = BTreeMap::<_, Vec<_>>::new();
    for row in TRANSFERS.range(ctx, ..) {
        let (id, transfer) = row?;
        let broken = |what: &str| Err(Status::internal(format!("transfer {id} {what}")));
        if id > last_id {
            return broken("has an id that will be used again");
        }
        let mut sums = BTreeMap::<_, i128>::new();
        for posting in transfer.postings {
            let Some(account) = accounts.get(&posting.account) else {
                return broken("has a posting without an account");
            };
            *sums.entry(&account.unit).or_default() += i128::from(posting.amount);
            postings.entry(posting.account).or_default().push((id, posting.amount));
        }
        if sums.values().any(|sum| *sum != 0) {
            return broken("does not add up to 0 in every unit");
        }
    }
    accounts.iter().try_for_each(|(name, account)| {
        check_account(ctx, account, &postings.remove(name).unwrap_or_default())
    })
}

/// `postings` has the transfer and the amount of each, the oldest first.
fn check_account(
    ctx: &View,
    account: &StoredAccount,
    postings: &[(u64, i64)],
) -> Result<(), Status> {
    let broken = |what: &str| Err(Status::internal(format!("account {:?} {what}", account.name)));
    let history = history(ctx, account)?;
    let listed = history.iter().map(|entry| (entry.transfer_id, entry.amount));
    if !listed.eq(postings.iter().copied()) || account.postings != postings.len() as u64 {
        return broken("has a history that differs from its transfers");
    }
    let (mut number, mut balance) = (0, 0);
    for entry in history {
        if entry.number <= number || entry.amount.checked_add(balance) != Some(entry.balance) {
            return broken("has a posting that does not follow from the one before");
        }
        (number, balance) = (entry.number, entry.balance);
    }
    if balance != account.balance {
        return broken("has a balance that is not the sum of its postings");
    }
    let (least, most) = account::bounds(account.limits.as_ref());
    if !(least..=most).contains(&balance) {
        return broken("is beyond its limits");
    }
    // Versions before 0.3 did not store changes of limits.
    if LIMITS.get(ctx, &account.name)?.is_some_and(|last| last.limits != account.limits) {
        return broken("has limits that are not in their history");
    }
    Ok(())
}

/// All that `ListHistory` returns, the oldest first.
fn history(ctx: &View, account: &StoredAccount) -> Result<Vec<Entry>, Status> {
    let (mut entries, mut token) = (Vec::new(), Bytes::new());
    loop {
        // Pages begin small, so that short histories have page tokens too.
        let page = journal::page(ctx, account, entries.len().clamp(2, 1000), &token)?;
        entries.extend(page.entries);
        token = page.next_page_token;
        if token.is_empty() {
            entries.reverse();
            return Ok(entries);
        }
    }
}
