// Failover and retries, for all kinds of calls.

import type { DescMethod } from "@bufbuild/protobuf";
import { type CallOptions, Code, ConnectError } from "@connectrpc/connect";
import { Attempt } from "./attempt.ts";
import { Clock } from "./clock.ts";
import { CLOSED, adviceOf, reasonOf } from "./errors.ts";
import type { ClusterOptions } from "./options.ts";
import { Task, backoffMs, pause } from "./task.ts";
import { tokenOf } from "./tokens.ts";

/** These do not tell whether nodes send their time. */
const GATEWAY_ERRORS = [502, 503, 504];

export interface Call extends Pick<CallOptions, "signal" | "timeoutMs" | "headers"> {
  /** Hears of each failed attempt. */
  onFailure?: (error?: ConnectError) => void;
  /** Replaces that of the cluster. */
  token?: ClusterOptions["token"];
  /** Each attempt waits for this. The call's time begins with the first one. */
  gate?: () => Promise<void>;
}

export class Nodes {
  readonly options: ClusterOptions;
  readonly timeoutMs: number;
  readonly clock = new Clock();
  /** All calls go to this node, until it fails. */
  current: string;
  /** The token of the last attempt. */
  lastBearer: string | undefined;
  readonly #urls: string[];
  readonly #attemptMs: number;
  readonly #tasks = new Set<Task>();
  #isClosed = false;

  constructor(urls: readonly string[], options: ClusterOptions) {
    this.#urls = [...new Set(urls.map(baseUrl))];
    if (!this.#urls[0]) throw new TypeError("a cluster needs the URL of at least one node");
    this.current = this.#urls[0];
    this.options = options;
    this.timeoutMs = positive("timeoutMs", options.timeoutMs ?? 30_000);
    this.#attemptMs = positive("attemptMs", options.attemptMs ?? 5000);
    if (new Headers(options.headers).has("idempotency-key")) {
      throw new TypeError("an idempotency-key belongs in the headers of one call");
    }
  }

  /** Lets a task end when the cluster is closed. */
  own<T extends Task>(task: T): T {
    if (this.#isClosed) task.end(CLOSED);
    if (!task.signal.aborted) this.#tasks.add(task);
    task.signal.addEventListener("abort", () => this.#tasks.delete(task));
    return task;
  }

  close(): void {
    this.#isClosed = true;
    for (const task of this.#tasks) task.end(CLOSED);
  }

  /** Moves on to the next node, unless another call has done so. */
  leave(node: string): void {
    if (node !== this.current) return;
    this.current = this.#urls[(this.#urls.indexOf(node) + 1) % this.#urls.length] ?? node;
  }

  /** Leaves a node whose stream lacks the form that was asked for, and returns the error. */
  headerLost(node: string): ConnectError {
    this.leave(node);
    const message = `${node} has sent another kind of stream; does a proxy remove headers?`;
    return new ConnectError(message, Code.Unimplemented);
  }

  /** Repeats `run` as its errors advise. The caller must end the attempt that succeeds. */
  async retry<T>(call: Call, run: (attempt: Attempt) => Promise<T>): Promise<T> {
    const headers = new Headers(this.options.headers);
    new Headers(call.headers).forEach((value, name) => headers.set(name, value));
    const token = headers.has("authorization") ? undefined : (call.token ?? this.options.token);
    const timeoutMs = call.timeoutMs ?? this.timeoutMs;
    const task = this.own(new Task(call.signal)).limit(call.gate ? Infinity : timeoutMs);
    let attemptMs = this.#attemptMs;
    let isRefused = false;
    let last: ConnectError | undefined;
    try {
      // The first token tells who the user is, so it cannot wait. If it fails, so do attempts.
      if (call.gate && token && !task.signal.aborted) tokenOf(token, false).catch(() => {});
      for (let failures = 0; !task.signal.aborted; failures++) {
        if (call.gate) {
          await task.wait(call.gate()).catch(() => {});
          if (task.signal.aborted) break;
          if (failures === 0) task.limit(timeoutMs);
        }
        const attempt = this.own(new Attempt(call.signal, this.current, headers, this.#fetch));
        try {
          const bearer = await task.wait(token && tokenOf(token, isRefused));
          if (token) this.lastBearer = bearer;
          if (bearer) attempt.headers.set("authorization", `Bearer ${bearer}`);
          attempt.allow(attemptMs);
          return await task.wait(run(attempt));
        } catch (error) {
          attempt.end();
          if (task.signal.aborted) {
            // Otherwise, calls with short deadlines would stay at a frozen node.
            if (ConnectError.from(error).code === Code.DeadlineExceeded) this.leave(attempt.node);
            break;
          }
          last = ConnectError.from(error);
        }
        call.onFailure?.(last);
        isRefused = Boolean(token) && !isRefused && isTokenRefused(last);
        if (isRefused) continue;
        if (adviceOf(last) === "never") throw last;
        // Without a time limit, one attempt on a dead connection could otherwise take hours.
        if (attempt.wasSilent && !(call.gate && attemptMs >= 8 * this.#attemptMs)) attemptMs *= 2;
        // A caller that exceeds its rate is not to try its luck elsewhere.
        if (!last.metadata.has("retry-after")) this.leave(attempt.node);
        const pushbackMs = Number(last.metadata.get("grpc-retry-pushback-ms")) || 0;
        await pause(pushbackMs + backoffMs(failures, 2000), task.signal);
      }
      throw gaveUp(ConnectError.from(task.signal.reason), last);
    } finally {
      task.end();
    }
  }

  readonly #fetch: typeof fetch = async (url, init) => {
    const response = await (this.options.fetch ?? fetch)(url, init);
    if (response.headers.has("date") || !GATEWAY_ERRORS.includes(response.status)) {
      this.clock.read(response.headers);
    }
    return response;
  };
}

export function pathOf(method: DescMethod): string {
  return `/${method.parent.typeName}/${method.name}`;
}

/** Whether a new token may help. */
export function isTokenRefused(error: ConnectError): boolean {
  return reasonOf(error) === "UNAUTHENTICATED";
}

/** Adds the last failure to the error of a deadline or a cancellation. */
export function gaveUp(end: ConnectError, last: ConnectError | undefined): ConnectError {
  if (!last) return end;
  // The last failure can itself be such a deadline.
  const why = last.rawMessage.replace(`${end.rawMessage}: `, "");
  const error = new ConnectError(`${end.rawMessage}: ${why}`, end.code, last.metadata);
  return Object.assign(error, { details: last.details, cause: last });
}

function baseUrl(text: string): string {
  if (!/^https?:\/\/[^/?#@][^?#@]*$/i.test(text)) {
    throw new TypeError(`${JSON.stringify(text)} is not a URL such as "http://127.0.0.1:6100"`);
  }
  return new URL(text).href.replace(/\/+$/, "");
}

function positive(name: string, ms: number): number {
  if (!(ms > 0)) throw new RangeError(`${name} must be above 0, and is ${ms}`);
  return ms;
}
