// Keys that change while the module serves. The life-cycle model in node/tests has the long runs.

import { Code } from "balsa-sdk";
import { expect, test } from "vitest";
import { host, peek, run, variant } from "./shop.ts";

const MAPS = `const stock = map("stock", key.string, value.u64);
  const byShop = map("stock-by-shop", key.tuple(key.u32, key.string), value.u32);`;

/** A version whose methods use the old map. */
const before = (more: string) =>
  variant(`${MAPS} ${more}
    defineModule(usual({
      add: (ctx, name) => stock.set(ctx, name, BigInt(name.length)),
      remove: (ctx, name) => stock.delete(ctx, name),
      addAndCatch(ctx, name) {
        try { stock.set(ctx, name, 1n) } catch { return "caught" }
      },
      addToCopy: (ctx, name) => byShop.set(ctx, [0, name], 1),
    }))`);

const COPY = "stock.copyTo(byShop, (count, name) => [[[0, name.toLowerCase()], Number(count)]]);";

test("a copy follows each write, and the switch waits for its end", async () => {
  const switched = variant(`${MAPS}
    defineModule({
      ...usual({ all: (ctx) => byShop.range(ctx).toArray() }),
      migrations: [migration.switchTo("by-shop", byShop)],
      deleting: ["stock"],
    })`);
  await host.activate(before(""));
  for (const name of ["Tea", "Rice"]) await run("add", name);

  await host.activate(before(COPY), { wait: false });
  await expect(host.activate(switched)).rejects.toThrow("has not finished");
  await host.advance(1000);

  await run("add", "Flour");
  await run("remove", "Rice");
  await expect(run("addAndCatch", "tea")).rejects.toHaveProperty("code", Code.AlreadyExists);
  await expect(run("addToCopy", "salt")).rejects.toThrow("is a copy of `stock`");

  await host.activate(switched);
  expect(await peek("all")).toEqual([
    [[0, "flour"], 5],
    [[0, "tea"], 3],
  ]);
});

test("a call that reads an incomplete copy fails, even if it catches the error", async () => {
  const reading = variant(`${MAPS} ${COPY}
    const byCount = byShop.index("by-count", key.u32, (count) => [count]);
    const reads = {
      get: (ctx) => byShop.get(ctx, [0, "tea"]),
      has: (ctx) => Number(byShop.has(ctx, [0, "tea"])) * 3,
      loop: (ctx) => [...byShop.range(ctx).values()][0],
      page: (ctx) => byShop.prefix(ctx, [0]).page(9).entries[0][1],
      index: (ctx) => byCount.get(ctx, 3)[1],
    };
    defineModule(usual({
      read: (ctx, name) => reads[name](ctx),
      readAndCatch(ctx, name) {
        try { return reads[name](ctx) } catch { return "caught" }
      },
    }))`);
  await host.activate(before(""));
  await run("add", "Tea");
  await host.activate(reading, { wait: false });

  const names = ["get", "has", "loop", "page", "index"];
  for (const method of ["read", "readAndCatch"]) {
    for (const name of names) {
      await expect(peek(method, name)).rejects.toMatchObject({
        code: Code.FailedPrecondition,
        message: expect.stringContaining("is a copy of `stock` that is not complete"),
      });
    }
  }

  await host.advance(1000);
  for (const name of names) expect(await peek("read", name)).toBe(3);
});

test("a wrong copy is reported with its cause", async () => {
  const withoutMap = before("stock.copyTo(undefined, () => []);");
  await expect(host.activate(withoutMap)).rejects.toThrow("copyTo() needs a map");
  const twice = before(COPY + COPY);
  await expect(host.activate(twice)).rejects.toThrow("two copies have the name `stock-by-shop`");

  await host.activate(before("stock.copyTo(byShop, () => [1]);"));
  await expect(run("add", "Tea")).rejects.toThrow("the copy to `stock-by-shop`");
});
