import type { NotAsync, View } from "./context.ts";
import type { Prefix } from "./key.ts";
import type { Init } from "./message.ts";
import type { Id } from "./native.d.ts";
import { native } from "./runtime.ts";
import type { Sender } from "./sender.ts";

/** A stream without a cursor gets each present "entry", then "current", and then the changes. */
export type FeedEvent<K, V> =
  | { kind: "entry" | "inserted"; key: K; value: V }
  | { kind: "removed"; key: K; value?: undefined }
  | { kind: "current"; key?: undefined; value?: undefined };

/** Each change of a map, for clients that must not miss one. */
export class Feed<K, V> {
  readonly #id: Id;

  constructor(id: Id) {
    this.#id = id;
  }

  /**
   * Sends what `message` returns for each event after `cursor`, and keeps the stream open. Throws
   * OUT_OF_RANGE if those changes are no longer kept. `prefix` selects the keys that begin so.
   */
  follow<Out>(
    _ctx: View,
    cursor: Uint8Array,
    _out: Sender<Out>,
    message: (
      cursor: Uint8Array,
      event: FeedEvent<K, V>,
    ) => NoInfer<(Init<Out> & NotAsync) | undefined>,
    prefix?: Prefix<K>,
  ): void {
    native.follow(this.#id, { prefix }, cursor, (after, kind, key, value) =>
      message(after, { kind, key, value }),
    );
  }
}
