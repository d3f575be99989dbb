// The second version: prices in cents, an index of them, and totals with other keys.

import { Status, decode, defineModule, key, map, migration, value } from "balsa-sdk";
import { Order } from "../../src/proto.ts";
import { shop } from "../../src/shop.ts";
import { note, totals } from "../../src/state.ts";

const inCents = value.versioned(Order, {
  version: 1,
  upgrade(_version, stored) {
    const order = decode(Order, stored);
    return { ...order, price: order.price * 100 };
  },
});
const orders = map("orders", key.u64, inCents);
const byPrice = orders.index("by-price", key.u32, (order) => [order.price]);
const shopTotals = map("shop-totals", key.tuple(key.u32, key.string), value.u32);

export default defineModule({
  ...shop(orders, {
    isReady: (ctx) => byPrice.isReady(ctx),
    dear: (ctx) => byPrice.range(ctx, { gt: 100 }).keys().toArray(),
    shopTotals: (ctx) => shopTotals.prefix(ctx, [7]).values().toArray(),
  }),
  migrations: [
    migration("greet", (ctx) => {
      note(ctx, "migrated");
      if (totals.has(ctx, "poison")) throw Status.failedPrecondition("poisoned");
    }),
    migration.inSteps("by-shop", (ctx, token) => {
      const { entries, next } = totals.range(ctx).page(2, token);
      for (const [name, total] of entries) shopTotals.set(ctx, [7, name], total);
      return totals.has(ctx, "forget") ? (undefined as never) : next;
    }),
  ],
  deleting: ["totals"],
});
