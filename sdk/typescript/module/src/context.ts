import { Config } from "./config.ts";
import type { Init } from "./message.ts";
import { Named } from "./named.ts";
import { native } from "./runtime.ts";

/** No promise: a transaction waits for nothing. */
export interface NotAsync {
  readonly [Symbol.toStringTag]?: never;
}

/** An error must be thrown. */
interface NoError {
  readonly stack?: never;
}

/** The result of a function that is called for what it does. */
// eslint-disable-next-line @typescript-eslint/no-invalid-void-type -- plain `void` allows promises
export type Done = void | boolean | number | bigint | string | (object & NotAsync & NoError);

export interface Caller {
  /** Such as `cert:ann`, `token:web`, `jwt:SUBJECT` or `module:shop`. */
  readonly name: string;
  hasRole(role: string): boolean;
}

/** What a query gets. It can read collections. */
export interface View {
  /** Log time in milliseconds since 1970, like `Date.now()`. */
  nowMs(): number;
  /** A clock for leases, which stands still while the cluster is down. */
  runningMs(): number;
  /** The `runningMs` at which the present leader took over. */
  electedMs(): number;
  /** In a timer, the time that was set. */
  dueMs(): number | undefined;
  /** The log index. Several calls can have the same one, so it is no id. */
  index(): bigint;
  /** Who calls, if they have a name. */
  caller(): Caller | undefined;
  /** The client, also if the call has come through other modules. */
  origin(): Caller | undefined;
  /** Those claims of the caller's JSON Web Token that `balsa.toml` names, and `iss`. */
  claims(): Named | undefined;
  /** The request's metadata that `defineModule` names. Clients can send any value. */
  metadata(): Named;
  /** The module's settings. It must have a `configure`. */
  config(): Config;
  /** Adds a header to the response. The module must have `responseMetadata: true`. */
  addHeader(name: string, value: string): void;
  /** The same for a trailer. */
  addTrailer(name: string, value: string): void;
  /** Adds a part to a large response of type `T`, which gets the repeated fields of all parts. */
  append<T>(part: NoInfer<Init<T>>): void;
}

/** What a command, a timer or a handler gets. It can also write. */
export interface Context extends View {
  /** `last + 1n`, but it skips the ids that a restore from a backup has lost. */
  nextId(last: bigint): bigint;
}

function callerOf(words: string[] | undefined): Caller | undefined {
  return words && { name: words[0] ?? "", hasRole: (role) => words.includes(role, 1) };
}

const config = new Config();

/** All calls get this one. The runtime knows which of them may write. */
export const context: Context = {
  nowMs: native.now,
  runningMs: native.runningMs,
  electedMs: native.electedMs,
  dueMs: native.dueMs,
  index: native.index,
  nextId: native.nextId,
  append: native.append,
  caller: () => callerOf(native.caller()),
  origin: () => callerOf(native.origin()),
  claims() {
    const rows = native.claims();
    return rows && new Named(rows);
  },
  metadata: () => new Named(native.metadata()),
  config: () => config,
  addHeader: (name, value) => native.addMetadata(false, name, value),
  addTrailer: (name, value) => native.addMetadata(true, name, value),
};
