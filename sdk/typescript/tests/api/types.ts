// Mistakes that the compiler must refuse. tsc checks this file, and nothing runs it.

import type { Context, Sender, Status, View } from "balsa-sdk";
import { defineModule, handler, key, map, migration, target, timer, value } from "balsa-sdk";
import type { TestHost } from "balsa-sdk/testing";
import { Lock, Order, type Orders, Shop } from "./src/proto.ts";
import { lastId, shelves, totals } from "./src/state.ts";

declare const view: View, ctx: Context, out: Sender<Orders>, host: TestHost, text: string;
declare const refusal: Status;
declare const methods: Parameters<typeof Shop.serve>[0];
const orders = map("orders", key.u64, Order);
const payments = target("payments");
const charged = handler("charged", value.u32, () => {});

// @ts-expect-error a write in a query
totals.set(view, "a", 1);
// @ts-expect-error a write in a query
lastId.delete(view);
// @ts-expect-error a timer in a query
timer("t", () => {}).set(view, 1);
// @ts-expect-error an effect in a query
payments.get("/").name("a").sendAndForget(view);
// @ts-expect-error a command in a query
Lock.acquire(view, {});
// @ts-expect-error a query that asks for more than a view
Shop.serve({ ...methods, list: (_ctx: Context) => ({}) });

// @ts-expect-error an async function
Shop.serve({ ...methods, place: async (_ctx, order) => order });
// @ts-expect-error async, with a response that has no fields
Shop.serve({ ...methods, remove: async () => ({}) });
// @ts-expect-error an async function
Shop.serve({ ...methods, watch: async () => {} });
// @ts-expect-error an async function
timer("t", async () => {});
// @ts-expect-error an async function
handler("h", value.u32, async () => {});
// @ts-expect-error an async function
migration("m", async () => {});
// @ts-expect-error an async function
defineModule({ services: [], init: async () => {} });

// @ts-expect-error methods are missing
Shop.serve({ place: methods.place });
// @ts-expect-error no response
Shop.serve({ ...methods, remove: () => {} });
// @ts-expect-error another response
Shop.serve({ ...methods, place: () => ({ json: "" }) });
// @ts-expect-error a stream sends its responses
Shop.serve({ ...methods, watch: () => ({ orders: [] }) });
// @ts-expect-error an invariant throws
defineModule({ services: [], invariant: () => false });
// @ts-expect-error a Status must be thrown
timer("t", () => refusal);
// @ts-expect-error a step without a token
migration.inSteps("m", () => {});

// @ts-expect-error a number for 64 bits
orders.get(view, 1);
// @ts-expect-error a misspelt field
orders.set(ctx, 1n, { ownr: "ann" });
// @ts-expect-error another type of keys
orders.index("i", key.u32, (order) => [order.owner]);
// @ts-expect-error a type of keys for values
map("m", key.u32, key.u32);
// @ts-expect-error not the first part
shelves.prefix(view, ["a"]);
// @ts-expect-error a number has no start
shelves.startsWith(view, [1]);
// @ts-expect-error a list for a field that is not repeated
out.send({ orders: [{ owner: ["ann"] }] });
// @ts-expect-error a range must be read into an array
out.send({ orders: orders.range(view).values() });

// @ts-expect-error users' text in a path
payments.get(`/users/${text}`);
// @ts-expect-error users' text in a path
payments.get("/users/" + text);
// @ts-expect-error an effect without a name
payments.get("/").send(ctx, charged, 1);
// @ts-expect-error the same without a handler
payments.post("/").json(1).sendAndForget(ctx);
// @ts-expect-error another type of tags
payments.get("/").name("a").send(ctx, charged, "1");
// @ts-expect-error a handler of HTTP
payments.grpc(Lock.acquire, {}).name("a").send(ctx, charged, 1);
// @ts-expect-error modules cannot call streams
Lock.follow(view, {});
// @ts-expect-error a stream needs `follow`
await host.call(Shop.watch, {});

// These are right: the results of functions keep their tuples and cases.
orders.index("i", key.tuple(key.string, key.u32), (it) => (it.price ? [[it.owner, it.price]] : []));
declare const cases: Sender<{ change: { case: "id"; value: bigint } | { case: undefined } }>;
orders
  .feed("f", 1)
  .follow(view, new Uint8Array(), cases, (_, { key }) =>
    key === undefined ? undefined : { change: { case: "id", value: key } },
  );
orders.feed("f", 1).follow(view, new Uint8Array(), cases, (_, { key = 0n }) => ({
  change: { case: "id", value: key },
}));
