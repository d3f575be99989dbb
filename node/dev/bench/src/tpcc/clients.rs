//! Clients without think time, and their figures.

use std::cell::{Cell, RefCell};
use std::time::Instant;

use anyhow::Result;
use balsa_client::load::{Answer, together};
use futures::future::try_join_all;
use serde_json::Value;

use super::Size;
use super::arrivals::Arrivals;
use super::server::Server;
use super::transactions::{KINDS, Terminal};
use crate::figures::{Length, Period, arrived, figures};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Balsa's leader, or PostgreSQL's primary
    #[arg(long, value_name = "HOST:PORT")]
    address: String,
    /// The server is PostgreSQL
    #[arg(long)]
    postgres: bool,
    #[command(flatten)]
    size: Size,
    /// Each has its own connection and a home warehouse
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    clients: u32,
    /// Send this many transactions per second, at random times. Without it, each response triggers
    /// the next request
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Send only Order-Status, instead of the mix
    #[arg(long)]
    only_order_status: bool,
    #[command(flatten)]
    length: Length,
}

/// Returns the figures of all transactions, and under its name those of each kind that occurred.
/// `acknowledged_orders` counts every committed order, also outside of the measured window.
pub(super) async fn run(args: &Args) -> Result<Value> {
    let open = |_| Server::open(&args.address, args.postgres);
    let mut servers = try_join_all((0..args.clients).map(open)).await?;
    let (period, arrivals) = (Period::start(args.length.duration), args.rate.map(Arrivals::start));
    let (answers, orders) = (RefCell::new(KINDS.map(|_| Vec::<Answer>::new())), Cell::new(0_u64));

    let work = (0..).zip(&mut servers).map(async |(number, server)| {
        let mut terminal = Terminal::new(number, args.size, rand::random());
        while !period.is_over() {
            let transaction =
                if args.only_order_status { terminal.order_status() } else { terminal.draw() };
            let sent = match &arrivals {
                Some(arrivals) => arrivals.next().await,
                None => Instant::now(),
            };
            server.call(terminal.warehouse, &transaction).await?;
            answers.borrow_mut()[transaction.kind()].push(arrived(sent));
            orders.set(orders.get() + u64::from(transaction.stores_an_order()));
        }
        anyhow::Ok(())
    });
    let ((), window) = tokio::try_join!(together(work), period.end())?;

    let answers = answers.into_inner();
    let all = answers.concat();
    let mut result = figures(&window, &all, &all)?;
    for (kind, answers) in KINDS.into_iter().zip(&answers) {
        if answers.iter().any(|answer| window.contains(&answer.received)) {
            result[kind] = figures(&window, answers, answers)?;
        }
    }
    result["acknowledged_orders"] = orders.get().into();
    Ok(result)
}
