//! The load of node/dev/bench/shop, for any server with its methods in JSON. A call that fails, or
//! a wrong answer, ends it.

mod orders;

use std::cell::{Cell, RefCell};
use std::time::Instant;

use anyhow::{Result, ensure};
use balsa_client::load::together;
use futures::future::try_join_all;
use rand::random_range;
use serde_json::{Value, json};

use self::orders::{ARTICLES, COUNT, LINES, ORDERS, STOCK};
use crate::figures::{Length, Period, arrived, figures};
use crate::http::Connection;

/// Orders in one call of `Load`, and such calls at once.
const BATCH: u32 = 200;
const BATCHES_IN_FLIGHT: u16 = 4;
/// One of so many lists is parsed.
const PARSED_EVERY: u32 = 32;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[arg(value_enum)]
    load: Load,
    /// The server
    #[arg(long, value_name = "HOST:PORT")]
    address: String,
    /// Each has 200 orders after `fill`
    #[arg(long, default_value_t = 1000)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..1_000_000))]
    customers: u32,
    /// Calls in flight, each on its own connection
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    in_flight: u16,
    #[command(flatten)]
    length: Length,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Load {
    /// Store the first orders and stocks, in an empty shop
    Fill,
    /// Print by how much all stocks have changed since
    Count,
    Restock,
    Place,
    Stock,
    Latest,
    Revenue,
    /// A tenth `place`, and else `stock` and `latest`
    Mix,
}

pub(crate) async fn run(args: &Args) -> Result<Value> {
    let count = if args.load == Load::Fill { BATCHES_IN_FLIGHT } else { args.in_flight };
    let open = |_| Connection::open(&args.address, "shop.v1.Shop");
    let mut connections = try_join_all((0..count).map(open)).await?;
    match args.load {
        Load::Fill => fill(&mut connections, args.customers).await,
        Load::Count => count_stocks(&mut connections).await,
        _ => measure(&mut connections, args).await,
    }
}

async fn fill(connections: &mut [Connection], customers: u32) -> Result<Value> {
    let all = (customers * ORDERS).max(ARTICLES);
    let firsts = RefCell::new((0..all).step_by(BATCH as usize));
    let next = || firsts.borrow_mut().next();
    let work = connections.iter_mut().map(async |connection| {
        while let Some(first) = next() {
            connection.call("Load", true, orders::batch(first..first + BATCH, customers)).await?;
        }
        anyhow::Ok(())
    });
    together(work).await?;
    Ok(json!({ "orders": customers * ORDERS }))
}

async fn count_stocks(connections: &mut [Connection]) -> Result<Value> {
    let (change, step) = (Cell::new(0), connections.len());
    let work = (0..).zip(connections).map(async |(first, connection)| {
        for article in (first..ARTICLES).step_by(step) {
            let stock = stock(connection, article).await?;
            change.set(change.get() + stock - STOCK);
        }
        anyhow::Ok(())
    });
    together(work).await?;
    Ok(json!({ "stock_change": change.get() }))
}

async fn measure(connections: &mut [Connection], args: &Args) -> Result<Value> {
    let (period, answers) = (Period::start(args.length.duration), RefCell::new(Vec::new()));
    let change = Cell::new(0);
    let work = connections.iter_mut().map(async |connection| {
        while !period.is_over() {
            let sent = Instant::now();
            let changed = call(connection, args.load, random_range(..args.customers)).await?;
            change.set(change.get() + changed);
            answers.borrow_mut().push(arrived(sent));
        }
        anyhow::Ok(())
    });
    let ((), window) = tokio::try_join!(together(work), period.end())?;

    let answers = answers.into_inner();
    let bytes: usize = connections.iter().map(|it| it.received_bytes).sum();
    let mut figures = figures(&window, &answers, &answers)?;
    figures["bytes"] = (bytes / answers.len()).into();
    figures["stock_change"] = change.get().into();
    Ok(figures)
}

/// Makes one call, checks its answer, and returns by how much it has changed the stocks.
async fn call(connection: &mut Connection, load: Load, customer: u32) -> Result<i64> {
    let load = match (load, random_range(0..20)) {
        (Load::Mix, 0..2) => Load::Place,
        (Load::Mix, 2..11) => Load::Stock,
        (Load::Mix, _) => Load::Latest,
        (other, _) => other,
    };
    let (article, name) = (random_range(..ARTICLES), orders::customer(customer));
    match load {
        Load::Restock => {
            let answer = connection.call("Restock", true, orders::line(article, 1, 0)).await?;
            ensure!(orders::number(&answer, 0)? > STOCK / 2, "{answer} is not a stock");
            return Ok(1);
        }
        Load::Place => {
            let answer = connection.call("Place", true, orders::order(customer)).await?;
            ensure!(orders::number(&answer, 0)? == orders::total(customer), "{answer} is wrong");
            return Ok(-i64::from(LINES * COUNT));
        }
        Load::Stock => ensure!(stock(connection, article).await? > STOCK / 2, "a stock is lost"),
        Load::Latest => {
            let (answer, ticket) = ask(connection, "Latest", &name).await?;
            orders::skim_latest(&answer, customer, ticket)?;
            if ticket % PARSED_EVERY == 0 {
                orders::check_latest(&answer, customer)?;
            }
        }
        Load::Revenue => {
            let (answer, ticket) = ask(connection, "Revenue", &name).await?;
            let expected = i64::from(ORDERS) * orders::total(customer);
            ensure!(orders::number(&answer, ticket)? == expected, "{answer} is not {expected}");
        }
        Load::Fill | Load::Count | Load::Mix => unreachable!("these are not single calls"),
    }
    Ok(0)
}

async fn stock(connection: &mut Connection, article: u32) -> Result<i64> {
    let (answer, ticket) = ask(connection, "Stock", &orders::article(article)).await?;
    orders::number(&answer, ticket)
}

/// The answer to a question, and its ticket.
async fn ask(connection: &mut Connection, method: &str, name: &str) -> Result<(String, u32)> {
    let ticket = random_range(1..u32::MAX);
    let question = format!(r#"{{"name":"{name}","ticket":{ticket}}}"#);
    Ok((connection.call(method, false, question).await?, ticket))
}
