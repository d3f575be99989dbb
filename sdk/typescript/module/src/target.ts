// Effects: requests to other services.

import type { Context } from "./context.ts";
import type { Handler, HttpResponse } from "./handler.ts";
import { type Init, encode } from "./message.ts";
import type { Effect } from "./native.d.ts";
import { declared, expectTopLevel, native } from "./runtime.ts";
import type { Method } from "./service.ts";
import type { Status } from "./status.ts";

const { percentEncode } = native;
const USED_UP =
  "this request is used up; go on with the one that its method has returned, or begin a new one";

/** A literal, so that users' text cannot choose the path. */
type Constant<Path extends string> =
  Record<never, never> extends Record<Path, true>
    ? "a constant path; add other text with segment() or query()"
    : Path;

/** A request that has a name or a key. The compiler's error shows the property, and so the fix. */
export interface Named {
  readonly "add .name(..) before sending, such as .name(`pay-${payee}`)": true;
}

/**
 * A request with an answer of type `A`. Only sending it has an effect.
 *
 * Each method that returns a request uses this one up, like a move in Rust. If it changed this one,
 * two branches would mix; if it made a copy, a result that is not assigned would be lost.
 */
class Request<A> {
  declare private effect: Effect | undefined;

  constructor(effect: Effect) {
    this.effect = effect;
  }

  protected take(): Effect {
    const effect = this.effect ?? usedUp();
    this.effect = undefined;
    return effect;
  }

  /** The next request, which has the effect that this one has given up. */
  protected with(effect: Effect): this {
    return new (this.constructor as Maker<this>)(effect);
  }

  /** Sets a header, or metadata of gRPC. The value must be printable ASCII. */
  header(name: string, value: string): this {
    const effect = this.take();
    (effect.headers ??= []).push([name, value]);
    return this.with(effect);
  }

  /**
   * Names the effect by who or what it is for, such as `pay-ann`, without a generated id or a time.
   * Its idempotency key is derived from the name, which must be unique only within this run.
   */
  name(name: string): this & Named {
    const effect = this.take();
    effect.name = name;
    return this.with(effect) as this & Named;
  }

  /** Chooses the idempotency key, in place of a name. The target gets the key unchanged. */
  key(key: string): this & Named {
    const effect = this.take();
    effect.key = key;
    return this.with(effect) as this & Named;
  }

  /** Has it sent if this command succeeds, and returns its idempotency key. */
  send<Tag>(
    this: Request<A> & Named,
    _ctx: Context,
    handler: Handler<Tag, A>,
    tag: NoInfer<Init<Tag>>,
  ): string {
    if (handler?.id === undefined) throw new TypeError("send needs a result of handler()");
    return native.sendEffect(this.effect ?? usedUp(), handler.id, tag);
  }

  /** The same without a handler. Only operators see a failure. */
  sendAndForget(this: Request<A> & Named, _ctx: Context): string {
    return native.sendEffect(this.effect ?? usedUp());
  }
}

type Maker<R> = new (effect: Effect) => R;

function usedUp(): never {
  throw new TypeError(USED_UP);
}

/** Each method uses up the request before it, so write `request = request.header(...)`. */
export class HttpRequest extends Request<HttpResponse> {
  /** Appends one segment, encoded. Sending throws if a server could read it as another path. */
  segment(text: string): this {
    const effect = this.take();
    // The host refuses `/users//`. It accepts `/users/`, which can mean all users.
    effect.path += (effect.path.endsWith("/") ? "" : "/") + (percentEncode(text) || "/");
    return this.with(effect);
  }

  /** Appends a constant to the path as it is. */
  path<Path extends string>(rest: Constant<Path>): this {
    const effect = this.take();
    effect.path += rest;
    return this.with(effect);
  }

  /** Adds a parameter to the query, encoded. */
  query(name: string, text: string): this {
    const effect = this.take();
    const before = effect.query ? `${effect.query}&` : "";
    effect.query = `${before}${percentEncode(name)}=${percentEncode(text)}`;
    return this.with(effect);
  }

  /** Sets the body, and its `content-type`. */
  body(contentType: string, body: string | Uint8Array): this {
    if (body === undefined) throw new TypeError("the body of the request is undefined");
    const effect = this.take();
    effect.body = body;
    (effect.headers ??= []).push(["content-type", contentType]);
    return this.with(effect);
  }

  /** Sets the body to these fields, as `application/x-www-form-urlencoded`. */
  form(fields: Readonly<Record<string, string>>): this {
    if (Symbol.iterator in fields) throw new TypeError("a form takes a plain object");
    return this.body("application/x-www-form-urlencoded", native.formEncode(fields));
  }

  /** Sets the body to this value, as `application/json`. */
  json(value: unknown): this {
    return this.body("application/json", JSON.stringify(value));
  }
}

/** Begins a request, with a path below the target's URL. */
type Begin = <Path extends string>(path: Constant<Path>) => HttpRequest;

/** A service that an operator has configured under a name. */
export interface Target {
  /** @internal */
  readonly name?: string;
  get: Begin;
  post: Begin;
  put: Begin;
  patch: Begin;
  delete: Begin;
  /** Begins a gRPC request. Its handler comes from `handler.grpc`. */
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
    name,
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
