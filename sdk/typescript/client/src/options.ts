import type { Registry } from "@bufbuild/protobuf";
import type { CallOptions } from "@connectrpc/connect";

export interface ClusterOptions {
  /** Commands apply once and in order, and are retried until they are confirmed. For pages. */
  reliable?: boolean;
  /** The bearer token for each attempt. `isRefused` asks for a new one instead of a cached one. */
  token?: (isRefused: boolean) => string | undefined | Promise<string | undefined>;
  /** Sent with all calls and live queries. */
  headers?: CallOptions["headers"];
  /** How long a call is tried, unless it has its own `timeoutMs`. The default is 30 000. */
  timeoutMs?: number;
  /** How long a node may take to answer. It doubles after each miss. The default is 5000. */
  attemptMs?: number;
  /** The types in fields of `google.protobuf.Any`, for streams, which are sent as JSON. */
  registry?: Registry;
  /** Replaces the global `fetch`. */
  fetch?: typeof fetch;
}
