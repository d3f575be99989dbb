// Payment (2.5): books a payment at a warehouse, at one of its districts, and for a customer.

import { type Context, Status } from "balsa-sdk";
import { findCustomer } from "./customers";
import type { Address, PaymentRequest, PaymentResponse } from "./proto";
import { customers, districts, history, lastHistoryId, missing, warehouses } from "./tables";
import { timestamp } from "./time";

/** How many characters of a customer's data are stored, and how many a response shows. */
const DATA_STORED = 500;
const DATA_SHOWN = 200;

export function payment(ctx: Context, request: PaymentRequest): PaymentResponse {
  const { warehouseId, districtId, amount } = request;
  if (amount < 1n || amount > 500_000n) {
    throw Status.invalidArgument("a payment has 1 to 500000 cents");
  }

  const warehouse = warehouses.get(ctx, warehouseId) ?? missing("warehouse", warehouseId);
  warehouse.ytd += amount;
  warehouses.set(ctx, warehouseId, warehouse);

  const district =
    districts.get(ctx, [warehouseId, districtId]) ?? missing("district", warehouseId, districtId);
  district.ytd += amount;
  districts.set(ctx, [warehouseId, districtId], district);

  const [customerKey, customer] = findCustomer(ctx, request.customer);
  const [customerWarehouseId, customerDistrictId, customerId] = customerKey;
  customer.balance -= amount;
  customer.ytdPayment += amount;
  customer.paymentCount += 1;
  // A customer with bad credit gets a note of each payment, which pushes out the oldest data.
  let shownData = "";
  if (customer.credit === "BC") {
    const payer = `${customerId} ${customerDistrictId} ${customerWarehouseId}`;
    const noted = `${payer} ${districtId} ${warehouseId} ${amount} ${customer.data}`;
    // The specification's texts are ASCII, so `slice` cuts no character in half.
    customer.data = noted.slice(0, DATA_STORED);
    shownData = noted.slice(0, DATA_SHOWN);
  }
  customers.set(ctx, customerKey, customer);

  const paidAt = timestamp(ctx);
  const historyId = ctx.nextId(lastHistoryId.get(ctx) ?? 0n);
  lastHistoryId.set(ctx, historyId);
  history.set(ctx, historyId, {
    customerId,
    customerDistrictId,
    customerWarehouseId,
    districtId,
    warehouseId,
    paidAt,
    amount,
    data: `${warehouse.name}    ${district.name}`,
  });

  return {
    paidAt,
    warehouseAddress: address(warehouse),
    districtAddress: address(district),
    customerId,
    firstName: customer.firstName,
    middleName: customer.middleName,
    lastName: customer.lastName,
    customerAddress: address(customer),
    phone: customer.phone,
    since: customer.since,
    credit: customer.credit,
    creditLimit: customer.creditLimit,
    discount: customer.discount,
    balance: customer.balance,
    data: shownData,
  };
}

/** Takes the address out of a warehouse, a district or a customer. */
function address({ street1, street2, city, state, zip }: Address): Address {
  return { street1, street2, city, state, zip };
}
