// After each call, the host also compares all indexes with their maps.

import { beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { host, inside, project } from "./host.ts";
import { Posts } from "./src/proto.ts";

const BITS = [8n, 16n, 32n, 64n, 128n];
const ranges = [
  ["signed", BITS.map((it) => -(1n << (it - 1n))), BITS.map((it) => (1n << (it - 1n)) - 1n)],
  ["unsigned", BITS.map(() => 0n), BITS.map((it) => (1n << it) - 1n)],
] as const;
const source = (parts: bigint[]) => `[${parts.map((it) => `${it}n`).join()}]`;

test.each(ranges)("%s keys are stored as the ABI says, from end to end", async (name, ...ends) => {
  const { keys, values, tokens } = await inside<Record<string, never[][]>>(`({ ctx, ${name} }) => {
    for (const key of [${ends.map(source).join()}]) ${name}.set(ctx, key, key[3]);
    const all = ${name}.range(ctx);
    const tokens = [all, all.reverse()].map((it) => [...it.page(1).next.slice(0, 31)]);
    return { keys: [...all.keys()], values: [...all.values()], tokens };
  }`);
  expect(keys?.map((parts) => parts.map(BigInt))).toEqual(ends);
  expect(values).toEqual(ends.map((parts) => parts[3]));
  // The token of a page begins with its last key, or in descending order with that key minus 1.
  expect(tokens).toEqual([Array(31).fill(0), [...Array(30).fill(255), 254]]);
});

test.each(ranges)("%s keys beyond their ends are refused", async (name, least, most) => {
  for (const at of BITS.keys()) {
    for (const beyond of [least[at]! - 1n, most[at]! + 1n]) {
      const key = source(least.map((it, place) => (place === at ? beyond : it)));
      const has = `${name}.has(ctx, ${key})`;
      const error = await inside(`({ ctx, errorOf, ${name} }) => errorOf(() => ${has})`);
      expect(error).toContain(`RangeError: a key of \`${name}\`: ${beyond} does not fit`);
    }
  }
});

test("a page of an index keeps its end, and is cut at twice its size", async () => {
  const pages = await inside(({ ctx, posts, byFirstTag }) => {
    const add = (id: number) => posts.set(ctx, id, { title: `paged ${id}`, tags: ["paged"] });
    const newest = byFirstTag.of(ctx, "paged").reverse();
    [901, 902].forEach(add);
    const end = newest.page(1).next;
    const pages = [903, 904].map((id) => (add(id), newest.page(1, undefined, end)));
    pages.push(newest.page(1, pages[1]!.next, end));
    for (const id of newest.keys().toArray()) posts.delete(ctx, id);
    return pages.map(({ entries, next }) => [...entries.map(([id]) => id), `${next}` === `${end}`]);
  });
  expect(pages).toEqual([[903, 902, true], [904, false], [903, 902, true]]);
});

test("a page token is rejected by each other query that has its row", async () => {
  const errors = await inside(({ ctx, errorOf, posts, byFirstTag }) => {
    const ids = [911, 912, 913];
    for (const id of ids) posts.set(ctx, id, { title: `owned ${id}`, tags: ["owned"] });
    const [owned, latest] = [byFirstTag.of(ctx, "owned"), posts.range(ctx, { gte: 911 })];
    const pairs = [
      [owned, owned.reverse()],
      [owned, byFirstTag.range(ctx)],
      [latest, latest.reverse()],
      [latest, posts.range(ctx)],
    ] as const;
    const errors = pairs.map(([own, other]) => errorOf(() => other.page(2, own.page(2).next)));
    for (const id of ids) posts.delete(ctx, id);
    return errors;
  });
  expect(errors).toEqual(Array(4).fill(expect.stringContaining("token is for another range")));
});

test("the node reads the other parts of keys by their declaration", async () => {
  await inside(({ ctx, others }) => {
    others.set(ctx, ["a\0\x01é", Uint8Array.of(0, 1, 255), Uint8Array.of(0, 255), true], -7);
  });
  expect(await host.rows("environment", "others")).toMatchObject([
    { key: ["a\0\x01é", "AAH/", "AP8=", true], value: -7 },
  ]);
});

test("an index does not see what another does to the value", async () => {
  const found = await inside(({ ctx, posts, byLeastTag, byFirstTag }) => {
    posts.set(ctx, 1, { title: "sorted", tags: ["z", "a"] });
    return [byLeastTag.get(ctx, "a")?.[0], byFirstTag.get(ctx, "z")?.[0], posts.get(ctx, 1)?.tags];
  });
  expect(found).toEqual([1, 1, ["z", "a"]]);
});

test("a getter can write the row that it is being stored in", async () => {
  const found = await inside(({ ctx, posts, byTitle }) => {
    posts.set(ctx, 2, {
      get title() {
        posts.set(ctx, 2, { title: "inner" });
        return "outer";
      },
    });
    return ["inner", "outer"].map((title) => byTitle.get(ctx, title)?.[0]);
  });
  expect(found).toEqual([undefined, 2]);
});

test("a key that is too long for an index leaves the old row", async () => {
  const [error, title] = await inside(({ ctx, errorOf, posts }) => {
    posts.set(ctx, 3, { title: "short" });
    const long = { title: "x".repeat(70_000), tags: ["new"] };
    return [errorOf(() => posts.set(ctx, 3, long)), posts.get(ctx, 3)?.title];
  });
  expect(error).toContain("map `by-title`: a key of");
  expect(title).toBe("short");
});

test.each([
  ["Date.now()", "cannot use state, time or randomness"],
  ["Math.random()", "cannot use state, time or randomness"],
  ["posts.get(ctx, 1)", "cannot use state, time or randomness"],
  ["posts.delete(ctx, 1)", "cannot use state, time or randomness"],
  ["throw Status.aborted('half way')", "half way"],
])("%s in an index ends the call, in spite of a catch", async (code, error) => {
  const call = inside(`({ ctx, errorOf, hooks, posts, Status }) => {
    hooks.whileIndexing = () => { ${code} };
    errorOf(() => posts.set(ctx, 4, { title: "impure" }));
  }`);
  await expect(call).rejects.toThrow(error);
  expect(await inside(({ ctx, posts }) => posts.has(ctx, 4))).toBe(false);
});

test("random writes, with caught errors, give the rows of a model", async () => {
  // The host prints each duplicate.
  const log = vi.spyOn(console, "log").mockReturnValue();
  onTestFinished(() => log.mockRestore());
  const model = new Map<number, string>();
  for (let round = 0; round < 10; round++) {
    const steps = await inside(({ ctx, errorOf, posts }) =>
      Array.from({ length: 50 }, () => {
        const pick = (letters: string) => letters.charAt(Math.random() * letters.length);
        const [id, title] = [Number(`10${pick("012345")}`), pick("\0\x01abcé\ud800--")];
        const post = { title, tags: [pick("\0xy"), pick("\0xy")] };
        const write = () => (title === "-" ? posts.delete(ctx, id) : posts.set(ctx, id, post));
        return { id, code: title.charCodeAt(0), failed: errorOf(write) !== "none" };
      }),
    );
    for (const { id, code, failed } of steps) {
      const title = String.fromCharCode(code);
      const isTaken = [...model].some(([other, its]) => other !== id && its === title);
      expect(failed).toBe(isTaken || title === "\ud800");
      if (title === "-") model.delete(id);
      else if (!failed) model.set(id, title);
    }
    const stored = await inside(({ ctx, posts }) => [...posts.range(ctx, { gte: 100 })]);
    expect(new Map(stored.map(([id, post]) => [id, post.title]))).toEqual(model);
  }
});

test("a feed that has missed an entry ends its stream, in spite of a catch", async () => {
  await inside(({ ctx, posts }) => posts.set(ctx, 5, { title: "missed" }));
  const reply = await host.run({ call: Posts.follow.path, request: { title: "missed" } });
  expect(reply).toMatchObject({ code: "ABORTED", message: "missed" });
  expect(JSON.stringify(reply)).not.toContain("caught");
});

describe("with 16 MiB of memory", () => {
  // Otherwise, fuel ends first.
  beforeAll(() => host.run({ activate: project, command_fuel: 1_000_000_000 }));

  test("a loop that ends early frees its page", async () => {
    await inside(({ ctx, blobs }) => blobs.set(ctx, 0, new Uint8Array(1_000_000)));
    const bytes = await inside(({ ctx, blobs }) => {
      let bytes = 0;
      for (let round = 0; round < 17; round++) {
        const [first] = blobs.range(ctx).values();
        bytes += first?.length ?? 0;
      }
      return bytes;
    });
    expect(bytes).toBe(17_000_000);
  });

  test("cycles are collected", async () => {
    const bytes = await inside(() => {
      let bytes = 0;
      while (bytes < 20_000_000) {
        const cycle = { buffer: new ArrayBuffer(500_000), self: {} };
        cycle.self = cycle;
        bytes += cycle.buffer.byteLength;
      }
      return bytes;
    });
    expect(bytes).toBe(20_000_000);
  });

  test("the end of memory ends the call, in spite of a catch", async () => {
    const call = inside(({ errorOf }) => errorOf(() => new ArrayBuffer(20_000_000)));
    await expect(call).rejects.toThrow("memory");
  });
});

test("a second reverse undoes the first", async () => {
  const keys = await inside(({ ctx, posts }) => {
    for (const id of [801, 802]) posts.set(ctx, id, { title: `turned ${id}`, tags: ["turned"] });
    return posts.range(ctx, { gte: 801, lte: 802 }).reverse().reverse().keys().toArray();
  });
  expect(keys).toEqual([801, 802]);
});

test("a reverse after a limit is refused, with the remedy", async () => {
  const call = inside(({ ctx, posts }) => posts.range(ctx).reverse().limit(3).reverse().toArray());
  await expect(call).rejects.toThrow(/toArray\(\).reverse\(\)/);
});
