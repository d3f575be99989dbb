// `Date` with the time of the log, which the author's top-level code cannot read.

import { now } from "./loading.ts";

const Original = Date;

export function LogDate(...parts: unknown[]): unknown {
  if (!new.target) return new Original(now()).toString();
  return Reflect.construct(Original, parts.length ? parts : [now()], new.target);
}

// Both have one prototype, so `instanceof` and subclasses work.
Object.defineProperties(LogDate, Object.getOwnPropertyDescriptors(Original));
Object.assign(LogDate, { now });
Original.prototype.constructor = LogDate;
