// `Date` with the time of the log, which the author's top-level code cannot read.

import { checkParsed } from "./date-parse.ts";
import { now } from "./loading.ts";

const Original = Date;

export function LogDate(...parts: unknown[]): unknown {
  if (!new.target) return new Original(now()).toString();
  if (parts.length === 1 && typeof parts[0] === "string") parts[0] = parse(parts[0]);
  return Reflect.construct(Original, parts.length ? parts : [now()], new.target);
}

function parse(value: unknown): number {
  const text = String(value);
  const ms = Original.parse(text);
  checkParsed(text, ms);
  return ms;
}

// Both have one prototype, so `instanceof` and subclasses work.
Object.defineProperties(LogDate, Object.getOwnPropertyDescriptors(Original));
Object.assign(LogDate, { now, parse });
Original.prototype.constructor = LogDate;
