//! Each transaction on a small database, and the invariant on broken rows.

use std::time::Duration;

use balsa_sdk::testing::Host;
use balsa_sdk::{Code, Context, Status};

use crate::proto::tpcc::v1::customer_choice::By;
use crate::proto::tpcc::v1::*;
use crate::tables::*;
use crate::{BALSA_EXPORTS, Module};

/// The customers of each district, from id 1 on. The first one has bad credit.
const NAMES: [(&str, &str); 5] =
    [("Dora", "ABLE"), ("Carl", "ABLE"), ("Anna", "ABLE"), ("Bert", "ABLE"), ("Emil", "ABLEBAR")];
const ITEM_COUNT: u32 = 30;

/// Two warehouses without orders or payments. Item n costs n dollars, and 20 are in each stock.
fn database() -> Host {
    let mut host = Host::of(BALSA_EXPORTS);
    host.set_now(Duration::from_secs(1_800_000_000));
    host.change(|ctx| {
        for id in 1..=ITEM_COUNT {
            let data = if id == 1 { "an ORIGINAL item" } else { "plain" }.into();
            let item = Item { price: i64::from(id) * 100, data, ..Item::default() };
            ITEMS.insert(ctx, &id, &item)?;
        }
        add_warehouse(ctx, 1)?;
        add_warehouse(ctx, 2)
    })
    .unwrap();
    host
}

fn add_warehouse(ctx: &mut Context, id: u32) -> Result<(), Status> {
    let warehouse = Warehouse { name: format!("W{id}"), tax: 1000, ..Warehouse::default() };
    WAREHOUSES.insert(ctx, &id, &warehouse)?;
    for item_id in 1..=ITEM_COUNT {
        let (dist_02, data) = (format!("from {id}"), "ORIGINAL".into());
        let stock = Stock { quantity: 20, dist_02, data, ..Stock::default() };
        STOCK.insert(ctx, &(id, item_id), &stock)?;
    }
    for district_id in 1..=DISTRICTS_PER_WAREHOUSE {
        let name = format!("D{district_id}");
        let district = District { name, tax: 505, next_order_id: 1, ..District::default() };
        DISTRICTS.insert(ctx, &(id, district_id), &district)?;
        for (customer_id, (first_name, last_name)) in (1..).zip(NAMES) {
            let customer = Customer {
                first_name: first_name.into(),
                last_name: last_name.into(),
                credit: if customer_id == 1 { "BC" } else { "GC" }.into(),
                discount: 2500,
                data: "x".repeat(495),
                ..Customer::default()
            };
            CUSTOMERS.insert(ctx, &(id, district_id, customer_id), &customer)?;
        }
    }
    Ok(())
}

/// An order of customer 1 at warehouse 1. A line is an item, its supplier and its quantity.
fn order(
    host: &mut Host,
    district_id: u32,
    lines: &[(u32, u32, u32)],
) -> Result<NewOrderResponse, Status> {
    let line = |&(item_id, supply_warehouse_id, quantity)| new_order_request::Line {
        item_id,
        supply_warehouse_id,
        quantity,
    };
    let lines = lines.iter().map(line).collect();
    let request = NewOrderRequest { warehouse_id: 1, district_id, customer_id: 1, lines };
    host.command(Module::new_order, request)
}

/// A customer of district 2 of warehouse 1.
fn customer(by: By) -> Option<CustomerChoice> {
    Some(CustomerChoice { warehouse_id: 1, district_id: 2, by: Some(by) })
}

/// Such a customer pays at district 3 of warehouse 2.
fn pay(host: &mut Host, by: By, amount: i64) -> Result<PaymentResponse, Status> {
    let customer = customer(by);
    host.command(
        Module::payment,
        PaymentRequest { warehouse_id: 2, district_id: 3, customer, amount },
    )
}

fn status(host: &mut Host) -> Result<OrderStatusResponse, Status> {
    host.query(Module::order_status, OrderStatusRequest { customer: customer(By::CustomerId(1)) })
}

/// Returns the district and the id of each delivered order.
fn deliver(host: &mut Host) -> Vec<(u32, u32)> {
    let request = DeliveryRequest { warehouse_id: 1, carrier_id: 7 };
    let response = host.command(Module::delivery, request).unwrap();
    response.orders.iter().map(|order| (order.district_id, order.order_id)).collect()
}

fn stock(host: &mut Host, key: (u32, u32)) -> Stock {
    host.read(|ctx| STOCK.get(ctx, &key)).unwrap().unwrap()
}

#[test]
fn a_new_order_takes_its_items_from_local_and_remote_stock() {
    let mut host = database();
    let response = order(&mut host, 2, &[(1, 1, 10), (1, 1, 1), (2, 2, 3)]).unwrap();

    // The first line leaves exactly 10, and so only the second one refills the stock.
    let lines = response.lines.iter();
    let lines: Vec<_> =
        lines.map(|line| (line.stock_quantity, &*line.brand_generic, line.amount)).collect();
    assert_eq!(lines, [(10, "B", 1000), (100, "B", 100), (17, "G", 600)]);
    // 1700 * 0.75 * 1.1505 is 1466.8875.
    assert_eq!((response.order_id, response.total), (1, 1467));

    let counts = |stock: Stock| (stock.ytd, stock.order_count, stock.remote_count);
    assert_eq!(counts(stock(&mut host, (1, 1))), (11, 2, 0));
    assert_eq!(counts(stock(&mut host, (2, 2))), (3, 1, 1));
    let remote = host.read(|ctx| ORDER_LINES.get(ctx, &(1, 2, 1, 3))).unwrap().unwrap();
    assert_eq!(remote.dist_info, "from 2");
    assert!(!host.read(|ctx| ORDERS.get(ctx, &(1, 2, 1))).unwrap().unwrap().all_local);
    host.check().unwrap();
}

#[test]
fn an_unknown_item_undoes_the_whole_order() {
    let mut host = database();
    let error = order(&mut host, 2, &[(1, 1, 5), (ITEM_COUNT + 1, 1, 5)]).unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::NotFound, "item 31 is not valid"));
    assert_eq!(stock(&mut host, (1, 1)).quantity, 20);
    host.check().unwrap();
    assert_eq!(order(&mut host, 2, &[(1, 1, 5)]).unwrap().order_id, 1);
}

#[test]
fn other_mistakes_do_not_look_like_that_rollback() {
    let mut host = database();
    let errors = [
        order(&mut host, 2, &[]).unwrap_err(),
        order(&mut host, 2, &[(1, 1, 11)]).unwrap_err(),
        order(&mut host, 2, &[(1, 3, 1)]).unwrap_err(),
        order(&mut host, 11, &[(1, 1, 1)]).unwrap_err(),
        pay(&mut host, By::CustomerId(1), -1).unwrap_err(),
        pay(&mut host, By::LastName("ABL".into()), 1).unwrap_err(),
        status(&mut host).unwrap_err(),
    ];
    for error in errors {
        assert_eq!(error.code(), Code::InvalidArgument, "{}", error.message());
    }
}

#[test]
fn a_payment_by_last_name_is_booked_for_the_middle_customer() {
    let mut host = database();
    let response = pay(&mut host, By::LastName("ABLE".into()), 1234).unwrap();
    // Bert is the second of Anna, Bert, Carl and Dora.
    assert_eq!((response.customer_id, response.balance, &*response.data), (4, -1234, ""));
    assert_eq!(pay(&mut host, By::LastName("ABLEBAR".into()), 1).unwrap().customer_id, 5);

    let history = host.read(|ctx| HISTORY.get(ctx, &1)).unwrap().unwrap();
    assert_eq!((history.amount, &*history.data), (1234, "W2    D3"));
    assert_eq!(host.read(|ctx| DISTRICTS.get(ctx, &(2, 3))).unwrap().unwrap().ytd, 1235);
    host.check().unwrap();
}

#[test]
fn a_payment_with_bad_credit_is_noted_in_the_data() {
    let mut host = database();
    let response = pay(&mut host, By::CustomerId(1), 1234).unwrap();
    let stored = host.read(|ctx| CUSTOMERS.get(ctx, &(1, 2, 1))).unwrap().unwrap();
    assert_eq!(stored.data, format!("1 2 1 3 2 1234 {}", "x".repeat(485)));
    assert_eq!(response.data, stored.data[..200]);
}

#[test]
fn a_delivery_takes_the_oldest_orders_and_the_status_shows_the_newest() {
    let mut host = database();
    order(&mut host, 2, &[(1, 1, 1), (2, 1, 2)]).unwrap();
    order(&mut host, 2, &[(3, 1, 3)]).unwrap();
    order(&mut host, 10, &[(4, 1, 4)]).unwrap();

    assert_eq!(deliver(&mut host), [(2, 1), (10, 1)]);
    let waiting = status(&mut host).unwrap();
    assert_eq!((waiting.order_id, waiting.carrier_id, waiting.balance), (2, None, 500));
    let line = order_status_response::Line {
        item_id: 3,
        supply_warehouse_id: 1,
        quantity: 3,
        amount: 900,
        delivered_at: None,
    };
    assert_eq!(waiting.lines, [line]);
    host.check().unwrap();

    assert_eq!(deliver(&mut host), [(2, 2)]);
    let delivered = status(&mut host).unwrap();
    assert_eq!((delivered.carrier_id, delivered.balance), (Some(7), 1400));
    assert!(delivered.lines[0].delivered_at.is_some());
    assert_eq!(deliver(&mut host), []);
    host.check().unwrap();
}

#[test]
fn the_stock_level_counts_each_item_of_the_last_twenty_orders_once() {
    let mut host = database();
    // This leaves 18 of each ordered item, and item 1 is only in the 21st order from the end.
    for item_id in 1..=21 {
        order(&mut host, 2, &[(item_id, 1, 1), (item_id, 1, 1)]).unwrap();
    }
    let mut low = |threshold| {
        let request = StockLevelRequest { warehouse_id: 1, district_id: 2, threshold };
        host.query(Module::stock_level, request).unwrap().low_stock
    };
    assert_eq!((low(18), low(19)), (0, 20));
}

/// Changes one stored row.
macro_rules! edit {
    ($ctx:ident, $map:ident, $key:expr, $field:ident = $value:expr) => {{
        let mut row = $map.get($ctx, &$key)?.unwrap();
        row.$field = $value;
        $map.insert($ctx, &$key, &row)
    }};
}

#[test]
fn the_invariant_names_each_broken_condition() {
    type Damage = fn(&mut Context) -> Result<(), Status>;
    let damages: [(u32, Damage); 12] = [
        (1, |ctx| edit!(ctx, WAREHOUSES, 1, ytd = 1)),
        (2, |ctx| edit!(ctx, DISTRICTS, (1, 2), next_order_id = 9)),
        (2, |ctx| NEW_ORDERS.take(ctx, &(1, 2, 4)).map(drop)),
        (3, |ctx| NEW_ORDERS.take(ctx, &(1, 2, 3)).map(drop)),
        (4, |ctx| ORDER_LINES.insert(ctx, &(1, 2, 9, 1), &OrderLine::default())),
        (5, |ctx| NEW_ORDERS.take(ctx, &(1, 2, 2)).map(drop)),
        (6, |ctx| edit!(ctx, ORDERS, (1, 2, 1), line_count = 2)),
        (7, |ctx| edit!(ctx, ORDER_LINES, (1, 2, 1, 1), delivered_at = None)),
        (8, |ctx| {
            let row = History { warehouse_id: 1, district_id: 11, amount: 1, ..History::default() };
            HISTORY.insert(ctx, &2, &row)
        }),
        (9, |ctx| edit!(ctx, DISTRICTS, (2, 3), ytd = 0)),
        (10, |ctx| edit!(ctx, CUSTOMERS, (1, 2, 1), balance = 0)),
        (12, |ctx| edit!(ctx, CUSTOMERS, (1, 2, 1), ytd_payment = 0)),
    ];
    for (condition, damage) in damages {
        // Order 1 is delivered, and orders 2 to 4 wait.
        let mut host = database();
        for _ in 0..4 {
            order(&mut host, 2, &[(1, 1, 1)]).unwrap();
        }
        deliver(&mut host);
        pay(&mut host, By::CustomerId(1), 30).unwrap();
        host.check().unwrap();

        host.change(damage).unwrap();
        let error = host.check().unwrap_err();
        let message = error.message();
        assert!(message.contains(&format!("condition {condition}:")), "{condition}: {message}");
    }
}
