import type { KeyPart } from "./native.d.ts";

/** The type of a collection's keys. */
export interface KeyType<K> {
  /** @internal */
  readonly parts: KeyPart | readonly KeyPart[];
  /** Only for the compiler. */
  readonly shape?: K;
}

type Part = number | bigint | boolean | string | Uint8Array;

/** The first parts of a tuple. */
export type Prefix<K> = K extends readonly [...infer First, unknown]
  ? Readonly<K> | Prefix<First>
  : never;

/** A text or bytes that a key begins with, after the parts of a tuple that come before it. */
export type Start<K> = K extends readonly [...infer First, infer Last]
  ? (Last extends string | Uint8Array ? Readonly<K> : never) | Start<First>
  : Extract<K, string | Uint8Array>;

const part = <K>(parts: KeyPart): KeyType<K> => ({ parts });

/** The types of keys. Numbers are ordered by value, and strings by their bytes in UTF-8. */
export const key = {
  bool: part<boolean>("bool"),
  u8: part<number>("u8"),
  u16: part<number>("u16"),
  u32: part<number>("u32"),
  u64: part<bigint>("u64"),
  u128: part<bigint>("u128"),
  i8: part<number>("i8"),
  i16: part<number>("i16"),
  i32: part<number>("i32"),
  i64: part<bigint>("i64"),
  i128: part<bigint>("i128"),
  string: part<string>("string"),
  bytes: part<Uint8Array>("bytes"),
  /** Exactly so many bytes. */
  fixedBytes: (length: number): KeyType<Uint8Array> => part(length),
  /** Keys of up to six parts, as arrays. */
  tuple: <K extends [Part, ...Part[]]>(
    ...types: { [Place in keyof K]: KeyType<K[Place]> }
  ): KeyType<Readonly<K>> => ({ parts: types.map((type) => type.parts as KeyPart) }),
};
