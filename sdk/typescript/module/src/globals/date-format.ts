// `Intl.DateTimeFormat`, as far as libraries need it for time zones: numbers, in American English
// and in the locales of ISO dates.

import { USE_CLIENT, USE_ZONES, refuse } from "./absent.ts";
import { findIsoLocale, hasIsoPattern, hasShortHour, styleFields } from "./iso-locales.ts";
import type { IsoLocale } from "./iso-locales.ts";
import type { Period, Zone } from "./zones.ts";

export type Options = Partial<Record<string, string | boolean>>;
type Part = { type: string; value: string };

/** After 400 years, the calendar repeats, and so does each rule of a zone. */
export const CYCLE_MS = 146_097 * 86_400_000;

/** The import of time zones replaces this function. */
export const zones = {
  find(name: string): Zone {
    if (/^utc$/i.test(name)) {
      return { name: "UTC", rules: { at: () => ({ offsetMs: 0, abbreviation: "UTC" }) } };
    }
    refuse(new RangeError(`this module has no time zone ${name}: ${USE_ZONES}`), true);
  },
};

const NUMERIC = ["numeric", "2-digit"];
/** The options that change a result, each with the values that work here. */
const SUPPORTED = Object.entries({
  calendar: ["gregory", "iso8601"],
  numberingSystem: ["latn"],
  hourCycle: ["h12", "h23"],
  weekday: ["long", "short"],
  era: ["short"],
  year: NUMERIC,
  month: NUMERIC,
  day: NUMERIC,
  dayPeriod: [],
  hour: NUMERIC,
  minute: NUMERIC,
  second: NUMERIC,
  fractionalSecondDigits: [],
  timeZoneName: ["short", "shortOffset", "longOffset"],
  dateStyle: [],
  timeStyle: [],
} as Record<string, unknown[]>);
const ISO_STYLES: Record<string, unknown[]> = { dateStyle: ["short"], timeStyle: ["short", "medium"] };

const DATE = { year: "numeric", month: "numeric", day: "numeric" };
const TIME = { hour: "numeric", minute: "numeric", second: "numeric" };
const hasDate = (it: Options): boolean => !!(it.weekday ?? it.year ?? it.month ?? it.day);
const hasTime = (it: Options): boolean => !!(it.hour ?? it.minute ?? it.second);

const AMERICAN_TAG = /^en(-us)?(?:-u-hc-(h12|h23))?$/i;
const WEEKDAYS = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];
/** American English abbreviates only these, with their offsets in hours. */
const AMERICAN = new Set(
  "GMT0 ADT-3 AST-4 EDT-4 EST-5 CDT-5 CST-6 MDT-6 MST-7 PDT-7 PST-8 AKDT-8 AKST-9 HST-10".split(" "),
);

export function unsupported(what: string): never {
  refuse(new RangeError(`Intl.DateTimeFormat in a module has no ${what}: ${USE_CLIENT}`));
}

/** A rejection fails the build. luxon would catch the error, and keep its zone as invalid. */
function now(): number {
  try {
    return Date.now();
  } catch (cause) {
    void Promise.reject(new Error("top-level code has no time to format: move this into a method"));
    throw cause;
  }
}

const padded = (number: number): string => (number < 10 ? `0${number}` : `${number}`);

function zoneName(zone: Zone, { offsetMs, abbreviation }: Period, style: unknown): string {
  if (style === "short" && zone.name === "UTC") return "UTC";
  if (style === "short" && AMERICAN.has(abbreviation + offsetMs / 3_600_000)) return abbreviation;
  const seconds = Math.abs(offsetMs) / 1000;
  const hours = Math.floor(seconds / 3600);
  const isLong = style === "longOffset";
  let text = `GMT${offsetMs < 0 ? "-" : "+"}${isLong ? padded(hours) : hours}`;
  if (isLong || seconds % 3600) text += `:${padded(Math.floor(seconds / 60) % 60)}`;
  if (seconds % 60) text += `:${padded(seconds % 60)}`;
  return text;
}

/** Refuses the fields that have a pattern of their own in English. */
function expectPattern(fields: Options): void {
  const { weekday, era, year, month, day, hour, minute, second } = fields;
  const numbers = [year, month, day].filter(Boolean).length;
  const isSingle = numbers + Number(!!weekday) <= 1 && !era;
  if (numbers < 3 && !isSingle) unsupported("dates other than whole ones and single fields");
  if ((second && !minute) || (minute && !hour)) unsupported("times with gaps");
}

/** Whether versions of Node.js put different words between these fields. */
function hasUnstableText({ calendar, weekday, day, hour, minute, timeZoneName }: Options): boolean {
  if (calendar === "iso8601") return true;
  if (!hour) return false;
  return weekday && !day ? !minute || !!timeZoneName : !minute && !!timeZoneName;
}

export class DateTimeFormat {
  readonly #locale: string;
  readonly #iso: IsoLocale | undefined;
  readonly #zone: Zone;
  readonly #fields: Options = {};

  constructor(locales: string | string[] = [], options: Options = {}) {
    const locale = (Array.isArray(locales) ? locales[0] : locales) ?? "en-US";
    const iso = (this.#iso = findIsoLocale(String(locale)));
    const tag = iso ? [] : (AMERICAN_TAG.exec(locale) ?? unsupported(`locale ${locale}`));
    this.#locale = iso?.name ?? (tag[1] ? "en-US" : "en");
    const { timeZone = "UTC", hour12 } = options;
    this.#zone = zones.find(String(timeZone));

    const fields = this.#fields;
    for (const [name, values] of SUPPORTED) {
      const value = options[name];
      if (value === undefined) continue;
      if (!((iso && ISO_STYLES[name]) ?? values).includes(value)) unsupported(`${name} "${value}"`);
      fields[name] = value;
    }
    if (fields.dateStyle ?? fields.timeStyle) {
      if (hasDate(fields) || hasTime(fields)) throw new TypeError("a style cannot have other fields");
      Object.assign(fields, styleFields(fields));
    }
    if (!hasDate(fields) && !hasTime(fields)) Object.assign(fields, DATE);
    if (!iso) expectPattern(fields);
    if (fields.hour) {
      if (hour12 !== undefined) fields.hourCycle = hour12 ? "h12" : "h23";
      fields.hourCycle ??= tag[2] ?? iso?.hourCycle ?? "h12";
      fields.hour12 = fields.hourCycle === "h12";
      if (!fields.hour12 && !(iso && hasShortHour(fields, iso))) fields.hour = "2-digit";
      if (fields.minute) fields.minute = "2-digit";
      if (fields.second) fields.second = "2-digit";
    }
    if (!iso) return;
    if (!hasIsoPattern(fields, iso)) unsupported(`such fields in ${iso.name}`);
    if (fields.day) fields.month = fields.day = "2-digit";
  }

  static supportedLocalesOf(): never {
    unsupported("choice of locales");
  }

  resolvedOptions(): Options {
    const defaults = { locale: this.#locale, calendar: "gregory", numberingSystem: "latn" };
    return { ...defaults, timeZone: this.#zone.name, ...this.#fields };
  }

  /** A getter, because callers keep the function without its object. */
  get format(): (time?: Date | number) => string {
    return (time) => {
      if (hasUnstableText(this.#fields)) unsupported("text for these fields, only formatToParts()");
      let text = "";
      for (const { value } of this.formatToParts(time)) text += value;
      return text;
    };
  }

  formatToParts(time: Date | number = now()): Part[] {
    const ms = Math.trunc(+time);
    if (!(Math.abs(ms) <= 8.64e15)) throw new RangeError("Invalid time value");
    const period = this.#zone.rules.at(ms);
    // With its offset, the first or last time would not fit a `Date`.
    const cycles = Math.trunc(ms / CYCLE_MS);
    const clock = new Date(ms - cycles * CYCLE_MS + period.offsetMs);
    const year = clock.getUTCFullYear() + cycles * 400;
    const hour = clock.getUTCHours();

    const fields = this.#fields;
    const parts: Part[] = [];
    const add = (separator: string, type: string, value: string): void => {
      if (parts.length > 0) parts.push({ type: "literal", value: separator });
      parts.push({ type, value });
    };
    const addNumber = (separator: string, type: string, value: number): void => {
      const style = fields[type];
      if (style) add(separator, type, style === "2-digit" ? padded(value % 100) : `${value}`);
    };
    if (fields.weekday) {
      const name = WEEKDAYS[clock.getUTCDay()] as string;
      add("", "weekday", fields.weekday === "long" ? name : name.slice(0, 3));
    }
    const iso = this.#iso;
    if (iso) addNumber("", "year", year > 0 ? year : 1 - year);
    addNumber(iso ? "-" : ", ", "month", clock.getUTCMonth() + 1);
    addNumber(iso ? "-" : "/", "day", clock.getUTCDate());
    if (!iso) addNumber("/", "year", year > 0 ? year : 1 - year);
    if (fields.era) add(" ", "era", year > 0 ? "AD" : "BC");
    const literals = iso?.literals ?? [fields.weekday && !fields.day ? " " : ", ", ":", ":", ""];
    addNumber(literals[0], "hour", fields.hour12 ? hour % 12 || 12 : hour);
    addNumber(literals[1], "minute", clock.getUTCMinutes());
    addNumber(literals[2], "second", clock.getUTCSeconds());
    if (fields.second && literals[3]) parts.push({ type: "literal", value: literals[3] });
    if (fields.hour12) {
      add(" ", "dayPeriod", hour < 12 ? (iso ? "a.m." : "AM") : iso ? "p.m." : "PM");
    }
    const style = fields.timeZoneName;
    if (style) add(fields.hour ? " " : ", ", "timeZoneName", zoneName(this.#zone, period, style));
    return parts;
  }

  formatRange(): never {
    unsupported("ranges");
  }

  formatRangeToParts(): never {
    unsupported("ranges");
  }
}

type Arguments = ConstructorParameters<typeof DateTimeFormat>;

function define(name: string, hasFields: (options: Options) => unknown, defaults: Options): void {
  Reflect.set(Date.prototype, name, function (this: Date, ...[locales, options = {}]: Arguments) {
    if (Number.isNaN(this.getTime())) return "Invalid Date";
    const fields = hasFields(options) ? options : { ...options, ...defaults };
    return new DateTimeFormat(locales, fields).format(this.getTime());
  });
}

/** Replaces the methods of dates. With a style that it cannot print, a method throws. */
export function localizeDates(): void {
  const hasAny = (it: Options): unknown => hasDate(it) || hasTime(it) || it.dateStyle || it.timeStyle;
  define("toLocaleString", hasAny, { ...DATE, ...TIME });
  define("toLocaleDateString", (it) => hasDate(it) || (it.dateStyle && !it.timeStyle), DATE);
  define("toLocaleTimeString", (it) => hasTime(it) || (it.timeStyle && !it.dateStyle), TIME);
}
