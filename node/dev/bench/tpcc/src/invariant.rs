//! The consistency conditions of the specification, from 3.3.2.1 to 3.3.2.12.
//!
//! Condition 11 is left out. It says that 2100 orders of each district are delivered, which is only
//! true until the first Delivery.

use std::collections::BTreeMap;
use std::fmt::Debug;

use balsa_sdk::{Status, View};

use crate::proto::tpcc::v1::{District, Order};
use crate::tables::{
    CUSTOMERS, CustomerKey, DISTRICTS, DistrictKey, HISTORY, NEW_ORDERS, ORDER_LINES, ORDERS,
    OrderKey, WAREHOUSES,
};

/// Sums of cents by key.
#[derive(Default)]
struct Sums<K>(BTreeMap<K, i64>);

impl<K: Ord> Sums<K> {
    fn add(&mut self, key: K, amount: i64) {
        *self.0.entry(key).or_default() += amount;
    }

    fn of(&self, key: K) -> i64 {
        self.0.get(&key).copied().unwrap_or(0)
    }
}

/// What the history says was paid.
#[derive(Default)]
struct Paid {
    to_warehouse: Sums<u32>,
    to_district: Sums<DistrictKey>,
    by_customer: Sums<CustomerKey>,
}

pub(crate) fn check(ctx: &View) -> Result<(), Status> {
    let paid = sum_history(ctx)?;
    for entry in WAREHOUSES.range(ctx, ..) {
        let (id, warehouse) = entry?;
        let mut ytd_of_districts = 0;
        for entry in DISTRICTS.prefix(ctx, &(id,)) {
            let (key, district) = entry?;
            check_order_ids(ctx, key, &district)?;
            let delivered = check_orders(ctx, key)?;
            check_customers(ctx, key, &delivered, &paid)?;
            expect(9, "the ytd of district", key, district.ytd, paid.to_district.of(key))?;
            ytd_of_districts += district.ytd;
        }
        expect(1, "the ytd of warehouse", id, warehouse.ytd, ytd_of_districts)?;
        expect(8, "the ytd of warehouse", id, warehouse.ytd, paid.to_warehouse.of(id))?;
    }
    Ok(())
}

fn sum_history(ctx: &View) -> Result<Paid, Status> {
    let mut paid = Paid::default();
    for entry in HISTORY.range(ctx, ..) {
        let (_, row) = entry?;
        let customer_key = (row.customer_warehouse_id, row.customer_district_id, row.customer_id);
        paid.to_warehouse.add(row.warehouse_id, row.amount);
        paid.to_district.add((row.warehouse_id, row.district_id), row.amount);
        paid.by_customer.add(customer_key, row.amount);
    }
    Ok(paid)
}

/// The district's counter follows its newest order, and the waiting orders are the newest ones.
fn check_order_ids(ctx: &View, key: DistrictKey, district: &District) -> Result<(), Status> {
    let newest = ORDERS.prefix(ctx, &key).reverse().keys().next().transpose()?;
    let newest_id = newest.map_or(0, |(_, _, id)| id);
    expect(2, "the next order of district", key, district.next_order_id, newest_id + 1)?;

    let waiting: Vec<_> = NEW_ORDERS.prefix(ctx, &key).keys().collect::<Result<_, _>>()?;
    if let (Some(&(_, _, first)), Some(&(_, _, last))) = (waiting.first(), waiting.last()) {
        expect(2, "the last waiting order of district", key, last, newest_id)?;
        let count = waiting.len() as u32;
        expect(3, "the number of waiting orders of district", key, count, last - first + 1)?;
    }
    for order_key in waiting {
        let exists = ORDERS.contains(ctx, &order_key);
        expect(5, "the existence of waiting order", order_key, exists, true)?;
    }
    Ok(())
}

/// Returns the sum of the delivered lines for each customer of the district.
fn check_orders(ctx: &View, key: DistrictKey) -> Result<Sums<u32>, Status> {
    let mut delivered = Sums::default();
    let mut line_count = 0;
    for entry in ORDERS.prefix(ctx, &key) {
        let (order_key, order) = entry?;
        delivered.add(order.customer_id, check_order(ctx, order_key, &order)?);
        line_count += order.line_count as usize;
    }
    let found = ORDER_LINES.prefix(ctx, &key).keys().count();
    expect(4, "the number of lines of district", key, found, line_count)?;
    Ok(delivered)
}

/// Returns the sum of the order's delivered lines.
fn check_order(ctx: &View, key: OrderKey, order: &Order) -> Result<i64, Status> {
    let is_delivered = order.carrier_id.is_some();
    expect(5, "the waiting mark of order", key, NEW_ORDERS.contains(ctx, &key), !is_delivered)?;
    let (mut line_count, mut sum) = (0, 0);
    for entry in ORDER_LINES.prefix(ctx, &key) {
        let (line_key, line) = entry?;
        expect(7, "the delivery of line", line_key, line.delivered_at.is_some(), is_delivered)?;
        line_count += 1;
        sum += line.amount;
    }
    expect(6, "the number of lines of order", key, line_count, order.line_count)?;
    Ok(if is_delivered { sum } else { 0 })
}

/// A customer owes what was delivered, less what the customer has paid.
fn check_customers(
    ctx: &View,
    district_key: DistrictKey,
    delivered: &Sums<u32>,
    paid: &Paid,
) -> Result<(), Status> {
    for entry in CUSTOMERS.prefix(ctx, &district_key) {
        let (key @ (_, _, id), customer) = entry?;
        let (what, charged) = ("the balance of customer", delivered.of(id));
        expect(10, what, key, customer.balance, charged - paid.by_customer.of(key))?;
        expect(12, what, key, customer.balance, charged - customer.ytd_payment)?;
    }
    Ok(())
}

/// Fails with the number of the condition, the key and both values, unless the values are equal.
fn expect<T: PartialEq + Debug>(
    condition: u32,
    what: &str,
    key: impl Debug,
    found: T,
    expected: T,
) -> Result<(), Status> {
    if found == expected {
        return Ok(());
    }
    Err(Status::internal(format!(
        "condition {condition}: {what} {key:?} is {found:?}, but other rows imply {expected:?}"
    )))
}
