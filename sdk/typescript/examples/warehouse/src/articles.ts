// Articles, their stock and their prices.

import { type Context, Status, type View } from "balsa-sdk";
import type { Article, Line, PriceChange, Shelf, Valuation } from "./proto";
import { hasFault } from "./release";
import { articles, byBarcode, bySupplier, units } from "./schema";

export function get(ctx: View, sku: string): Article {
  const article = articles.get(ctx, sku);
  if (!article) throw Status.notFound(`there is no article ${sku}`);
  return article;
}

export function store(ctx: Context, article: Article): void {
  if (article.reserved > article.onHand) {
    throw Status.failedPrecondition(`${article.sku} is sold out`);
  }
  articles.set(ctx, article.sku, article);
}

/** Books units that have entered or left the warehouse. */
export function book(ctx: Context, change: number): void {
  units.set(ctx, (units.get(ctx) ?? 0n) + BigInt(change));
}

export function load(ctx: Context, loaded: Article[]): void {
  let total = 0;
  for (const article of loaded) {
    if (articles.has(ctx, article.sku)) throw Status.alreadyExists(`${article.sku} exists`);
    total += article.onHand;
    store(ctx, { ...article, reserved: 0 });
  }
  book(ctx, total);
}

export function receive(ctx: Context, line: Line): void {
  const article = get(ctx, line.sku);
  article.onHand += line.quantity;
  store(ctx, article);
  book(ctx, line.quantity);
}

export function writeOff(ctx: Context, line: Line): void {
  const article = get(ctx, line.sku);
  if (article.onHand < line.quantity) throw Status.outOfRange("the stock is smaller");
  article.onHand -= line.quantity;
  store(ctx, article);

  // The fault: the loss is not booked.
  if (!hasFault("write-off")) book(ctx, -line.quantity);
}

export function scan(ctx: View, barcode: string): Shelf {
  const article = byBarcode.get(ctx, barcode)?.[1];
  if (!article) throw Status.notFound("no article has this barcode");

  const digits = /\d+$/.exec(article.location);
  // The fault: goods in the yard have no shelf.
  const shelf = hasFault("yard") ? (digits as RegExpExecArray)[0] : (digits?.[0] ?? 0);
  return { article, shelf: Number(shelf) };
}

export function reprice(ctx: Context, change: PriceChange): void {
  // The fault: a caller that leaves the step out causes a division by zero.
  const step = BigInt(hasFault("price-step") ? change.stepCents : change.stepCents || 1);

  for (const article of bySupplier.of(ctx, change.supplier).values().toArray()) {
    article.cents = ((article.cents * BigInt(change.percent)) / 100n / step) * step;
    store(ctx, article);
  }
}

export function report(ctx: View, supplier: string): Valuation {
  const all = bySupplier.of(ctx, supplier).values().toArray();
  if (all.length === 0) throw Status.notFound(`${supplier} has no articles`);
  all.sort((one, other) => Number(one.cents - other.cents));

  // The fault: off by one.
  const dearest = all[hasFault("report") ? all.length : all.length - 1] as Article;
  const cents = all.reduce((sum, article) => sum + article.cents * BigInt(article.onHand), 0n);
  return { cents, dearest: dearest.sku };
}
