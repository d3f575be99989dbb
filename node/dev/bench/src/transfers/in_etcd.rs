//! The ledger's rows in etcd. The client reads the accounts, and writes if they have not changed.

use std::cell::Cell;
use std::ops::Range;
use std::time::UNIX_EPOCH;

use anyhow::{Context, Result, ensure};
use balsa_client::load::{Connection, Request};
use bytes::Bytes;
use prost::Message;
use uuid::Uuid;

use super::ledger::{
    self, Account, Entry, OpenAccountRequest, Transfer, TransferRequest, TransferResponse,
};
use crate::etcd::{
    self, Compare, KeyValue, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse,
};
use crate::target::ask;

/// The client numbers the transfers: with a counter in etcd, all of them would conflict.
pub(super) struct Ids(Cell<u64>);

impl Ids {
    /// Begins above those of earlier measurements.
    pub(super) fn new() -> Self {
        Self(Cell::new(now_ms() * 1000))
    }

    pub(super) fn take(&self) -> u64 {
        self.0.replace(self.0.get() + 1)
    }
}

pub(super) fn open(accounts: Range<u32>) -> Request {
    etcd::txn(accounts.map(ledger::open).map(|OpenAccountRequest { name, unit, limits }| {
        let account = Account { name, unit, limits, opened_ms: now_ms(), ..Account::default() };
        put(key_of(&account.name), &account)
    }))
}

pub(super) async fn accounts(connection: &Connection) -> Result<Vec<Account>> {
    let range = RangeRequest { key: key_of(""), range_end: key_of("~"), ..<_>::default() };
    let found: RangeResponse = ask(connection, Request::new(etcd::RANGE, &range)).await?;
    found.kvs.into_iter().map(|row| Ok(Account::decode(row.value)?)).collect()
}

/// Tries until the transfer is made. An attempt that fails returns the rows for the next one.
pub(super) async fn transfer(
    connection: &Connection,
    id: u64,
    request: TransferRequest,
) -> Result<()> {
    let transfer = Transfer { id, time_ms: now_ms(), postings: request.postings };
    let reply_key = Bytes::from(format!("replies/{}", Uuid::now_v7()));
    let keys = transfer.postings.iter().map(|posting| key_of(&posting.account));
    let reads: Vec<_> = keys.chain([reply_key.clone()]).map(RequestOp::get).collect();
    let mut answer: TxnResponse = ask(connection, etcd::txn(reads.clone())).await?;
    loop {
        let mut rows = answer.responses.into_iter().map(|read| read.range?.kvs.pop());
        ensure!(rows.next_back().flatten().is_none(), "a new idempotency key has a reply");
        let accounts = rows.collect::<Option<_>>().context("an account does not exist")?;
        let txn =
            TxnRequest { failure: reads.clone(), ..attempt(&transfer, &reply_key, accounts)? };
        answer = ask(connection, Request::new(etcd::TXN, &txn)).await?;
        if answer.succeeded {
            return Ok(());
        }
    }
}

/// The checks and writes of the module, given the row of each posting's account.
fn attempt(transfer: &Transfer, reply_key: &Bytes, rows: Vec<KeyValue>) -> Result<TxnRequest> {
    let Transfer { id, time_ms, .. } = *transfer;
    let (mut txn, mut accounts) = (TxnRequest::default(), Vec::new());
    for (posting, row) in transfer.postings.iter().zip(rows) {
        let (mut account, amount) = (Account::decode(row.value)?, posting.amount);
        account.balance += amount;
        account.postings += 1;
        let Account { ref name, balance, postings: number, .. } = account;
        let limits = account.limits.as_ref().context("an account has no limits")?;
        ensure!((limits.least..=limits.most).contains(&balance), "{name} is at its limit");
        let entry = Entry { number, transfer_id: id, time_ms, amount, balance };
        txn.compare.push(Compare::unchanged(key_of(name), row.mod_revision));
        txn.success.push(put(format!("entries/{name}/{number:010}"), &entry));
        txn.success.push(put(key_of(name), &account));
        accounts.push(account);
    }
    ensure!(accounts.windows(2).all(|two| two[0].unit == two[1].unit), "the units differ");
    txn.compare.push(Compare::unchanged(reply_key.clone(), 0));
    txn.success.push(put(format!("transfers/{id}"), transfer));
    txn.success.push(put(reply_key.clone(), &TransferResponse { id, accounts }));
    Ok(txn)
}

fn key_of(account: &str) -> Bytes {
    format!("accounts/{account}").into()
}

fn put(key: impl Into<Bytes>, row: &impl Message) -> RequestOp {
    RequestOp::put(key.into(), row.encode_to_vec().into())
}

fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}
