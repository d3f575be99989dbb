// The interface that clients of connect-es call.

import {
  type DescMethod,
  create,
  fromBinary,
  fromJson,
  toBinary,
  toJson,
} from "@bufbuild/protobuf";
import { MethodOptions_IdempotencyLevel as Level } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import type { LiveQueries } from "./live.ts";
import { type Nodes, pathOf } from "./nodes.ts";
import { type Change, changesOf } from "./optimistic.ts";
import type { Outbox } from "./outbox.ts";
import { notifyNow } from "./store.ts";
import { open } from "./stream.ts";
import { Task } from "./task.ts";
import { type Unary, command, query } from "./unary.ts";
import { waits } from "./waits.ts";

const TRAILER = "trailer-";

export function transport(nodes: Nodes, queries: LiveQueries, outbox: Outbox): Transport {
  const json = { registry: nodes.options.registry, ignoreUnknownFields: true };

  /** Sends a command in its turn, and tells the live queries of it. */
  async function submit<T>(method: DescMethod, call: Unary<T>, changes: Change[]) {
    if (changes.length > 0 && waits(method)) {
      const message = `${method.name} waits, so it cannot have an optimistic update`;
      throw new ConnectError(message, Code.InvalidArgument);
    }
    const isReliable = nodes.options.reliable && !waits(method);
    const pending = queries.expect(changes);
    const sent = { ...call, onSend: () => queries.sent(pending) };
    try {
      const answer = isReliable ? outbox.send(sent) : command(nodes, sent);
      // React puts a field's old text back after its event, and with that moves the caret.
      if (changes.length > 0) notifyNow();
      const reply = await answer;
      queries.succeeded(pending, reply.headers);
      return reply;
    } catch (error) {
      queries.failed(pending, ConnectError.from(error).metadata);
      throw error;
    }
  }

  return {
    async unary(method, signal, timeoutMs, headers, input, values) {
      const isQuery = method.idempotency === Level.NO_SIDE_EFFECTS;
      try {
        const body = toBinary(method.input, create(method.input, input));
        const call = { path: pathOf(method), body, signal, headers, timeoutMs: limitOf(timeoutMs) };
        const decode = (response: Uint8Array) => fromBinary(method.output, response);
        const reply = isQuery
          ? await query(nodes, { ...call, decode })
          : await submit(method, { ...call, decode }, changesOf(values));
        const [header, trailer] = [new Headers(), new Headers()];
        reply.headers.forEach((value, name) => {
          if (name.startsWith(TRAILER)) trailer.append(name.slice(TRAILER.length), value);
          else header.append(name, value);
        });
        const { message } = reply;
        return { stream: false, service: method.parent, method, header, message, trailer };
      } catch (error) {
        throw ConnectError.from(error, Code.Internal);
      }
    },

    async stream(method, signal, timeoutMs, headers, input) {
      if (method.methodKind !== "server_streaming") {
        const message = `${method.name} takes a stream, which only gRPC clients can send`;
        throw new ConnectError(message, Code.Unimplemented);
      }
      const first = await input[Symbol.asyncIterator]().next();
      const message = create(method.input, first.done ? undefined : first.value);
      const request = toJson(method.input, message, json);
      const task = new Task(signal).limit(limitOf(timeoutMs) ?? Infinity);
      const call = { signal: task.signal, headers, timeoutMs: limitOf(timeoutMs) };
      const { header, messages, trailer } = await nodes
        .retry(call, (attempt) => open(nodes, attempt, pathOf(method), request))
        .catch((error: unknown) => {
          task.end();
          throw error;
        });
      async function* decoded() {
        try {
          for await (const result of messages) yield fromJson(method.output, result, json);
        } catch (error) {
          throw ConnectError.from(error, Code.Internal);
        } finally {
          task.end();
        }
      }
      return { stream: true, service: method.parent, method, header, message: decoded(), trailer };
    },
  };
}

/** In connect-es, a timeout of 0 or less means none. */
export function limitOf(timeoutMs: number | undefined): number | undefined {
  return timeoutMs !== undefined && timeoutMs <= 0 ? Infinity : timeoutMs;
}
