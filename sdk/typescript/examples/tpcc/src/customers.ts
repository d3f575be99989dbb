// Finds the customer that a request names, by id or by last name (2.5.2.2 and 2.6.2.2).

import { Status, type View } from "balsa-sdk";
import type { Customer, CustomerChoice } from "./proto";
import { type CustomerKey, customers, customersByName, missing } from "./tables";

export function getCustomer(ctx: View, key: CustomerKey): Customer {
  return customers.get(ctx, key) ?? missing("customer", ...key);
}

export function findCustomer(ctx: View, choice?: CustomerChoice): [CustomerKey, Customer] {
  if (!choice?.by.case) throw Status.invalidArgument("the customer needs an id or a last name");
  const { warehouseId, districtId, by } = choice;
  const key: CustomerKey =
    by.case === "customerId"
      ? [warehouseId, districtId, by.value]
      : middleNamesake(ctx, [warehouseId, districtId, by.value]);
  return [key, getCustomer(ctx, key)];
}

/**
 * The index lists the customers with one last name in the order of their first names. Of an even
 * number of customers, the specification takes the one before the middle.
 */
function middleNamesake(
  ctx: View,
  prefix: [warehouseId: number, districtId: number, lastName: string],
): CustomerKey {
  const keys = customersByName.prefix(ctx, prefix).keys().toArray();
  return keys[Math.ceil(keys.length / 2) - 1] ?? missing("customer", ...prefix);
}
