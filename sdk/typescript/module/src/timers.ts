import type { Context, Done, View } from "./context.ts";
import { PAIRS, Rows } from "./entries.ts";
import type { KeyType } from "./key.ts";
import { action, declare, expectOptions, native } from "./runtime.ts";

interface TimerOptions {
  /** Once it is set, it recurs with this period until it is cancelled. A `job` starts by itself. */
  everyMs?: number;
  /** Its times are those of `ctx.runningMs()`, for leases. */
  running?: boolean;
}

const OPTIONS = ["everyMs", "running"];

/** A time at which the module is called. */
export interface Timer {
  /** Sets the time, in place of an earlier one. If it has passed, the timer runs at once. */
  set(ctx: Context, timeMs: number): void;
  /** Returns whether it was set. */
  cancel(ctx: Context): boolean;
  /** The time that is set, until the handler has succeeded. */
  get(ctx: View): number | undefined;
}

/** A `Timer` for each key. */
export interface Timers<K> {
  set(ctx: Context, key: K, timeMs: number): void;
  cancel(ctx: Context, key: K): boolean;
  get(ctx: View, key: K): number | undefined;
  /** All keys with their times: first those that wait for a retry, and then in order of time. */
  entries(ctx: View): Rows<[K, number]>;
  /** Removes and returns the first entries, so that a migration can move them. */
  take(ctx: Context, limit: number): [K, number][];
}

/** Declares a timer. If `run` throws, its writes are undone, and it runs again later. */
export function timer(
  name: string,
  run: (ctx: Context) => Done,
  options: TimerOptions = {},
): Timer {
  const what = `the timer "${name}"`;
  expectOptions(what, options, OPTIONS);
  const id = declare({ ...options, kind: "timer", name, run: action(what, run) });
  return {
    set: (_ctx, timeMs) => native.set(id, undefined, timeMs),
    cancel: () => native.delete(id),
    get: () => native.get(id) as number | undefined,
  };
}

/** Declares a timer for each key. */
export function timers<K>(
  name: string,
  keys: KeyType<K>,
  run: (ctx: Context, key: NoInfer<K>) => Done,
  options: TimerOptions = {},
): Timers<K> {
  const what = `the timer "${name}"`;
  expectOptions(what, options, OPTIONS);
  const key = keys?.parts;
  const id = declare({ ...options, kind: "timer", name, key, run: action(what, run) });
  return {
    set: (_ctx, key, timeMs) => native.set(id, key, timeMs),
    cancel: (_ctx, key) => native.delete(id, key),
    get: (_ctx, key) => native.get(id, key) as number | undefined,
    entries: () => new Rows(id, {}, PAIRS),
    take: (_ctx, limit) => native.take(id, limit) as [K, number][],
  };
}

/**
 * At each multiple of a period since 1970, each day at a time such as "03:30", or at the first time
 * after `afterMs`, which `next` computes.
 */
type JobTimes =
  | { everyMs: number; dailyAtUtc?: never; next?: never }
  | { dailyAtUtc: string; everyMs?: never; next?: never }
  | { next: (afterMs: number) => number; everyMs?: never; dailyAtUtc?: never };

/** Declares a function that runs again and again. Any version can add, change or remove a job. */
export function job(name: string, run: (ctx: Context) => Done, times: JobTimes): void {
  const what = `the job "${name}"`;
  expectOptions(what, times, ["everyMs", "dailyAtUtc", "next"]);
  if (Object.values(times ?? {}).filter((it) => it !== undefined).length !== 1) {
    throw new TypeError(`${what} needs either everyMs or dailyAtUtc or next`);
  }
  declare({ ...times, kind: "job", name, run: action(what, run) });
}
