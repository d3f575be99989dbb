//! Accounts and their limits.

use balsa_sdk::{Context, Status, View};

use crate::{
    ACCOUNTS, Account, INTERIM_LIMITS, LIMITS, LimitExceeded, Limits, LimitsChange,
    OpenAccountRequest, Posting, SetLimitsRequest, StoredAccount, journal,
};

const NAME_MAX: usize = 128;
const UNIT_MAX: usize = 32;

impl From<StoredAccount> for Account {
    fn from(stored: StoredAccount) -> Self {
        let StoredAccount { name, unit, balance, limits, postings, opened_ms, .. } = stored;
        Self { name, unit, balance, limits, postings, opened_ms }
    }
}

pub(crate) fn open(ctx: &mut Context, request: OpenAccountRequest) -> Result<Account, Status> {
    check_text("the name", &request.name, NAME_MAX)?;
    check_text("the unit", &request.unit, UNIT_MAX)?;
    let limits = checked(request.limits)?;
    if ACCOUNTS.contains(ctx, &request.name) {
        return Err(Status::already_exists(format!("the account {} already exists", request.name)));
    }
    let OpenAccountRequest { name, unit, .. } = request;
    let opened_ms = ctx.now_ms();
    store(ctx, StoredAccount { name, unit, limits, opened_ms, ..StoredAccount::default() })
}

pub(crate) fn set_limits(ctx: &mut Context, request: SetLimitsRequest) -> Result<Account, Status> {
    let limits = checked(request.limits)?;
    let account = StoredAccount { limits, ..find(ctx, &request.name)? };
    keep_interim_limits(ctx, &account.name)?;
    store(ctx, account)
}

/// Keeps the present limits of an account in its history, if they were set at this log index.
fn keep_interim_limits(ctx: &mut Context, name: &str) -> Result<(), Status> {
    match LIMITS.history(ctx, name).next().transpose()? {
        Some((index, Some(change))) if index == ctx.index() => {
            let last = INTERIM_LIMITS.prefix(ctx, &(name, index)).reverse().limit(1).keys().next();
            let number = last.transpose()?.map_or(0, |(_, _, number)| number + 1);
            INTERIM_LIMITS.insert(ctx, &(name, index, number), &change)
        }
        _ => Ok(()),
    }
}

/// Stores an account with new limits.
fn store(ctx: &mut Context, account: StoredAccount) -> Result<Account, Status> {
    fits(&account, 0)?;
    ACCOUNTS.insert(ctx, &account.name, &account)?;
    let change = LimitsChange { time_ms: ctx.now_ms(), limits: account.limits };
    LIMITS.insert(ctx, &account.name, &change)?;
    Ok(account.into())
}

pub(crate) fn find(ctx: &View, name: &str) -> Result<StoredAccount, Status> {
    check_text("the name", name, NAME_MAX)?;
    ACCOUNTS.get(ctx, name)?.ok_or_else(|| Status::not_found(format!("there is no account {name}")))
}

/// Makes a posting: changes the balance and adds an entry to the history.
pub(crate) fn post(
    ctx: &mut Context,
    transfer_id: u64,
    posting: &Posting,
) -> Result<Account, Status> {
    let mut account = find(ctx, &posting.account)?;
    account.balance = fits(&account, posting.amount)?;
    journal::append(ctx, &mut account, transfer_id, posting.amount)?;
    ACCOUNTS.insert(ctx, &account.name, &account)?;
    Ok(account.into())
}

/// Returns the balance plus `amount`, if that is within the limits.
fn fits(account: &StoredAccount, amount: i64) -> Result<i64, Status> {
    let (least, most) = bounds(account.limits.as_ref());
    match account.balance.checked_add(amount) {
        Some(balance) if (least..=most).contains(&balance) => Ok(balance),
        _ => Err(limit_exceeded(account, amount)),
    }
}

pub(crate) fn bounds(limits: Option<&Limits>) -> (i64, i64) {
    let Limits { least, most } = limits.copied().unwrap_or_default();
    (least.unwrap_or(0), most.unwrap_or(i64::MAX))
}

fn limit_exceeded(account: &StoredAccount, amount: i64) -> Status {
    let StoredAccount { name, unit, balance, limits, .. } = account;
    let (least, most) = bounds(limits.as_ref());
    let message = match amount {
        0 => format!("{name} has {balance} {unit}, which is beyond its limits, {least} to {most}"),
        _ => format!(
            "{name} has {balance} {unit}: {amount:+} would take it beyond its limits, \
             {least} to {most}"
        ),
    };
    let detail =
        LimitExceeded { account: name.clone(), balance: *balance, amount, limits: *limits };
    Status::failed_precondition(message).with_detail(&detail)
}

fn checked(limits: Option<Limits>) -> Result<Option<Limits>, Status> {
    let (least, most) = bounds(limits.as_ref());
    if least > most {
        return Err(Status::invalid_argument(format!(
            "no balance is within the limits {least} to {most}"
        )));
    }
    Ok(limits)
}

fn check_text(what: &str, text: &str, max: usize) -> Result<(), Status> {
    match text.len() {
        0 => Err(Status::invalid_argument(format!("{what} is empty"))),
        length if length > max => Err(Status::invalid_argument(format!(
            "{what} has {length} bytes: at most {max} are allowed"
        ))),
        _ => Ok(()),
    }
}
