//! Queries for transfers, accounts, postings and earlier limits.

use balsa_sdk::{Start, Status, View, page_limit};

use crate::{ACCOUNTS, BY_REFERENCE, INTERIM_LIMITS, LIMITS, TRANSFERS, account, journal};
use crate::{
    GetTransferRequest, ListAccountsRequest, ListAccountsResponse, ListHistoryRequest,
    ListHistoryResponse, ListLimitsRequest, ListLimitsResponse, Transfer,
};

/// Maximum items in one page.
const PAGE_MAX: usize = 1000;

pub(crate) fn transfer(ctx: &View, request: GetTransferRequest) -> Result<Transfer, Status> {
    let GetTransferRequest { id, reference } = request;
    let (found, name) = if reference.is_empty() {
        (TRANSFERS.get(ctx, &id)?, id.to_string())
    } else {
        (BY_REFERENCE.get(ctx, &reference)?.map(|(_, transfer)| transfer), reference)
    };
    found.ok_or_else(|| Status::not_found(format!("there is no transfer {name}")))
}

pub(crate) fn accounts(
    ctx: &View,
    request: ListAccountsRequest,
) -> Result<ListAccountsResponse, Status> {
    let range = ACCOUNTS.prefix(ctx, &Start(request.prefix));
    let page = range.page(ctx, page_limit(request.limit, PAGE_MAX), &request.page_token)?;
    let accounts = page.entries.into_iter().map(|(_, account)| account.into()).collect();
    Ok(ListAccountsResponse { accounts, next_page_token: page.next })
}

pub(crate) fn entries(
    ctx: &View,
    request: ListHistoryRequest,
) -> Result<ListHistoryResponse, Status> {
    let account = account::find(ctx, &request.account)?;
    journal::page(ctx, &account, page_limit(request.limit, PAGE_MAX), &request.page_token)
}

pub(crate) fn limits(ctx: &View, request: ListLimitsRequest) -> Result<ListLimitsResponse, Status> {
    let account = account::find(ctx, &request.account)?;
    let interim = INTERIM_LIMITS.prefix(ctx, &(&account.name,)).reverse().limit(PAGE_MAX);
    let mut interim = interim.collect::<Result<Vec<_>, _>>()?.into_iter().peekable();
    let mut changes = Vec::new();
    for version in LIMITS.history(ctx, &account.name).take(PAGE_MAX) {
        let (index, last) = version?;
        changes.extend(last);
        while let Some((_, change)) = interim.next_if(|((_, at, _), _)| *at == index) {
            changes.push(change);
        }
    }
    changes.truncate(PAGE_MAX);
    Ok(ListLimitsResponse { changes })
}
