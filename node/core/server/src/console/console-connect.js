// Calls in the Connect protocol, and an operator's session.

import { notice } from "./console-dom.js";
import { decode, hex, joined } from "./console-text.js";

/** @import { Bytes } from "./console-text.js" */

/**
 * @typedef {{ token?: string, key?: string, signal?: AbortSignal }} Options
 * @typedef {{ debug?: { reason?: string, metadata?: Record<string, string> } }} Detail
 */

export const ADMIN = "balsa.admin.v1.Admin/";
export const OPERATOR = "balsa.admin.v1.Operator/";
const ENDED = "Your session has ended: `balsa console` prints a new link.";

/**
 * @type {{ session: string, operator?: string, operate?: string[],
 *   madeUpUsers?: Record<string, string> } | undefined}
 */
export let session = JSON.parse(sessionStorage.getItem("session") ?? "null");

/**
 * Why a call failed: its code, such as `not_found`, its reason, such as `NO_LEADER`, and whether it
 * can be tried again (docs/reference/errors.md).
 */
export class Failure extends Error {
  /** @param {{ code?: string, message?: string, details?: Detail[] }} error */
  constructor({ code, message, details = [] }) {
    super(message || code);
    this.code = code;
    const info = details.find((detail) => detail.debug?.reason)?.debug;
    this.reason = info?.reason;
    this.retry = info?.metadata?.retry;
  }
}

/** How far the node's clock is ahead of the browser's, which may be wrong. */
let clockOffsetMs = 0;

/** A UUIDv7 with the node's time, so that the cluster recognizes a late retry. */
export function newKey() {
  const time = (Date.now() + clockOffsetMs).toString(16).padStart(12, "0");
  const random = hex(crypto.getRandomValues(new Uint8Array(9)));
  const digits = `${time}7${random.slice(0, 3)}8${random.slice(3)}`;
  return digits.replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

/**
 * @type {(method: string, type: string, body: BodyInit, options?: Options) => Promise<Response>}
 */
export async function post(method, type, body, { token, key, signal } = {}) {
  /** @type {Record<string, string>} */
  const headers = { "content-type": `application/${type}`, "connect-protocol-version": "1" };
  if (token) headers.authorization = `Bearer ${token}`;
  if (key) headers["idempotency-key"] = key;
  const response = await fetch(`/${method}`, { method: "POST", headers, body, signal })
    .catch((error) => {
      if (signal?.reason?.name === "AbortError") throw error;
      throw new Failure({ code: "unavailable", message: "the node does not answer" });
    });
  // The header has whole seconds. Rounded down, a new key could be as old as a short window.
  const nodeMs = Date.parse(response.headers.get("date") ?? "") + 1000;
  if (nodeMs) clockOffsetMs = nodeMs - Date.now();

  if (response.headers.get("balsa-session") === "none") expire(token);
  if (response.ok) return response;
  const text = await response.text();
  let failure = { code: `HTTP ${response.status}`, message: text };
  if (response.headers.get("content-type") === "application/json") failure = JSON.parse(text);
  throw new Failure(failure);
}

/** @type {(method: string, request?: object, options?: Options) => Promise<any>} */
export async function call(method, request = {}, options = {}) {
  return (await post(method, "json", JSON.stringify(request), options)).json();
}

/**
 * Calls a method that returns a stream; yields its messages.
 * @type {(method: string, type: string, message: Bytes, options: Options) =>
 *   AsyncGenerator<Bytes>}
 */
export async function* stream(method, type, message, options) {
  const prefix = new DataView(new ArrayBuffer(5));
  prefix.setUint32(1, message.length);
  const response = await post(method, `connect+${type}`, new Blob([prefix, message]), options);
  const reader = /** @type {ReadableStream<Bytes>} */ (response.body).getReader();
  try {
    for (let held = new Uint8Array(); ;) {
      const { value } = await reader.read().catch(() => ({ value: undefined }));
      if (!value) throw new Failure({ code: "unavailable", message: "the stream ended early" });
      held = joined(held, value);
      while (held.length >= 5) {
        const end = 5 + new DataView(held.buffer, held.byteOffset).getUint32(1);
        if (held.length < end) break;
        const [flags, message] = [held[0], held.subarray(5, end)];
        held = held.subarray(end);
        if (flags & 2) {
          const { error } = JSON.parse(decode(message));
          if (error) throw new Failure(error);
          return;
        }
        yield message;
      }
    }
  } finally {
    reader.cancel().catch(() => {});
  }
}

/**
 * Runs an operator's call. Its session may have ended with the node, or after an hour.
 * @type {<T>(work: (options: Options) => Promise<T>) => Promise<T>}
 */
export async function operate(work) {
  const token = session?.session;
  try {
    return await work({ token });
  } catch (error) {
    if (!(error instanceof Failure && error.reason === "UNKNOWN_METHOD")) throw error;
    expire(token);
    throw new Error(ENDED, { cause: error });
  }
}

/** @type {(method: string, request: object) => Promise<any>} */
export const operator = (method, request) =>
  operate((options) => call(OPERATOR + method, request, options));
/** @param {string} right */
export const may = (right) => session?.operate?.includes(right);

function forget() {
  session = undefined;
  sessionStorage.removeItem("session");
}

/** @param {string} [token] A late response can be about an earlier session. */
function expire(token) {
  if (!token || token !== session?.session) return;
  forget();
  notice(ENDED, true);
}

/** Ends the session on the node, so that a copy of its token is useless. */
export async function leave() {
  await call(`${ADMIN}EndConsoleSession`, { session: session?.session });
  forget();
}

/** Exchanges the token of a link for a session, and removes it from the address. */
export async function enter() {
  const token = location.hash.match(/^#token=(\w+)$/)?.[1];
  if (!token) return;
  history.replaceState(null, "", location.pathname);
  const begun = await call(`${ADMIN}ConsoleSession`, { token });
  if (session) await leave();
  session = begun;
  notice("");
  sessionStorage.setItem("session", JSON.stringify(session));
}
