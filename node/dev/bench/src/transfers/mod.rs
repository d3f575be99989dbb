//! Transfers of `modules/ledger` with idempotency keys, and the same work in etcd.

mod in_etcd;
mod ledger;
mod pairs;

use std::cell::RefCell;
use std::time::Instant;

use anyhow::Result;
use balsa_client::load::{Answer, Connection, Request, together};
use serde_json::{Value, json};

use self::ledger::{Account, ListAccountsRequest, ListAccountsResponse};
use self::pairs::{Choice, Pairs};
use crate::figures::{Length, Period, arrived, figures};
use crate::fill::{batches, send_all};
use crate::target::{Target, ask};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Open the accounts
    Open {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        choice: Choice,
    },
    /// Send transfers in a closed loop
    Load {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        choice: Choice,
        #[command(flatten)]
        length: Length,
    },
    /// Count the accounts, and add up their balances and postings
    Totals(Target),
}

impl Command {
    pub(crate) async fn run(&self) -> Result<Value> {
        match self {
            Self::Open { target, choice } => open(target, choice.accounts).await,
            Self::Load { target, choice, length } => load(target, choice, length).await,
            Self::Totals(target) => totals(target).await,
        }
    }
}

async fn open(target: &Target, accounts: u32) -> Result<Value> {
    if target.etcd {
        send_all(target, batches(accounts).map(in_etcd::open)).await?;
    } else {
        let request = |at| Request::new(ledger::OPEN, &ledger::open(at));
        send_all(target, (0..accounts).map(request)).await?;
    }
    Ok(json!({ "accounts": accounts }))
}

/// Adds `acknowledged` and `failed` to the figures, which include the warm-up.
async fn load(target: &Target, choice: &Choice, length: &Length) -> Result<Value> {
    let (pairs, connections) = (Pairs::new(choice)?, target.connect(target.connections).await?);
    let (period, answers) = (Period::start(length.duration), RefCell::new(Vec::new()));
    let ids = in_etcd::Ids::new();
    let work = connections.iter().cycle().take(target.in_flight.into()).map(async |connection| {
        while !period.is_over() {
            let (sent, transfer) = (Instant::now(), ledger::transfer(pairs.random()));
            let error = if target.etcd {
                in_etcd::transfer(connection, ids.take(), transfer).await?;
                None
            } else {
                let request = Request::new(ledger::TRANSFER, &transfer).with_idempotency_key();
                connection.call(request).await.err().map(|error| error.name())
            };
            answers.borrow_mut().push(Answer { error, ..arrived(sent) });
        }
        anyhow::Ok(())
    });
    let ((), window) = tokio::try_join!(together(work), period.end())?;
    let answers = answers.into_inner();
    let failed = answers.iter().filter(|answer| answer.error.is_some()).count();
    let mut figures = figures(&window, &answers, &answers)?;
    figures["acknowledged"] = (answers.len() - failed).into();
    figures["failed"] = failed.into();
    Ok(figures)
}

async fn totals(target: &Target) -> Result<Value> {
    let connection = &target.connect(1).await?[0];
    let accounts = match target.etcd {
        true => in_etcd::accounts(connection).await?,
        false => accounts(connection).await?,
    };
    Ok(json!({
        "accounts": accounts.len(),
        "balance": accounts.iter().map(|account| account.balance).sum::<i64>(),
        "postings": accounts.iter().map(|account| account.postings).sum::<u64>(),
    }))
}

async fn accounts(connection: &Connection) -> Result<Vec<Account>> {
    let mut request = ListAccountsRequest { prefix: ledger::PREFIX.into(), ..Default::default() };
    let mut accounts = Vec::new();
    loop {
        let page: ListAccountsResponse =
            ask(connection, Request::new(ledger::LIST, &request)).await?;
        accounts.extend(page.accounts);
        if page.next_page_token.is_empty() {
            return Ok(accounts);
        }
        request.page_token = page.next_page_token;
    }
}
