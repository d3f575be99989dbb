import { afterAll, beforeEach, expect, test } from "vitest";
import { Totals } from "./gen/totals_pb.ts";
import { Nodes, TOTALS } from "./nodes.ts";
import { user, watch } from "./user.ts";

const nodes = (await Nodes.reserve(3)).configure(TOTALS);
beforeEach(() => nodes.start());
afterAll(() => nodes.remove());

/** Follows a total by a live query, and collects its values from the feed. */
async function reader(name: string) {
  const { balsa, node } = user(nodes.urls, { attemptMs: 2000 });
  const live = watch(balsa.live(Totals.method.get, { name }));
  const feed = watch(
    balsa.mirror(Totals.method.watch, {}, {
      initial: (): number[] => [],
      apply: (all, update) => (update.name === name ? [...all, Number(update.total)] : all),
    }),
  );
  await expect.poll(() => live.get().isStale || feed.get().isStale).toBe(false);
  return { live, feed, node };
}

test("each command counts once, and is seen once, while the node in use is killed", async () => {
  const { live, feed } = await reader("kills");
  const { totals, node } = user(nodes.urls, { attemptMs: 2000 });
  const replies: number[] = [];
  for (let round = 0; round < 3; round++) {
    const writer = async () => {
      for (let count = 0; count < 10; count++) {
        const { amount } = await totals.add({ name: "kills", amount: 1n });
        if (replies.push(Number(amount)) % 80 === 30) await nodes.kill(node());
      }
    };
    await Promise.all(Array.from({ length: 8 }, writer));
    const expected = replies.map((_, at) => at + 1);
    expect(replies.sort((a, b) => a - b)).toEqual(expected);
    await expect.poll(() => feed.get().data).toEqual(expected);
    await nodes.start();
  }
  await expect.poll(live.get).toMatchObject({ data: { amount: 240n }, isStale: false });
  const shown = live.seen.map((it) => Number(it.data?.amount ?? 0));
  expect(shown).toEqual([...shown].sort((a, b) => a - b));
});

test("calls and quiet streams leave a frozen node, which adds nothing when it thaws", async () => {
  const { live, feed, node } = await reader("frozen");
  const { totals } = user([nodes.urls[node()]!, ...nodes.urls], { attemptMs: 1000 });
  const add = () => totals.add({ name: "frozen", amount: 1n });
  await add();
  nodes.freeze(node());
  await add();
  await expect.poll(live.get).toMatchObject({ data: { amount: 2n }, isStale: false });
  await expect.poll(() => feed.get().data).toEqual([1, 2]);
  expect(live.seen.some((it) => it.isStale)).toBe(true);
  await nodes.start();
  expect(await add()).toMatchObject({ amount: 3n });
});

test("a deadline at a frozen node leaves the outcome unknown, and calls move on", async () => {
  const { totals, node, posts } = user(nodes.urls);
  await totals.now({});
  const frozen = node();
  nodes.freeze(frozen);
  const hasty = totals.add({ name: "hasty", amount: 1n }, { timeoutMs: 200 });
  await expect(hasty).rejects.toThrow(/outcome unknown.*timed out/);
  posts.length = 0;
  const next = totals.now({});
  await expect.poll(() => posts.length).toBeGreaterThan(0);
  expect(posts[0]!.url).not.toContain(nodes.urls[frozen]);
  await Promise.all([next, nodes.start()]);
});
