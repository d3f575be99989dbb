// What one live query shows: a node's result, and the optimistic changes that it lacks.

import { base64Decode } from "@bufbuild/protobuf/wire";
import { Code, ConnectError } from "@connectrpc/connect";
import { adviceOf, errorFromStatus } from "./errors.ts";
import type { Change } from "./optimistic.ts";
import { LOADING, type Snapshot, Store } from "./store.ts";

export interface Update {
  query?: number;
  response?: Uint8Array;
  error?: { code: Code; message?: string; details?: string };
  digest?: string;
}

/** A log index, and the number of the client's newest stream at that time. */
export interface Position {
  index: bigint;
  stream: number;
}

/** A command with optimistic changes. */
export interface Pending {
  changes: Change[];
  isSent: boolean;
  answer?: Position;
}

interface Result {
  snapshot: Snapshot<unknown>;
  position?: Position;
  /** Counts the results of its query. */
  number: number;
}

/** Whether a response shows a command. The first one of a stream is linearizable. */
export function includes(response: Position | undefined, answer: Position | undefined): boolean {
  if (!response || !answer) return false;
  return response.index >= answer.index || response.stream > answer.stream;
}

export class Query {
  readonly method: string;
  readonly request: string;
  readonly store = new Store<unknown>();
  /** The digest of the newest result. */
  digest = "";
  readonly #decode: (response: Uint8Array) => unknown;
  #newest: Result = { snapshot: LOADING, number: 0 };
  /** The results up to this number are from a stream that has failed since. */
  #staleUpTo = 0;
  /** For each command, the newest result when it was sent, which cannot show it. */
  readonly #before = new WeakMap<Pending, Result>();
  /** The result that is shown, the changes on it, and what they make of it. */
  #base = this.#newest;
  #changes: Change[] = [];
  #shown: Snapshot<unknown> = LOADING;

  constructor(method: string, request: string, decode: (response: Uint8Array) => unknown) {
    this.method = method;
    this.request = request;
    this.#decode = decode;
  }

  receive(position: Position, update: Update | undefined): void {
    const snapshot = update ? this.#snapshotOf(update) : this.#newest.snapshot;
    this.#newest = { snapshot, position, number: this.#newest.number + 1 };
    if (update) this.digest = update.digest ?? "";
  }

  setStale(error?: ConnectError): void {
    this.#staleUpTo = this.#newest.number;
    this.store.setStale(error);
  }

  noteSent(command: Pending): void {
    this.#before.set(command, this.#newest);
  }

  shows(answer: Position | undefined): boolean {
    return includes(this.#base.position, answer);
  }

  render(commands: Pending[]): void {
    const own = ({ changes }: Pending) => changes.filter(({ method }) => method === this.method);
    const before = this.#base.snapshot;
    // A result can overtake its command's answer. With the change, it would show that twice.
    let safe = this.#newest;
    for (const it of commands.filter((it) => it.isSent && !it.answer && own(it).length > 0)) {
      const result = this.#before.get(it) ?? this.#base;
      if (result.number < safe.number) safe = result;
    }
    if (!this.#newest.snapshot.data) this.#base = this.#newest;
    else if (safe.number > this.#base.number) this.#base = safe;
    const changes = commands.filter(({ answer }) => !this.shows(answer)).flatMap(own);
    if (this.#base.snapshot !== before || !areSame(changes, this.#changes)) {
      this.#changes = changes;
      this.#shown = this.#changed();
    }

    const { snapshot } = this.store;
    if (this.#base.number <= this.#staleUpTo) {
      const { data } = this.#shown;
      if (snapshot.data && snapshot.data !== data) this.store.set({ ...snapshot, data });
    } else if (snapshot !== this.#shown) {
      this.store.set(this.#shown);
    }
  }

  #changed(): Snapshot<unknown> {
    const { snapshot } = this.#base;
    if (!snapshot.data || this.#changes.length === 0) return snapshot;
    try {
      let data: unknown = snapshot.data;
      for (const { apply } of this.#changes) data = apply(data, this.request);
      return { ...snapshot, data };
    } catch (error) {
      return { ...snapshot, error: ConnectError.from(error), isStale: true };
    }
  }

  #snapshotOf({ response = new Uint8Array(), error }: Update): Snapshot<unknown> {
    try {
      if (!error) return { data: this.#decode(response), error, isStale: false };
      throw errorFromStatus(error.code, error.message ?? "", base64Decode(error.details ?? ""));
    } catch (thrown) {
      const error = ConnectError.from(thrown, Code.Internal);
      // What a call would wait out, such as a migration, says nothing about the data.
      const isStale = adviceOf(error) !== "never";
      return { data: isStale ? this.#newest.snapshot.data : undefined, error, isStale };
    }
  }
}

export function areSame<T>(some: readonly T[], others: readonly T[] | undefined): boolean {
  return some.length === others?.length && some.every((it, at) => it === others[at]);
}
