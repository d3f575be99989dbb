import type { Context } from "balsa-sdk";
import { Status, handler, key, map, migration, target, timer, timers, value } from "balsa-sdk";
import { Order } from "./proto.ts";
import { type Scripts, caught, note } from "./state.ts";

const payments = target("payments");
const pairs = map("pairs", key.u32, value.string);
const byPair = pairs.index("by-pair", key.tuple(key.u32, key.string), (it, id) => [[id, it]]);

function refuse(ctx: Context): never {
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
].map(caught);

export const mistakes: Scripts = {
  incomplete: () => incomplete,
  pair: (ctx) => pairs.set(ctx, 1, "a"),
  parsedPair: (ctx, it) => caught(() => [...byPair.of(ctx, JSON.parse(it) as never).keys()]),
  returning(ctx, kind) {
    if (kind === "timer") once.set(ctx, 0);
    else if (kind === "timers") each.set(ctx, 1, 0);
    else payments.get("/").send(ctx, answered, null);
  },
  reuse(ctx) {
    const [one, other] = [payments.delete("/cards"), payments.delete("/cards")];
    one.segment("a").sendAndForget(ctx);
    other.send(ctx, answered, null);
    return [() => one.segment("b"), () => one.path("/b"), () => other.query("b", "")].map(caught);
  },
  bodies: () => [
    caught(() => payments.post("/").json(undefined)),
    caught(() => payments.post("/").form(new Map([["a", "b"]]) as never)),
  ],
};
