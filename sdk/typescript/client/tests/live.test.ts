import { Code } from "@connectrpc/connect";
import { reasonOf } from "balsa-client";
import { afterAll, beforeAll, expect, test } from "vitest";
import { Lock } from "./gen/lock_pb.ts";
import { Totals } from "./gen/totals_pb.ts";
import { Nodes, TOTALS } from "./nodes.ts";
import { user, watch } from "./user.ts";

const nodes = await Nodes.reserve(1);
beforeAll(() => nodes.configure(TOTALS).start());
afterAll(() => nodes.remove());

const { get } = Totals.method;

test("queries share one stream, and only changed results are told", async () => {
  const { balsa, totals, streams } = user(nodes.urls);
  for (const name of "ab") await totals.add({ name, amount: 1n });
  const [a, twin, b] = [..."aab"].map((name) => watch(balsa.live(get, { name })));
  expect(a!.get()).toEqual({ isStale: true });
  await balsa.synced();
  expect(streams().map(({ body }) => JSON.parse(body as string).queries.length)).toEqual([2]);
  expect(twin!.get()).toBe(a!.get());

  twin!.stop();
  await user(nodes.urls).totals.add({ name: "a", amount: 1n });
  await expect.poll(() => a!.seen.map((it) => it.data?.amount)).toEqual([1n, 2n]);
  expect(streams()).toHaveLength(1);

  const c = watch(balsa.live(get, { name: "c" }));
  await balsa.synced();
  expect(c.get()).toMatchObject({ error: { code: Code.NotFound }, isStale: false });
  expect([a, twin, b].map((it) => it!.seen.length)).toEqual([2, 1, 1]);
  expect(streams().map(({ signal }) => signal.aborted)).toEqual([true, false]);

  for (const it of [a, b, c]) it!.stop();
  await balsa.synced();
  expect(streams().map(({ signal }) => signal.aborted)).toEqual([true, true]);
});

test("synced waits for a command, whether or not it changes a result", async () => {
  const { balsa, totals } = user(nodes.urls);
  const writer = async (name: string) => {
    const { seen } = watch(balsa.live(get, { name }));
    for (let round = 0; round < 10; round++) {
      const total = await totals.add({ name, amount: 1n });
      await balsa.synced();
      expect(seen.at(-1)?.data).toEqual(total);
      await totals.add({ name: "unwatched", amount: 1n });
      await balsa.synced();
    }
  };
  await Promise.all([..."def"].map(writer));
});

test("listeners see all results in one state, while other queries come and go", async () => {
  const { balsa, totals } = user(nodes.urls);
  const pair = [..."xy"].map((name) => balsa.live(get, { name }));
  const amount = (at: number) => pair[at]!.get().data?.amount ?? 0n;
  const leads = new Set([0n, 1n]);
  const stops = pair.map((it) => it.subscribe(() => leads.add(amount(0) - amount(1))));
  for (let round = 0; round < 40; round++) {
    const other = watch(balsa.live(get, { name: `other ${round}` }));
    for (const name of "xy") await totals.add({ name, amount: 1n });
    other.stop();
  }
  await balsa.synced();
  expect([amount(0), amount(1), [...leads]]).toEqual([40n, 40n, [0n, 1n]]);
  for (const stop of stops) stop();
});

test("errors are those of one query, and pass", async () => {
  const { balsa, totals } = user(nodes.urls);
  const unknown = watch(balsa.live(Lock.method.inspect, {}));
  const command = watch(balsa.live(Totals.method.add, { name: "late", amount: 5n }));
  const late = watch(balsa.live(get, { name: "late" }));
  await balsa.synced();
  expect(reasonOf(unknown.get().error)).toBe("UNKNOWN_METHOD");
  expect(command.get().error?.message).toContain("Add");
  for (const amount of [1n, -1n]) {
    await totals.add({ name: "late", amount });
    await balsa.synced();
  }
  const shown = late.seen.map(({ data, error }) => data?.amount ?? error?.rawMessage);
  expect(shown).toEqual(["no such total", 1n, "no such total"]);
});

test("a query that reads the clock goes on by itself", async () => {
  const { seen } = watch(user(nodes.urls).balsa.live(Totals.method.now, {}));
  await expect.poll(() => new Set(seen.map((it) => it.data?.amount)).size).toBeGreaterThan(1);
});

test("a query beyond the limit has an error until there is room", async () => {
  const { balsa } = user(nodes.urls);
  const queries = Array.from({ length: 257 }, (_, at) => watch(balsa.live(get, { name: `${at}` })));
  await balsa.synced();
  const codes = () => queries.slice(-2).map((it) => it.get().error?.code);
  expect(codes()).toEqual([Code.NotFound, Code.ResourceExhausted]);
  queries[0]!.stop();
  await balsa.synced();
  expect(codes()).toEqual([Code.NotFound, Code.NotFound]);
});

test("the error of a node that rejects the stream is shown, and the node is tried again", async () => {
  const { balsa, faults } = user(nodes.urls);
  const init = { method: "POST", headers: { "content-type": "application/json" }, body: "{}" };
  faults.push(() => fetch(`${nodes.urls[0]}/unknown.Live/Watch`, init));
  const { seen } = watch(balsa.live(get, { name: "none" }));
  await balsa.synced();
  expect(seen[0]?.error?.message).toContain("no active module serves");
  expect(seen.map((it) => it.isStale)).toEqual([true, false]);
});

test("an outage keeps the data, and says why they are stale", async () => {
  const data = await user(nodes.urls).totals.add({ name: "kept", amount: 1n });
  const { balsa } = user(nodes.urls, { timeoutMs: 1000 });
  const kept = watch(balsa.live(get, { name: "kept" }));
  await expect.poll(kept.get).toEqual({ data, isStale: false });
  await nodes.kill(0);
  await expect.poll(() => kept.get().error?.message).toContain("ECONNREFUSED");
  expect(kept.get()).toMatchObject({ data, isStale: true });
  await expect(balsa.synced({ timeoutMs: 10 })).rejects.toThrow(/timed out after 10 ms: .+/);
  await expect(balsa.synced()).rejects.toThrow(/^\S+ timed out after 1000 ms: no answer/);
  await nodes.start();
  await expect.poll(kept.get).toEqual({ data, isStale: false });
});

test("a command's response ends the wait of live queries that have timed out", async () => {
  let link: "down" | "silent" | "up" = "down";
  let silent: AbortSignal | undefined;
  const { balsa, totals } = user(nodes.urls, {
    timeoutMs: 3000,
    async fetch(url, init) {
      if (link === "up" || !String(url).endsWith("/Watch")) return fetch(url, init);
      if (link === "down") throw new TypeError("offline");
      silent = init!.signal!;
      link = "up";
      return new Promise(() => {});
    },
  });
  const back = watch(balsa.live(get, { name: "back" }));
  await expect.poll(() => back.get().error?.code).toBe(Code.DeadlineExceeded);
  link = "silent";
  await expect.poll(() => silent).toBeDefined();

  const data = await totals.add({ name: "back", amount: 1n }, { timeoutMs: 80_000 });
  expect(silent?.aborted).toBe(true);
  await expect.poll(back.get).toEqual({ data, isStale: false });
});
