//! Delivery (2.7): delivers the oldest waiting order of each district of a warehouse.
//!
//! The specification lets a system queue this work, and split it into ten transactions. Here it is
//! one command, whose client waits for the result.

use balsa_sdk::{Context, Status};

use crate::customers;
use crate::proto::tpcc::v1::delivery_response::Delivered;
use crate::proto::tpcc::v1::{DeliveryRequest, DeliveryResponse};
use crate::tables::{
    CUSTOMERS, DISTRICTS_PER_WAREHOUSE, NEW_ORDERS, ORDER_LINES, ORDERS, OrderKey, WAREHOUSES,
    missing,
};

pub(crate) fn deliver_oldest(
    ctx: &mut Context,
    DeliveryRequest { warehouse_id, carrier_id }: DeliveryRequest,
) -> Result<DeliveryResponse, Status> {
    if !(1..=10).contains(&carrier_id) {
        return Err(Status::invalid_argument("a carrier has an id of 1 to 10"));
    }
    if !WAREHOUSES.contains(ctx, &warehouse_id) {
        return Err(missing("warehouse", warehouse_id));
    }
    let mut orders = Vec::new();
    for district_id in 1..=DISTRICTS_PER_WAREHOUSE {
        let oldest = NEW_ORDERS.prefix(ctx, &(warehouse_id, district_id)).keys().next();
        if let Some((_, _, order_id)) = oldest.transpose()? {
            deliver(ctx, (warehouse_id, district_id, order_id), carrier_id)?;
            orders.push(Delivered { district_id, order_id });
        }
    }
    Ok(DeliveryResponse { orders })
}

/// Marks an order and its lines as delivered, and charges the customer.
fn deliver(ctx: &mut Context, order_key: OrderKey, carrier_id: u32) -> Result<(), Status> {
    NEW_ORDERS.remove(ctx, &order_key);
    let mut order = ORDERS.get(ctx, &order_key)?.ok_or_else(|| missing("order", order_key))?;
    order.carrier_id = Some(carrier_id);
    ORDERS.insert(ctx, &order_key, &order)?;

    let now = ctx.timestamp();
    let mut sum = 0;
    for entry in ORDER_LINES.prefix(ctx, &order_key) {
        let (line_key, mut line) = entry?;
        line.delivered_at = Some(now);
        ORDER_LINES.insert(ctx, &line_key, &line)?;
        sum += line.amount;
    }

    let (warehouse_id, district_id, _) = order_key;
    let customer_key = (warehouse_id, district_id, order.customer_id);
    let mut customer = customers::get(ctx, customer_key)?;
    customer.balance += sum;
    customer.delivery_count += 1;
    CUSTOMERS.insert(ctx, &customer_key, &customer)
}
