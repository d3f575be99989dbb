import { create } from "@bufbuild/protobuf";
import { optimistic } from "balsa-client";
import { afterAll, beforeAll, expect, test } from "vitest";
import { pages } from "../src/pages.ts";
import { type ListResponse, Totals } from "./gen/totals_pb.ts";
import { Nodes, TOTALS } from "./nodes.ts";
import { user, watch } from "./user.ts";

const nodes = await Nodes.reserve(1);
beforeAll(() => nodes.configure(TOTALS).start());
afterAll(() => nodes.remove());

const down = (from: number, to: number) =>
  Array.from({ length: from - to + 1 }, (_, n) => from - n);
const rowsOf = (pages: ListResponse[] = []) =>
  pages.flatMap(({ totals }) => totals.map(({ name }) => Number(name.slice(1))));

/** Two pages of the rows 10 to 1. */
async function list(prefix: string) {
  const { balsa, totals } = user(nodes.urls);
  const add = async (rows: number[], amount = 1n, options = {}) => {
    const all = rows.map((row) => ({ name: prefix + String(row).padStart(3, "0"), amount }));
    await totals.addAll({ all }, options);
    await balsa.synced();
  };
  const pages = balsa.pages(Totals.method.list, { prefix });
  const { seen } = watch(pages);
  await add(down(10, 1));
  seen.length = 0;
  pages.loadMore();
  pages.loadMore();
  await balsa.synced();
  const shown = () => rowsOf(pages.get().data);
  expect(shown()).toEqual(down(10, 5));
  return { balsa, pages, add, shown, history: () => seen.map(({ data }) => rowsOf(data)) };
}

test("pages join at all times, while rows come singly and in bulk", async () => {
  const { pages, add, shown, history } = await list("a");
  for (let row = 11; row <= 20; row++) await add([row]);
  await add(down(40, 21));
  expect(shown()).toEqual(down(40, 5));
  expect(pages.get().data?.length).toBeLessThanOrEqual(12);
  for (const rows of history()) expect(rows).toEqual(down(rows[0] ?? 0, rows.at(-1) ?? 0));
});

test("removed rows double none, and the list has an end", async () => {
  const { balsa, pages, add, shown } = await list("b");
  await add([10, 9, 8], -1n);
  expect(shown()).toEqual(down(7, 5));
  while (pages.hasMore()) {
    pages.loadMore();
    await balsa.synced();
  }
  pages.loadMore();
  expect(pages.get().isStale).toBe(false);
  expect(shown()).toEqual(down(7, 1));
});

test("an optimistic row stays while its page is divided", async () => {
  const { add, history } = await list("c");
  await add(down(13, 11));
  const before = history().length;
  const change = optimistic(Totals.method.list, ({ totals }, { pageToken }) => {
    if (pageToken.length === 0) totals.unshift({ ...totals[0]!, name: "c014" });
  });
  await add([14], 1n, change);
  expect(new Set(history().slice(before).map(String))).toEqual(new Set([String(down(14, 5))]));
});

test("a list that keeps growing gives up its last pages", async () => {
  const { balsa, pages, add, shown } = await list("d");
  await add(down(220, 11));
  expect(shown()).toEqual(down(220, 29));
  pages.loadMore();
  await balsa.synced();
  expect(shown()).toEqual(down(220, 26));
});

test("a method that ignores the end of its pages is named", async () => {
  const { balsa, add } = await list("f");
  const method = Totals.method.list;
  const endless = pages(method, create(method.input, { prefix: "f" }), ({ prefix, pageToken }) =>
    balsa.live(method, { prefix, pageToken }),
  );
  watch(endless);
  await balsa.synced();
  endless.loadMore();
  for (let row = 11; row <= 14; row++) await add([row]);
  expect(endless.get().error?.message).toContain("pages overlap");
});

test("a wrong method or token is named", async () => {
  const { balsa } = user(nodes.urls);
  expect(() => balsa.pages(Totals.method.get, {})).toThrow('need "bytes page_token" in totals.v1');
  const pages = watch(balsa.pages(Totals.method.list, { prefix: "e", pageToken: Buffer.of(1) }));
  await expect.poll(() => pages.get().error?.message).toContain("for another range");
});
