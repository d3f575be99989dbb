import { Code } from "balsa-sdk";
import { expect, test } from "vitest";
import { FIRST, NAME, host, peek, place, run, variant } from "./shop.ts";
import { Shop } from "./src/proto.ts";

const NEXT = `${FIRST}next`;

test("a version converts values, builds an index and migrates, with work in flight", async () => {
  for (const price of [3, 1, 2]) await place("ann", { price });
  await run("fill", "5");
  await run("remind", "a");
  await run("charge", "visa");
  const [change] = await (await host.follow(Shop.changes, {})).next();

  await host.activate(NEXT, { wait: false });
  await host.run({ work: 1 });
  expect(await host.rows(NAME, "shop-totals")).toHaveLength(2);
  await expect(place("bob")).rejects.toHaveProperty("code", Code.Unavailable);
  await host.run({ work: 2 });
  expect(await peek("shopTotals")).toEqual([0, 1, 2, 3, 4]);
  expect(await peek("isReady")).toBe(false);
  await expect(peek("dear")).rejects.toHaveProperty("code", Code.Unavailable);
  const prices = async () => (await host.call(Shop.list, {})).orders.map(({ price }) => price);
  expect(await prices()).toEqual([300, 100, 200]);

  await host.advance(60_000);
  await host.answer((await host.effects())[0], { status: 200 });
  expect(await prices()).toEqual([300, 100, 200]);
  expect((await host.rows(NAME, "orders"))[0]).toMatchObject({ value: { price: 300 } });
  expect(await peek("dear")).toEqual(["103n", "101n"]);
  expect(await peek("notes")).toMatchObject(["migrated", "a +0", { id: "7n" }]);
  expect((await host.rows(NAME)).filter((row) => row.key_base64)).toEqual([]);
  await expect(run("count", "a")).rejects.toThrow("totals");
  const feed = await host.follow(Shop.changes, { token: change!.cursor });
  await expect(feed.next()).rejects.toHaveProperty("code", Code.OutOfRange);

  await expect(host.rollback(NAME)).rejects.toHaveProperty("code", Code.FailedPrecondition);
  expect(await prices()).toEqual([300, 100, 200]);
});

test("after a migration that throws, the old version serves its old data", async () => {
  await run("count", "poison");
  await expect(host.activate(NEXT)).rejects.toThrow("poisoned");
  expect(await peek("notes")).toEqual([]);
});

test("a step that returns no token does not end its migration", async () => {
  await run("count", "forget");
  await expect(host.activate(NEXT)).rejects.toThrow('"by-shop" must return a token');
});

test("a version that would misread keys is refused", async () => {
  await place("ann");
  const next = variant('defineModule(shop(map("orders", key.i64, Order)))');
  await expect(host.activate(next)).rejects.toMatchObject({
    code: Code.FailedPrecondition,
    message: expect.stringContaining("orders"),
  });
});
