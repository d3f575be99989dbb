import { Code, type ConnectError } from "@connectrpc/connect";
import { CLOSED, reasonOf } from "./errors.ts";

export interface Snapshot<T> {
  /** Undefined before the first result, and while the query itself fails. */
  readonly data: T | undefined;
  /** The query's error; or with `isStale`, why there is no newer result. */
  readonly error: ConnectError | undefined;
  /** There is no stream, or it has not caught up, so `data` may be old. */
  readonly isStale: boolean;
}

/** A value that is kept up to date while it has subscribers. */
export interface Live<T> {
  /** Returns the same object until something changes. */
  readonly get: () => Snapshot<T>;
  /** Calls `listener` after each change. Returns a function that ends this. */
  readonly subscribe: (listener: (snapshot: Snapshot<T>) => void) => () => void;
}

export const LOADING: Snapshot<never> = { data: undefined, error: undefined, isStale: true };

/** Whether the caller has lost its right to the data. */
function isDenial(error: ConnectError | undefined): boolean {
  const reason = reasonOf(error);
  if (!reason) return error === CLOSED || error?.code === Code.PermissionDenied;
  return ["NOT_ALLOWED", "LOGIN_REQUIRED", "UNAUTHENTICATED"].includes(reason);
}

const eagerListeners = new WeakSet<object>();
/** The eager listeners of all stores that have a change to hear of. */
const due = new Set<() => void>();
let isNotifying = false;

/** Lets a listener hear of an optimistic update before its command's call returns. */
export function eager<T extends object>(listener: T): T {
  eagerListeners.add(listener);
  return listener;
}

/** Calls the eager listeners now instead of later, also those that they make due. */
export function notifyNow(): void {
  if (isNotifying) return;
  isNotifying = true;
  for (const notify of due) {
    try {
      notify();
    } catch (error) {
      queueMicrotask(() => {
        throw error;
      });
    }
  }
  isNotifying = false;
}

export class Store<T> {
  snapshot: Snapshot<T> = LOADING;
  readonly #listeners = new Set<() => void>();

  get isUsed(): boolean {
    return this.#listeners.size > 0;
  }

  /** A new listener also gets the present snapshot, unless that is still loading. */
  listen(listener: (snapshot: Snapshot<T>) => void, onEnd: () => void): () => void {
    let seen: Snapshot<T> = LOADING;
    const notify = () => {
      due.delete(notify);
      if (this.#listeners.has(notify) && seen !== this.snapshot) listener((seen = this.snapshot));
    };
    if (eagerListeners.has(listener)) eager(notify);
    this.#listeners.add(notify);
    queueMicrotask(notify);
    return () => {
      if (this.#listeners.delete(notify)) onEnd();
    };
  }

  /** Listeners run later: they see all stores in one state, and their errors break no stream. */
  set(snapshot: Snapshot<T>): void {
    this.snapshot = snapshot;
    for (const notify of this.#listeners) {
      if (eagerListeners.has(notify)) due.add(notify);
      queueMicrotask(notify);
    }
  }

  setStale(error = this.snapshot.error): void {
    if (!this.snapshot.isStale || error?.message !== this.snapshot.error?.message) {
      const data = isDenial(error) ? undefined : this.snapshot.data;
      this.set({ data, error, isStale: true });
    }
  }
}
