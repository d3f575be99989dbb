import type { Context, View } from "./context.ts";
import { Entries, Ordered, PAIRS, copyOf } from "./entries.ts";
import { Feed } from "./feed.ts";
import type { KeyType } from "./key.ts";
import type { Init } from "./message.ts";
import type { Id } from "./native.d.ts";
import { declare, declared, expectFunction, expectOptions, native } from "./runtime.ts";
import { type ValueType, storedAs } from "./value.ts";

const { get, has, set } = native;

interface IndexOptions {
  /** No two entries can have the same key: `set` throws ALREADY_EXISTS. */
  unique?: boolean;
  /** Raise it when you change the function, so that lookups wait for the new index. */
  version?: number;
}

/** Stored values, ordered by key. */
export class StoredMap<K, V> extends Ordered<K, K, V> {
  /** Returns a copy of the value. To change the stored one, call `set`. */
  get(_ctx: View, key: K): V | undefined {
    return get(this.id, key) as V | undefined;
  }

  /** Whether the map has an entry with this key. */
  has(_ctx: View, key: K): boolean {
    return has(this.id, key);
  }

  /** Replaces the whole value, and updates indexes and feeds. If it throws, nothing is written. */
  set(_ctx: Context, key: K, value: Init<V>): void {
    set(this.id, key, value);
  }

  /** Returns whether the entry existed. */
  delete(_ctx: Context, key: K): boolean {
    return native.delete(this.id, key);
  }

  /**
   * Declares an index. `keys` returns those under which it lists an entry: none, one or more. That
   * function cannot use the state or the time.
   */
  index<I>(
    name: string,
    type: KeyType<I>,
    keys: NoInfer<(value: V, key: K) => readonly I[]>,
    options: IndexOptions = {},
  ): Index<I, K, V> {
    expectOptions(`the index "${name}"`, options, ["unique", "version"]);
    expectFunction(`the index "${name}"`, keys);
    const id = declare({ ...options, kind: "index", name, map: this.id, key: type?.parts, keys });
    return new Index(id, name, type);
  }

  /**
   * Keeps `target` a copy of this map while the module serves, until a later version has
   * `migration.switchTo`. `rows` returns the entries of `target` for one entry: none, one or more.
   * A call that reads `target` before the copy is complete fails with FAILED_PRECONDITION.
   */
  copyTo<L, W>(
    target: StoredMap<L, W>,
    rows: NoInfer<(value: V, key: K) => readonly (readonly [key: L, value: Init<W>])[]>,
  ): void {
    const to = declared.collections.find(({ kind, id }) => kind === "map" && id === target?.id);
    if (!to) throw new TypeError("copyTo() needs a map; is it defined before this line runs?");
    expectFunction(`the copy "${to.name}"`, rows);
    declare({ kind: "copy", name: to.name, map: this.id, to: to.id, run: rows });
  }

  /** Declares a feed, which keeps so many of the map's last changes. */
  feed(name: string, keep: number): Feed<K, V> {
    return new Feed(declare({ kind: "feed", name, map: this.id, keep }));
  }
}

/** Finds the entries of a map by other keys. */
export class Index<I, K, V> extends Ordered<I, K, V> {
  readonly #name: string;
  /** How many a key has, if it is a tuple. */
  readonly #parts: number | undefined;

  constructor(id: Id, name: string, { parts }: KeyType<I>) {
    super(id);
    this.#name = name;
    this.#parts = Array.isArray(parts) ? parts.length : undefined;
  }

  /** The entries with this key in the index. */
  of(_ctx: View, key: I): Entries<K, V> {
    if (this.#parts === undefined) return new Entries(this.id, { prefix: [copyOf(key)] }, PAIRS);
    // Fewer parts would match the entries of other keys.
    if (!Array.isArray(key) || key.length !== this.#parts) {
      throw new TypeError(`a key of \`${this.#name}\` is an array of ${this.#parts} parts`);
    }
    return new Entries(this.id, { prefix: copyOf(key) }, PAIRS);
  }

  /** The first of them. In a unique index, it is the only one. */
  get(ctx: View, key: I): [K, V] | undefined {
    return this.of(ctx, key).first();
  }

  /** False while a new index is being built. Reading it then throws, and clients retry. */
  isReady(_ctx: View): boolean {
    return native.isReady(this.id);
  }
}

/** Declares a map. Its name identifies its rows in all versions of the module. */
export function map<K, V>(name: string, keys: KeyType<K>, values: ValueType<V>): StoredMap<K, V> {
  return new StoredMap(declare({ kind: "map", name, key: keys?.parts, value: storedAs(values) }));
}
