import type { Registry } from "@bufbuild/protobuf";
import type { CallOptions } from "@connectrpc/connect";

export interface ClusterOptions {
  /**
   * Commands apply once and in order, and are retried until they are confirmed. Set it in browsers.
   *
   * Eight commands are under way at once: 20 a second with a round trip of 400 ms. Commands have no
   * time limit unless you set `timeoutMs`, and their time in the queue does not count. A request
   * must reach a node within 30 s, so give one that may be too large for that a `timeoutMs`.
   *
   * Queries and commands that wait bypass the queue. A command with your own idempotency key goes
   * alone, and is retried for 90 s. Without this option, that limit applies to all commands.
   */
  reliable?: boolean;
  /**
   * The bearer token for each attempt. If a node rejects it, the client calls this with `isRefused`
   * and tries once more: return a new token then. Live queries and feeds do the same when their
   * token expires. With `reliable`, commands wait while this throws.
   *
   * A command keeps the user that it was called with, so it accepts a new JWT only with the same
   * issuer and subject. Other tokens do not tell their user. If one of those is rejected, the
   * command fails with `reliable`, and otherwise uses the new token.
   */
  token?: (isRefused: boolean) => string | undefined | Promise<string | undefined>;
  /** Sent with all calls, live queries and feeds. */
  headers?: CallOptions["headers"];
  /** How long a call is tried, unless it has its own `timeoutMs`. The default is 30 000. */
  timeoutMs?: number;
  /**
   * How long a node may be silent. It doubles after each miss of a call. The default is 5000.
   *
   * It includes sending the request, so raise it for large requests on slow links. Live queries and
   * feeds notice a frozen node after 15 s plus this time; live queries also by the next command.
   */
  attemptMs?: number;
  /** The types in fields of `google.protobuf.Any`, for streams, which are sent as JSON. */
  registry?: Registry;
  /** Replaces the global `fetch`, for example to use a client certificate. */
  fetch?: typeof fetch;
}
