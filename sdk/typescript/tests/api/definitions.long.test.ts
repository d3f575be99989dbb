// Each of these tests builds a module.

import { readFileSync, writeFileSync } from "node:fs";
import { Code } from "balsa-sdk";
import { expect, test } from "vitest";
import { FIRST, NAME, host, place, variant } from "./shop.ts";

test("a migration can be retired once it has run", async () => {
  const version = (it: string) => variant(`defineModule({ ...usual(), migrations: [${it}] })`);
  const retired = version('migration.retired("tidy")');
  await expect(host.activate(retired)).rejects.toThrow("tidy");
  await host.activate(version('migration("tidy", () => {})'));
  await host.activate(retired);
});

test.each([
  ["loses a map", 'map("purchases", key.u64, Order)'],
  ["misreads values", 'map("orders", key.u64, value.string)'],
])("a version that %s is refused", async (_, orders) => {
  await place("ann");
  await expect(host.activate(variant(`defineModule(shop(${orders}))`))).rejects.toMatchObject({
    code: Code.FailedPrecondition,
    message: expect.stringContaining("orders"),
  });
});

test.each([
  ["defineModule({ ...usual(), migrate() {} })", 'no option "migrate"'],
  ["defineModule({ ...usual(), calls: [Lock] })", "calls must list methods"],
  ["defineModule({ services: [Shop] })", "results of serve()"],
  ["defineModule({ services: [Shop.serve({})] })", "shop.v1.Shop lacks the method place"],
  ['map("orders", key.u8, Order); defineModule(usual())', "orders"],
  ['defineModule({ ...usual(), deleting: ["orders"] })', "by-owner"],
  ['defineModule(usual()); sdk.item("late", value.u32)', "before defineModule()"],
])("%s is not built", async (code, message) => {
  await expect(host.activate(variant(code))).rejects.toThrow(message);
});

test("a version can say from which later one it can go back", async () => {
  await host.activate(variant('defineModule({ ...usual(), understands: "0.3.0" })'));
  const init = 'const added = sdk.item("added", value.u32);';
  const migrations = '[migration("add", (ctx) => added.set(ctx, 1))]';
  const later = variant(`${init} defineModule({ ...usual(), migrations: ${migrations} })`);
  const manifest = `${later}/package.json`;
  writeFileSync(manifest, readFileSync(manifest, "utf8").replace("0.2.0", "0.3.0"));
  await host.activate(later);
  await expect(host.activate(FIRST)).rejects.toHaveProperty("code", Code.FailedPrecondition);
  await host.rollback(NAME);
  expect(host.reply.version).toBe("0.2.0");
});
