// An order holds its lines, until it is shipped or cancelled.

import { type Context, Status, type View, key, timers } from "balsa-sdk";
import * as articles from "./articles";
import { type Address, type Article, type Line, type Order, State } from "./proto";
import { RELEASE, hasFault } from "./release";
import { byCustomer, cancelled, lastId, orders, withYear } from "./schema";

export const expiries = timers("expiries", key.u64, expire);

export function load(ctx: Context, loaded: Order[]): void {
  let last = lastId.get(ctx) ?? 0n;
  for (const order of loaded) {
    if (orders.has(ctx, order.id)) throw Status.alreadyExists(`order ${order.id} exists`);
    if (order.id > last) last = order.id;
    add(ctx, order);
  }
  lastId.set(ctx, last);
}

export function reserve(ctx: Context, order: Order): bigint {
  const id = ctx.nextId(lastId.get(ctx) ?? 0n);
  lastId.set(ctx, id);
  add(ctx, { ...order, id, state: State.RESERVED });
  return id;
}

function add(ctx: Context, order: Order): void {
  if (order.state === State.RESERVED) {
    hold(ctx, order.lines);
    expiries.set(ctx, order.id, ctx.nowMs() + order.holdSeconds * 1000);
  }
  orders.set(ctx, order.id, RELEASE >= 2 ? withYear(0, order) : order);
}

function hold(ctx: Context, lines: Line[]): void {
  const held = (line: Line): Article => {
    const article = articles.get(ctx, line.sku);
    article.reserved += line.quantity;
    return article;
  };

  // The fault: all articles are read first, so a second line of an article replaces the first.
  if (hasFault("repeated-line")) {
    for (const article of lines.map(held)) articles.store(ctx, article);
    return;
  }
  for (const line of lines) articles.store(ctx, held(line));
}

/** Returns the route of the parcel. */
export function ship(ctx: Context, id: bigint): string {
  const order = reserved(ctx, id);
  for (const line of order.lines) {
    const article = articles.get(ctx, line.sku);
    article.reserved -= line.quantity;
    article.onHand -= line.quantity;
    articles.store(ctx, article);
    articles.book(ctx, -line.quantity);
  }

  order.invoice = `W${id}`;
  close(ctx, order, State.SHIPPED);
  return order.address ? route(order.address) : "counter";
}

function route({ country, postcode }: Address): string {
  const region = /^../.exec(postcode);
  // The fault: some countries have no postcodes.
  return country + (hasFault("postcode") ? (region as RegExpExecArray)[0] : (region?.[0] ?? ""));
}

/** Counts the lost orders of each country. */
function expire(ctx: Context, id: bigint): void {
  const order = reserved(ctx, id);
  release(ctx, order.lines);
  close(ctx, order, State.CANCELLED);

  // The fault: an order that is collected has no address.
  const { address } = order;
  const country = hasFault("expiry") ? (address as Address).country : (address?.country ?? "");
  cancelled.set(ctx, country, (cancelled.get(ctx, country) ?? 0n) + 1n);
}

/** The migration of release 1: the showroom closes, and its exhibits go back on sale. */
export function closeShowroom(ctx: Context): void {
  const all = byCustomer.of(ctx, "showroom").values().toArray();
  for (const order of all.filter((order) => order.state === State.RESERVED)) {
    // The fault: the articles stay reserved.
    if (!hasFault("showroom")) release(ctx, order.lines);
    close(ctx, order, State.CANCELLED);
  }
}

export function latest(ctx: View, customer: string): Order[] {
  return byCustomer.of(ctx, customer).reverse().limit(5).values().toArray();
}

function reserved(ctx: View, id: bigint): Order {
  const order = orders.get(ctx, id);
  if (order?.state === State.RESERVED) return order;
  throw Status.failedPrecondition(`order ${id} is not reserved`);
}

function release(ctx: Context, lines: Line[]): void {
  for (const line of lines) {
    const article = articles.get(ctx, line.sku);
    article.reserved -= line.quantity;
    articles.store(ctx, article);
  }
}

function close(ctx: Context, order: Order, state: State): void {
  expiries.cancel(ctx, order.id);
  orders.set(ctx, order.id, { ...order, state });
}
