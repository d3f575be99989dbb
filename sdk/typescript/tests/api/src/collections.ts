import { type Context, type Init, type KeyType, type ValueType } from "balsa-sdk";
import { key, map, value } from "balsa-sdk";
import { type Scripts, caught, lastId, shelves, totals } from "./state.ts";

/** A function that stores one value under the keys, last first, and reads all of them. */
function sample<K, V>(name: string, keys: KeyType<K>, all: K[], type: ValueType<V>, one: Init<V>) {
  const stored = map(name, keys, type);
  return (ctx: Context): unknown => {
    for (const each of all.toReversed()) stored.set(ctx, each, one);
    return { name, read: [...stored.range(ctx)], written: all.map((each) => [each, one]) };
  };
}

const bytes = (...all: number[]): Uint8Array => Uint8Array.from(all);
const samples = [
  sample("bool", key.bool, [false, true], value.bool, false),
  sample("u8", key.u8, [0, 255], value.u32, 2 ** 32 - 1),
  sample("u16", key.u16, [255, 256, 65535], value.i32, -(2 ** 31)),
  sample("u32", key.u32, [0, 2 ** 32 - 1], value.u64, 2n ** 64n - 1n),
  sample("u64", key.u64, [0n, 2n ** 64n - 1n], value.i64, -(2n ** 63n)),
  sample("u128", key.u128, [1n, 2n ** 128n - 1n], value.f32, 1.5),
  sample("i8", key.i8, [-128, 0, 127], value.f64, 0.1),
  sample("i16", key.i16, [-32768, 32767], value.string, "é\0🙂"),
  sample("i32", key.i32, [-(2 ** 31), -1, 0], value.bytes, bytes(0, 255)),
  sample("i64", key.i64, [-(2n ** 63n), 2n ** 63n - 1n], value.empty, null),
  sample("i128", key.i128, [-(2n ** 127n), -1n, 2n ** 127n - 1n], value.u32, 0),
  sample("string", key.string, ["", "a", "a\0", "ab", "\uffff", "🙂"], value.string, ""),
  sample("bytes", key.bytes, [bytes(), bytes(0), bytes(0, 0), bytes(255)], value.bool, true),
  sample("fixed", key.fixedBytes(2), [bytes(0, 9), bytes(1, 0)], value.u64, 0n),
];

export const collections: Scripts = {
  samples: (ctx) => samples.map((run) => run(ctx)),
  count: (ctx, name) => totals.set(ctx, name, (totals.get(ctx, name) ?? 0) + 1),
  shelve: (ctx, text) => shelves.set(ctx, JSON.parse(text) as [number, string], null),
  item(ctx) {
    const first = [lastId.get(ctx), lastId.delete(ctx), lastId.delete(ctx), lastId.get(ctx)];
    lastId.set(ctx, 0n);
    return [...first, lastId.get(ctx)];
  },
  ranges(ctx) {
    for (const name of ["a", "ab", "b", "c"]) {
      totals.set(ctx, name, name.length);
      for (const shelf of [-1, 1]) shelves.set(ctx, [shelf, name], null);
    }
    const all = totals.range(ctx);
    const ranges = {
      last: all.reverse().limit(2),
      all,
      halfOpen: totals.range(ctx, { gte: "a", lt: "b" }),
      otherHalf: totals.range(ctx, { gt: "a", lte: "b" }),
      crossed: totals.range(ctx, { gte: "c", lt: "a" }),
      none: all.limit(0),
      start: totals.startsWith(ctx, "a"),
      prefix: shelves.prefix(ctx, [-1]).limit(3),
      whole: shelves.prefix(ctx, [1, "a"]),
      partStart: shelves.startsWith(ctx, [1, "a"]),
    };
    const shown = Object.entries(ranges).map(([name, it]) => [name, [...it.keys()].join(" ")]);
    return { ...Object.fromEntries(shown), first: all.first(), values: all.values().toArray() };
  },
  fill(ctx, count) {
    for (let n = 0; n < Number(count); n++) totals.set(ctx, String(n).padStart(3, "0"), n);
  },
  loops(ctx) {
    let pairs = 0;
    for (const name of totals.range(ctx).keys()) {
      for (const other of totals.range(ctx, { gt: name }).keys()) {
        pairs += Number(other > name);
        break;
      }
      totals.delete(ctx, name);
    }
    return [pairs, totals.range(ctx).first()];
  },
  misuse: (ctx) => ({
    keyType: caught(() => totals.get(ctx, 5 as never)),
    halfEmoji: caught(() => totals.set(ctx, "🙂".slice(0, 1), 1)),
    fraction: caught(() => totals.set(ctx, "a", 1.5)),
    noValue: caught(() => totals.set(ctx, "a", undefined as never)),
    overflow: caught(() => lastId.set(ctx, 2n ** 64n)),
    shortTuple: caught(() => shelves.has(ctx, [1] as never)),
    longKey: caught(() => totals.set(ctx, "a".repeat(70_000), 1)),
    bound: caught(() => totals.range(ctx, { from: "a" } as never)),
    twoBounds: caught(() => totals.range(ctx, { gt: "a", gte: "b" }).first()),
    limit: caught(() => totals.range(ctx).limit(-1).toArray()),
    prefix: caught(() => totals.prefix(ctx, "a" as never)),
    late: caught(() => map("late", key.u32, value.u32)),
  }),
};
