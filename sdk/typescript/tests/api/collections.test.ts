import { Code } from "balsa-sdk";
import { expect, test } from "vitest";
import { NAME, host, peek, place, run } from "./shop.ts";
import { Order, Shop } from "./src/proto.ts";

test("each type of keys keeps its order, and each type of values comes back", async () => {
  const samples = await run("samples");
  expect(samples).toHaveLength(14);
  for (const { name, read, written } of samples) expect(read, name).toEqual(written);
  expect((await host.rows(NAME)).filter((row) => row.problem || row.key_base64)).toEqual([]);
  expect(await host.rows(NAME, "i8")).toMatchObject([{ key: -128, value: 0.1 }, {}, { key: 127 }]);
});

test("an item that is zero differs from one that is not set", async () => {
  expect(await run("item")).toEqual(["100n", true, false, null, "0n"]);
});

test("ranges have the keys within their bounds", async () => {
  expect(await run("ranges")).toEqual({
    last: "c b",
    all: "a ab b c",
    halfOpen: "a ab",
    otherHalf: "ab b",
    crossed: "",
    none: "",
    start: "a ab",
    prefix: "-1,a -1,ab -1,b",
    whole: "1,a",
    partStart: "1,a 1,ab",
    first: ["a", 1],
    values: [1, 2, 1, 1],
  });
});

test("loops can nest, end early and delete", async () => {
  await run("fill", "300");
  expect(await run("loops")).toEqual([299, null]);
});

test("an index follows its map, and is read in pages", async () => {
  const owners = ["ann", "anna", "ann", "bob", "ann", "ann"].map((owner) => ({ owner }));
  await host.call(Shop.import, owners);
  await place("ann", { id: 104n });
  await place("bob", { id: 101n });
  await host.call(Shop.remove, { id: 105n });
  const first = await host.call(Shop.list, { owner: "ann" });
  expect(first.orders.map(({ id }) => id)).toEqual([103n, 104n]);
  expect(await host.call(Shop.list, { owner: "ann", token: first.next })).toStrictEqual({
    orders: [{ id: 106n, owner: "ann", invoices: [], price: 0 }],
    next: new Uint8Array(),
  });
});

test("a duplicate in a unique index writes nothing, also if the module goes on", async () => {
  await place("ann", { invoices: ["A", "B"] });
  const rows = await host.rows(NAME);
  await expect(place("bo", { invoices: ["B"] })).rejects.toHaveProperty("code", Code.AlreadyExists);
  expect(await run("steal", "B")).toMatch(/^Status: .*by-invoice/);
  expect(await host.rows(NAME)).toEqual(rows);
  expect([await peek("invoice", "B"), await peek("invoice", "0")]).toEqual(["101n", null]);
});

test("a Status undoes its command, and reaches the client with its details", async () => {
  const error = await host.call(Shop.import, [{ owner: "ann" }, {}]).catch((error) => error);
  expect(error).toMatchObject({ code: Code.InvalidArgument, message: "no owner" });
  expect(host.detail(error, Order)?.id).toBe(102n);
  expect(await host.rows(NAME, "orders")).toEqual([]);
});

test("wrong arguments throw, and write nothing", async () => {
  const errors = await run("misuse");
  expect(host.reply.wrote).toBeUndefined();
  const expected = {
    keyType: /^TypeError: .*string/,
    halfEmoji: /Error: .*(half|surrogate)/,
    fraction: /Error: .*1\.5/,
    noValue: /^TypeError/,
    overflow: /^RangeError/,
    shortTuple: /^TypeError: .*2/,
    longKey: /^Status: .*bytes/,
    bound: /no option "from"; there are: gte/,
    twoBounds: /^TypeError: .*gte/,
    limit: /Error: .*limit/,
    prefix: /startsWith/,
    late: /the map "late" must be made in top-level code/,
  };
  for (const [name, text] of Object.entries(expected)) {
    expect.soft(String(errors[name]), name).toMatch(text);
  }
});

test.each(["count", "remind", "charge", "acquire"])("a query cannot %s by a cast", async (name) => {
  await expect(peek(name, "a")).rejects.toThrow(/query/);
});
