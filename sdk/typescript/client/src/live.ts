// All live queries of a client, on one stream of balsa.live.v1.Live/Watch. To change the queries,
// or to learn that their results are current, the client opens a new stream.

import { base64Encode } from "@bufbuild/protobuf/wire";
import { Code, ConnectError } from "@connectrpc/connect";
import { type Attempt, hasFrames } from "./attempt.ts";
import { CLOSED, linkError } from "./errors.ts";
import { FRAMES, type WatchResponse } from "./frames.ts";
import { type Nodes, gaveUp } from "./nodes.ts";
import type { Change } from "./optimistic.ts";
import { type Pending, type Position, Query, areSame, includes } from "./query.ts";
import { LOADING, type Live, type Snapshot, type Store } from "./store.ts";
import { Pacer, REPLACED, isInterruption, open } from "./stream.ts";
import { CROWDED, Rank } from "./tabs.ts";
import { Task } from "./task.ts";

const WATCH = "/balsa.live.v1.Live/Watch";
const QUERIES_MAX = 256;
/** If a command has caused no response for this long, it has probably changed no result. */
const QUIET_MS = 100;

interface Waiter extends Position {
  resolve: () => void;
}

export class LiveQueries {
  readonly #nodes: Nodes;
  readonly #queries = new Map<string, Query>();
  readonly #waiters = new Set<Waiter>();
  readonly #pending = new Set<Pending>();
  readonly #rank = new Rank();
  /** Runs while there are queries. */
  #task: Task | undefined;
  /** The present stream, from its first response on. One that is opening is never replaced. */
  #open: { attempt: Attempt; queries: Query[]; position: Position } | undefined;
  #streams = 0;
  /** The highest index of this client's commands. */
  #written = 0n;
  /** Whether the queries show that no node has responded in time. */
  #isTimedOut = false;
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
        const query = this.#queries.get(key) ?? new Query(method, request, decode);
        this.#queries.set(key, query);
        this.#reviewSoon();
        return (query.store as Store<T>).listen(listener, () => this.#reviewSoon());
      },
    };
  }

  /** Shows the optimistic changes of a command. */
  expect(changes: Change[]): Pending {
    const command = { changes, isSent: false };
    if (changes.length > 0) {
      this.#pending.add(command);
      this.#render();
    }
    return command;
  }

  /** The command may apply from now on. */
  sent(command: Pending): void {
    if (command.isSent) return;
    command.isSent = true;
    if (this.#pending.has(command)) for (const query of this.#wanted()) query.noteSent(command);
  }

  succeeded(command: Pending, headers: Headers): void {
    this.#answered(headers);
    if (!this.#pending.has(command)) return;
    command.answer = { index: indexOf(headers), stream: this.#streams };
    // The changes must also go if the command causes no response.
    this.#waiters.add({ ...command.answer, resolve: () => {} });
    this.#render();
  }

  failed(command: Pending, headers: Headers): void {
    this.#answered(headers);
    if (this.#pending.delete(command)) this.#render();
  }

  #render(): void {
    const commands = [...this.#pending];
    const queries = this.#wanted();
    for (const query of queries) query.render(commands);
    for (const it of commands) {
      if (it.answer && queries.every((query) => query.shows(it.answer))) this.#pending.delete(it);
    }
    if (this.#waiters.size > 0) this.#reviewSoon();
  }

  #answered(headers: Headers): void {
    const index = indexOf(headers);
    if (index > this.#written) this.#written = index;
    this.#rank.endPause();
    if (this.#isTimedOut && index > 0n) this.#restart();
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
    for (const query of [...this.#queries.values()].slice(QUERIES_MAX)) {
      const message = `a client can have at most ${QUERIES_MAX} live queries`;
      query.setStale(new ConnectError(message, Code.ResourceExhausted));
    }
    const wanted = this.#wanted();
    if (!areSame(wanted, this.#open?.queries)) this.#reopen();
    if (wanted.length === 0) {
      this.#task?.end();
      this.#task = undefined;
      this.#rank.leave();
    } else if (!this.#task || this.#task.signal.aborted) {
      this.#task = this.#nodes.own(new Task());
      void this.#run(this.#task.signal);
    }
  }

  #reviewWaiters(): void {
    const open = this.#open;
    for (const waiter of this.#waiters) {
      if (!this.#task || open?.queries.every((query) => query.shows(waiter))) {
        this.#waiters.delete(waiter);
        waiter.resolve();
        this.#stopQuiet();
      }
    }
    const isBehind = open && [...this.#waiters].some((it) => !includes(open.position, it));
    if (!isBehind) this.#stopQuiet();
    else this.#quiet ??= setTimeout(() => this.#reopen(), QUIET_MS);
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
    this.#rank.endPause();
  }

  /** The cluster is back, so the stream need not wait for its next attempt. */
  #restart(): void {
    this.#isTimedOut = false;
    this.#task?.end();
    this.#reviewQueries();
  }

  async #run(signal: AbortSignal): Promise<void> {
    const pacer = new Pacer();
    const setStale = (error?: ConnectError) => {
      for (const query of this.#wanted()) query.setStale(error);
    };
    while (!signal.aborted) {
      let isBegun = false;
      try {
        const call = { signal, onFailure: () => setStale() };
        const { attempt, messages, mayLag, queries } = await this.#nodes.retry(call, this.#watch);
        isBegun = true;
        this.#isTimedOut = false;
        for await (const message of messages) {
          attempt.signal.throwIfAborted();
          const { index, updates } = message as unknown as WatchResponse;
          const position = { index: BigInt(index), stream: this.#streams };
          if (!this.#open) this.#reviewSoon();
          this.#open = { attempt, queries, position };
          const byQuery = new Map(updates.map((it) => [it.query ?? 0, it]));
          queries.forEach((query, at) => query.receive(position, byQuery.get(at)));
          this.#render();
          this.#rank.caughtUp(attempt);
          if (mayLag()) {
            // If each first response is this slow, later ones would never release a waiter.
            this.#review();
            this.#reopen();
          }
        }
        throw linkError(`${attempt.node} has ended the live queries`);
      } catch (thrown) {
        if (thrown === REPLACED || signal.aborted) continue;
        if (thrown === CROWDED) {
          if (this.#open) await this.#rank.pause(signal);
          if (!signal.aborted) this.#reopen();
          continue;
        }
        const error = ConnectError.from(thrown);
        this.#isTimedOut = !isBegun && error.code === Code.DeadlineExceeded;
        this.#reopen();
        setStale(isBegun && isInterruption(error) ? undefined : error);
        await pacer.pause(signal);
      }
    }
    if (signal.reason === CLOSED) {
      this.#rank.leave();
      setStale(CLOSED);
    }
  }

  readonly #watch = async (attempt: Attempt) => {
    const queries = this.#wanted();
    const sent = queries.map(({ method, request, digest }) => ({ method, request, digest }));
    this.#streams++;
    this.#rank.join(attempt.node);
    // A stale first response could take the page back in time.
    attempt.headers.delete("balsa-consistency");
    attempt.headers.set("accept", FRAMES);
    const stream = await open(this.#nodes, attempt, WATCH, { queries: sent });
    if (!hasFrames({ headers: stream.header })) throw this.#nodes.headerLost(attempt.node);
    return { ...stream, queries };
  };
}

function indexOf(headers: Headers): bigint {
  return BigInt(headers.get("balsa-index") ?? 0);
}
