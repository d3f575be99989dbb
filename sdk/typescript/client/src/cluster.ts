import {
  type DescMessage,
  type DescMethodServerStreaming,
  type DescMethodUnary,
  type MessageInitShape,
  type MessageShape,
  create,
  fromBinary,
  toBinary,
} from "@bufbuild/protobuf";
import type { CallOptions, Transport } from "@connectrpc/connect";
import { Feed } from "./feed.ts";
import { LiveQueries } from "./live.ts";
import { type Reducer, mirror } from "./mirror.ts";
import { Nodes, pathOf } from "./nodes.ts";
import type { ClusterOptions } from "./options.ts";
import { Outbox } from "./outbox.ts";
import { type LivePages, pages } from "./pages.ts";
import type { Live } from "./store.ts";
import { Task } from "./task.ts";
import { limitOf, transport } from "./transport.ts";
import { newKey } from "./unary.ts";

/** A transport for `createClient` of connect-es, and the live queries of one user. */
export interface Cluster extends Transport {
  /**
   * An `idempotency-key` to store just before its command is sent. It has the cluster's time, so
   * the device's clock may be wrong. The client reads that time with an OPTIONS request at first.
   *
   * A key that is not a UUIDv7, such as `order-17`, fails with INVALID_ARGUMENT. To count an order
   * once for ever, put its id into the request, and let the module reject an id that it has stored.
   */
  newKey(options?: Pick<CallOptions, "signal" | "timeoutMs">): Promise<string>;

  /** With `reliable`, how many commands are not confirmed. `error` is why they have to wait. */
  readonly pending: Live<number>;

  /**
   * The result of a query, kept up to date while it has subscribers. All results are from one state
   * of the cluster. On a slow link they skip to the newest state, because a stream that has carried
   * 64 KiB is replaced once it is 10 s old.
   */
  live<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
  ): Live<MessageShape<O>>;

  /**
   * A list whose pages are live queries, with no gap and no row twice. It is stale while a page
   * loads. The last page keeps its size. The others shrink and grow, and are divided when they get
   * too large. A list that grows by itself beyond 64 pages drops its last ones.
   */
  pages<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
  ): LivePages<MessageShape<O>>;

  /**
   * Waits until all live queries show the commands for which this client has a response. It does
   * not wait for feeds. If a command has changed no result, this takes 100 ms and a new stream.
   */
  synced(options?: Pick<CallOptions, "signal" | "timeoutMs">): Promise<void>;

  /**
   * Each message of a feed, once, on a stream of its own. It outlasts outages, and fails if its
   * cursor is too old. The feed's next version goes on at that cursor, even if it selects other
   * entries. Use this for a `Journal`, which begins at its oldest kept event.
   */
  follow<I extends DescMessage, O extends DescMessage>(
    method: DescMethodServerStreaming<I, O>,
    request: MessageInitShape<I>,
    options?: Pick<CallOptions, "signal" | "headers">,
  ): AsyncIterable<MessageShape<O>>;

  /**
   * A value that is built from a map's feed. It shows only whole commands, and is stale until it
   * has caught up: at first, after a reconnect, and when it lags over 2 s on a slow link.
   *
   * If the cursor is too old, or the module or its settings change, it builds a new value, and
   * shows the old one meanwhile. If the module ends the stream, the value stays, and is stale.
   */
  mirror<I extends DescMessage, O extends DescMessage, T>(
    method: DescMethodServerStreaming<I, O>,
    request: MessageInitShape<I>,
    reducer: Reducer<MessageShape<O>, T>,
  ): Live<T>;

  /** Ends all calls, live queries and feeds, and refuses new ones. For a change of the user. */
  close(): void;
}

/** Calls the nodes at these URLs: the first one, and the next when one fails. */
export function cluster(urls: string | readonly string[], options: ClusterOptions = {}): Cluster {
  const nodes = new Nodes(typeof urls === "string" ? [urls] : urls, options);
  const queries = new LiveQueries(nodes);
  const outbox = new Outbox(nodes);
  const live: Cluster["live"] = (method, request) => {
    const body = toBinary(inputOf(method), create(method.input, request));
    return queries.live(pathOf(method), body, (bytes) => fromBinary(method.output, bytes));
  };
  return {
    ...transport(nodes, queries, outbox),
    pending: outbox.pending,
    newKey({ signal, timeoutMs } = {}) {
      return newKey(nodes, { signal, timeoutMs: limitOf(timeoutMs) });
    },
    live,
    pages(method, request) {
      return pages(method, create(inputOf(method), request), (page) => live(method, page));
    },
    synced({ signal, timeoutMs } = {}) {
      const task = nodes.own(new Task(signal)).limit(limitOf(timeoutMs) ?? nodes.timeoutMs);
      return queries.synced(task).finally(() => task.end());
    },
    follow(method, request, { signal, headers } = {}) {
      const feed = new Feed(nodes, method, create(inputOf(method), request));
      return feed.follow({ signal, headers, timeoutMs: Infinity });
    },
    mirror(method, request, reducer) {
      return mirror(nodes, new Feed(nodes, method, create(inputOf(method), request)), reducer);
    },
    close: () => nodes.close(),
  };
}

function inputOf<I extends DescMessage>(method: { input: I }): I {
  if (method?.input) return method.input;
  throw new TypeError("the method must be one such as Counter.method.get");
}
