// What both versions of the module have in common.

import type { Context, ModuleDefinition, Sender, StoredMap, View } from "balsa-sdk";
import { Status, key, value } from "balsa-sdk";
import { collections } from "./collections.ts";
import { mistakes, refuse } from "./mistakes.ts";
import { effectsInvariant, outside } from "./outside.ts";
import { Lock, Order, type Orders, type Result, Shop } from "./proto.ts";
import { type Scripts, caught, lastId, notes, shelves, show, totals } from "./state.ts";
import { timing } from "./timers.ts";

const shelved = shelves.feed("shelved", 100);

function settings(ctx: View): unknown[] {
  const config = ctx.config();
  config.expectOnly(["title", "seats", "rate", "open"]);
  const seats = config.integer("seats", { min: 1, max: 9 });
  return [config.get("title"), seats, config.number("rate"), config.boolean("open")];
}

const waits: Record<string, (ctx: View, out: Sender<Result>, turn: number) => unknown> = {
  item: (_ctx, out) => out.waitFor(lastId),
  key: (_ctx, out) => out.waitFor(totals, "a"),
  time: (ctx, out) => out.waitUntil(ctx.nowMs() + 1000),
  callee: (ctx, out) => [Lock.inspect(ctx, { name: "door" }), out.waitForCallees()],
  soon(_ctx, out, turn) {
    if (turn === 3) throw Status.outOfRange("enough");
    out.continueSoon();
  },
};

export function shop(orders: StoredMap<bigint, Order>, more: Scripts = {}): ModuleDefinition {
  const byOwner = orders.index("by-owner", key.string, (order) => [order.owner]);
  const byInvoice = orders.index("by-invoice", key.string, (it) => it.invoices, { unique: true });
  const changes = orders.feed("changes", 100);

  function place(ctx: Context, order: Order): Order {
    if (order.id === 0n) lastId.set(ctx, (order.id = ctx.nextId(lastId.get(ctx)!)));
    orders.set(ctx, order.id, order);
    if (order.owner === "") throw Status.invalidArgument("no owner").withDetail(Order, order);
    return order;
  }

  const scripts: Scripts = {
    ...collections,
    ...timing,
    ...outside,
    ...mistakes,
    ...more,
    settings,
    notes: (ctx) => Array.from(notes.range(ctx).values(), (text) => JSON.parse(text) as unknown),
    invoice: (ctx, invoice) => byInvoice.get(ctx, invoice)?.[0],
    parsedInvoice: (ctx, it) => caught(() => byInvoice.get(ctx, JSON.parse(it) as string)?.[0]),
    steal: (ctx, it) => caught(() => orders.set(ctx, 1n, { owner: "eve", invoices: ["0", it] })),
    who(ctx) {
      const [caller, claims] = [ctx.caller(), ctx.claims()];
      ctx.addHeader("x-seen", ctx.metadata().values("x-tenant").join("+") || "none");
      ctx.addTrailer("x-index", String(ctx.index()));
      const roles = ["teller", "boss", "jwt:ann"].filter((role) => caller?.hasRole(role));
      return [caller?.name, ctx.origin()?.name, roles, claims?.get("iss"), claims?.values("teams")];
    },
    log: (_ctx, text) => console.warn(text),
    spin: (_ctx, turns) => Array.from({ length: Number(turns) }, (_, n) => n).length,
    crash: (ctx) => orders.get(ctx, 0n)!.owner,
    // The build does not find this one.
    promise: () => globalThis.Promise.resolve(1),
  };

  const service = Shop.serve({
    place,
    refuse,
    import: (ctx, all) => ({ orders: all.map((order) => place(ctx, order)) }),
    find: (ctx, all) => ({ orders: all.flatMap(({ id }) => orders.get(ctx, id) ?? []) }),
    remove(ctx, { id }) {
      if (!orders.delete(ctx, id)) throw Status.notFound(`there is no order ${id}`);
      return {};
    },
    list(ctx, { owner, token }) {
      if (owner === "") {
        for (const order of orders.range(ctx).values()) ctx.append<Orders>({ orders: [order] });
        return {};
      }
      const { entries, next } = byOwner.of(ctx, owner).page(2, token);
      return { orders: entries.map(([, order]) => order), next };
    },
    watch(ctx, filter, out) {
      out.send(this.list(ctx, filter));
      out.waitFor(byOwner.of(ctx, filter.owner));
    },
    changes(ctx, { owner, token }, out) {
      if (owner === "shelf 1") {
        return shelved.follow(ctx, token, out, (_, { key }) => key && { text: key[1] }, [1]);
      }
      changes.follow(ctx, token, out, (cursor, event) => ({
        cursor,
        text: [event.kind, event.key, event.value?.owner].join(" ").trim(),
      }));
    },
    talk(_ctx, request, out) {
      const all = (out.kept(value.string) ?? "") + (request?.text ?? "");
      out.keep(value.string, all);
      out.send({ json: all });
      out.waitUntil(Infinity);
    },
    serve: () => ({}),
    run: (ctx, { name, text }) => ({ json: show(scripts[name]!(ctx, text)) }),
    peek: (ctx, { name, text }) => ({ json: show(scripts[name]!(ctx as Context, text)) }),
    wait(ctx, { name }, out) {
      const turn = (out.kept(value.u32) ?? 0) + 1;
      waits[name]!(ctx, out, turn);
      out.keep(value.u32, turn);
      out.send({ json: show(turn) });
    },
  });

  return {
    services: [service],
    calls: [Lock.acquire, Lock.renew, Lock.inspect],
    metadata: ["x-tenant"],
    responseMetadata: true,
    limits: { commandFuel: 500_000_000 },
    init: (ctx) => lastId.set(ctx, 100n),
    configure: settings,
    effectsInvariant,
    invariant(ctx) {
      if (orders.has(ctx, 13n)) throw Status.internal("order 13 is unlucky");
    },
  };
}
