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
import { LOADING, type Live, Store } from "./store.ts";
import { Pacer, isInterruption, open } from "./stream.ts";
import { Task } from "./task.ts";

/** Builds a value from the messages of a feed. */
export interface Reducer<Message, T> {
  /** Returns a new value without entries. */
  initial: () => T;
  /** Returns the next value, which can be `value` after a change. */
  apply: (value: T, message: Message) => T;
  /** Whether this message says that all entries are sent. Only then is a new value shown. */
  isCurrent?: (message: Message) => boolean;
}

export class Feed<I extends DescMessage, O extends DescMessage> {
  readonly #nodes: Nodes;
  readonly #method: DescMethodServerStreaming<I, O>;
  readonly #request: MessageShape<I>;
  #cursor: Uint8Array;

  constructor(nodes: Nodes, method: DescMethodServerStreaming<I, O>, request: MessageShape<I>) {
    for (const { field, typeName } of [method.input, method.output]) {
      if (field.cursor?.scalar !== ScalarType.BYTES) {
        throw new TypeError(`${method.name} is not a feed: ${typeName} lacks "bytes cursor"`);
      }
    }
    this.#nodes = nodes;
    this.#method = method;
    this.#request = request;
    this.#cursor = cursorOf(request) ?? new Uint8Array();
  }

  /** Yields each message after the cursor once. */
  async *follow(call: Call, onOpen?: () => void): AsyncGenerator<MessageShape<O>, void> {
    const [nodes, method, pacer] = [this.#nodes, this.#method, new Pacer()];
    const json = { registry: nodes.options.registry, ignoreUnknownFields: true };
    for (;;) {
      const request = toJson(method.input, { ...this.#request, cursor: this.#cursor }, json);
      const stream = await nodes.retry(call, (it) => open(nodes, it, pathOf(method), request));
      onOpen?.();
      try {
        for await (const result of stream.messages) {
          const message = fromJson(method.output, result, json);
          yield message;
          this.#cursor = cursorOf(message) ?? this.#cursor;
        }
        return;
      } catch (thrown) {
        const error = ConnectError.from(thrown, Code.Internal);
        if (!isInterruption(error)) throw error;
      }
      call.onFailure?.();
      await pacer.pause(call.signal);
    }
  }

  reduce<T>({ initial, apply, isCurrent }: Reducer<MessageShape<O>, T>): Live<T> {
    const store = new Store<T>();
    const start = this.#cursor;
    const from = (cursor: Uint8Array): [T, boolean] => {
      this.#cursor = cursor;
      return [initial(), !isCurrent || cursor.length > 0];
    };
    let [data, isComplete] = from(start);
    const show = () => {
      if (isComplete) store.set({ data, error: undefined, isStale: false });
    };
    const run = async (signal: AbortSignal) => {
      for (const pacer = new Pacer(); !signal.aborted; await pacer.pause(signal)) {
        try {
          const call = { signal, onFailure: () => store.setStale() };
          for await (const message of this.follow(call, show)) {
            signal.throwIfAborted();
            try {
              data = apply(data, message);
              isComplete ||= isCurrent?.(message) ?? true;
            } catch (error) {
              // The value may have a part of the message, so it must not get that again.
              [data, isComplete] = from(start);
              return store.set({ ...LOADING, error: ConnectError.from(error) });
            }
            show();
          }
          return;
        } catch (thrown) {
          if (signal.aborted) return;
          const error = ConnectError.from(thrown);
          const isLost = error.code === Code.OutOfRange && this.#cursor.length > 0;
          store.setStale(isLost ? undefined : error);
          if (isLost) [data, isComplete] = from(new Uint8Array());
        }
      }
    };

    let task: Task | undefined;
    const stopIfUnused = () => {
      if (store.isUsed) return;
      task?.end();
      store.setStale();
    };
    return {
      get: () => store.snapshot,
      subscribe(listener) {
        if (!store.isUsed) void run((task = new Task()).signal);
        return store.listen(listener, stopIfUnused);
      },
    };
  }
}

function cursorOf(message: object): Uint8Array | undefined {
  const { cursor } = message as { cursor?: Uint8Array };
  return cursor?.length ? cursor : undefined;
}
