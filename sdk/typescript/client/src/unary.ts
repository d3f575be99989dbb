// Queries, and commands that count once.

import { BinaryWriter } from "@bufbuild/protobuf/wire";
import { Code, ConnectError } from "@connectrpc/connect";
import type { Attempt } from "./attempt.ts";
import { Stopwatch, hasTime } from "./clock.ts";
import { OutcomeUnknownError, adviceOf, linkError, reasonOf } from "./errors.ts";
import type { Call, Nodes } from "./nodes.ts";
import { ofOneUser, retried } from "./tokens.ts";

/** Nodes replay an error for two minutes. A later attempt could run the command after all. */
export const RETRY_MS_MAX = 90_000;

export interface Unary<T> extends Call {
  path: string;
  body: Uint8Array<ArrayBuffer>;
  decode: (response: Uint8Array) => T;
  /** Hears that a command may apply from now on. */
  onSend?: () => void;
}

export interface Reply<T> {
  headers: Headers;
  message: T;
}

export async function query<T>(nodes: Nodes, call: Unary<T>): Promise<Reply<T>> {
  const age = new Stopwatch();
  const { headers, body } = await nodes.retry(call, (it) => exchange(nodes, it, call, age));
  return { headers, message: call.decode(body) };
}

/** Chooses the keys of a command. `isInDoubt`: an earlier attempt may have been applied. */
export interface Keys {
  next: (attempt: Attempt, isInDoubt: boolean) => Promise<string>;
  /** Returns the error that counts for a failed attempt. */
  refused?: (attempt: Attempt, error: ConnectError, isInDoubt: boolean) => ConnectError;
}

export async function command<T>(nodes: Nodes, call: Unary<T>, own?: Keys): Promise<Reply<T>> {
  const givenKey = new Headers(call.headers).get("idempotency-key");
  if (givenKey !== null && !hasTime(givenKey) && !givenKey.startsWith("sequence ")) {
    const why = `the idempotency-key ${JSON.stringify(givenKey)} is not a UUIDv7`;
    const advice = "so a retry after a restore could run again; take one from newKey() of the cluster";
    throw new ConnectError(`${why}, ${advice}`, Code.InvalidArgument);
  }
  const keys = own ?? oneKey(nodes, call.path, givenKey);
  let key = givenKey;
  // The time before a gate does not count.
  let age = call.gate ? undefined : new Stopwatch();
  // Whether an attempt may have been applied. A later refusal says nothing about that.
  let isInDoubt = false;
  // The same for an earlier call with the caller's key, also one of another process.
  let mayBeRepeated = givenKey !== null;

  async function send(attempt: Attempt) {
    age ??= new Stopwatch();
    key = await keys.next(attempt, isInDoubt);
    // Finding the key may have taken a request.
    attempt.allow(attempt.allowedMs);
    attempt.headers.set("idempotency-key", key);
    const wasInDoubt = isInDoubt;
    isInDoubt = true;
    call.onSend?.();
    try {
      return await exchange(nodes, attempt, call, age);
    } catch (thrown) {
      if (attempt.signal.aborted) throw thrown;
      const error = ConnectError.from(thrown);
      const reason = reasonOf(error);
      if (isOutcome(error) || reason === "KEY_REUSED") mayBeRepeated = false;
      if (isOutcome(error)) {
        isInDoubt = false;
      } else if (adviceOf(error) !== "same-key" && reason !== "KEY_FORGOTTEN") {
        isInDoubt = wasInDoubt;
      }
      if (reason === "KEY_FORGOTTEN" || reason === "KEY_INVALID") {
        // This node's clock may be wrong. The next command asks another one.
        nodes.clock.forget();
        nodes.leave(attempt.node);
      }
      throw keys.refused?.(attempt, error, isInDoubt) ?? error;
    }
  }

  try {
    const { token: provider, reliable } = nodes.options;
    const asked = provider && call.gate ? retried(provider) : provider;
    const token = asked && ofOneUser(asked, reliable, nodes.lastBearer);
    const { headers, body } = await nodes.retry({ ...call, token }, send);
    return { headers, message: call.decode(body) };
  } catch (error) {
    if (!key || !(isInDoubt || mayBeRepeated)) throw error;
    throw new OutcomeUnknownError(key, ConnectError.from(error));
  }
}

/** One UUIDv7 for all attempts, which end before nodes forget it. */
function oneKey(nodes: Nodes, path: string, givenKey: string | null): Keys {
  let first: { key: string; age: Stopwatch } | undefined;
  return {
    async next(attempt) {
      if (!first) await readClock(nodes, attempt, path);
      first ??= { key: givenKey ?? nodes.clock.newKey(), age: new Stopwatch() };
      const leftMs = RETRY_MS_MAX - first.age.ms;
      if (leftMs <= 0) throw new ConnectError("it is too late for a retry", Code.DeadlineExceeded);
      // The last attempt can take all the time that the call has.
      if (attempt.allowedMs >= leftMs) attempt.allow(Infinity);
      return first.key;
    },
  };
}

export function newKey(nodes: Nodes, call: Call): Promise<string> {
  return nodes.retry(call, async (attempt) => {
    await readClock(nodes, attempt, "/");
    attempt.end();
    return nodes.clock.newKey();
  });
}

export async function readClock(nodes: Nodes, attempt: Attempt, path: string): Promise<void> {
  if (nodes.clock.isRead) return;
  // This runs nothing and needs no right. Any answer has the time.
  const response = await attempt.request(path, { method: "OPTIONS" });
  await attempt.receive(response.arrayBuffer());
  if (!nodes.clock.isRead) {
    throw linkError(`${attempt.node} answered with HTTP ${response.status}`, "safe");
  }
}

/** Whether the module has run, so that all attempts with this key get this error. */
function isOutcome(error: ConnectError): boolean {
  const reason = reasonOf(error);
  return error.metadata.has("balsa-index") && (!reason || reason === "TRAP");
}

async function exchange(nodes: Nodes, attempt: Attempt, call: Unary<unknown>, age: Stopwatch) {
  const leftMs = Math.max(Math.ceil((call.timeoutMs ?? nodes.timeoutMs) - age.ms), 1000);
  if (leftMs < 1e10) attempt.headers.set("connect-timeout-ms", String(leftMs));
  const response = await attempt.post(call.path, call.body);
  const body = new BinaryWriter();
  for await (const chunk of attempt.chunks(response, attempt.allowedMs)) body.raw(chunk);
  attempt.end();
  return { headers: response.headers, body: body.finish() };
}
