// Order-Status (2.6): returns a customer's last order.

import type { View } from "balsa-sdk";
import { findCustomer } from "./customers";
import type { OrderStatusRequest, OrderStatusResponse } from "./proto";
import { missing, orderLines, ordersByCustomer } from "./tables";

export function orderStatus(ctx: View, request: OrderStatusRequest): OrderStatusResponse {
  const [customerKey, customer] = findCustomer(ctx, request.customer);
  // The index lists a customer's orders by their ids, so the newest is the last.
  const newest = ordersByCustomer.of(ctx, customerKey).reverse().first();
  const [orderKey, order] = newest ?? missing("order of customer", ...customerKey);

  const rows = orderLines.prefix(ctx, orderKey).values().toArray();
  const lines = rows.map(({ itemId, supplyWarehouseId, quantity, amount, deliveredAt }) => {
    return { itemId, supplyWarehouseId, quantity, amount, deliveredAt };
  });
  const [, , orderId] = orderKey;
  return {
    customerId: order.customerId,
    firstName: customer.firstName,
    middleName: customer.middleName,
    lastName: customer.lastName,
    balance: customer.balance,
    orderId,
    enteredAt: order.enteredAt,
    carrierId: order.carrierId,
    lines,
  };
}
