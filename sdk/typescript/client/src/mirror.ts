// A value that is built from the messages of a feed.

import type { DescMessage, MessageShape } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { CLOSED } from "./errors.ts";
import type { Feed } from "./feed.ts";
import type { Nodes } from "./nodes.ts";
import { LOADING, type Live, Store } from "./store.ts";
import { type Marks, Pacer, REPLACED } from "./stream.ts";
import { Task } from "./task.ts";

/** A mirror that replaces its stream stays current, unless catching up takes longer. */
const RENEWAL_MS = 2000;

/** Builds a value from the messages of a feed. */
export interface Reducer<Message, T> {
  /** Returns a new value without entries. */
  initial: () => T;
  /**
   * Returns the next value, which can be `value` after a change. Then `data` stays the same object,
   * so let `useMemo` depend on the snapshot. If this throws, the mirror has that error and no data,
   * until all its subscribers have left and one comes.
   */
  apply: (value: T, message: Message) => T;
}

/** What a mirror has up to its feed's cursor. */
interface Built<Message, T> {
  data: T;
  /** These wait for a mark, so that the value never has a part of a command. */
  pending: Message[];
  /** The activation of the module which has sent the messages. */
  activation?: string;
  /** Whether the feed has served it up to some point without an error. */
  wasWhole: boolean;
}

export function mirror<I extends DescMessage, O extends DescMessage, T>(
  nodes: Nodes,
  feed: Feed<I, O>,
  { initial, apply }: Reducer<MessageShape<O>, T>,
): Live<T> {
  const store = new Store<T>();
  const start = feed.cursor;
  const from = (cursor: Uint8Array): Built<MessageShape<O>, T> => {
    feed.cursor = cursor;
    return { data: initial(), pending: [], wasWhole: cursor.length > 0 };
  };
  let built = from(start);

  async function run(task: Task): Promise<void> {
    const { signal } = task;
    const call = { signal, onFailure: () => store.setStale() };
    let renewal: ReturnType<typeof setTimeout> | undefined;
    const marks: Marks = {
      onOpen(activation) {
        // Another version may select other entries, or give them other fields.
        if (feed.cursor.length > 0 && activation !== (built.activation ?? activation)) {
          throw new ConnectError("the module has changed", Code.OutOfRange);
        }
        built.activation = activation;
      },
      onCaughtUp(mayLag) {
        clearTimeout(renewal);
        try {
          for (const message of built.pending.splice(0)) built.data = apply(built.data, message);
          built.wasWhole = true;
          store.set({ data: built.data, error: undefined, isStale: false });
        } catch (error) {
          // The value may have a part of the message, so it must not get that again.
          built = from(start);
          store.set({ ...LOADING, error: ConnectError.from(error) });
          task.end();
        }
        if (!mayLag) return;
        renewal = setTimeout(() => signal.aborted || store.setStale(), RENEWAL_MS);
        throw REPLACED;
      },
    };
    for (const pacer = new Pacer(); !signal.aborted; await pacer.pause(signal)) {
      try {
        for await (const message of feed.follow(call, marks)) {
          signal.throwIfAborted();
          built.pending.push(message);
        }
        // The module has ended the stream, so nothing keeps the value up to date.
        marks.onCaughtUp(false);
        return store.setStale();
      } catch (thrown) {
        if (signal.aborted) return;
        if (thrown === REPLACED) continue;
        clearTimeout(renewal);
        const error = ConnectError.from(thrown);
        // A new version that follows another feed or prefix refuses the cursor as invalid.
        const isForeign = error.code === Code.InvalidArgument && feed.cursor !== start;
        const isLost = feed.cursor.length > 0 && (error.code === Code.OutOfRange || isForeign);
        // The same codes can be a module's own error, which each new start would meet again.
        store.setStale(isLost && built.wasWhole ? undefined : error);
        if (isLost) built = from(new Uint8Array());
      }
    }
  }

  let task: Task | undefined;
  const begin = () => {
    task = new Task();
    const { signal } = task;
    signal.addEventListener("abort", () => signal.reason === CLOSED && store.setStale(CLOSED));
    void run(nodes.own(task));
  };
  const stopIfUnused = () => {
    if (store.isUsed) return;
    task?.end();
    store.setStale();
  };
  return {
    get: () => store.snapshot,
    subscribe(listener) {
      if (!store.isUsed) begin();
      return store.listen(listener, stopIfUnused);
    },
  };
}
