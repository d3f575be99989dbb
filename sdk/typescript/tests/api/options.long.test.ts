// The rarer options of a module. Each of these tests builds some.

import { mkdirSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { Code } from "balsa-sdk";
import { expect, test } from "vitest";
import { FIRST, NAME, host, peek, place, run, variant } from "./shop.ts";
import { Shop } from "./src/proto.ts";

const having = (options: string, scripts = "") =>
  variant(`import { note } from "../../../src/state.ts";
    defineModule({ ...usual({ ${scripts} }), ${options} })`);

test("a migration that an earlier version has performed is only recorded", async () => {
  const since = (name: string, version: string) =>
    `migration("${name}", (ctx) => note(ctx, "${name}")).performedBy("${version}")`;
  await host.activate(having(`migrations: [${since("old", "0.1.0")}, ${since("new", "0.2.0")}]`));
  expect(await peek("notes")).toEqual(["new"]);
});

test("an abandoned migration leaves what it has written, and the module serves", async () => {
  const endless = 'migration.inSteps("m", (ctx) => (note(ctx, "step"), Uint8Array.of(1)))';
  await host.activate(having(`migrations: [${endless}]`), { wait: false });
  await host.run({ work: 1 });
  await expect(peek("notes")).rejects.toHaveProperty("code", Code.Unavailable);
  const allow = ["backfill:0.2.0"];
  await host.activate(having('migrations: [migration.abandoned("m")]'), { allow });
  expect(await peek("notes")).toEqual(["step"]);
});

test.each([
  ['configure: () => sdk.Status.aborted("no")', "must throw"],
  ['migrations: [migration("m", () => new Error("no"))]', "must throw"],
  ["invariant: () => false", "must throw"],
])("%s is no success", async (options, message) => {
  await expect(host.activate(having(options))).rejects.toThrow(message);
});

test("an index with a higher version is built anew", async () => {
  await place("Ann");
  for (const [version, change, owner] of [
    [1, "toLowerCase", "ann"],
    [2, "toUpperCase", "ANN"],
  ] as const) {
    const code = `const orders = map("orders", key.u64, Order);
      const keys = (order) => [order.owner.${change}()];
      const index = orders.index("i", key.string, keys, { version: ${version} });
      defineModule(shop(orders, { find: (ctx, owner) => index.get(ctx, owner)?.[0] }))`;
    await host.activate(variant(code));
    expect(await peek("find", owner)).toBe("101n");
  }
  expect(await peek("find", "ann")).toBeNull();
});

test("only with newestVersion can a module follow one with newer values", async () => {
  const stored = (options: string) =>
    variant(`const upgrade = (price, stored) => ({ ...sdk.decode(Order, stored), price });
      defineModule(shop(map("orders", key.u64, value.versioned(Order, { upgrade, ${options} }))))`);
  await host.activate(stored("version: 2"));
  await place("ann");
  await expect(host.activate(stored("version: 1"))).rejects.toThrow("orders");
  await host.activate(stored("version: 1, newestVersion: 2"));
  expect((await host.call(Shop.list, { owner: "ann" })).orders).toMatchObject([{ price: 2 }]);
});

test("a module gets the limits that it declares", async () => {
  const declaring = (limits: string) =>
    variant(`const blobs = map("large", key.u32, value.bytes);
      const repeat = (count, run) => void Array.from({ length: count }, (_, at) => run(at));
      const limits = { commandFuel: 1e9, ${limits} };
      defineModule({ ...usual({
        allocate: () => new ArrayBuffer(20e6).byteLength,
        write: (ctx) => repeat(20, (at) => blobs.set(ctx, at, new Uint8Array(1e6))),
        respond: (ctx) => ((json) => repeat(600, () => ctx.append({ json })))("a".repeat(1e4)),
      }), limits })`);
  const calls = [
    [() => peek("spin", "300000"), /fuel/],
    [() => run("allocate"), /memory/],
    [() => run("write"), /command_write_bytes/],
    [() => peek("respond"), /response_bytes/],
  ] as const;
  await host.activate(declaring(""));
  for (const [call, limit] of calls) await expect(call()).rejects.toThrow(limit);
  const bytes = "memoryBytes: 32 << 20, commandWriteBytes: 24 << 20, responseBytes: 8 << 20";
  await host.activate(declaring(`queryFuel: 1e9, ${bytes}`));
  for (const [call] of calls) await call();
});

/** A module that runs a function of the shop twice in one command. */
function caller() {
  const directory = variant("");
  const write = (file: string, text: string) => writeFileSync(`${directory}/${file}`, text);
  rmSync(`${directory}/proto`);
  mkdirSync(`${directory}/proto`);
  symlinkSync(`${FIRST}proto/shop.proto`, `${directory}/proto/shop.proto`);
  const balsa = { since: "0.6.0", clients: ["shop.proto"] };
  write("package.json", JSON.stringify({ name: "till", version: "0.1.0", balsa }));
  write(
    "proto/till.proto",
    `syntax = "proto3"; package till;
    service Till { rpc Twice(Text) returns (Text); } message Text { string text = 1; }`,
  );
  write(
    "src/index.ts",
    `import { defineModule } from "balsa-sdk";
    import { Shop, Till } from "./proto.ts";
    const twice = (ctx, { text }) =>
      ({ text: [text, text].map((name) => Shop.run(ctx, { name }).json).join() });
    export default defineModule({ services: [Till.serve({ twice })], calls: [Shop.run] });`,
  );
  return directory;
}

test("a callee that shares its index runs twice, and sees the roles that were granted", async () => {
  await host.activate(caller());
  const twice = (text: string) => host.run({ call: "Till/Twice", request: { text } });
  expect(await twice("notes").then((reply) => reply.message, String)).toContain(NAME);
  await host.activate(having("sharesIndex: true", 'is: (ctx) => ctx.caller().hasRole("boss")'));
  expect(await twice("is")).toMatchObject({ response: { text: "false,false" } });
  await host.grant("module:till", ["boss"]);
  expect(await twice("is")).toMatchObject({ response: { text: "true,true" } });
});
