//! A transaction as one round trip to Balsa's module, or to PostgreSQL's stored function.

use anyhow::{Result, bail, ensure};
use hyper::StatusCode;

use super::postgres;
use super::transactions::{By, Customer, KINDS, Line, Transaction};
use crate::http;

/// The functions of node/dev/bench/scripts/benchmarks/tpcc/functions.sql, in the order of `KINDS`.
const STATEMENTS: [&str; 5] = [
    "select * from new_order($1, $2, $3, $4, $5, $6)",
    "select * from payment($1, $2, $3, $4, $5, $6, $7)",
    "select * from order_status($1, $2, $3, $4)",
    "select * from delivery($1, $2)",
    "select * from stock_level($1, $2, $3)",
];
/// The SQLSTATE with which the function `new_order` rejects an item.
const UNKNOWN_ITEM: &str = "TP404";

/// A client's connection.
pub(super) enum Server {
    Balsa(http::Connection),
    Postgres(postgres::Connection),
}

impl Server {
    pub(super) async fn open(address: &str, is_postgres: bool) -> Result<Self> {
        if !is_postgres {
            return Ok(Self::Balsa(http::Connection::open(address, "tpcc.v1.Tpcc").await?));
        }
        let mut connection = postgres::Connection::open(address).await?;
        for (name, sql) in KINDS.into_iter().zip(STATEMENTS) {
            connection.prepare(name, sql).await?;
        }
        Ok(Self::Postgres(connection))
    }

    /// Fails unless the transaction commits, or rolls back because the client has asked for that.
    pub(super) async fn call(&mut self, warehouse: u32, transaction: &Transaction) -> Result<()> {
        let method = KINDS[transaction.kind()];
        let has_rolled_back = match self {
            Self::Balsa(connection) => {
                let is_query = matches!(
                    transaction,
                    Transaction::OrderStatus { .. } | Transaction::StockLevel { .. }
                );
                match connection.post(method, !is_query, json(warehouse, transaction)).await? {
                    (StatusCode::OK, _) => false,
                    (StatusCode::NOT_FOUND, text) if text.contains("is not valid") => true,
                    (status, text) => bail!("{transaction:?} has failed with {status}: {text}"),
                }
            }
            Self::Postgres(connection) => {
                match connection.execute(method, &parameters(warehouse, transaction)).await? {
                    Ok(()) => false,
                    Err(error) if error.code == UNKNOWN_ITEM => true,
                    Err(error) => bail!("{transaction:?} has failed: {error}"),
                }
            }
        };
        let outcome = if has_rolled_back { "was rolled back" } else { "was committed" };
        ensure!(has_rolled_back == transaction.rolls_back(), "{transaction:?} {outcome}");
        Ok(())
    }
}

/// The request of the module's method.
fn json(warehouse: u32, transaction: &Transaction) -> String {
    let place =
        |warehouse, district| format!(r#""warehouseId":{warehouse},"districtId":{district}"#);
    let choice = |customer: &Customer| {
        let place = place(customer.warehouse, customer.district);
        match &customer.by {
            By::Id(id) => format!(r#""customer":{{{place},"customerId":{id}}}"#),
            By::LastName(name) => format!(r#""customer":{{{place},"lastName":"{name}"}}"#),
        }
    };
    match transaction {
        Transaction::NewOrder { district, customer, lines, .. } => {
            let lines = joined(lines, |Line { item, supplier, quantity }| {
                format!(
                    r#"{{"itemId":{item},"supplyWarehouseId":{supplier},"quantity":{quantity}}}"#
                )
            });
            let place = place(warehouse, *district);
            format!(r#"{{{place},"customerId":{customer},"lines":[{lines}]}}"#)
        }
        Transaction::Payment { district, customer, cents } => {
            format!(r#"{{{},{},"amount":{cents}}}"#, place(warehouse, *district), choice(customer))
        }
        Transaction::OrderStatus { customer } => format!("{{{}}}", choice(customer)),
        Transaction::Delivery { carrier } => {
            format!(r#"{{"warehouseId":{warehouse},"carrierId":{carrier}}}"#)
        }
        Transaction::StockLevel { district, threshold } => {
            format!(r#"{{{},"threshold":{threshold}}}"#, place(warehouse, *district))
        }
    }
}

/// The arguments of the stored function, as text.
fn parameters(warehouse: u32, transaction: &Transaction) -> Vec<String> {
    let numbers = |numbers: &[u32]| numbers.iter().map(u32::to_string).collect::<Vec<_>>();
    // The functions take an id and a last name. An empty name means that the id counts.
    let choice = |customer: &Customer| {
        let (id, name) = match &customer.by {
            By::Id(id) => (*id, String::new()),
            By::LastName(name) => (0, name.clone()),
        };
        let mut parameters = numbers(&[customer.warehouse, customer.district, id]);
        parameters.push(name);
        parameters
    };
    match transaction {
        Transaction::NewOrder { district, customer, lines, .. } => {
            let array = |part: fn(&Line) -> u32| {
                format!("{{{}}}", joined(lines, |line| part(line).to_string()))
            };
            let mut parameters = numbers(&[warehouse, *district, *customer]);
            parameters.push(array(|line| line.item));
            parameters.push(array(|line| line.supplier));
            parameters.push(array(|line| line.quantity));
            parameters
        }
        Transaction::Payment { district, customer, cents } => {
            let mut parameters = numbers(&[warehouse, *district, *cents]);
            parameters.extend(choice(customer));
            parameters
        }
        Transaction::OrderStatus { customer } => choice(customer),
        Transaction::Delivery { carrier } => numbers(&[warehouse, *carrier]),
        Transaction::StockLevel { district, threshold } => {
            numbers(&[warehouse, *district, *threshold])
        }
    }
}

fn joined(lines: &[Line], text: impl Fn(&Line) -> String) -> String {
    lines.iter().map(text).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::super::Size;
    use super::super::transactions::Terminal;
    use super::*;

    #[test]
    fn requests_are_json_and_fill_their_statements() {
        let mut terminal = Terminal::new(0, Size { warehouses: 2, shrink: 1 }, 1);
        for transaction in (0..500).map(|_| terminal.draw()) {
            let request: Value = serde_json::from_str(&json(1, &transaction)).unwrap();
            assert!(request["warehouseId"] == 1 || request["customer"]["warehouseId"] == 1);
            let places = STATEMENTS[transaction.kind()].matches('$').count();
            assert_eq!(parameters(1, &transaction).len(), places, "{transaction:?}");
        }
    }
}
