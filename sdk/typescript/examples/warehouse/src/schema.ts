// What each release stores, and how it converts the rows of the release before.

import { item, key, map, value } from "balsa-sdk";
import { Article, Order } from "./proto";
import { RELEASE, hasFault } from "./release";

export const articles = map(
  "articles",
  key.string,
  RELEASE >= 3 ? value.versioned(Article, { version: 1, convert: inCapitals }) : Article,
);
export const byBarcode = articles.index("by-barcode", key.string, ({ barcode }) => [barcode], {
  unique: true,
});
export const bySupplier = articles.index("by-supplier", key.string, ({ supplier }) => [supplier]);
/** The units of all articles, according to the books. */
export const units = item("units", value.i64);

export const orders = map(
  "orders",
  key.u64,
  RELEASE >= 2 ? value.versioned(Order, { version: 1, convert: withYear }) : Order,
);
export const byCustomer = orders.index("by-customer", key.string, ({ customer }) => [customer]);
export const lastId = item("last-id", value.u64);
/** The number of expired orders, by country. */
export const cancelled = map("cancelled", key.string, value.u64);

if (RELEASE >= 4) orders.index("by-domain", key.string, mailDomain);
if (RELEASE >= 5) orders.copyTo(map("invoices", key.string, value.u64), invoice);

/** Release 2 computes a new field. */
export function withYear(_version: number, order: Order): Order {
  // The fault: one old order has a day like 14.03.2024.
  const year = (hasFault("year") ? /^\d{4}/ : /\d{4}/).exec(order.placedOn);
  if (!year) throw new RangeError("the day has no year");
  return { ...order, year: Number(year[0]) };
}

/** Release 3 writes locations as the signs in the aisles do. */
function inCapitals(_version: number, article: Article): Article {
  // The fault: two barcodes differ only in case.
  const barcode = hasFault("barcodes") ? article.barcode.toUpperCase() : article.barcode;
  return { ...article, barcode, location: article.location.toUpperCase() };
}

/** Release 4 finds the orders of a company. */
function mailDomain(order: Order): string[] {
  const domain = order.email.split("@")[1];
  // The fault: one old order has "none" as its address.
  if (hasFault("mail-domain")) return [(domain as string).toLowerCase()];
  return domain === undefined ? [] : [domain.toLowerCase()];
}

/** Release 5 begins a map with the ids of shipped orders. */
function invoice(order: Order, id: bigint): [string, bigint][] {
  if (order.invoice === "") return [];
  // The fault: the previous system has used one number again, in another year.
  if (hasFault("invoices")) return [[order.invoice, id]];
  return [[`${order.year}/${order.invoice}`, id]];
}
