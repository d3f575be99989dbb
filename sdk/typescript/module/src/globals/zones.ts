// The rules of time zones, from moment-timezone's packed copy of IANA's database.
//
// Its own reader unpacks all of a zone's changes up to the year 2499, which each call would have to
// repeat. This one reads only as far as it is asked.

import { links, zones } from "moment-timezone/data/packed/latest.json";
import { CYCLE_MS } from "./date-format.ts";

const DIGITS = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWX";
const LAST_CYCLE_MS = Date.UTC(2099, 0);

/** What a zone's clocks show between two changes. */
export interface Period {
  /** East of Greenwich. */
  offsetMs: number;
  abbreviation: string;
}

/** Reads minutes in base 60, such as `-R.s`, as milliseconds. */
function duration(text: string): number {
  if (text[0] === "-") return -duration(text.slice(1));
  let value = 0;
  let unitMs = 60_000;
  for (let at = 0; at < text.length; at++) {
    if (text[at] === ".") unitMs /= 60 ** (text.length - at - 1);
    else value = value * 60 + DIGITS.indexOf(text.charAt(at));
  }
  return Math.round(value * unitMs);
}

const durations = new Map<string, number>();

class Rules {
  readonly #periods: Period[];
  /** A digit for each period in turn. */
  readonly #order: string;
  /** The time from each change to the next. */
  readonly #steps: string;
  #position = 0;
  readonly #changesMs: number[] = [];

  constructor(packed: string) {
    const [, names = "", offsets = "", order = "", steps = ""] = packed.split("|");
    const abbreviations = names.split(" ");
    this.#periods = offsets.split(" ").map((offset, at) => ({
      offsetMs: -duration(offset),
      abbreviation: abbreviations[at] ?? "",
    }));
    this.#order = order;
    this.#steps = steps && `${steps} `;
  }

  at(ms: number): Period {
    if (ms > LAST_CYCLE_MS) ms = LAST_CYCLE_MS + ((ms - LAST_CYCLE_MS) % CYCLE_MS);
    this.#readPast(ms);
    let low = 0;
    let high = this.#changesMs.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if ((this.#changesMs[middle] as number) <= ms) low = middle + 1;
      else high = middle;
    }
    return this.#periods[DIGITS.indexOf(this.#order.charAt(low))] as Period;
  }

  #readPast(ms: number): void {
    let last = this.#changesMs.at(-1);
    while ((last === undefined || last <= ms) && this.#position < this.#steps.length) {
      const end = this.#steps.indexOf(" ", this.#position);
      const step = this.#steps.slice(this.#position, end);
      let stepMs = durations.get(step);
      if (stepMs === undefined) durations.set(step, (stepMs = duration(step)));
      last = (last ?? 0) + stepMs;
      this.#changesMs.push(last);
      this.#position = end + 1;
    }
  }
}

export interface Zone {
  name: string;
  rules: Pick<Rules, "at">;
}

const known = new Map<string, { name: string; packed: string; rules?: Rules }>();
for (const packed of zones) {
  const name = packed.slice(0, packed.indexOf("|"));
  known.set(name.toLowerCase(), { name, packed });
}
for (const link of links) {
  const [target = "", name = ""] = link.split("|");
  const zone = known.get(target.toLowerCase());
  if (zone) known.set(name.toLowerCase(), { name, packed: zone.packed });
}

/** Finds a name such as Europe/Berlin, in any case, or an offset such as +05:30. */
export function findZone(name: string): Zone {
  const zone = known.get(name.toLowerCase());
  if (zone) {
    zone.rules ??= new Rules(zone.packed);
    const isUtc = zone.packed.startsWith("Etc/UTC|") || zone.packed.startsWith("Etc/GMT|");
    return { name: isUtc ? "UTC" : zone.name, rules: zone.rules };
  }
  const [, sign, hours, minutes = "00"] = /^([+-])([01]\d|2[0-3])(?::?([0-5]\d))?$/.exec(name) ?? [];
  if (!sign) throw new RangeError(`Invalid time zone specified: ${name}`);
  const size = (Number(hours) * 60 + Number(minutes)) * 60_000;
  const period = { offsetMs: sign === "-" ? -size : size, abbreviation: "" };
  return { name: `${sign}${hours}:${minutes}`, rules: { at: () => period } };
}

const PLACE = /^(Africa|America|Antarctica|Arctic|Asia|Atlantic|Australia|Europe|Indian|Pacific)\//;
const places = Array.from(known.values(), ({ name }) => name)
  .filter((name) => PLACE.test(name))
  .sort();

/** The zones that are named after a place, with their former names. */
export const zoneNames = (): string[] => places.slice();
