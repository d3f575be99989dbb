// Effects: requests to other services.

import type { Context } from "./context.ts";
import type { Handler, HttpResponse } from "./handler.ts";
import { type Init, encode } from "./message.ts";
import type { Effect } from "./native.d.ts";
import { declared, expectTopLevel, native } from "./runtime.ts";
import type { Method } from "./service.ts";
import type { Status } from "./status.ts";

const { percentEncode } = native;
/** Otherwise, a loop would send `/users/ann`, and then `/users/ann/bob`. */
const SENT = "this request has been sent; begin a new one for another path or query";

/** A literal, so that users' text cannot choose the path. */
type Constant<Path extends string> =
  Record<never, never> extends Record<Path, true>
    ? "a constant path; add other text with segment() or query()"
    : Path;

/** A request with an answer of type `A`. Its methods change it. Only sending it has an effect. */
class Request<A> {
  declare protected readonly effect: Effect;
  declare protected isSent?: true;

  constructor(effect: Effect) {
    this.effect = effect;
  }

  /** Sets a header, or metadata of gRPC. The value must be printable ASCII. */
  header(name: string, value: string): this {
    (this.effect.headers ??= []).push([name, value]);
    return this;
  }

  /** Names the idempotency key, so that the target recognizes the request after a restore. */
  key(key: string): this {
    this.effect.key = key;
    return this;
  }

  /** Has it sent if this command succeeds, and returns its idempotency key. */
  send<Tag>(_ctx: Context, handler: Handler<Tag, A>, tag: NoInfer<Init<Tag>>): string {
    if (handler?.id === undefined) throw new TypeError("send needs a result of handler()");
    this.isSent = true;
    return native.sendEffect(this.effect, handler.id, tag);
  }

  /** The same without a handler. Only operators see a failure. */
  sendAndForget(_ctx: Context): string {
    this.isSent = true;
    return native.sendEffect(this.effect);
  }
}

export class HttpRequest extends Request<HttpResponse> {
  /** Appends one segment, encoded. Sending throws if a server could read it as another path. */
  segment(text: string): this {
    if (this.isSent) throw new TypeError(SENT);
    // The host refuses `/users//`. It accepts `/users/`, which can mean all users.
    this.effect.path += (this.effect.path.endsWith("/") ? "" : "/") + (percentEncode(text) || "/");
    return this;
  }

  /** Appends a constant to the path as it is. */
  path<Path extends string>(rest: Constant<Path>): this {
    if (this.isSent) throw new TypeError(SENT);
    this.effect.path += rest;
    return this;
  }

  /** Adds a parameter to the query, encoded. */
  query(name: string, text: string): this {
    if (this.isSent) throw new TypeError(SENT);
    const before = this.effect.query ? `${this.effect.query}&` : "";
    this.effect.query = `${before}${percentEncode(name)}=${percentEncode(text)}`;
    return this;
  }

  body(contentType: string, body: string | Uint8Array): this {
    if (body === undefined) throw new TypeError("the body of the request is undefined");
    this.effect.body = body;
    return this.header("content-type", contentType);
  }

  form(fields: Readonly<Record<string, string>>): this {
    if (Symbol.iterator in fields) throw new TypeError("a form takes a plain object");
    return this.body("application/x-www-form-urlencoded", native.formEncode(fields));
  }

  json(value: unknown): this {
    return this.body("application/json", JSON.stringify(value));
  }
}

/** Begins a request, with a path below the target's URL. */
type Begin = <Path extends string>(path: Constant<Path>) => HttpRequest;

/** A service that an operator has configured under a name. */
export interface Target {
  get: Begin;
  post: Begin;
  put: Begin;
  patch: Begin;
  delete: Begin;
  grpc<In, Out>(
    method: Method<"command" | "query", In, Out>,
    request: NoInfer<Init<In>>,
  ): Request<Out | Status>;
  /** Ends the attempts of a waiting effect. Its handler still runs once. */
  withdraw(ctx: Context, key: string): void;
}

/** Declares a target. */
export function target(name: string): Target {
  expectTopLevel(`the target "${name}"`);
  declared.targets.add(name);
  const begin = (method: Effect["method"]) => (path: string) => {
    const at = path.indexOf("?");
    if (at < 0) return new HttpRequest({ target: name, method, path });
    const query = path.slice(at + 1) || undefined;
    return new HttpRequest({ target: name, method, path: path.slice(0, at), query });
  };
  return {
    get: begin("GET"),
    post: begin("POST"),
    put: begin("PUT"),
    patch: begin("PATCH"),
    delete: begin("DELETE"),
    grpc: ({ path, input }, request) =>
      new Request({ target: name, method: "GRPC", path, body: encode(input, request) }),
    withdraw: (_ctx, key) => native.withdraw(name, key),
  };
}
