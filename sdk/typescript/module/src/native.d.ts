// The whole interface between TypeScript and the runtime. It is private to this package.
//
// Errors of the Rust SDK are thrown as a `Status`, and wrong arguments as a `TypeError` or a
// `RangeError`. Then nothing was written. Functions that need a call throw in top-level code, and
// in `Index.keys`, `Stored.convert` and `Stored.upgrade`. Those that write throw in a query.
//
// A `Status` that leaves a function of the module is the error of its call. Any other exception, a
// promise or a pending job is a trap, like a panic in Rust.

/** A protobuf message, from `Native.type`. */
export type Type = number;
/** From `Native.declare`. */
export type Id = number;

/**
 * Integers of 64 and 128 bits are `bigint`, for which a safe integer is accepted. A number stands
 * for so many bytes.
 */
export type KeyPart = `${"u" | "i"}${8 | 16 | 32 | 64 | 128}` | "bool" | "string" | "bytes" | number;
/** With a list of 1 to 6 parts, keys are arrays. */
export type KeyType = KeyPart | readonly KeyPart[];

/** Stored like Rust's type of this name. `empty` is `()`, and is read as `null`. */
export type Scalar = `${"u" | "i" | "f"}${32 | 64}` | "bool" | "string" | "bytes" | "empty";

/** The type of values or tags. */
export interface Stored {
  type: Type | Scalar;
  /** As in Rust's `Upgrade`. Default: 0, which is not stored. */
  version?: number | undefined;
  newestVersion?: number | undefined;
  convert?: ((version: number, old: never) => unknown) | undefined;
  upgrade?: ((version: number, stored: Uint8Array) => unknown) | undefined;
}

/** A function of the module. Its first argument is `Definition.context`. */
export type Code = (...parameters: never[]) => unknown;

export interface Index {
  kind: "index";
  map: Id;
  key: KeyType;
  /** Gets a value as it is read, and its key. Any exception is a trap. */
  keys: (value: never, key: never) => readonly unknown[];
  unique?: boolean | undefined;
  version?: number | undefined;
}

/** Rust's `MapCopy`. It has the name of the map `to`. */
export interface Copy {
  kind: "copy";
  map: Id;
  to: Id;
  /** Gets a value of `map` as it is read, and its key. Returns pairs of key and value. */
  run: (value: never, key: never) => readonly unknown[];
}

/** `run(ctx)`, or with a type of keys `run(ctx, key)`: Rust's `Timer` and `Timers`. */
export interface Timer {
  kind: "timer";
  key?: KeyType | undefined;
  run: Code;
  running?: boolean | undefined;
  everyMs?: number | undefined;
}

export interface Job {
  kind: "job";
  run: Code;
  everyMs?: number | undefined;
  dailyAtUtc?: string | undefined;
  next?: ((afterMs: number) => number) | undefined;
}

/** `run(ctx)`, or in steps `run(ctx, token)`, which returns the next token or `undefined`. */
export interface Migration {
  kind: "migration";
  action: "once" | "steps" | "switch" | "retired" | "abandoned";
  run?: Code | undefined;
  /** Each step is then `run(ctx, key, value)` for one of its rows. Of a switch: the copy. */
  map?: Id | undefined;
  performedBy?: string | undefined;
}

/** `run(ctx, tag, answer: Answer)`. With `response`, it is one of gRPC effects. */
export interface Handler {
  kind: "handler";
  tag: Stored;
  response?: Type | undefined;
  run: Code;
}

export type Declaration = { name: string } & (
  | { kind: "item"; value: Stored }
  | { kind: "map"; key: KeyType; value: Stored }
  | { kind: "feed"; map: Id; keep: number }
  | Index
  | Copy
  | Timer
  | Job
  | Migration
  | Handler
);

/** It has either `reason` (the outcome is unknown) or `answer`. */
export interface Answer {
  key: string;
  isCertain: boolean;
  reason?: string;
  /** An `HttpAnswer`; for gRPC a message or a `Status`. */
  answer?: unknown;
}

export interface HttpAnswer {
  status: number;
  headers: [string, string][];
  body: Uint8Array;
}

/** `Sent` of `module.proto`. */
export interface SentRecord {
  key: string;
  target: string;
  method: Effect["method"];
  path: string;
  headers: [string, string][];
  body: Uint8Array;
  hasEnded: boolean;
  isCertain: boolean;
  hasSucceeded: boolean;
  mayHaveActed: boolean;
  isWithdrawn: boolean;
  isHandled: boolean;
  /** Also for gRPC. */
  response?: HttpAnswer;
  reason?: string;
  /** If this version has it: what it gets, or why that does not decode. */
  handler?: Id;
  tag?: unknown;
  answer?: unknown;
  error?: Error;
}

export interface Effect {
  target: string;
  method: "GET" | "POST" | "PUT" | "PATCH" | "DELETE" | "GRPC";
  /** Both are encoded. */
  path: string;
  query?: string | undefined;
  /** Of those with one name, the last counts. */
  headers?: [string, string][] | undefined;
  body?: Uint8Array | string | undefined;
  name?: string | undefined;
  key?: string | undefined;
}

export interface Detail {
  typeUrl: string;
  value: Uint8Array;
}

export interface Status {
  readonly code: number;
  readonly message: string;
  readonly details: readonly Detail[];
}

export interface Definition {
  status: new (code: never, message: string, details: Detail[]) => Status;
  context: unknown;
  sender: unknown;
  /** The prototype of each `HttpAnswer`. */
  response: object;
  /**
   * By gRPC path; the runtime has their types, and reports missing and unknown ones. As in Rust:
   * `run(ctx, request)`, `run(ctx, requests)` for a client's stream with one response, and
   * `run(ctx, request, sender)` for a streaming query, with `undefined` if no request is new.
   */
  methods: readonly (readonly [path: string, run: Code])[];
  /** Collections, migrations in their order, and handlers. */
  listed: readonly Id[];
  deleting?: readonly string[] | undefined;
  understands?: string | undefined;
  init?: Code | undefined;
  /** `Native.config` needs it. */
  configure?: Code | undefined;
  invariant?: Code | undefined;
  /** Also gets a list of `SentRecord`. */
  effectsInvariant?: Code | undefined;
  /** The paths that `Native.invoke` accepts, and the targets of effects. */
  calls?: readonly string[] | undefined;
  targets?: readonly string[] | undefined;
  metadata?: readonly string[] | undefined;
  /** `Native.addMetadata` needs it. */
  responseMetadata?: boolean | undefined;
  sharesIndex?: boolean | undefined;
  editable?: boolean | undefined;
  limits?: Partial<Record<Limit, number | undefined>> | undefined;
}

export type Limit = `${"command" | "query"}Fuel` | `${"memory" | "commandWrite" | "response"}Bytes`;

/** Entries of a map or an index: by a prefix, or else within bounds. */
export interface Selection {
  /** The first parts of a key, or all. It is a list also if keys are not. */
  prefix?: readonly unknown[] | undefined;
  /** What the text or bytes after those parts begin with. */
  start?: string | Uint8Array | undefined;
  gte?: unknown;
  gt?: unknown;
  lte?: unknown;
  lt?: unknown;
  reverse?: boolean | undefined;
  limit?: number | undefined;
}

/** Pairs of key and value, keys, or values. */
export type Shape = 0 | 1 | 2;
export type EventKind = "entry" | "current" | "inserted" | "removed";

export interface Native {
  // These also work in top-level code.
  /** By its full name, from the module's `.proto` files and those of its callees. */
  type: (name: string) => Type;
  encode: (type: Type, message: unknown) => Uint8Array;
  /** Throws DATA_LOSS. */
  decode: (type: Type, bytes: Uint8Array) => unknown;
  /** Items and maps can also be declared in a call. */
  declare: (declaration: Declaration) => Id;
  /** Once, in top-level code. */
  define: (definition: Definition) => void;
  log: (level: 1 | 2 | 3 | 4 | 5, text: string) => void;
  /** Half of a surrogate pair becomes U+FFFD. */
  utf8Encode: (text: string) => Uint8Array;
  utf8Decode: (bytes: Uint8Array, fatal: boolean) => string;
  /** -1, 0 or 1, or a character whose place is unknown. `decompose` gets the texts beyond ASCII. */
  collate: (a: string, b: string, decompose: (text: string) => string) => number | string;
  sha256: (bytes: Uint8Array) => Uint8Array;
  /** All but the unreserved characters of a URL. */
  percentEncode: (text: string) => string;
  formEncode: (fields: Readonly<Record<string, string>>) => string;

  // Items, maps and timers. The value of a timer is its time. Where there are no keys, `key` is
  // ignored.
  get: (id: Id, key?: unknown) => unknown;
  has: (id: Id, key?: unknown) => boolean;
  set: (id: Id, key: unknown, value: unknown) => void;
  delete: (id: Id, key?: unknown) => boolean;

  /** Begins to read a map, an index, or timers with keys, for which only `limit` counts. */
  open: (id: Id, selection: Selection, shape: Shape) => number;
  /** The next of an open iterator. `undefined` is the end, and closes it. */
  next: (iterator: number) => unknown;
  close: (iterator: number) => void;
  /** All at once, for less fuel. */
  list: (id: Id, selection: Selection, shape: Shape) => unknown[];
  page: (
    id: Id,
    selection: Selection & { end?: Uint8Array },
    entries: number,
    token?: Uint8Array,
  ) => { entries: [unknown, unknown][]; next: Uint8Array };
  isReady: (index: Id) => boolean;
  /** Removes the first of timers with keys, also of unlisted ones, and returns keys and times. */
  take: (timers: Id, limit: number) => [unknown, number][];

  // The call.
  now: () => number;
  runningMs: () => number;
  electedMs: () => number;
  dueMs: () => number | undefined;
  index: () => bigint;
  nextId: (last: bigint) => bigint;
  /** From 0 up to, but not including, 1. */
  random: () => number;
  /** Ends the call with a trap. It returns only to top-level code. */
  failCall: (error: Error) => void;
  /** Makes `typeof` and conditions take an object for `undefined`. */
  disguise: <T extends object>(object: T) => T;
  /** The name, and then the roles. */
  caller: () => string[] | undefined;
  origin: () => string[] | undefined;
  /** For each name: the name, and then its values. */
  claims: () => string[][] | undefined;
  metadata: () => string[][];
  config: () => string[][];
  setting: (name: string) => string | undefined;
  /** Throws INVALID_ARGUMENT. */
  integerSetting: (name: string, allowed?: { min?: number; max?: number }) => number | undefined;
  addMetadata: (isTrailer: boolean, name: string, value: string) => void;
  /** Adds a part to the next response. */
  append: (part: unknown) => void;
  invoke: (path: string, request: unknown) => unknown;
  /** Returns the idempotency key. */
  sendEffect: (effect: Effect, handler?: Id, tag?: unknown) => string;
  withdraw: (target: string, key: string) => void;

  // Streaming queries.
  send: (response: unknown) => void;
  /** An item, or entries of a map or an index. */
  waitFor: (id: Id, selection: Selection) => void;
  /** `Infinity` waits only for callees and requests. */
  waitUntil: (timeMs: number) => void;
  keep: (type: Type | Scalar, value: unknown) => void;
  kept: (type: Type | Scalar) => unknown;
  seen: () => bigint;
  /** Follows a feed, with the prefix of `selection`. `message` returns a response, if any. */
  follow: (
    id: Id,
    selection: Selection,
    cursor: Uint8Array,
    message: (cursor: Uint8Array, kind: EventKind, key: never, value: never) => unknown,
  ) => void;
}

declare global {
  const __balsa: Native;
}
