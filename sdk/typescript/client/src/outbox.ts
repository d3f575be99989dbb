// Commands that apply once and in order, however long the link is down.
//
// They get numbers in a sequence, which nodes remember for a day, so several can be under way. If
// the cluster has no sequence for this client, they go one by one, each with a UUIDv7.

import { Code, ConnectError } from "@connectrpc/connect";
import type { Attempt } from "./attempt.ts";
import { Stopwatch } from "./clock.ts";
import { adviceOf, linkError, reasonOf } from "./errors.ts";
import { type Nodes, isTokenRefused } from "./nodes.ts";
import { type Live, Store } from "./store.ts";
import { type Keys, RETRY_MS_MAX, type Reply, type Unary, command, readClock } from "./unary.ts";

/** So many commands are under way at once. */
const WINDOW = 8;
/** A sequence that was not used for this long is opened again, before a command can be in doubt. */
const IDLE_MS = 3_600_000;
/** A cluster without room for a sequence is asked again after this. */
const DECLINED_MS = 60_000;
/** An unused UUIDv7 of this age is replaced, before nodes refuse it. */
const KEY_MS = 60_000;
/** The refusal of a larger one can look like a broken link, and would hold up all others. */
const REQUEST_BYTES_MAX = 2 * 1024 * 1024;
/** No message begins like this, so no module runs it if a proxy drops the key. */
const NO_MESSAGE = Uint8Array.of(0xff);

interface Sequence {
  id: string;
  /** The log index at which it was opened. */
  opened: string;
  next: number;
  idle: Stopwatch;
}

interface Entry {
  /** Whether it has the caller's key, so it is sent alone. */
  hasKey: boolean;
  place?: { sequence: Sequence; number: number };
  uuid?: { key: string; age: Stopwatch };
  /** Lets its next attempt begin. */
  wake?: () => void;
}

export class Outbox {
  readonly #nodes: Nodes;
  readonly #queue: Entry[] = [];
  readonly #store = new Store<number>();
  #sequence: Sequence | undefined;
  /** The id of a sequence whose opening has had no answer. */
  #newId: string | undefined;
  #declined: Stopwatch | undefined;
  /** After a failure, only the first command is tried, until one has ended. */
  #isStalled = false;

  /** The number of commands that have not ended. The error is why the first one is retried. */
  readonly pending: Live<number> = {
    get: () => this.#store.snapshot,
    subscribe: (listener) => this.#store.listen(listener, () => {}),
  };

  constructor(nodes: Nodes) {
    this.#nodes = nodes;
    this.#show();
  }

  async send<T>(call: Unary<T>): Promise<Reply<T>> {
    if (call.body.length > REQUEST_BYTES_MAX) {
      const why = `the request has ${call.body.length} bytes, and nodes take ${REQUEST_BYTES_MAX}`;
      throw new ConnectError(why, Code.ResourceExhausted);
    }
    const entry: Entry = { hasKey: new Headers(call.headers).has("idempotency-key") };
    const gate = () =>
      new Promise<void>((wake) => {
        entry.wake = wake;
        this.#advance();
      });
    const onFailure = (error?: ConnectError) => {
      this.#isStalled = true;
      if (entry === this.#queue[0]) this.#show(error);
    };
    const usualMs = entry.hasKey ? RETRY_MS_MAX : Infinity;
    const timeoutMs = call.timeoutMs ?? this.#nodes.options.timeoutMs ?? usualMs;
    const keys = entry.hasKey ? undefined : this.#keys(entry, call.path);

    this.#queue.push(entry);
    this.#show(this.#store.snapshot.error);
    try {
      return await command(this.#nodes, { ...call, gate, onFailure, timeoutMs }, keys);
    } finally {
      const wasFirst = this.#queue[0] === entry;
      this.#queue.splice(this.#queue.indexOf(entry), 1);
      if (wasFirst) this.#isStalled = false;
      this.#show(wasFirst ? undefined : this.#store.snapshot.error);
      this.#advance();
    }
  }

  /** Wakes the commands that may be sent now. */
  #advance(): void {
    const [first, ...others] = this.#queue.slice(0, WINDOW);
    if (!first) return;
    first.wake?.();

    const sequence = this.#sequence;
    if (this.#isStalled || !sequence || first.place?.sequence !== sequence) return;
    for (const entry of others) {
      if (entry.hasKey || (!entry.place && sequence.next >= first.place.number + WINDOW)) return;
      entry.place ??= { sequence, number: sequence.next++ };
      if (entry.place.sequence !== sequence) return;
      entry.wake?.();
    }
  }

  #keys(entry: Entry, path: string): Keys {
    return {
      next: async (attempt, isInDoubt) => {
        // A command that may have been applied never gets another key.
        if (!isInDoubt && entry === this.#queue[0]) await this.#choose(entry, attempt, path);
        if (entry.uuid) return entry.uuid.key;

        const { sequence, number } = entry.place ?? {};
        if (!sequence) throw linkError("an earlier command has to end first", "safe");
        const firstOpen = this.#queue.find((it) => it.place?.sequence === sequence)?.place?.number;
        sequence.idle = new Stopwatch();
        return `sequence ${sequence.id} ${sequence.opened} ${number} ${firstOpen ?? number}`;
      },
      refused: (attempt, error, isInDoubt) => {
        // A new error, which is not retried.
        if (attempt.wasBlocked) return new ConnectError(error.rawMessage, error.code);
        if (reasonOf(error) !== "SEQUENCE_FORGOTTEN" || !entry.place) return error;
        if (this.#sequence === entry.place.sequence) this.#sequence = undefined;
        return isInDoubt ? error : linkError(error.rawMessage, "safe");
      },
    };
  }

  /** Gives the first command, which has not been applied, a number or a UUIDv7. */
  async #choose(entry: Entry, attempt: Attempt, path: string): Promise<void> {
    if (entry.place && entry.place.sequence === this.#sequence) return;
    if (entry.uuid && entry.uuid.age.ms < KEY_MS) return;
    if (!this.#sequence || this.#sequence.idle.ms > IDLE_MS) await this.#open(attempt, path);

    const sequence = this.#sequence;
    if (!sequence) await readClock(this.#nodes, attempt, path);
    attempt.signal.throwIfAborted();
    entry.place = sequence && { sequence, number: sequence.next++ };
    entry.uuid = sequence ? undefined : { key: this.#nodes.clock.newKey(), age: new Stopwatch() };
    this.#advance();
  }

  /** Opens a sequence, or learns whether the present one is still open. That runs no command. */
  async #open(attempt: Attempt, path: string): Promise<void> {
    if (this.#declined && this.#declined.ms < DECLINED_MS) return;
    const id = this.#sequence?.id ?? (this.#newId ??= randomId());
    attempt.headers.set("idempotency-key", `sequence ${id}`);
    let opened: string | null = null;
    try {
      const response = await attempt.post(path, NO_MESSAGE);
      await attempt.receive(response.arrayBuffer());
      opened = response.headers.get("balsa-index");
    } catch (thrown) {
      attempt.signal.throwIfAborted();
      const error = thrown as ConnectError;
      if (reasonOf(error) === "KEYS_FULL") {
        this.#declined = new Stopwatch();
      } else if ((adviceOf(error) !== "never" && !attempt.wasBlocked) || isTokenRefused(error)) {
        throw error;
      }
      // After any other refusal, the command finds out for itself whether that holds for it.
      attempt.wasBlocked = false;
    }

    this.#newId = undefined;
    if (opened === null) this.#sequence = undefined;
    else if (this.#sequence?.opened !== opened) {
      this.#sequence = { id, opened, next: 0, idle: new Stopwatch() };
    }
  }

  #show(error?: ConnectError): void {
    const count = this.#queue.length;
    this.#store.set({ data: count, error, isStale: false });
    if (!("document" in globalThis)) return;
    if (count > 0) addEventListener("beforeunload", this.#askToStay);
    else removeEventListener("beforeunload", this.#askToStay);
  }

  readonly #askToStay = (event: Event) => event.preventDefault();
}

function randomId(): string {
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}
