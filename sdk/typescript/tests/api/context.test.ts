import { Code } from "balsa-sdk";
import { expect, test } from "vitest";
import { BUILT, host, peek, run } from "./shop.ts";
import { Shop } from "./src/proto.ts";

test("a method sees its caller and metadata, and adds its own", async () => {
  expect(await peek("who")).toEqual([null, null, [], null, null]);
  const claims = { iss: "idp", teams: ["a", "b"] };
  const ann = { as: "jwt:ann", roles: ["teller"], claims, metadata: { "x-tenant": ["x", "y"] } };
  const { json } = await host.call(Shop.run, { name: "who" }, ann);
  expect(JSON.parse(json)).toEqual(["jwt:ann", "jwt:ann", ["teller"], "idp", ["a", "b"]]);
  expect(host.reply.headers).toEqual({ "x-seen": "x+y" });
  expect(host.reply.trailers).toEqual({ "x-index": String(host.reply.index) });
});

test("only its sender can call a webhook", async () => {
  expect(await host.call(Shop.serve, {}, { as: "webhook:payments" })).toEqual({});
  const call = host.call(Shop.serve, {}, { as: "token:ann" });
  await expect(call).rejects.toHaveProperty("code", Code.PermissionDenied);
});

test("settings are parsed, and wrong ones are refused by name", async () => {
  expect(await peek("settings")).toEqual([null, null, null, null]);
  await host.activate(BUILT, { settings: { title: "Café", seats: 9, rate: -0.5, open: false } });
  for (const [settings, message] of [
    [{ seats: 0 }, 'config.seats is "0": it must be at least 1'],
    [{ seats: 10 }, "at most 9"],
    [{ seats: 1.5 }, "an integer"],
    [{ rate: "" }, "a number"],
    [{ open: "yes" }, "true or false"],
    [{ sets: 1 }, "config.sets is unknown; there are: title, seats"],
  ] as const) {
    await expect(host.activate(BUILT, { settings })).rejects.toThrow(message);
  }
  expect(await peek("settings")).toEqual(["Café", 9, -0.5, false]);
});

test("a module gets the fuel that it declares", async () => {
  expect(await run("spin", "80000")).toBe(80_000);
  expect(host.fuel).toBeGreaterThan(50_000_000);
});
