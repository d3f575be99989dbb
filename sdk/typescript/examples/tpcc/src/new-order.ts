// New-Order (2.4): enters an order, and takes its items from the stock.

import { type Context, Status } from "balsa-sdk";
import { getCustomer } from "./customers";
import type * as proto from "./proto";
import {
  type OrderKey,
  districts,
  items,
  missing,
  newOrders,
  orderLines,
  orders,
  stocks,
  warehouses,
} from "./tables";
import { timestamp } from "./time";

/** 100 %, in the basis points of taxes and discounts. */
const WHOLE = 10_000n;

/** The fields of a stock that have the texts for districts 1 to 10. */
const DIST_FIELDS = [
  "dist01",
  "dist02",
  "dist03",
  "dist04",
  "dist05",
  "dist06",
  "dist07",
  "dist08",
  "dist09",
  "dist10",
] as const;

export function newOrder(ctx: Context, request: proto.NewOrderRequest): proto.NewOrderResponse {
  const { warehouseId, districtId, customerId, lines } = request;
  if (lines.length < 1 || lines.length > 15) {
    throw Status.invalidArgument("an order has 1 to 15 lines");
  }
  const warehouse = warehouses.get(ctx, warehouseId) ?? missing("warehouse", warehouseId);
  const customer = getCustomer(ctx, [warehouseId, districtId, customerId]);

  // The specification allows no gaps between order ids, so `ctx.nextId` would not do here.
  const district =
    districts.get(ctx, [warehouseId, districtId]) ?? missing("district", warehouseId, districtId);
  const orderId = district.nextOrderId;
  district.nextOrderId += 1;
  districts.set(ctx, [warehouseId, districtId], district);

  const orderKey: OrderKey = [warehouseId, districtId, orderId];
  const enteredAt = timestamp(ctx);
  const allLocal = lines.every((line) => line.supplyWarehouseId === warehouseId);
  orders.set(ctx, orderKey, { customerId, enteredAt, lineCount: lines.length, allLocal });
  newOrders.set(ctx, orderKey, {});

  const entered = lines.map((line, at) => enterLine(ctx, orderKey, at + 1, line));
  const sum = entered.reduce((sum, line) => sum + line.amount, 0n);
  return {
    orderId,
    enteredAt,
    lastName: customer.lastName,
    credit: customer.credit,
    discount: customer.discount,
    warehouseTax: warehouse.tax,
    districtTax: district.tax,
    total: total(sum, customer.discount, warehouse.tax + district.tax),
    lines: entered,
  };
}

function enterLine(
  ctx: Context,
  [warehouseId, districtId, orderId]: OrderKey,
  number: number,
  { itemId, supplyWarehouseId, quantity }: proto.NewOrderRequest_Line,
): proto.NewOrderResponse_Line {
  if (quantity < 1 || quantity > 10) {
    throw Status.invalidArgument("a line has a quantity of 1 to 10");
  }
  // One order in a hundred ends here (2.4.2.3). The error undoes all writes of the command.
  const item = items.get(ctx, itemId);
  if (!item) throw Status.notFound(`item ${itemId} is not valid`);

  const stock =
    stocks.get(ctx, [supplyWarehouseId, itemId]) ?? missing("stock", supplyWarehouseId, itemId);
  // A stock that would fall below 10 is refilled.
  if (stock.quantity < quantity + 10) stock.quantity += 91;
  stock.quantity -= quantity;
  stock.ytd += quantity;
  stock.orderCount += 1;
  if (supplyWarehouseId !== warehouseId) stock.remoteCount += 1;
  stocks.set(ctx, [supplyWarehouseId, itemId], stock);

  const amount = BigInt(quantity) * item.price;
  const distInfo = stock[DIST_FIELDS[districtId - 1] ?? missing("district", districtId)];
  const row = { itemId, supplyWarehouseId, quantity, amount, distInfo };
  orderLines.set(ctx, [warehouseId, districtId, orderId, number], row);

  const isBrand = item.data.includes("ORIGINAL") && stock.data.includes("ORIGINAL");
  return {
    itemName: item.name,
    stockQuantity: stock.quantity,
    brandGeneric: isBrand ? "B" : "G",
    price: item.price,
    amount,
  };
}

/** Applies the discount and the tax to a sum, and rounds to the nearest cent. */
function total(sum: bigint, discount: number, tax: number): bigint {
  const scaled = sum * (WHOLE - BigInt(discount)) * (WHOLE + BigInt(tax));
  return (scaled + (WHOLE * WHOLE) / 2n) / (WHOLE * WHOLE);
}
