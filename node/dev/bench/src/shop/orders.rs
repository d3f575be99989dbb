//! What the shop is sent, and what its answers must be.

use std::ops::Range;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

pub(super) const ARTICLES: u32 = 10_000;
/// Of each article, at first.
pub(super) const STOCK: i64 = 1_000_000;
/// Of each customer, at first. `Revenue` sums them up.
pub(super) const ORDERS: u32 = 200;
pub(super) const LINES: u32 = 5;
/// Of each line.
pub(super) const COUNT: u32 = 2;
/// What `Latest` returns.
const LATEST: usize = 20;

pub(super) fn article(number: u32) -> String {
    format!("article-{number:05}")
}

pub(super) fn customer(number: u32) -> String {
    format!("customer-{number}")
}

/// The price of all that a customer buys, so that each has its own sums.
fn cents(customer: u32) -> u32 {
    1000 + customer % 9000
}

pub(super) fn total(customer: u32) -> i64 {
    (LINES * COUNT * cents(customer)).into()
}

pub(super) fn line(number: u32, count: i64, cents: u32) -> String {
    format!(r#"{{"article":"{}","count":{count},"cents":{cents}}}"#, article(number))
}

/// An order of different articles.
pub(super) fn order(of: u32) -> String {
    let share = ARTICLES / LINES;
    let articles = (0..LINES).map(|at| at * share + rand::random_range(..share));
    let lines: Vec<_> = articles.map(|number| line(number, COUNT.into(), cents(of))).collect();
    let (name, lines) = (customer(of), lines.join(","));
    format!(
        r#"{{"customer":"{name}","note":"Please ring twice, we are upstairs.","lines":[{lines}]}}"#
    )
}

/// The first orders with these numbers. Customers take turns, so their orders lie far apart.
pub(super) fn batch(numbers: Range<u32>, customers: u32) -> String {
    let stocks = numbers.clone().take_while(|number| *number < ARTICLES);
    let stocks: Vec<_> = stocks.map(|number| line(number, STOCK, 0)).collect();
    let orders = numbers.take_while(|number| *number < customers * ORDERS);
    let orders: Vec<_> = orders.map(|number| order(number % customers)).collect();
    format!(r#"{{"orders":[{}],"stocks":[{}]}}"#, orders.join(","), stocks.join(","))
}

/// The value in the answer to a question with this ticket, or with 0 to a command.
pub(super) fn number(answer: &str, ticket: u32) -> Result<i64> {
    let json: Value = serde_json::from_str(answer)?;
    ensure!(
        json["ticket"].as_u64().unwrap_or(0) == u64::from(ticket),
        "{answer} has a wrong ticket"
    );
    json["value"].as_i64().with_context(|| format!("{answer} has no value"))
}

/// Checks what is quick to check of a list. To parse each would take longer than to make it.
pub(super) fn skim_latest(answer: &str, of: u32, ticket: u32) -> Result<()> {
    ensure!(answer.ends_with(&format!(r#""ticket":{ticket}}}"#)), "{answer} has a wrong ticket");
    let orders = answer.matches(&format!(r#""{}""#, customer(of))).count();
    ensure!(orders == LATEST, "{answer} has {orders} orders of {}", customer(of));
    Ok(())
}

pub(super) fn check_latest(answer: &str, of: u32) -> Result<()> {
    let json: Value = serde_json::from_str(answer)?;
    let mut newer = u64::MAX;
    for order in json["orders"].as_array().context("there are no orders")? {
        let id = order["id"].as_str().context("an order has no id")?.parse()?;
        let lines = order["lines"].as_array().context("an order has no lines")?;
        let price = |line: &Value| Some(line["count"].as_i64()? * line["cents"].as_i64()?);
        let sum: Option<i64> = lines.iter().map(price).sum();
        ensure!(id < newer, "{answer} is out of order");
        ensure!(sum == Some(total(of)) && order["total"] == total(of), "{order} has a wrong total");
        newer = id;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_list_is_noticed() {
        let stored = |id| order(7).replacen('{', &format!(r#"{{"id":"{id}","total":10070,"#), 1);
        let orders: Vec<_> = (1..=20).rev().map(stored).collect();
        let answer = format!(r#"{{"orders":[{}],"ticket":5}}"#, orders.join(","));
        let check = |answer: &str| skim_latest(answer, 7, 5).and(check_latest(answer, 7));
        check(&answer).unwrap();
        for (right, wrong) in [
            (":5}", ":6}"),
            ("customer-7", "customer-70"),
            (r#""id":"19""#, r#""id":"21""#),
            (":10070", ":10071"),
            (r#""count":2"#, r#""count":3"#),
        ] {
            assert!(check(&answer.replacen(right, wrong, 1)).is_err(), "{wrong}");
        }
    }
}
