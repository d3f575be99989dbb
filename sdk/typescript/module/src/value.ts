import type { Init, MessageType } from "./message.ts";
import type { Scalar, Stored } from "./native.d.ts";
import { expectOptions, native } from "./runtime.ts";

interface Encoding<V> {
  /** @internal */
  readonly stored: Stored;
  /** Only for the compiler. */
  readonly shape?: V;
}

/** The type of stored values or tags: a message, or a member of `value`. */
export type ValueType<V> = MessageType<V> | Encoding<V>;

interface Upgrade<V> {
  /** Stored with each value. Those that were stored without one have version 0. */
  version: number;
  /** Converts a value of another version. It cannot use the state. */
  upgrade: (version: number, stored: Uint8Array) => Init<V>;
  /** The newest version that `upgrade` understands, so that a rollback can read those values. */
  newestVersion?: number;
}

export function storedAs(type: ValueType<unknown>): Stored {
  if (type && "typeName" in type) return { type: native.type(type.typeName) };
  if (type && "stored" in type) return type.stored;
  throw new TypeError("a type of values must be a message, or one such as value.u64");
}

const scalar = <V>(type: Scalar): ValueType<V> => ({ stored: { type } });

/** The types of values, besides messages. */
export const value = {
  /** For a set of keys. The only value is `null`. */
  empty: scalar<null>("empty"),
  bool: scalar<boolean>("bool"),
  u32: scalar<number>("u32"),
  u64: scalar<bigint>("u64"),
  i32: scalar<number>("i32"),
  i64: scalar<bigint>("i64"),
  f32: scalar<number>("f32"),
  f64: scalar<number>("f64"),
  string: scalar<string>("string"),
  bytes: scalar<Uint8Array>("bytes"),
  /** Messages whose older versions are converted as they are read, and in the background. */
  versioned<V>(type: MessageType<V>, options: NoInfer<Upgrade<V>>): ValueType<V> {
    expectOptions("value.versioned", options, ["version", "upgrade", "newestVersion"]);
    if (options.version === undefined) throw new TypeError("value.versioned needs a version");
    return { stored: { ...options, type: storedAs(type).type } };
  },
};
