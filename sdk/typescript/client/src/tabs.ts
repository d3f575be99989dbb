// Over HTTP/1.1, all tabs of a browser share six connections to a node. So only the newest streams
// stay open. The others close when they have caught up, and open again after a pause.

import { Code, ConnectError } from "@connectrpc/connect";
import { Task, pause } from "./task.ts";

/** Leaves two connections for calls, and for the streams that poll. */
const OPEN_MAX = 4;
const POLL_MS = 1000;
/** Ends a stream that has to free its connection. */
export const CROWDED = new ConnectError("other streams need the connection", Code.Canceled);

interface Claim {
  id: number;
  time: number;
  isAnswer: boolean;
}

/** The place of a stream, and of those that continue it, among the streams of all tabs. */
export class Rank {
  readonly #id = Math.random();
  #time = 0;
  /** The ids of newer streams. Some may have ended, so each pause counts them anew. */
  readonly #newer = new Set<number>();
  #channel: BroadcastChannel | undefined;
  #caughtUp: Task | undefined;
  #pause: Task | undefined;

  /** Returns whether a stream to this node needs a connection of its own. */
  join(node: string): boolean {
    const isTab = "document" in globalThis && "BroadcastChannel" in globalThis;
    if (!isTab || !node.startsWith("http:")) {
      this.leave();
    } else if (!this.#channel) {
      this.#channel = new BroadcastChannel("balsa-streams");
      this.#channel.onmessage = ({ data }) => this.#hear(data as Claim);
      addEventListener("focus", this.#renew);
      this.#renew();
    }
    return this.#channel !== undefined;
  }

  leave(): void {
    if (!this.#channel) return;
    removeEventListener("focus", this.#renew);
    this.#channel.close();
    this.#channel = undefined;
    this.#newer.clear();
  }

  /** From now on, this stream can end with `CROWDED`. */
  caughtUp(stream: Task): void {
    this.#caughtUp = stream;
    this.#makeRoom();
  }

  async pause(signal: AbortSignal | undefined): Promise<void> {
    this.#count();
    this.#pause = new Task(signal).limit(POLL_MS);
    await pause(Infinity, this.#pause.signal);
  }

  endPause(): void {
    this.#pause?.end();
  }

  readonly #renew = () => {
    // The id decides within a millisecond.
    this.#time = Date.now() + this.#id;
    this.#count();
    this.endPause();
  };

  #count(): void {
    this.#newer.clear();
    this.#claim(false);
  }

  #claim(isAnswer: boolean): void {
    this.#channel?.postMessage({ id: this.#id, time: this.#time, isAnswer } satisfies Claim);
  }

  #hear({ id, time, isAnswer }: Claim): void {
    if (time >= this.#time) this.#newer.add(id);
    else if (!isAnswer) this.#claim(true);
    this.#makeRoom();
  }

  #makeRoom(): void {
    if (this.#newer.size >= OPEN_MAX) this.#caughtUp?.end(CROWDED);
  }
}
