// Streams that continue at their cursor.

import {
  type DescMessage,
  type DescMethodServerStreaming,
  type MessageShape,
  ScalarType,
  fromJson,
  toJson,
} from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { type Call, type Nodes, pathOf } from "./nodes.ts";
import { type Marks, Pacer, isInterruption, open } from "./stream.ts";
import { CROWDED, Rank } from "./tabs.ts";

export class Feed<I extends DescMessage, O extends DescMessage> {
  readonly #nodes: Nodes;
  readonly #method: DescMethodServerStreaming<I, O>;
  readonly #request: MessageShape<I>;
  /** Where the next stream begins. */
  cursor: Uint8Array;

  constructor(nodes: Nodes, method: DescMethodServerStreaming<I, O>, request: MessageShape<I>) {
    for (const { field, typeName } of [method.input, method.output]) {
      if (field.cursor?.scalar !== ScalarType.BYTES) {
        throw new TypeError(`${method.name} is not a feed: ${typeName} lacks "bytes cursor"`);
      }
    }
    this.#nodes = nodes;
    this.#method = method;
    this.#request = request;
    this.cursor = cursorOf(request) ?? new Uint8Array();
  }

  /** Yields each message after the cursor once. */
  async *follow(call: Call, marks?: Marks): AsyncGenerator<MessageShape<O>, void> {
    const rank = new Rank();
    try {
      yield* this.#follow(call, rank, marks);
    } finally {
      rank.leave();
    }
  }

  async *#follow(call: Call, rank: Rank, marks?: Marks): AsyncGenerator<MessageShape<O>, void> {
    const [nodes, method, pacer] = [this.#nodes, this.#method, new Pacer()];
    const path = pathOf(method);
    const json = { registry: nodes.options.registry, ignoreUnknownFields: true };
    for (;;) {
      const request = toJson(method.input, { ...this.#request, cursor: this.cursor }, json);
      const stream = await nodes.retry(call, (it) => open(nodes, it, path, request, marks, rank));
      try {
        for await (const result of stream.messages) {
          const message = fromJson(method.output, result, json);
          yield message;
          this.cursor = cursorOf(message) ?? this.cursor;
        }
        return;
      } catch (thrown) {
        if (thrown === CROWDED) {
          await rank.pause(call.signal);
          continue;
        }
        const error = ConnectError.from(thrown, Code.Internal);
        if (!isInterruption(error)) throw error;
      }
      call.onFailure?.();
      await pacer.pause(call.signal);
    }
  }
}

function cursorOf(message: object): Uint8Array | undefined {
  const { cursor } = message as { cursor?: Uint8Array };
  return cursor?.length ? cursor : undefined;
}
