import type { Context, View } from "./context.ts";
import type { Init } from "./message.ts";
import type { Id } from "./native.d.ts";
import { declare, native } from "./runtime.ts";
import { type ValueType, storedAs } from "./value.ts";

/** One stored value. */
export class Item<V> {
  /** @internal */
  readonly id: Id;

  constructor(id: Id) {
    this.id = id;
  }

  /** Returns a copy of the value, if it is set. */
  get(_ctx: View): V | undefined {
    return native.get(this.id) as V | undefined;
  }

  set(_ctx: Context, value: Init<V>): void {
    native.set(this.id, undefined, value);
  }

  /** Returns whether it was set. */
  delete(_ctx: Context): boolean {
    return native.delete(this.id);
  }
}

/** Declares an item. Its name identifies it in all versions of the module. */
export function item<V>(name: string, type: ValueType<V>): Item<V> {
  return new Item(declare({ kind: "item", name, value: storedAs(type) }));
}
