//! New-Order (2.4): enters an order, and takes its items from the stock.

use balsa_sdk::{Context, Status};

use crate::customers;
use crate::proto::tpcc::v1::{
    NewOrder, NewOrderRequest, NewOrderResponse, Order, OrderLine, Stock, new_order_request,
    new_order_response,
};
use crate::tables::{
    DISTRICTS, ITEMS, NEW_ORDERS, ORDER_LINES, ORDERS, OrderKey, STOCK, WAREHOUSES, missing,
};

/// 100 %, in the basis points of taxes and discounts.
const WHOLE: i64 = 10_000;

pub(crate) fn enter(
    ctx: &mut Context,
    request: NewOrderRequest,
) -> Result<NewOrderResponse, Status> {
    let NewOrderRequest { warehouse_id, district_id, customer_id, lines } = request;
    if !(1..=15).contains(&lines.len()) {
        return Err(Status::invalid_argument("an order has 1 to 15 lines"));
    }
    let warehouse =
        WAREHOUSES.get(ctx, &warehouse_id)?.ok_or_else(|| missing("warehouse", warehouse_id))?;
    let customer = customers::get(ctx, (warehouse_id, district_id, customer_id))?;

    // The specification allows no gaps between order ids, so `ctx.next_id` would not do here.
    let district_key = (warehouse_id, district_id);
    let mut district =
        DISTRICTS.get(ctx, &district_key)?.ok_or_else(|| missing("district", district_key))?;
    let order_id = district.next_order_id;
    district.next_order_id += 1;
    DISTRICTS.insert(ctx, &district_key, &district)?;

    let order_key = (warehouse_id, district_id, order_id);
    let order = Order {
        customer_id,
        entered_at: Some(ctx.timestamp()),
        carrier_id: None,
        line_count: lines.len() as u32,
        all_local: lines.iter().all(|line| line.supply_warehouse_id == warehouse_id),
    };
    ORDERS.insert(ctx, &order_key, &order)?;
    NEW_ORDERS.insert(ctx, &order_key, &NewOrder {})?;

    let mut entered = Vec::new();
    for (number, line) in (1..).zip(lines) {
        entered.push(enter_line(ctx, order_key, number, line)?);
    }
    let sum = entered.iter().map(|line| line.amount).sum();
    Ok(NewOrderResponse {
        order_id,
        entered_at: order.entered_at,
        last_name: customer.last_name,
        credit: customer.credit,
        discount: customer.discount,
        warehouse_tax: warehouse.tax,
        district_tax: district.tax,
        total: total(sum, customer.discount, warehouse.tax + district.tax),
        lines: entered,
    })
}

fn enter_line(
    ctx: &mut Context,
    (warehouse_id, district_id, order_id): OrderKey,
    number: u32,
    line: new_order_request::Line,
) -> Result<new_order_response::Line, Status> {
    let new_order_request::Line { item_id, supply_warehouse_id, quantity } = line;
    if !(1..=10).contains(&quantity) {
        return Err(Status::invalid_argument("a line has a quantity of 1 to 10"));
    }
    // One order in a hundred ends here (2.4.2.3). The error undoes all writes of the command.
    let Some(item) = ITEMS.get(ctx, &item_id)? else {
        return Err(Status::not_found(format!("item {item_id} is not valid")));
    };

    let stock_key = (supply_warehouse_id, item_id);
    let mut stock = STOCK.get(ctx, &stock_key)?.ok_or_else(|| missing("stock", stock_key))?;
    // A stock that would fall below 10 is refilled.
    if stock.quantity < quantity + 10 {
        stock.quantity += 91;
    }
    stock.quantity -= quantity;
    stock.ytd += quantity;
    stock.order_count += 1;
    if supply_warehouse_id != warehouse_id {
        stock.remote_count += 1;
    }
    STOCK.insert(ctx, &stock_key, &stock)?;

    let amount = i64::from(quantity) * item.price;
    let row = OrderLine {
        item_id,
        supply_warehouse_id,
        delivered_at: None,
        quantity,
        amount,
        dist_info: dist_info(&stock, district_id)?.to_owned(),
    };
    ORDER_LINES.insert(ctx, &(warehouse_id, district_id, order_id, number), &row)?;

    let is_brand = item.data.contains("ORIGINAL") && stock.data.contains("ORIGINAL");
    Ok(new_order_response::Line {
        item_name: item.name,
        stock_quantity: stock.quantity,
        brand_generic: if is_brand { "B" } else { "G" }.into(),
        price: item.price,
        amount,
    })
}

fn dist_info(stock: &Stock, district_id: u32) -> Result<&str, Status> {
    match district_id {
        1 => Ok(&stock.dist_01),
        2 => Ok(&stock.dist_02),
        3 => Ok(&stock.dist_03),
        4 => Ok(&stock.dist_04),
        5 => Ok(&stock.dist_05),
        6 => Ok(&stock.dist_06),
        7 => Ok(&stock.dist_07),
        8 => Ok(&stock.dist_08),
        9 => Ok(&stock.dist_09),
        10 => Ok(&stock.dist_10),
        _ => Err(missing("district", district_id)),
    }
}

/// Applies the discount and the tax to a sum, and rounds to the nearest cent.
fn total(sum: i64, discount: u32, tax: u32) -> i64 {
    let scaled = sum * (WHOLE - i64::from(discount)) * (WHOLE + i64::from(tax));
    (scaled + WHOLE * WHOLE / 2) / (WHOLE * WHOLE)
}
