// All live queries of a client, on one stream of balsa.live.v1.Live/Watch. To change the queries,
// or to learn that their results are current, the client opens a new stream.

import { base64Decode, base64Encode } from "@bufbuild/protobuf/wire";
import { Code, ConnectError } from "@connectrpc/connect";
import type { Attempt } from "./attempt.ts";
import { errorFromStatus, linkError, reasonOf } from "./errors.ts";
import { type Nodes, gaveUp } from "./nodes.ts";
import { LOADING, type Live, type Snapshot, Store } from "./store.ts";
import { Pacer, REPLACED, isInterruption, open } from "./stream.ts";
import { Task } from "./task.ts";

const WATCH = "/balsa.live.v1.Live/Watch";
const QUERIES_MAX = 256;
/** If a command has caused no response for this long, it has probably changed no result. */
const QUIET_MS = 100;

interface Query {
  method: string;
  request: string;
  decode: (response: Uint8Array) => unknown;
  store: Store<unknown>;
  /** What a node sent last, and its digest. */
  result: Snapshot<unknown>;
  digest: string;
}

interface Update {
  query?: number;
  response?: string;
  error?: { code: Code; message?: string; details?: string };
  digest?: string;
}

/** Waits for this index, or for a stream after the one with this number. */
interface Waiter {
  index: bigint;
  stream: number;
  resolve: () => void;
}

export class LiveQueries {
  readonly #nodes: Nodes;
  readonly #queries = new Map<string, Query>();
  readonly #waiters = new Set<Waiter>();
  /** Runs while there are queries. */
  #task: Task | undefined;
  /** The present stream, from its first response on. One that is opening is never replaced. */
  #open: { attempt: Attempt; queries: Query[]; index: bigint } | undefined;
  #streams = 0;
  /** The highest index of this client's commands. */
  #written = 0n;
  #isReviewDue = false;
  #quiet: ReturnType<typeof setTimeout> | undefined;

  constructor(nodes: Nodes) {
    this.#nodes = nodes;
  }

  live<T>(method: string, body: Uint8Array, decode: (response: Uint8Array) => T): Live<T> {
    const request = base64Encode(body);
    const key = `${method} ${request}`;
    return {
      get: () => (this.#queries.get(key)?.store.snapshot ?? LOADING) as Snapshot<T>,
      subscribe: (listener) => {
        let query = this.#queries.get(key);
        query ??= { method, request, decode, store: new Store(), result: LOADING, digest: "" };
        this.#queries.set(key, query);
        this.#reviewSoon();
        return (query.store as Store<T>).listen(listener, () => this.#reviewSoon());
      },
    };
  }

  /** Notes the answer to a command. */
  answered(headers: Headers): void {
    const index = BigInt(headers.get("balsa-index") ?? 0);
    if (index > this.#written) this.#written = index;
    // The command may have found out that the stream's node is frozen.
    if (this.#open?.attempt.node !== this.#nodes.current) this.#reopen();
  }

  async synced(task: Task): Promise<void> {
    const waiter = { index: this.#written, stream: this.#streams, resolve: () => {} };
    const reached = new Promise<void>((resolve) => (waiter.resolve = resolve));
    this.#waiters.add(waiter);
    this.#reviewSoon();
    try {
      await task.wait(reached);
    } catch (error) {
      const snapshot = this.#wanted()[0]?.store.snapshot;
      throw gaveUp(ConnectError.from(error), snapshot?.isStale ? snapshot.error : undefined);
    } finally {
      this.#waiters.delete(waiter);
    }
  }

  /** All subscriptions of one rendering cause one new stream. */
  #reviewSoon(): void {
    if (this.#isReviewDue) return;
    this.#isReviewDue = true;
    setTimeout(() => {
      this.#isReviewDue = false;
      this.#review();
    });
  }

  #review(): void {
    this.#reviewQueries();
    this.#reviewWaiters();
  }

  #reviewQueries(): void {
    for (const [key, { store }] of this.#queries) if (!store.isUsed) this.#queries.delete(key);
    for (const { store } of [...this.#queries.values()].slice(QUERIES_MAX)) {
      const message = `a client can have at most ${QUERIES_MAX} live queries`;
      store.setStale(new ConnectError(message, Code.ResourceExhausted));
    }
    const [wanted, sent] = [this.#wanted(), this.#open?.queries];
    if (wanted.length !== sent?.length || wanted.some((it, at) => it !== sent[at])) this.#reopen();
    if (wanted.length === 0) {
      this.#task?.end();
      this.#task = undefined;
    } else if (!this.#task) {
      this.#task = new Task();
      void this.#run(this.#task.signal);
    }
  }

  #reviewWaiters(): void {
    const open = this.#open;
    for (const waiter of this.#waiters) {
      // The first response of a stream is linearizable.
      if (!this.#task || (open && (open.index >= waiter.index || this.#streams > waiter.stream))) {
        this.#waiters.delete(waiter);
        waiter.resolve();
        this.#stopQuiet();
      }
    }
    if (open && this.#waiters.size > 0) this.#quiet ??= setTimeout(() => this.#reopen(), QUIET_MS);
  }

  #stopQuiet(): void {
    clearTimeout(this.#quiet);
    this.#quiet = undefined;
  }

  #wanted(): Query[] {
    return [...this.#queries.values()].slice(0, QUERIES_MAX);
  }

  #reopen(): void {
    this.#stopQuiet();
    this.#open?.attempt.end(REPLACED);
    this.#open = undefined;
  }

  async #run(signal: AbortSignal): Promise<void> {
    const pacer = new Pacer();
    const setStale = (error?: ConnectError) => {
      for (const { store } of this.#wanted()) store.setStale(error);
    };
    while (!signal.aborted) {
      let isBegun = false;
      try {
        const call = { signal, onFailure: setStale };
        const { attempt, messages, mayLag, queries } = await this.#nodes.retry(call, this.#watch);
        isBegun = true;
        for await (const message of messages) {
          attempt.signal.throwIfAborted();
          const { index = "0", updates = [] } = message as { index?: string; updates?: Update[] };
          if (!this.#open || this.#waiters.size > 0) this.#reviewSoon();
          this.#open = { attempt, queries, index: BigInt(index) };
          show(queries, updates);
          if (mayLag()) {
            // If each first response is this slow, later ones would never release a waiter.
            this.#review();
            this.#reopen();
          }
        }
        throw linkError(`${attempt.node} has ended the live queries`);
      } catch (thrown) {
        if (thrown === REPLACED || signal.aborted) continue;
        const error = ConnectError.from(thrown);
        this.#reopen();
        setStale(isBegun && isInterruption(error) ? undefined : error);
        await pacer.pause(signal);
      }
    }
  }

  readonly #watch = async (attempt: Attempt) => {
    const queries = this.#wanted();
    const sent = queries.map(({ method, request, digest }) => ({ method, request, digest }));
    this.#streams++;
    // A stale first response could take the page back in time.
    attempt.headers.delete("balsa-consistency");
    try {
      return { ...(await open(this.#nodes, attempt, WATCH, { queries: sent })), queries };
    } catch (error) {
      if (reasonOf(error) !== "UNKNOWN_METHOD") throw error;
      this.#nodes.leave(attempt.node);
      const message = `${attempt.node} has no live queries: they need Balsa 0.2.0`;
      throw new ConnectError(message, Code.Unimplemented);
    }
  };
}

function show(queries: Query[], updates: Update[]): void {
  for (const update of updates) {
    const query = queries[update.query ?? 0];
    if (!query) continue;
    query.result = resultOf(query, update);
    query.digest = update.digest ?? "";
  }
  for (const { store, result } of queries) if (store.snapshot !== result) store.set(result);
}

function resultOf({ decode }: Query, { response = "", error }: Update): Snapshot<unknown> {
  try {
    if (!error) return { data: decode(base64Decode(response)), error, isStale: false };
    throw errorFromStatus(error.code, error.message ?? "", base64Decode(error.details ?? ""));
  } catch (error) {
    return { data: undefined, error: ConnectError.from(error, Code.Internal), isStale: false };
  }
}
