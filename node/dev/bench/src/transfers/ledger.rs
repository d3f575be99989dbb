//! Messages of `modules/ledger`, with the fields that are needed.

use bytes::Bytes;
use prost::Message;

pub(super) const OPEN: &str = "ledger.v1.Ledger/OpenAccount";
pub(super) const TRANSFER: &str = "ledger.v1.Ledger/Transfer";
pub(super) const LIST: &str = "ledger.v1.Ledger/ListAccounts";

/// Of the names of all accounts.
pub(super) const PREFIX: &str = "bench/";
/// How far a balance may be from 0. No measurement reaches it.
const LIMIT: i64 = 1_000_000_000;

fn name(account: u32) -> String {
    format!("{PREFIX}{account:06}")
}

pub(super) fn open(account: u32) -> OpenAccountRequest {
    let limits = Some(Limits { least: -LIMIT, most: LIMIT });
    OpenAccountRequest { name: name(account), unit: "cent".into(), limits }
}

/// A transfer of one cent.
pub(super) fn transfer([from, to]: [u32; 2]) -> TransferRequest {
    let postings = [(from, -1), (to, 1)].map(|(at, amount)| Posting { account: name(at), amount });
    TransferRequest { postings: postings.into() }
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Account {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) unit: String,
    #[prost(int64, tag = "3")]
    pub(super) balance: i64,
    #[prost(message, optional, tag = "4")]
    pub(super) limits: Option<Limits>,
    #[prost(uint64, tag = "5")]
    pub(super) postings: u64,
    #[prost(uint64, tag = "6")]
    pub(super) opened_ms: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Limits {
    #[prost(int64, tag = "1")]
    pub(super) least: i64,
    #[prost(int64, tag = "2")]
    pub(super) most: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Posting {
    #[prost(string, tag = "1")]
    pub(super) account: String,
    #[prost(int64, tag = "2")]
    pub(super) amount: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Transfer {
    #[prost(uint64, tag = "1")]
    pub(super) id: u64,
    #[prost(uint64, tag = "2")]
    pub(super) time_ms: u64,
    #[prost(message, repeated, tag = "3")]
    pub(super) postings: Vec<Posting>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Entry {
    #[prost(uint64, tag = "1")]
    pub(super) number: u64,
    #[prost(uint64, tag = "2")]
    pub(super) transfer_id: u64,
    #[prost(uint64, tag = "3")]
    pub(super) time_ms: u64,
    #[prost(int64, tag = "4")]
    pub(super) amount: i64,
    #[prost(int64, tag = "5")]
    pub(super) balance: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct OpenAccountRequest {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) unit: String,
    #[prost(message, optional, tag = "3")]
    pub(super) limits: Option<Limits>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct TransferRequest {
    #[prost(message, repeated, tag = "1")]
    pub(super) postings: Vec<Posting>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct TransferResponse {
    #[prost(uint64, tag = "1")]
    pub(super) id: u64,
    #[prost(message, repeated, tag = "2")]
    pub(super) accounts: Vec<Account>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ListAccountsRequest {
    #[prost(string, tag = "1")]
    pub(super) prefix: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) page_token: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ListAccountsResponse {
    #[prost(message, repeated, tag = "1")]
    pub(super) accounts: Vec<Account>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) next_page_token: Bytes,
}
