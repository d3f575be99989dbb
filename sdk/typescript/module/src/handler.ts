// The outcomes of effects.

import type { Context, Done } from "./context.ts";
import type { HttpAnswer, Id } from "./native.d.ts";
import { action, declare, native } from "./runtime.ts";
import type { Method } from "./service.ts";
import { Status } from "./status.ts";
import { type ValueType, storedAs } from "./value.ts";

/** The final answer of an HTTP target. */
export interface HttpResponse {
  readonly status: number;
  /** Whether the status is 200 to 299. */
  readonly isSuccess: boolean;
  readonly body: Uint8Array;
  /** `content-type`, `etag`, `location`, or one of the target's `answer_headers`. */
  header(name: string): string | undefined;
  /** The body, decoded as UTF-8. */
  text(): string;
  /** Throws INTERNAL if the body is not JSON. Check the status first. */
  json(): unknown;
}

/** How an effect has ended. */
export interface Outcome<A = HttpResponse> {
  /** `undefined` if there will be none. */
  readonly answer: A | undefined;
  /** Why there is no answer, for people. */
  readonly reason: string | undefined;
  /** If false, the target may have acted, or may still act, despite an error or no answer. */
  readonly isCertain: boolean;
  /** The `idempotency-key` of the request. */
  readonly key: string;
}

/** Gets the outcomes of effects, each with the tag that was passed to `send`. */
export interface Handler<Tag, A = HttpResponse> {
  /** @internal */
  readonly id: Id;
  /** Only for the compiler. */
  readonly shape?: (tag: Tag, answer: A) => [Tag, A];
}

/** The runtime makes the instances. */
export class Response implements HttpAnswer, HttpResponse {
  declare status: number;
  declare headers: [string, string][];
  declare body: Uint8Array;

  get isSuccess(): boolean {
    return this.status >= 200 && this.status < 300;
  }

  header(name: string): string | undefined {
    return this.headers.find((header) => header[0] === name.toLowerCase())?.[1];
  }

  text(): string {
    return native.utf8Decode(this.body, false);
  }

  json(): unknown {
    try {
      return JSON.parse(native.utf8Decode(this.body, true));
    } catch (error) {
      throw Status.internal(`the answer with status ${this.status} is not JSON: ${String(error)}`);
    }
  }
}

type Handle<Tag, A> = (ctx: Context, tag: Tag, outcome: Outcome<A>) => Done;

function declareHandler<Tag, A>(
  name: string,
  tags: ValueType<Tag>,
  handle: Handle<Tag, A>,
  method?: Method,
): Handler<Tag, A> {
  const run = action(`the handler "${name}"`, handle);
  const response = method && native.type(method.output.typeName);
  return { id: declare({ kind: "handler", name, tag: storedAs(tags), response, run }) };
}

/** Declares a handler of HTTP effects. If it throws, the answer waits for an operator. */
export function handler<Tag>(
  name: string,
  tags: ValueType<Tag>,
  handle: Handle<NoInfer<Tag>, HttpResponse>,
): Handler<Tag> {
  return declareHandler(name, tags, handle);
}

/** The same for a gRPC method. An answer is its response, or a `Status`: use `instanceof`. */
handler.grpc = <Tag, Out>(
  name: string,
  tags: ValueType<Tag>,
  method: Method<"command" | "query", unknown, Out>,
  handle: Handle<NoInfer<Tag>, NoInfer<Out> | Status>,
): Handler<Tag, Out | Status> => declareHandler(name, tags, handle, method);
