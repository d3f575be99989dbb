// The warehouse of `make bench-review` in TypeScript, with the twelve faults of
// node/dev/bench/warehouse. The script puts these files into a new project.

import { defineModule, migration } from "balsa-sdk";
import * as articles from "./articles";
import { invariant } from "./invariant";
import * as orders from "./orders";
import { Warehouse } from "./proto";
import { RELEASE } from "./release";

const service = Warehouse.serve({
  reserve: (ctx, order) => ({ id: orders.reserve(ctx, order) }),
  ship: (ctx, { id }) => ({ route: orders.ship(ctx, id) }),
  scan: (ctx, { name }) => articles.scan(ctx, name),
  latest: (ctx, { name }) => ({ orders: orders.latest(ctx, name) }),
  report: (ctx, { name }) => articles.report(ctx, name),

  receive(ctx, line) {
    articles.receive(ctx, line);
    return {};
  },

  load(ctx, rows) {
    articles.load(ctx, rows.articles);
    orders.load(ctx, rows.orders);
    return {};
  },

  writeOff(ctx, line) {
    articles.writeOff(ctx, line);
    return {};
  },

  reprice(ctx, change) {
    articles.reprice(ctx, change);
    return {};
  },
});

export default defineModule({
  services: [service],
  invariant,
  migrations: RELEASE >= 1 ? [migration("close-showroom", orders.closeShowroom)] : [],
  // As in a new project.
  limits: { commandFuel: 400_000_000, queryFuel: 400_000_000 },
});
