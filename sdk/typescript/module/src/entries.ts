// Ranges of maps and indexes.

import type { View } from "./context.ts";
import type { Prefix, Start } from "./key.ts";
import type { Id, Selection, Shape } from "./native.d.ts";
import { expectOptions, native } from "./runtime.ts";

const { open, next, close, list } = native;
export const PAIRS = 0;
const KEYS = 1;
const VALUES = 2;
const BOUNDS = ["gte", "gt", "lte", "lt"];
const LATE_REVERSE =
  "reverse() after limit() does not turn the result round: call it before limit(), and use " +
  ".toArray().reverse() for that";

/** Results that are read as a loop reaches them. */
export class Rows<T> implements Iterable<T> {
  /** @internal */
  declare readonly id: Id;
  /** @internal */
  declare readonly selection: Selection;
  declare private readonly shape: Shape;

  constructor(id: Id, selection: Selection, shape: Shape) {
    this.id = id;
    this.selection = selection;
    this.shape = shape;
  }

  *[Symbol.iterator](): Iterator<T> {
    const iterator = open(this.id, this.selection, this.shape);
    let row;
    try {
      while ((row = next(iterator)) !== undefined) yield row as T;
    } finally {
      if (row !== undefined) close(iterator);
    }
  }

  /** All of them, for less fuel than a loop. */
  toArray(): T[] {
    return list(this.id, this.selection, this.shape) as T[];
  }

  /** The first of them, if there is one. */
  first(): T | undefined {
    const limit = Math.min(this.selection.limit ?? 1, 1);
    return list(this.id, { ...this.selection, limit }, this.shape)[0] as T | undefined;
  }
}

/**
 * A range of entries, as `[key, value]`. A loop over a range can write:
 *
 * - The loop skips the entries that it has deleted, though `limit` may count them.
 * - In a map, the loop gets a changed entry as it is now. It may or may not reach an added entry.
 * - In an index or in timers, an entry moves when it is set. The loop can set the entries that it
 *   has already got, and does not get them again. If the loop sets or adds any other entry of its
 *   range, it throws a `TypeError` when it reaches that entry, or at its end. Loop over `toArray()`
 *   in that case.
 */
export class Entries<K, V> extends Rows<[K, V]> {
  /** In the opposite order. Call it before `limit`; `toArray().reverse()` turns a result round. */
  reverse(): Entries<K, V> {
    if (this.selection.limit !== undefined) __balsa.failCall(new TypeError(LATE_REVERSE));
    return new Entries(this.id, { ...this.selection, reverse: !this.selection.reverse }, PAIRS);
  }

  /** At most so many. */
  limit(limit: number): Entries<K, V> {
    return new Entries(this.id, { ...this.selection, limit }, PAIRS);
  }

  /** Only the keys, for a loop, `toArray()` or `first()`. */
  keys(): Rows<K> {
    return new Rows(this.id, this.selection, KEYS);
  }

  /** Only the values, for a loop, `toArray()` or `first()`. */
  values(): Rows<V> {
    return new Rows(this.id, this.selection, VALUES);
  }

  /**
   * Up to `size` entries from `token` on, and the next token, which is empty after the last.
   * Throws INVALID_ARGUMENT for the token of another map, index, direction, prefix or kind of
   * range. `size` must be at least 1, so bound that of a request: `Math.min(size || 100, 100)`.
   *
   * With a token as `end`, the page ends where that one begins, and can grow to twice its size.
   * Its `next` is `end`, unless it has grown beyond that and is cut.
   */
  page(
    size: number,
    token?: Uint8Array,
    end?: Uint8Array,
  ): { entries: [K, V][]; next: Uint8Array } {
    const selection = end === undefined ? this.selection : { ...this.selection, end };
    const page = native.page(this.id, selection, size, token);
    return { entries: page.entries as [K, V][], next: page.next };
  }
}

/** The parts of a key, whether or not it is a tuple. */
export function partsOf(key: unknown): readonly unknown[] {
  return Array.isArray(key) ? key : [key];
}

/** A range is read later, when the caller may have changed its arrays or bytes. */
export function copyOf<K>(key: K): K {
  if (typeof key !== "object") return key;
  if (!Array.isArray(key)) return key instanceof Uint8Array ? (new Uint8Array(key) as K) : key;
  // A call for each part, as by `map`, would take more fuel.
  const copy: unknown[] = [];
  for (let at = 0; at < key.length; at++) {
    const part: unknown = key[at];
    copy[at] = typeof part === "object" ? copyOf(part) : part;
  }
  return copy as K;
}

/** Entries in the order of keys of the type `By`. */
export class Ordered<By, K, V> {
  /** @internal */
  readonly id: Id;

  constructor(id: Id) {
    this.id = id;
  }

  /** All entries, or those within bounds, such as `{ gte: 5, lt: 10 }`. */
  range(_ctx: View, bounds: { gte?: By; gt?: By; lte?: By; lt?: By } = {}): Entries<K, V> {
    if (typeof bounds !== "object" || bounds === null) {
      throw new TypeError("a range takes bounds like { gte, lt }");
    }
    expectOptions("a range", bounds, BOUNDS);
    const { gte, gt, lte, lt } = bounds;
    const selection: Selection = {};
    if (gte !== undefined) selection.gte = copyOf(gte);
    if (gt !== undefined) selection.gt = copyOf(gt);
    if (lte !== undefined) selection.lte = copyOf(lte);
    if (lt !== undefined) selection.lt = copyOf(lt);
    return new Entries(this.id, selection, PAIRS);
  }

  /** The entries whose keys are tuples that begin with these parts. */
  prefix(_ctx: View, prefix: Prefix<By>): Entries<K, V> {
    if (!Array.isArray(prefix)) throw new TypeError("a prefix is an array; see also startsWith");
    return new Entries(this.id, { prefix: copyOf(prefix) }, PAIRS);
  }

  /** The entries whose keys begin with a text or bytes: `"an"`, or in a tuple `[7, "an"]`. */
  startsWith(_ctx: View, beginning: Start<By>): Entries<K, V> {
    const prefix = partsOf(beginning).map(copyOf);
    const start = prefix.pop() as Selection["start"];
    if (start === undefined) throw new TypeError("startsWith needs a text or bytes");
    return new Entries(this.id, { prefix, start }, PAIRS);
  }
}
