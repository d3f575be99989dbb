// `Date` with the time of the log, which the author's top-level code cannot read.

import { checkParsed } from "./date-parse.ts";
import { now } from "./loading.ts";

const Original = Date;
const { construct } = Reflect;
const parseUnchecked = Reflect.get(Original, "parse");

/** Sorts call this in loops. Its shortcuts save about the fuel that the check of a text adds. */
export function LogDate(...parts: unknown[]): unknown {
  if (!new.target) return new Original(now()).toString();
  if (parts.length !== 1) return construct(Original, parts.length ? parts : [now()], new.target);
  if (typeof parts[0] === "string") parts[0] = parse(parts[0]);
  if (new.target === LogDate) return new Original(parts[0] as number);
  return construct(Original, parts, new.target);
}

function parse(value: unknown): number {
  const text = String(value);
  const ms = parseUnchecked(text);
  checkParsed(text, ms);
  return ms;
}

// Both have one prototype, so `instanceof` and subclasses work.
Object.defineProperties(LogDate, Object.getOwnPropertyDescriptors(Original));
Object.assign(LogDate, { now, parse });
Original.prototype.constructor = LogDate;
