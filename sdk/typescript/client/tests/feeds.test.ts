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
    isCurrent: (update) => update.name === "",
  });
  const follow = async (until: string) => {
    const { seen, stop } = watch(mirror);
    await expect.poll(mirror.get).toEqual({ data: until, isStale: false });
    stop();
    expect(mirror.get().isStale).toBe(true);
    return [...new Set(seen.map((it) => it.error ?? it.data))];
  };
  expect(await follow("abc")).toEqual(["abc"]);
  expect(await follow("abc")).toEqual(["abc"]);
  await totals.add({ name: "a", amount: -1n });
  expect(await follow("abca")).toEqual(["abc", "abca"]);

  for (let round = 0; round < 120; round++) await totals.add({ name: "d", amount: 1n });
  expect(await follow("bcd")).toEqual(["abca", "bcd"]);
  const error = await failure(all(balsa.follow(Totals.method.watch, { cursor })));
  expect(error.code).toBe(Code.OutOfRange);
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
    isCurrent: ({ name }) => name === "",
  });
  const { seen, stop } = watch(mirror);
  await expect.poll(() => seen[0]?.error?.rawMessage).toBe("half done");
  stop();
  watch(mirror);
  await expect.poll(() => mirror.get().isStale).toBe(false);
  expect(mirror.get()).toEqual({ data: ["once"], isStale: false });
});
