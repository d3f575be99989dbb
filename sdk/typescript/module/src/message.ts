// Protobuf messages, which are plain objects.

import { native } from "./runtime.ts";

/** Stands for a message of a `.proto` file. */
export interface MessageType<T> {
  readonly typeName: string;
  /** Only for the compiler. */
  readonly shape?: T;
}

/** A field of the type `google.protobuf.Struct`. */
export type JsonObject = { [name: string]: Json };
type Json = null | boolean | number | string | Json[] | JsonObject;

/** A value as it is written: a message can leave out fields, at any depth. */
export type Init<T> = T extends string | number | bigint | boolean | null | undefined | Uint8Array
  ? T
  : T extends readonly (infer Element)[]
    ? readonly Init<Element>[]
    : T extends { case: infer Case extends string; value: infer Value }
      ? string extends Case
        ? Fields<T>
        : { case: Case; value: Init<Value> }
      : string extends keyof T
        ? { readonly [Key in keyof T]: Init<T[Key]> }
        : Fields<T>;

type Fields<T> = { readonly [Field in keyof T]?: Init<T[Field]> | undefined };

/** Encodes a message as protobuf. */
export function encode<T>(type: MessageType<T>, message: NoInfer<Init<T>>): Uint8Array {
  return native.encode(native.type(type.typeName), message);
}

/** Decodes a message, or throws DATA_LOSS. */
export function decode<T>(type: MessageType<T>, bytes: Uint8Array): T {
  return native.decode(native.type(type.typeName), bytes) as T;
}
