import { optimistic } from "balsa-client";
import { afterAll, beforeAll, expect, test } from "vitest";
import { Totals } from "./gen/totals_pb.ts";
import { Nodes, TOTALS } from "./nodes.ts";
import { failure, hold, user, watch } from "./user.ts";

const nodes = await Nodes.reserve(1);
beforeAll(() => nodes.configure(TOTALS).start());
afterAll(() => nodes.remove());

const { get, list } = Totals.method;
const plus = (amount: bigint) => optimistic(get, (total) => (total.amount += amount));

async function page(name: string, reliable = true) {
  const client = user(nodes.urls, { reliable, timeoutMs: Infinity });
  await client.totals.add({ name, amount: 1n });
  const live = watch(client.balsa.live(get, { name }));
  await client.balsa.synced();
  return { ...client, live, shown: () => live.seen.map((it) => Number(it.data?.amount)) };
}

test("a result that overtakes its command's answer is not changed again", async () => {
  const { balsa, totals, faults, shown } = await page("a");
  const other = watch(balsa.live(list, { prefix: "a" }));
  await balsa.synced();
  const { fault, release } = hold("reply");
  faults.push(fault);
  const added = totals.add({ name: "a", amount: 1n }, plus(100n));
  await expect.poll(() => other.get().data?.totals[0]?.amount).toBe(2n);
  expect(shown()).toEqual([1, 101]);
  release();
  await added;
  await balsa.synced();
  expect(shown()).toEqual([1, 101, 2]);
});

test.each([true, false])("many commands count once each (reliable: %s)", async (reliable) => {
  const name = `b ${reliable}`;
  const { balsa, totals, shown } = await page(name, reliable);
  await Promise.all(Array.from({ length: 30 }, () => totals.add({ name, amount: 1n }, plus(1n))));
  await balsa.synced();
  expect(new Set(shown().slice(1))).toEqual(new Set([31]));
});

test("a change is undone if its command fails, or changes no result", async () => {
  const { totals, shown } = await page("c");
  await failure(totals.add({ name: "" }, plus(1n)));
  await totals.add({ name: "unwatched", amount: 1n }, plus(2n));
  await expect.poll(shown).toEqual([1, 2, 1, 3, 1]);
});

test("a change that throws is reported, and does not stop its command", async () => {
  const { balsa, totals, live } = await page("d");
  const wrong = optimistic(get, (_, { name }) => BigInt(name), plus(1n));
  const added = totals.add({ name: "d", amount: 1n }, wrong);
  expect(live.get().error?.message).toContain("Cannot convert d");
  await added;
  await balsa.synced();
  expect(live.get()).toMatchObject({ data: { amount: 2n }, error: undefined, isStale: false });
});

test("a change shows on stale data, and outlasts the outage", async () => {
  const { balsa, totals, live, shown } = await page("e");
  await nodes.kill(0);
  await expect.poll(() => live.get().isStale).toBe(true);
  const added = totals.add({ name: "e", amount: 1n }, plus(100n));
  expect(live.get()).toMatchObject({ data: { amount: 101n }, isStale: true });
  await Promise.all([nodes.start(), added]);
  await balsa.synced();
  expect(shown().join()).toMatch(/^(1,)+(101,)+2$/);
});
