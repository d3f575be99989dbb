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
  /** An `idempotency-key` with the cluster's time, to store before its command is sent. */
  newKey(options?: Pick<CallOptions, "signal" | "timeoutMs">): Promise<string>;

  /** With `reliable`, how many commands are not confirmed. `error` is why they have to wait. */
  readonly pending: Live<number>;

  /** The result of a query, kept up to date. All results are from one state of the cluster. */
  live<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
  ): Live<MessageShape<O>>;

  /** A list whose pages are live queries, with no gap and no row twice. */
  pages<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
  ): LivePages<MessageShape<O>>;

  /** Waits until all live queries show the commands for which this client has an answer. */
  synced(options?: Pick<CallOptions, "signal" | "timeoutMs">): Promise<void>;

  /** Each message of a feed, once. It outlasts outages, and fails if its cursor is too old. */
  follow<I extends DescMessage, O extends DescMessage>(
    method: DescMethodServerStreaming<I, O>,
    request: MessageInitShape<I>,
    options?: Pick<CallOptions, "signal" | "headers">,
  ): AsyncIterable<MessageShape<O>>;

  /** A value that is built from a feed, and again if its cursor is too old or its module new. */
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
