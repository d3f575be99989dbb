// What a module does by itself after a new version, or after a restore.

import { testHost } from "balsa-sdk/testing";
import { expect, test } from "vitest";
import { NAME, host, peek, place, run, variant } from "./shop.ts";
import { Shop, descriptors } from "./src/proto.ts";

const ORDERS = `const orders = map("orders", key.u64, Order);
  const convert = (ctx, id, order) => {
    if (order.price === 13) throw sdk.Status.aborted("unlucky");
    if (order.price === 14) return order;
    // 200 of them need more fuel than a command has.
    for (let n = 0; n < 5000; n++) order.price += 0;
    if (order.price > 0) orders.set(ctx, id, { ...order, price: order.price * 100 });
  };`;
const prices = async () => (await host.call(Shop.list, {})).orders.map(({ price }) => price);

async function place300(price = 2) {
  for (let n = 0; n < 15; n++) {
    await host.call(Shop.import, Array(20).fill({ owner: "ann", price }));
  }
}

test("a version whose first step is too large is refused, and told the remedy", async () => {
  await place300();
  const next = variant(`${ORDERS}
    const cents = migration.inSteps("cents", (ctx, token) => {
      const { entries, next } = orders.range(ctx).page(200, token);
      for (const [id, order] of entries) convert(ctx, id, order);
      return next;
    });
    defineModule({ ...shop(orders), migrations: [cents] });`);
  await expect(host.activate(next)).rejects.toThrow(/first steps failed.*migration.eachRow/s);
  expect(await prices()).toEqual(Array(300).fill(2));
});

test("a version converts each row and adds a job; until a change, it can be rolled back", async () => {
  const next = variant(`${ORDERS}
    import { note } from "../../../src/state.ts";
    sdk.job("nightly", (ctx) => note(ctx, new Date().toISOString().slice(11, 16)), { dailyAtUtc: "03:30" });
    defineModule({ ...shop(orders), migrations: [migration.eachRow("cents", orders, convert)] });`);
  const built = `${next}/dist/${NAME}.wasm`;
  const { id } = await place("ann", { price: 14 });
  await expect(host.activate(next)).rejects.toThrow("must store a changed row");
  await place("ann", { id, price: 0 });
  await place300(0);
  const unlucky = await place("ann", { price: 13 });
  await expect(host.activate(built)).rejects.toThrow("stuck");
  await host.rollback(NAME);

  await place("ann", { id, price: 2 });
  await place("ann", { id: unlucky.id, price: 2 });
  await host.activate(built, { wait: false });
  await host.run({ work: 1 });
  await expect(host.rollback(NAME)).rejects.toThrow("has converted");
  await host.run({ work: 100 });
  expect(await prices()).toEqual([200, ...Array(300).fill(0), 200]);
  await host.advance(2 * 86_400_000);
  expect(await peek("notes")).toEqual(["03:30", "03:30"]);
  await run("count", "a");
});

test("each occurrence of a timer has its own keys, and the same ones after a restore", async () => {
  const module = variant(`
    const bank = sdk.target("bank");
    const part = sdk.item("part", value.u32);
    const pay = (ctx) => ["a", "b"].map((to) => bank.post("/pay").name(to).sendAndForget(ctx));
    const renewals = sdk.timers("renewals", key.string, (ctx, name) => {
      if (name === "flaky" && ctx.nowMs() === ctx.dueMs()) throw sdk.Status.aborted("not yet");
      pay(ctx);
      if (name === "long" && !part.get(ctx)) part.set(ctx, 1), renewals.set(ctx, name, ctx.nowMs());
    });
    sdk.job("hourly", pay, { everyMs: 600_000 });
    const synced = sdk.handler("synced", value.u32, (ctx) => renewals.set(ctx, "plain", 1));
    defineModule(usual({
      renew: (ctx, text) => renewals.set(ctx, ...JSON.parse(text)),
      sync: (ctx) => bank.post("/sync").key("same").send(ctx, synced, 0),
    }));`);
  const own = await testHost({ descriptors, modules: [module] });
  const dueMs = own.nowMs + 60_000;
  const renew = (name: string, on = own) =>
    on.call(Shop.run, { name: "renew", text: JSON.stringify([name, dueMs]) });
  const keys = async (on = own) => (await on.effects()).map(({ key }) => key).sort();
  for (const name of ["plain", "flaky", "long"]) await renew(name);
  await own.run({ mark: true });
  await renew("plain");
  await own.advance(2 * 600_000);
  const first = await keys();
  expect(new Set(first).size).toBe(12);

  await own.run({ reset: true });
  await own.run({ seed: 7 });
  await own.run({ outage: "5m" });
  await own.advance(2 * 600_000 - 300_000);
  expect(await keys()).toEqual(first);

  await renew("plain");
  await own.advance(1);
  const other = await testHost({ descriptors, modules: [] });
  await other.run({ seed: 8 });
  await other.activate(`${module}/dist/${NAME}.wasm`);
  await renew("plain", other);
  await other.advance(600_000);
  expect(new Set([...(await keys()), ...(await keys(other))]).size).toBe(18);

  // Handlers of two effects with one named key set the timer.
  for (const count of [6, 8]) {
    await other.call(Shop.run, { name: "sync" });
    await other.answer((await other.effects()).at(-1), { status: 200 });
    await other.advance(1);
    expect(new Set(await keys(other)).size).toBe(count);
  }
});
