// The state: the nine tables of the specification (1.3), and two secondary indexes.

import { Status, item, key, map, value } from "balsa-sdk";
import * as proto from "./proto";

/** Each warehouse has the districts from 1 to this number. */
export const DISTRICTS_PER_WAREHOUSE = 10;

export type CustomerKey = readonly [warehouseId: number, districtId: number, customerId: number];
export type OrderKey = readonly [warehouseId: number, districtId: number, orderId: number];

// The options at the top of tpcc.proto name the parts of each key.
const id = key.u32;

export const warehouses = map("warehouses", id, proto.Warehouse);
export const districts = map("districts", key.tuple(id, id), proto.District);
export const items = map("items", id, proto.Item);
export const stocks = map("stock", key.tuple(id, id), proto.Stock);

export const customers = map("customers", key.tuple(id, id, id), proto.Customer);
export const customersByName = customers.index(
  "customers_by_name",
  key.tuple(id, id, key.string, key.string),
  ({ lastName, firstName }, [warehouseId, districtId]) => [
    [warehouseId, districtId, lastName, firstName],
  ],
);

/** The specification gives payments no key, but a map needs one. So they get ids from a counter. */
export const history = map("history", key.u64, proto.History);
export const lastHistoryId = item("last_history_id", value.u64);

export const orders = map("orders", key.tuple(id, id, id), proto.Order);
export const ordersByCustomer = orders.index(
  "orders_by_customer",
  key.tuple(id, id, id),
  ({ customerId }, [warehouseId, districtId]) => [[warehouseId, districtId, customerId]],
);
export const orderLines = map("order_lines", key.tuple(id, id, id, id), proto.OrderLine);
/** The orders that wait for their delivery. The first one of a district is its oldest. */
export const newOrders = map("new_orders", key.tuple(id, id, id), proto.NewOrder);

/**
 * Throws the error for a row that does not exist. It is not NOT_FOUND, because clients take that
 * code for the rollback that an unknown item causes.
 */
export function missing(what: string, ...parts: (number | string)[]): never {
  const text = parts.map((part) => JSON.stringify(part)).join(", ");
  throw Status.invalidArgument(`there is no ${what} ${parts.length > 1 ? `(${text})` : text}`);
}
