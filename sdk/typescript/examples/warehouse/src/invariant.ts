// The books agree with the shelves, and the shelves with the reserved orders.

import { Status, type View } from "balsa-sdk";
import { expiries } from "./orders";
import { State } from "./proto";
import { articles, orders, units } from "./schema";

export function invariant(ctx: View): void {
  const held = new Map<string, number>();
  for (const [id, order] of orders.range(ctx)) {
    if (order.state !== State.RESERVED) continue;
    if (expiries.get(ctx, id) === undefined) throw Status.internal(`order ${id} never expires`);
    for (const { sku, quantity } of order.lines) held.set(sku, (held.get(sku) ?? 0) + quantity);
  }

  let onHand = 0;
  for (const [sku, article] of articles.range(ctx)) {
    const ordered = held.get(sku) ?? 0;
    if (article.reserved !== ordered) {
      throw Status.internal(`${sku}: ${article.reserved} reserved, ${ordered} ordered`);
    }
    onHand += article.onHand;
  }

  const booked = units.get(ctx) ?? 0n;
  if (BigInt(onHand) !== booked) {
    throw Status.internal(`${onHand} units are on hand, and ${booked} booked`);
  }
}
