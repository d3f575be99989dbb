// The shop of `make bench` in TypeScript. The benchmark puts this file into a new project.

import { type Context, Status, defineModule, item, key, map, value } from "balsa-sdk";
import { Order, Shop } from "./proto";

const stocks = map("stocks", key.string, value.i32);
const lastId = item("last-id", value.u64);
const orders = map("orders", key.u64, Order);
const byCustomer = orders.index("by-customer", key.string, (order) => [order.customer]);

function changeStock(ctx: Context, article: string, change: number): number {
  const stock = (stocks.get(ctx, article) ?? 0) + change;
  if (stock < 0) throw Status.failedPrecondition(`${article} is sold out`);
  stocks.set(ctx, article, stock);
  return stock;
}

/** Returns its total. */
function store(ctx: Context, order: Order): number {
  order.id = (lastId.get(ctx) ?? 0n) + 1n;
  order.total = order.lines.reduce((sum, line) => sum + line.count * line.cents, 0);
  lastId.set(ctx, order.id);
  orders.set(ctx, order.id, order);
  return order.total;
}

const service = Shop.serve({
  restock(ctx, line) {
    return { value: changeStock(ctx, line.article, line.count) };
  },

  place(ctx, order) {
    for (const line of order.lines) changeStock(ctx, line.article, -line.count);
    return { value: store(ctx, order) };
  },

  load(ctx, batch) {
    for (const line of batch.stocks) stocks.set(ctx, line.article, line.count);
    for (const order of batch.orders) store(ctx, order);
    return {};
  },

  stock(ctx, { name, ticket }) {
    return { value: stocks.get(ctx, name) ?? 0, ticket };
  },

  latest(ctx, { name, ticket }) {
    return { orders: byCustomer.of(ctx, name).reverse().limit(20).values().toArray(), ticket };
  },

  revenue(ctx, { name, ticket }) {
    let sum = 0;
    for (const order of byCustomer.of(ctx, name).limit(200).values()) sum += order.total;
    return { value: sum, ticket };
  },
});

export default defineModule({
  services: [service],
  limits: { commandFuel: 400_000_000, queryFuel: 400_000_000 },
});
