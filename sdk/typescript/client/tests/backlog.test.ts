// Results change faster than the link can carry them.

import type { Live } from "balsa-client";
import { afterAll, afterEach, beforeAll, expect, test, vi } from "vitest";
import { Totals } from "./gen/totals_pb.ts";
import { Nodes, TOTALS } from "./nodes.ts";
import { user, watch } from "./user.ts";

const nodes = await Nodes.reserve(1);
beforeAll(() => nodes.configure(TOTALS).start());
afterAll(() => nodes.remove());
afterEach(() => vi.restoreAllMocks());

const now = Date.now;
const CHANGES = 8;

/** The amounts that are shown as current if a link holds back all changes for 20 s. */
async function shown(
  name: string,
  subscribe: (balsa: ReturnType<typeof user>["balsa"]) => Live<{ amount: bigint }>,
) {
  const add = () => user(nodes.urls).totals.add({ name, amount: 1n });
  const { balsa, faults } = user(nodes.urls);
  let [held, release] = [Promise.resolve(), () => {}];
  faults.push(async (send) => {
    const response = await send();
    const link = new TransformStream({ transform: (it, out) => held.then(() => out.enqueue(it)) });
    return new Response(response.body!.pipeThrough(link), response);
  });
  await add();
  const { get, seen } = watch(subscribe(balsa));
  await expect.poll(() => get().data?.amount).toBe(1n);
  held = new Promise((resolve) => (release = resolve));
  const direct = watch(subscribe(user(nodes.urls).balsa));
  for (let amount = 2n; amount <= CHANGES; amount++) {
    await add();
    await expect.poll(() => direct.get().data?.amount).toBe(amount);
  }
  vi.spyOn(Date, "now").mockImplementation(() => now() + 20_000);
  release();
  await expect.poll(get).toMatchObject({ data: { amount: BigInt(CHANGES) }, isStale: false });
  return [...new Set(seen.filter((it) => !it.isStale).map((it) => Number(it.data?.amount)))];
}

test("a live query skips what waits on a slow link", async () => {
  const name = "live".padEnd(40_000);
  const amounts = await shown(name, (balsa) => balsa.live(Totals.method.get, { name }));
  expect(amounts).toEqual([1, expect.any(Number), CHANGES]);
});

test("a mirror does not show what waits on a slow link as current", async () => {
  const amounts = await shown("mirror".padEnd(40_000), (balsa) =>
    balsa.mirror(Totals.method.watch, { containing: "mirror" }, {
      initial: () => ({ amount: 0n }),
      apply: (value, { total }) => (total ? { amount: total } : value),
    }),
  );
  expect(amounts).toEqual([1, expect.any(Number), CHANGES]);
});
