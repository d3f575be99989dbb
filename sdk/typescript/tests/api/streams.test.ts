import { Code } from "balsa-sdk";
import { expect, test } from "vitest";
import { host, place, run } from "./shop.ts";
import { type Change, Shop } from "./src/proto.ts";

const texts = (changes: Change[]) => changes.map(({ text }) => text);

test("a stream wakes for its entries in an index", async () => {
  const stream = await host.follow(Shop.watch, { owner: "ann" });
  await place("bob");
  expect(await stream.next()).toMatchObject([{ orders: [] }]);
  const { id } = await place("ann");
  expect(await stream.next()).toMatchObject([{ orders: [{ id }] }]);
  await place("ann", { id, price: 5 });
  expect(await stream.next()).toMatchObject([{ orders: [{ price: 5 }] }]);
});

test.each([
  ["item", () => place("ann")],
  ["key", () => run("count", "a")],
  ["time", () => host.advance(1000)],
  ["callee", () => run("acquire", "ann")],
])("a stream wakes for its %s alone", async (name, wake) => {
  const stream = await host.follow(Shop.wait, { name });
  await run("count", "ab");
  expect(await stream.next()).toEqual([{ json: "1" }]);
  await wake();
  expect(await stream.next()).toEqual([{ json: "2" }]);
  expect(stream.hasEnded).toBe(false);
});

test("the error of a stream comes after its messages", async () => {
  const stream = await host.follow(Shop.wait, { name: "soon" });
  expect(await stream.next()).toEqual([{ json: "1" }, { json: "2" }]);
  await expect(stream.next()).rejects.toMatchObject({ code: Code.OutOfRange, message: "enough" });
  expect(stream.hasEnded).toBe(true);
});

test("a stream takes further requests", async () => {
  const stream = await host.follow(Shop.talk, { text: "a" });
  await stream.send({ text: "b" });
  expect(await stream.next()).toEqual([{ json: "a" }, { json: "ab" }]);
});

test("a response can be made of parts", async () => {
  const orders = [await place("ann"), await place("bob")];
  expect((await host.call(Shop.list, {})).orders).toEqual(orders);
});

test("a feed has each change once, and continues at a cursor", async () => {
  const { id } = await place("ann");
  const stream = await host.follow(Shop.changes, {});
  await place("bob", { id });
  await host.call(Shop.remove, { id });
  const all = await stream.next();
  expect(texts(all)).toEqual(["entry 101 ann", "current", "inserted 101 bob", "removed 101"]);
  const again = await host.follow(Shop.changes, { token: all[2]!.cursor });
  expect(texts(await again.next())).toEqual(["removed 101"]);
  const wrong = await host.follow(Shop.changes, { token: Uint8Array.of(255) });
  await expect(wrong.next()).rejects.toHaveProperty("code", Code.InvalidArgument);
});

test("a feed can follow a prefix", async () => {
  const stream = await host.follow(Shop.changes, { owner: "shelf 1" });
  await run("shelve", '[2, "salt"]');
  await run("shelve", '[1, "tea"]');
  expect(texts(await stream.next())).toEqual(["tea"]);
});

test("a query gets all requests of a stream", async () => {
  const [ann, bob] = [await place("ann"), await place("bob")];
  const { orders } = await host.call(Shop.find, [{ id: bob.id }, {}, { id: ann.id }]);
  expect(orders).toEqual([bob, ann]);
  expect((await host.call(Shop.find, [])).orders).toEqual([]);
});
