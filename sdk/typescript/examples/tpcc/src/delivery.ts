// Delivery (2.7): delivers the oldest waiting order of each district of a warehouse.
//
// The specification lets a system queue this work, and split it into ten transactions. Here it is
// one command, whose client waits for the result.

import { type Context, Status } from "balsa-sdk";
import { getCustomer } from "./customers";
import type { DeliveryRequest, DeliveryResponse } from "./proto";
import {
  type CustomerKey,
  DISTRICTS_PER_WAREHOUSE,
  type OrderKey,
  customers,
  missing,
  newOrders,
  orderLines,
  orders,
  warehouses,
} from "./tables";
import { timestamp } from "./time";

export function delivery(ctx: Context, request: DeliveryRequest): DeliveryResponse {
  const { warehouseId, carrierId } = request;
  if (carrierId < 1 || carrierId > 10) {
    throw Status.invalidArgument("a carrier has an id of 1 to 10");
  }
  if (!warehouses.has(ctx, warehouseId)) missing("warehouse", warehouseId);
  const delivered = [];
  for (let districtId = 1; districtId <= DISTRICTS_PER_WAREHOUSE; districtId++) {
    const oldest = newOrders.prefix(ctx, [warehouseId, districtId]).keys().first();
    if (!oldest) continue;
    deliver(ctx, oldest, carrierId);
    const [, , orderId] = oldest;
    delivered.push({ districtId, orderId });
  }
  return { orders: delivered };
}

/** Marks an order and its lines as delivered, and charges the customer. */
function deliver(ctx: Context, orderKey: OrderKey, carrierId: number): void {
  newOrders.delete(ctx, orderKey);
  const order = orders.get(ctx, orderKey) ?? missing("order", ...orderKey);
  order.carrierId = carrierId;
  orders.set(ctx, orderKey, order);

  const now = timestamp(ctx);
  let sum = 0n;
  for (const [lineKey, line] of orderLines.prefix(ctx, orderKey).toArray()) {
    line.deliveredAt = now;
    orderLines.set(ctx, lineKey, line);
    sum += line.amount;
  }

  const [warehouseId, districtId] = orderKey;
  const customerKey: CustomerKey = [warehouseId, districtId, order.customerId];
  const customer = getCustomer(ctx, customerKey);
  customer.balance += sum;
  customer.deliveryCount += 1;
  customers.set(ctx, customerKey, customer);
}
