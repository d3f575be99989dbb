// Cancellation and deadlines.

import { Code, ConnectError } from "@connectrpc/connect";

/** A longer timer would fire at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;

/** Work that ends with its parent, at its limit, or by `end`, which also frees what it holds. */
export class Task {
  readonly #controller = new AbortController();
  readonly signal: AbortSignal = this.#controller.signal;
  readonly #parent: AbortSignal | undefined;
  readonly #inherit = () => this.end(ConnectError.from(this.#parent?.reason, Code.Canceled));
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(parent?: AbortSignal) {
    this.#parent = parent;
    if (parent?.aborted) this.#inherit();
    else parent?.addEventListener("abort", this.#inherit);
  }

  /** Replaces the earlier limit. */
  limit(ms: number, error = () => timedOut(ms)): this {
    clearTimeout(this.#timer);
    if (ms <= TIMER_MS_MAX && !this.signal.aborted) {
      this.#timer = setTimeout(() => this.end(error()), ms);
    }
    return this;
  }

  end(error?: ConnectError): void {
    clearTimeout(this.#timer);
    this.#parent?.removeEventListener("abort", this.#inherit);
    this.#controller.abort(error);
  }

  /** Waits for a promise that cannot be cancelled itself. */
  wait<T>(promise: T | Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const fail = () => reject(ConnectError.from(this.signal.reason));
      if (this.signal.aborted) fail();
      this.signal.addEventListener("abort", fail);
      void Promise.resolve(promise)
        .then(resolve, reject)
        .finally(() => this.signal.removeEventListener("abort", fail));
    });
  }
}

function timedOut(ms: number): ConnectError {
  return new ConnectError(`timed out after ${ms} ms`, Code.DeadlineExceeded);
}

/** Returns early if the signal is aborted. */
export async function pause(ms: number, parent?: AbortSignal): Promise<void> {
  const { signal } = new Task(parent).limit(ms);
  if (!signal.aborted) await new Promise((resolve) => signal.addEventListener("abort", resolve));
}

/** The pause after so many failures in a row. It is random, so that clients spread out. */
export function backoffMs(failures: number, maxMs: number): number {
  return Math.min(25 * 2 ** failures, maxMs) * (0.5 + Math.random() / 2);
}
