// What Rust refuses to compile must not pass in silence.

import { expect, test } from "vitest";
import { host, peek, place, run } from "./shop.ts";
import { Shop } from "./src/proto.ts";

test("an index takes only whole keys, also from JSON", async () => {
  await place("ann", { invoices: ["a"] });
  await run("pair");
  expect(await peek("parsedInvoice", '"a"')).toBe("101n");
  expect(await peek("parsedPair", '[1, "a"]')).toEqual([1]);
  expect(await peek("parsedInvoice", "[]")).toMatch(/by-invoice.*but got an array/);
  for (const key of ["[]", "[1]", "1", '"ab"']) {
    expect(await peek("parsedPair", key)).toMatch(/by-pair.*2 parts/);
  }
});

test.each(["timer", "timers", "handler"])("a Status that is returned is a trap: %s", async (kind) => {
  await run("returning", kind);
  const [effect] = await host.effects();
  const step = effect ? host.answer(effect, { status: 200 }) : host.advance(1);
  await expect(step).rejects.toThrow(/throw.*Status: no/);
  expect(await peek("notes")).toEqual([]);
});

test("a method cannot return a Status, even if its response has such fields", async () => {
  await expect(host.call(Shop.refuse, {})).rejects.toThrow(/refuse must throw.*Status: no/);
  expect(await peek("notes")).toEqual([]);
});

test("a request cannot be used after another was made from it", async () => {
  expect(await run("reuse")).toEqual(Array(18).fill(expect.stringContaining("is used up")));
  expect(await host.effects()).toEqual([]);
});

test("a range keeps the bounds that it was made with", async () => {
  expect(await run("changedBounds")).toEqual(Array(7).fill([1]));
});

test("a loop never gets an entry as it was before the loop wrote it", async () => {
  expect(await run("writesAhead")).toEqual({
    changed: "1,1 2,2 3,30",
    deleted: "1 3",
    behind: "1,1 2,2 3,3",
    unlisted: "1,1 3,3",
    moved: expect.stringMatching(/TypeError: .*by-weight.*set since it began/),
    cancelled: "1,4000000000001 3,4000000000003",
    taken: "1,4000000000001 3,4000000000003",
    postponed: expect.stringMatching(/TypeError: .*returning-each.*set since it began/),
  });
});

// The larger number takes several pages.
test.each([5, 4000])("a loop over %i moving entries gets each once, or fails", async (size) => {
  const step = (name: string) => run("movesEntries", JSON.stringify([name, size]));
  const error = /TypeError: .*set since it began/;
  for (const [fill, fine, refused] of [
    ["fill", ["outside", "own"], ["closer", "added"]],
    ["fillTimers", ["ownTimer"], ["closerTimer"]],
  ] as const) {
    await step(fill);
    for (const name of fine) expect.soft(await step(name), name).toBe(size);
    await step(fill);
    for (const name of refused) expect.soft(`${await step(name)}`, name).toMatch(error);
  }
});

test("a body is not left empty", async () => {
  expect(await run("bodies")).toEqual(Array(2).fill(expect.stringContaining("TypeError")));
});

test("a declaration that lacks a part is refused at the build", async () => {
  expect(await peek("incomplete")).toEqual([
    expect.stringContaining('the timer "a" needs a function'),
    expect.stringContaining('the migration "b" needs a function'),
    expect.stringContaining('the index "c" needs a function'),
    expect.stringContaining('the timer "d" needs a type of keys'),
    expect.stringContaining("needs a version"),
    expect.stringContaining("such as value.u64"),
    expect.stringContaining('the map "f" needs a type of keys'),
    expect.stringContaining("services must list"),
  ]);
});
