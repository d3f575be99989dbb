// Stock-Level (2.8): counts the items of a district's last orders that are low in stock.

import type { View } from "balsa-sdk";
import type { StockLevelRequest, StockLevelResponse } from "./proto";
import { districts, missing, orderLines, stocks } from "./tables";

const RECENT_ORDERS = 20;

export function stockLevel(ctx: View, request: StockLevelRequest): StockLevelResponse {
  const { warehouseId, districtId, threshold } = request;
  const district =
    districts.get(ctx, [warehouseId, districtId]) ?? missing("district", warehouseId, districtId);

  const firstOrderId = Math.max(district.nextOrderId - RECENT_ORDERS, 0);
  const lines = orderLines.range(ctx, {
    gte: [warehouseId, districtId, firstOrderId, 0],
    lt: [warehouseId, districtId, district.nextOrderId, 0],
  });
  // An item counts once, however many lines have it.
  const itemIds = new Set(lines.values().toArray().map((line) => line.itemId));

  let lowStock = 0;
  for (const itemId of itemIds) {
    const stock = stocks.get(ctx, [warehouseId, itemId]) ?? missing("stock", warehouseId, itemId);
    if (stock.quantity < threshold) lowStock += 1;
  }
  return { lowStock };
}
