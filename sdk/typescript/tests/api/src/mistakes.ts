import type { Context, HttpRequest } from "balsa-sdk";
import { Status, defineModule, handler, key, map, migration } from "balsa-sdk";
import { target, timer, timers, value } from "balsa-sdk";
import { Order } from "./proto.ts";
import { type Scripts, caught, note } from "./state.ts";

const payments = target("payments");
const pairs = map("pairs", key.u32, value.string);
const byPair = pairs.index("by-pair", key.tuple(key.u32, key.string), (it, id) => [[id, it]]);
const blobs = map("blobs", key.tuple(key.u32, key.bytes), value.u32);
const byBytes = blobs.index("by-bytes", key.bytes, (_, [, bytes]) => [bytes]);

const weights = map("weights", key.u32, value.u32);
const byWeight = weights.index("by-weight", key.u32, (weight) => [weight]);

export function refuse(ctx: Context): never {
  note(ctx, "half done");
  return Status.aborted("no") as never;
}
const once = timer("returning", refuse);
const each = timers("returning-each", key.u32, refuse);
const answered = handler("returning", value.empty, refuse);

// As from a circle of imports.
const missing = undefined as never;
const incomplete = [
  () => timer("a", missing),
  () => migration.inSteps("b", missing),
  () => map("unused", key.u32, value.u32).index("c", key.u32, missing),
  () => timers("d", value.u32 as never, () => {}),
  () => value.versioned(Order, { version: missing, upgrade: () => ({}) }),
  () => map("e", key.u32, missing),
  () => map("f", missing, value.u32),
  () => defineModule({ services: {} as never }),
].map(caught);

export const mistakes: Scripts = {
  incomplete: () => incomplete,
  pair: (ctx) => pairs.set(ctx, 1, "a"),
  parsedPair: (ctx, it) => caught(() => [...byPair.of(ctx, JSON.parse(it) as never).keys()]),
  returning(ctx, kind) {
    if (kind === "timer") once.set(ctx, 0);
    else if (kind === "timers") each.set(ctx, 1, 0);
    else payments.get("/").name("a").send(ctx, answered, null);
  },
  reuse(ctx) {
    const steps: ((request: HttpRequest) => unknown)[] = [
      (it) => it.segment("a"),
      (it) => it.path("/a"),
      (it) => it.query("a", "b"),
      (it) => it.header("a", "b"),
      (it) => it.key("a"),
      (it) => it.json(1),
    ];
    return steps.flatMap((step) => {
      const cards = payments.delete("/cards").name("cards");
      step(cards);
      const send = [() => cards.send(ctx, answered, null), () => cards.sendAndForget(ctx)];
      return [() => step(cards), ...send].map(caught);
    });
  },
  changedBounds(ctx) {
    for (const id of [1, 2]) {
      pairs.set(ctx, id, "a");
      blobs.set(ctx, [id, Uint8Array.of(id)], id);
    }
    const bounds = { lte: 1 };
    const pair: [number, string] = [1, "a"];
    const bytes = Uint8Array.of(1);
    const ranges = [
      pairs.range(ctx, bounds).keys(),
      byPair.range(ctx, { lte: pair }).keys(),
      byPair.prefix(ctx, pair).keys(),
      byPair.of(ctx, pair).keys(),
      blobs.prefix(ctx, [1, bytes]).values(),
      blobs.startsWith(ctx, [1, bytes]).values(),
      byBytes.of(ctx, bytes).values(),
    ];
    bounds.lte = pair[0] = bytes[0] = 2;
    return ranges.map((range) => [...range]);
  },
  writesAhead(ctx) {
    const loop = <T>(rows: Iterable<T>, write: () => unknown): unknown => {
      for (const id of [1, 2, 3]) {
        weights.set(ctx, id, id);
        each.set(ctx, id, 4e12 + id);
      }
      const seen: T[] = [];
      return caught(() => {
        for (const row of rows) if (seen.push(row) === 1) write();
        return seen.join(" ");
      });
    };
    return {
      changed: loop(weights.range(ctx), () => weights.set(ctx, 3, 30)),
      deleted: loop(weights.range(ctx).keys(), () => weights.delete(ctx, 2)),
      behind: loop(byWeight.range(ctx), () => weights.set(ctx, 1, 0)),
      unlisted: loop(byWeight.range(ctx), () => weights.delete(ctx, 2)),
      moved: loop(byWeight.range(ctx), () => weights.set(ctx, 2, 20)),
      cancelled: loop(each.entries(ctx), () => each.cancel(ctx, 2)),
      taken: loop(each.entries(ctx), () => each.take(ctx, 2)),
      postponed: loop(each.entries(ctx), () => each.set(ctx, 2, 5e12)),
    };
  },
  movesEntries(ctx, text) {
    const [step, last] = JSON.parse(text) as [string, number];
    const loop = (rows: Iterable<[number, number]>, write: (id: number) => unknown): unknown =>
      caught(() => {
        let visits = 0;
        for (const [id] of rows) {
          write(id);
          visits++;
        }
        return visits;
      });
    const once = (write: () => unknown) => (id: number) => id === 1 && write();
    const fill = (write: (id: number) => unknown): number => {
      for (let id = 1; id <= last; id++) write(id);
      return last;
    };
    const [light, times] = [byWeight.range(ctx, { lt: 1e6 }), each.entries(ctx)];
    const steps: Record<string, () => unknown> = {
      fill: () => fill((id) => weights.set(ctx, id, 10 * id)),
      own: () => loop(light, (id) => id < 10 && weights.set(ctx, id, 1e5 + id)),
      outside: () => loop(light, once(() => weights.set(ctx, 0, 1e6))),
      closer: () => loop(light, once(() => weights.set(ctx, last, 15))),
      added: () => loop(light, once(() => weights.set(ctx, last + 1, 9e5))),
      fillTimers: () => fill((id) => each.set(ctx, id, 4e12 + 10 * id)),
      ownTimer: () => loop(times, (id) => id < 10 && each.set(ctx, id, 5e12 + id)),
      closerTimer: () => loop(times, once(() => each.set(ctx, last, 4e12 + 15))),
    };
    return steps[step]!();
  },
  bodies: () => [
    caught(() => payments.post("/").json(undefined)),
    caught(() => payments.post("/").form(new Map([["a", "b"]]) as never)),
  ],
};
