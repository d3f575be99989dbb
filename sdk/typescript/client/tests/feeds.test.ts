import { readFileSync, writeFileSync } from "node:fs";
import { Code } from "@connectrpc/connect";
import { afterAll, beforeAll, expect, test } from "vitest";
import { Totals } from "./gen/totals_pb.ts";
import { Nodes, TOTALS } from "./nodes.ts";
import { all, failure, user, watch } from "./user.ts";

const nodes = await Nodes.reserve(1);
beforeAll(() => nodes.configure(TOTALS).start());
afterAll(() => nodes.remove());

test("a mirror continues at its cursor, and is replaced at once if that is too old", async () => {
  const { balsa, totals } = user(nodes.urls);
  for (const name of "abc") await totals.add({ name, amount: 1n });
  let cursor: Uint8Array | undefined;
  const mirror = balsa.mirror(Totals.method.watch, {}, {
    initial: () => "",
    apply(names, update) {
      cursor ??= update.cursor;
      return names + update.name;
    },
  });
  const follow = async (until: string) => {
    const { seen, stop } = watch(mirror);
    await expect.poll(mirror.get).toEqual({ data: until, isStale: false });
    stop();
    expect(mirror.get().isStale).toBe(true);
    return [...new Set(seen.filter((it) => !it.isStale).map((it) => it.error ?? it.data))];
  };
  expect(await follow("abc")).toEqual(["abc"]);
  expect(await follow("abc")).toEqual(["abc"]);
  await totals.add({ name: "a", amount: -1n });
  expect(await follow("abca")).toEqual(["abca"]);

  for (let round = 0; round < 120; round++) await totals.add({ name: "d", amount: 1n });
  expect(await follow("bcd")).toEqual(["bcd"]);
  const error = await failure(all(balsa.follow(Totals.method.watch, { cursor })));
  expect(error.code).toBe(Code.OutOfRange);
});

test("a mirror is stale until it has caught up, also if that takes several calls", async () => {
  const { balsa, totals } = user(nodes.urls);
  const mirror = balsa.mirror(Totals.method.watch, { containing: "wanted" }, {
    initial: () => 0n,
    apply: (_, { total = 0n }) => total,
  });
  for (const total of [1n, 2n]) {
    // A call of the feed passes over at most 256 KiB.
    for (let at = 0; at < 20; at++) await totals.add({ name: `f${at}`.padEnd(50_000), amount: 1n });
    await totals.add({ name: "wanted", amount: 1n });
    const { seen, stop } = watch(mirror);
    await expect.poll(() => seen.find((it) => !it.isStale)).toBeDefined();
    expect(seen.find((it) => !it.isStale)).toEqual({ data: total, isStale: false });
    stop();
  }
  for (let at = 0; at < 20; at++) await totals.add({ name: `f${at}`.padEnd(50_000), amount: -2n });
  await totals.add({ name: "wanted", amount: -2n });
});

test("a mirror whose stream is cut shows the missed changes at once", async () => {
  const { balsa, totals, faults } = user(nodes.urls);
  const add = () => user(nodes.urls).totals.add({ name: "cut", amount: 1n });
  await totals.add({ name: "cut", amount: 1n });
  const link = new AbortController();
  faults.push(async (send) => {
    const response = await send();
    return new Response(response.body!.pipeThrough(new TransformStream(), link), response);
  });
  faults.push(async (send) => {
    for (let count = 0; count < 5; count++) await add();
    return send();
  });
  const { get, seen } = watch(
    balsa.mirror(Totals.method.watch, { containing: "cut" }, {
      initial: () => 0n,
      apply: (_, { total = 0n }) => total,
    }),
  );
  await expect.poll(get).toEqual({ data: 1n, isStale: false });
  link.abort(new TypeError("the link is cut"));
  await expect.poll(get).toEqual({ data: 6n, isStale: false });
  const shown = seen.map(({ data, isStale }) => `${data}${isStale ? " stale" : ""}`);
  expect(shown).toEqual(["1", "1 stale", "6"]);
  await totals.add({ name: "cut", amount: -6n });
});

test("a mirror never shows a part of a command", async () => {
  const { balsa, totals } = user(nodes.urls);
  const { get, seen } = watch(
    balsa.mirror(Totals.method.watch, { containing: "side" }, {
      initial: (): Record<string, bigint> => ({}),
      apply: (sides, { name, total = 0n }) => ({ ...sides, [name.trim()]: total }),
    }),
  );
  await expect.poll(() => get().isStale).toBe(false);
  // The large names between them spread the two sides over several calls of the feed.
  const large = Array.from({ length: 12 }, (_, at) => `between ${at}`.padEnd(50_000));
  for (const amount of [5n, -5n]) {
    const between = large.map((name) => ({ name, amount }));
    await totals.addAll({
      all: [{ name: "side a", amount }, ...between, { name: "side b", amount: -amount }],
    });
    await expect.poll(() => get().data?.["side b"]).toBe(amount > 0n ? -5n : 0n);
  }
  expect(seen.map(({ data = {} }) => Object.values(data))).toEqual([[], [5n, -5n], [0n, 0n]]);
});

test("a mirror is built anew for its module's next version", async () => {
  const { balsa, totals } = user(nodes.urls);
  const { get } = watch(
    balsa.mirror(Totals.method.watch, { containing: "version" }, {
      initial: (): bigint[] => [],
      apply: (all, { total = 0n }) => [...all, total],
    }),
  );
  await expect.poll(() => get().isStale).toBe(false);
  for (let count = 0; count < 2; count++) await totals.add({ name: "version", amount: 1n });
  await expect.poll(get).toEqual({ data: [1n, 2n], isStale: false });
  const next = `${nodes.dir}/next.wasm`;
  const section = Buffer.from("\0\x02\x01x");
  const file = `${process.env.BALSA_MODULES_DIR}/balsa_sdk_totals.wasm`;
  writeFileSync(next, Buffer.concat([readFileSync(file), section]));
  nodes.configure(TOTALS.replace(file, next));
  await expect.poll(get).toEqual({ data: [2n], isStale: false });
  await totals.add({ name: "version", amount: -2n });
});

test.each(["invalid_argument", "out_of_range"])("a mirror shows its feed's %s", async (code) => {
  const { balsa } = user(nodes.urls, {
    // The module fails after the first message.
    async fetch(url, init) {
      const response = await fetch(url, init);
      await response.body?.cancel();
      const lines = [{ result: { cursor: "AQ==" } }, { error: { code, message: "a bad row" } }];
      return new Response(lines.map((it) => `${JSON.stringify(it)}\n`).join(""), response);
    },
  });
  const { get } = watch(balsa.mirror(Totals.method.watch, {}, { initial: () => 0, apply: () => 1 }));
  await expect.poll(() => get().error?.rawMessage, { timeout: 10_000 }).toBe("a bad row");
  expect(get()).toMatchObject({ data: undefined, isStale: true });
});

test("a mirror never reads a stale state", async () => {
  const { balsa, streams } = user(nodes.urls, { headers: { "balsa-consistency": "stale" } });
  const reducer = { initial: () => 0, apply: () => 1 };
  const { get } = watch(balsa.mirror(Totals.method.watch, {}, reducer));
  await expect.poll(() => get().isStale).toBe(false);
  // Without the header, an option of the method could make it stale.
  expect(streams()[0]!.headers.get("balsa-consistency")).toBe("linearizable");
});

test("a mirror and a live query name a proxy that removes the header `accept`", async () => {
  const { balsa } = user(nodes.urls, {
    fetch(url, init) {
      const headers = new Headers(init?.headers);
      headers.delete("accept");
      return fetch(url, { ...init, headers });
    },
  });
  const reducer = { initial: () => 0, apply: () => 1 };
  const { get } = watch(balsa.mirror(Totals.method.watch, {}, reducer));
  await expect.poll(() => get().error?.code).toBe(Code.Unimplemented);
  expect(get()).toMatchObject({ data: undefined, isStale: true });

  const live = watch(balsa.live(Totals.method.get, {}));
  await expect.poll(() => live.get().error?.message).toContain("does a proxy remove headers?");
});

test("leaving the loop, or a signal, closes a feed's stream", async () => {
  const { balsa, streams } = user(nodes.urls);
  for await (const { name } of balsa.follow(Totals.method.watch, {})) if (!name) break;
  const controller = new AbortController();
  const follow = async () => {
    for await (const { name } of balsa.follow(Totals.method.watch, {}, controller)) {
      if (!name) controller.abort();
    }
  };
  expect((await failure(follow())).code).toBe(Code.Canceled);
  expect(streams().map(({ signal }) => signal.aborted)).toEqual([true, true]);
});

test("a reducer that throws stops its mirror, which is built anew for the next user", async () => {
  const { balsa, totals } = user(nodes.urls);
  await totals.add({ name: "once", amount: 1n });
  let failures = 1;
  const mirror = balsa.mirror(Totals.method.watch, {}, {
    initial: (): string[] => [],
    apply(names, { name }) {
      if (name === "once" && names.push(name) && failures-- > 0) throw new Error("half done");
      return names;
    },
  });
  const { seen, stop } = watch(mirror);
  await expect.poll(() => seen[0]?.error?.rawMessage).toBe("half done");
  stop();
  watch(mirror);
  await expect.poll(() => mirror.get().isStale).toBe(false);
  expect(mirror.get()).toEqual({ data: ["once"], isStale: false });
});
