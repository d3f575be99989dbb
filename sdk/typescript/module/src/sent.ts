// What a module has sent, as its `effectsInvariant` sees it.

import type { Handler, HttpResponse, Outcome } from "./handler.ts";
import { type MessageType, decode } from "./message.ts";
import type { HttpAnswer, SentRecord } from "./native.d.ts";
import { native } from "./runtime.ts";
import type { Method } from "./service.ts";
import { type Code, Status } from "./status.ts";
import type { Target } from "./target.ts";

/** All effects of a module on a test host, waiting and ended, in the order of their log entries. */
export interface Effects {
  /** Those for a handler. Throws if a tag or an answer does not decode. */
  of<Tag, A>(handler: Handler<Tag, A>): Sent<Tag, A>[];
  /** The HTTP requests to a target, with or without a handler. */
  http(target: Target): Sent[];
  /** The same for a method of gRPC. */
  grpc<In, Out>(
    target: Target,
    method: Method<"command" | "query", In, Out>,
  ): Sent<undefined, Out | Status>[];
}

/** One of those. A target that honours idempotency keys acts once for all with the same key. */
export interface Sent<Tag = undefined, A = HttpResponse> {
  /** Its `idempotency-key`. */
  readonly key: string;
  readonly tag: Tag;
  /** The HTTP method, or `GRPC`. */
  readonly method: string;
  /** Percent-encoded, with the query. */
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Uint8Array;
  /** `undefined` while it waits. */
  readonly outcome: Outcome<A> | undefined;
  /** The target has answered with HTTP 2xx or gRPC's OK, whatever the handler made of that. */
  readonly hasSucceeded: boolean;
  /** False only once it is certain that the target has refused it or never got it. */
  readonly mayHaveActed: boolean;
  /** The module has withdrawn it. The target may have acted all the same. */
  readonly isWithdrawn: boolean;
  /** It has ended, and its handler, if any, has succeeded. Until then the module cannot know. */
  readonly isHandled: boolean;
  /** The body of the request. */
  text(): string;
  json(): unknown;
  message<M>(type: MessageType<M>): M;
}

export function effects(all: SentRecord[]): Effects {
  const to = (target: Target, isGrpc: boolean) =>
    all.filter((it) => it.target === target.name && (it.method === "GRPC") === isGrpc);
  return {
    of(handler) {
      if (handler?.id === undefined) throw new TypeError("of needs a result of handler()");
      const own = all.filter((it) => it.handler === handler.id);
      for (const { error } of own) if (error) throw error;
      return own.map((it) => sent(it, it.answer, it.tag));
    },
    http: (target) => to(target, false).map((it) => sent(it, it.response)),
    grpc: (target, { path, output }) =>
      to(target, true)
        .filter((it) => it.path === path)
        .map((it) => sent(it, it.response && reply(output, it.response))),
  };
}

function reply<M>(type: MessageType<M>, { status, body }: HttpAnswer): M | Status {
  if (status === 0) return decode(type, body);
  return new Status(status as Code, native.utf8Decode(body, false));
}

function sent<Tag, A>(record: SentRecord, answer: unknown, tag?: unknown): Sent<Tag, A> {
  const { key, body, reason, isCertain } = record;
  const text = () => native.utf8Decode(body, false);
  return {
    key,
    tag: tag as Tag,
    method: record.method,
    path: record.path,
    headers: Object.fromEntries(record.headers),
    body,
    outcome: record.hasEnded ? { answer: answer as A, reason, isCertain, key } : undefined,
    hasSucceeded: record.hasSucceeded,
    mayHaveActed: record.mayHaveActed,
    isWithdrawn: record.isWithdrawn,
    isHandled: record.isHandled,
    text,
    json: () => JSON.parse(text()) as unknown,
    message: (type) => decode(type, body),
  };
}
