// One try of a call, at one node.

import { Code, ConnectError } from "@connectrpc/connect";
import { type JsonError, errorFromJson, linkError, reasonOf } from "./errors.ts";
import { FRAMES } from "./frames.ts";
import { Task } from "./task.ts";

/** The errors of Node.js for which nothing was sent. Browsers do not tell. */
const UNSENT = /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT|bad port)$/;
const REFUSALS: Record<number, Code> = {
  401: Code.Unauthenticated,
  403: Code.PermissionDenied,
  404: Code.Unimplemented,
  405: Code.Unimplemented,
  413: Code.ResourceExhausted,
  415: Code.Unimplemented,
  431: Code.ResourceExhausted,
};

export class Attempt extends Task {
  readonly node: string;
  readonly headers: Headers;
  readonly #fetch: typeof fetch;
  allowedMs = Infinity;
  wasSilent = false;
  /** Whether a proxy has answered that it will not pass this request on. */
  wasBlocked = false;

  constructor(parent: AbortSignal | undefined, node: string, headers: Headers, send: typeof fetch) {
    super(parent);
    this.node = node;
    this.headers = new Headers(headers);
    this.#fetch = send;
  }

  /** Gives the node this long from now. */
  allow(ms: number): void {
    this.allowedMs = ms;
    this.limit(ms, () => {
      this.wasSilent = true;
      return linkError(`${this.node} was silent for ${ms} ms`);
    });
  }

  request(path: string, init: RequestInit): Promise<Response> {
    return this.receive(this.#fetch(this.node + path, { ...init, signal: this.signal }));
  }

  /** Sends bytes for a single response, or JSON for a stream. Throws the error in the answer. */
  async post(path: string, body: Uint8Array<ArrayBuffer> | string): Promise<Response> {
    const [sent, expected] = typeof body === "string" ? ["json", "x-ndjson"] : ["proto", "proto"];
    this.headers.set("content-type", `application/${sent}`);
    const response = await this.request(path, { method: "POST", headers: this.headers, body });
    const { ok, status, headers } = response;
    const type = headers.get("content-type");
    if (ok && (type?.startsWith(`application/${expected}`) || hasFrames(response))) return response;

    const text = await this.receive(response.text());
    const error = parseError(text, headers);
    if (error && (reasonOf(error) || headers.has("balsa-index"))) throw error;
    this.wasBlocked = status >= 400 && status < 500 && ![408, 421, 425, 429, 499].includes(status);
    const message = `${this.node} answered with HTTP ${status}: ${text.slice(0, 300).trim()}`;
    throw REFUSALS[status] ? new ConnectError(message, REFUSALS[status]) : linkError(message);
  }

  /** Reads a body. The node has `silenceMs` for each part, so a slow link is no frozen node. */
  async *chunks(response: Response, silenceMs: number): AsyncGenerator<Uint8Array, void> {
    const reader = response.body?.getReader();
    while (reader) {
      // The time that the consumer takes does not count.
      this.allow(silenceMs);
      const { done, value } = await this.receive(reader.read());
      this.allow(Infinity);
      if (done) return;
      yield value;
    }
  }

  /** Waits for the network, and explains its errors. */
  async receive<T>(promise: Promise<T>): Promise<T> {
    try {
      return await promise;
    } catch (error) {
      this.signal.throwIfAborted();
      const { message, cause } = error as { message: string; cause?: Error & { code?: string } };
      let why = cause?.message || cause?.code || message;
      if (new URL(this.node).port === "6000") why += "; fetch refuses port 6000";
      else if ("location" in globalThis) why += "; is it down, or this page not in [web] origins?";
      const isUnsent = UNSENT.test(cause?.code ?? cause?.message ?? "");
      throw linkError(`no answer from ${this.node}: ${why}`, isUnsent ? "safe" : "same-key");
    }
  }
}

/** A proxy may have added a space. */
export function hasFrames({ headers }: Pick<Response, "headers">): boolean {
  return headers.get("content-type")?.replace(" ", "") === FRAMES;
}

function parseError(text: string, headers: Headers): ConnectError | undefined {
  try {
    return errorFromJson(JSON.parse(text) as JsonError, headers);
  } catch {
    return undefined;
  }
}
