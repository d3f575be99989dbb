// `Date` with the time of the log, which top-level code cannot read.

const { now } = __balsa;
const Original = Date;

export function LogDate(...parts: unknown[]): unknown {
  if (!new.target) return new Original(now()).toString();
  return Reflect.construct(Original, parts.length ? parts : [now()], new.target);
}

// Both have one prototype, so `instanceof` and subclasses work.
Object.defineProperties(LogDate, Object.getOwnPropertyDescriptors(Original));
Object.assign(LogDate, { now });
Original.prototype.constructor = LogDate;
