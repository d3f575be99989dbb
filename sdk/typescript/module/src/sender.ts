import { type Entries, partsOf } from "./entries.ts";
import type { Item } from "./item.ts";
import type { StoredMap } from "./map.ts";
import type { Init } from "./message.ts";
import type { Id, Selection } from "./native.d.ts";
import { native } from "./runtime.ts";
import { type ValueType, storedAs } from "./value.ts";

/**
 * The responses of a streaming query. If the method waits for something, the stream stays open,
 * and the method is called again when that happens.
 */
export interface Sender<T> {
  /** Sends a response. */
  send(message: Init<T>): void;
  /** Waits for a change of an item, or in a range of a map or an index. */
  waitFor<K, V>(what: Item<V> | Entries<K, V>): void;
  /** Waits for a change of one entry. */
  waitFor<K, V>(map: StoredMap<K, V>, key: NoInfer<K>): void;
  /** Waits for a log time. With `Infinity`, it waits only for the client's next request. */
  waitUntil(timeMs: number): void;
  /** Waits for a change of what the modules that it has called have read. */
  waitForCallees(): void;
  /** Calls the method again as soon as the client has taken all messages. */
  continueSoon(): void;
  /** Keeps a value for the next calls of this stream. */
  keep<V>(type: ValueType<V>, value: NoInfer<Init<V>>): void;
  /** What an earlier call of this stream has kept. */
  kept<V>(type: ValueType<V>): V | undefined;
}

export const sender: Sender<unknown> = {
  send: native.send,
  waitFor({ id, selection }: { id: Id; selection?: Selection }, key?: unknown) {
    native.waitFor(id, selection ?? (key === undefined ? {} : { prefix: partsOf(key) }));
  },
  waitUntil: native.waitUntil,
  waitForCallees: () => native.waitUntil(Infinity),
  continueSoon: () => native.waitUntil(0),
  keep: (type, value) => native.keep(storedAs(type).type, value),
  kept: <V>(type: ValueType<V>) => native.kept(storedAs(type).type) as V | undefined,
};
