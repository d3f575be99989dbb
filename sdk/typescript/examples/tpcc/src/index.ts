// The module of node/dev/bench/tpcc in TypeScript, with the same rows. It is derived from TPC-C,
// and numbers such as 2.4 are clauses of that specification. The benchmark puts these files into a
// new project, and checks their rows with the invariant of the module in Rust.

import { defineModule } from "balsa-sdk";
import { delivery } from "./delivery";
import { newOrder } from "./new-order";
import { orderStatus } from "./order-status";
import { payment } from "./payment";
import { Tpcc } from "./proto";
import { stockLevel } from "./stock-level";

export default defineModule({
  services: [Tpcc.serve({ newOrder, payment, orderStatus, delivery, stockLevel })],
  // The first rows come from `balsa import`.
  editable: true,
  // The limits that a new project has.
  limits: { commandFuel: 400_000_000, queryFuel: 400_000_000 },
});
