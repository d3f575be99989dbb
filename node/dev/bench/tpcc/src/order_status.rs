//! Order-Status (2.6): returns a customer's last order.

use balsa_sdk::{Status, View};

use crate::customers;
use crate::proto::tpcc::v1::order_status_response::Line;
use crate::proto::tpcc::v1::{OrderLine, OrderStatusRequest, OrderStatusResponse};
use crate::tables::{ORDER_LINES, ORDERS_BY_CUSTOMER, missing};

pub(crate) fn last_order(
    ctx: &View,
    request: OrderStatusRequest,
) -> Result<OrderStatusResponse, Status> {
    let (customer_key, customer) = customers::find(ctx, request.customer)?;
    // The index lists a customer's orders by their ids, so the newest is the last.
    let newest = ORDERS_BY_CUSTOMER.of(ctx, &customer_key).reverse().next().transpose()?;
    let (order_key, order) = newest.ok_or_else(|| missing("order of customer", customer_key))?;

    let mut lines = Vec::new();
    for entry in ORDER_LINES.prefix(ctx, &order_key) {
        let (_, OrderLine { item_id, supply_warehouse_id, quantity, amount, delivered_at, .. }) =
            entry?;
        lines.push(Line { item_id, supply_warehouse_id, quantity, amount, delivered_at });
    }
    let (_, _, order_id) = order_key;
    Ok(OrderStatusResponse {
        customer_id: order.customer_id,
        first_name: customer.first_name,
        middle_name: customer.middle_name,
        last_name: customer.last_name,
        balance: customer.balance,
        order_id,
        entered_at: order.entered_at,
        carrier_id: order.carrier_id,
        lines,
    })
}
