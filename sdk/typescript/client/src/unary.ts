// Queries, and commands that count once.

import { Code, ConnectError } from "@connectrpc/connect";
import type { Attempt } from "./attempt.ts";
import { Stopwatch } from "./clock.ts";
import { OutcomeUnknownError, adviceOf, reasonOf } from "./errors.ts";
import type { Call, Nodes } from "./nodes.ts";

/** Nodes remember a key for two minutes. Later, one without a time would run again. */
const RETRY_MS_MAX = 90_000;

export interface Unary extends Call {
  path: string;
  body: Uint8Array<ArrayBuffer>;
}

export interface Reply {
  headers: Headers;
  body: Uint8Array;
}

export function query(nodes: Nodes, call: Unary): Promise<Reply> {
  const age = new Stopwatch();
  return nodes.retry(call, (attempt) => exchange(nodes, attempt, call, age));
}

export async function command(nodes: Nodes, call: Unary): Promise<Reply> {
  const age = new Stopwatch();
  const givenKey = new Headers(call.headers).get("idempotency-key");
  let first: { key: string; age: Stopwatch } | undefined;
  // Whether an attempt may have been applied. A later refusal says nothing about that.
  let isInDoubt = false;

  async function send(attempt: Attempt): Promise<Reply> {
    if (!first && !nodes.clock.isRead) {
      // This runs nothing and needs no right. Any answer has the time.
      const response = await attempt.request(call.path, { method: "OPTIONS" });
      await attempt.receive(response.arrayBuffer());
    }
    first ??= { key: givenKey ?? nodes.clock.newKey(), age: new Stopwatch() };
    const leftMs = RETRY_MS_MAX - first.age.ms;
    if (leftMs <= 0) throw new ConnectError("it is too late for a retry", Code.DeadlineExceeded);
    // The last attempt can take all the time that the call has.
    attempt.allow(attempt.allowedMs < leftMs ? attempt.allowedMs : Infinity);
    attempt.headers.set("idempotency-key", first.key);
    const wasInDoubt = isInDoubt;
    isInDoubt = true;
    try {
      return await exchange(nodes, attempt, call, age);
    } catch (thrown) {
      if (attempt.signal.aborted) throw thrown;
      const error = ConnectError.from(thrown);
      const reason = reasonOf(error);
      if (isOutcome(error)) isInDoubt = false;
      else if (adviceOf(error) !== "same-key" && reason !== "KEY_FORGOTTEN") isInDoubt = wasInDoubt;
      if (givenKey === null && (reason === "KEY_FORGOTTEN" || reason === "KEY_INVALID")) {
        // This node's clock may be wrong. The next command asks another one.
        nodes.clock.forget();
        nodes.leave(attempt.node);
      }
      throw error;
    }
  }

  try {
    return await nodes.retry(call, send);
  } catch (error) {
    throw first && isInDoubt ? new OutcomeUnknownError(first.key, ConnectError.from(error)) : error;
  }
}

/** Whether the module has run, so that all attempts with this key get this error. */
function isOutcome(error: ConnectError): boolean {
  const reason = reasonOf(error);
  return error.metadata.has("balsa-index") && (!reason || reason === "TRAP");
}

async function exchange(nodes: Nodes, attempt: Attempt, call: Unary, age: Stopwatch) {
  const leftMs = Math.max(Math.ceil((call.timeoutMs ?? nodes.timeoutMs) - age.ms), 1000);
  if (leftMs < 1e10) attempt.headers.set("connect-timeout-ms", String(leftMs));
  const response = await attempt.post(call.path, call.body);
  const body = new Uint8Array(await attempt.receive(response.arrayBuffer()));
  attempt.end();
  return { headers: response.headers, body };
}
