// The locales that people choose because they print a date as 2026-03-05.

import type { Options } from "./date-format.ts";

export interface IsoLocale {
  name: string;
  hourCycle: "h12" | "h23";
  /** The texts before the hour, the minute and the second, and after the second. */
  literals: [string, string, string, string];
}

const plain = (name: string): IsoLocale => ({ name, hourCycle: "h23", literals: [" ", ":", ":", ""] });

const LOCALES: IsoLocale[] = [
  ...["sv", "sv-SE", "lt", "lt-LT"].map(plain),
  { name: "en-CA", hourCycle: "h12", literals: [", ", ":", ":", ""] },
  { name: "fr-CA", hourCycle: "h23", literals: [" ", " h ", " min ", " s"] },
];

export const findIsoLocale = (tag: string): IsoLocale | undefined =>
  LOCALES.find(({ name }) => name.toLowerCase() === tag.toLowerCase());

/** The fields that `dateStyle` and `timeStyle` stand for. */
export function styleFields({ dateStyle, timeStyle }: Options): Options {
  return {
    ...(dateStyle && { year: "numeric", month: "2-digit", day: "2-digit" }),
    ...(timeStyle && { hour: "numeric", minute: "2-digit" }),
    ...(timeStyle === "medium" && { second: "2-digit" }),
  };
}

/** Whether the fields are a day or a month, a time, or a day with a time. */
export function hasIsoPattern(fields: Options, locale: IsoLocale): boolean {
  const { weekday, era, year, month, day, hour, minute, second, timeZoneName } = fields;
  if (weekday ?? era ?? timeZoneName) return false;
  if (fields.hour12 && locale.hourCycle === "h23") return false;
  if ((hour ?? minute ?? second) && !(hour && minute)) return false;
  if (day) return !!year && month === day;
  return (year ?? month) ? !!year && month === "2-digit" && !hour : true;
}

/** Whether a numeric hour of 24 lacks its leading zero, which depends on the other fields. */
export const hasShortHour = ({ minute, second, timeStyle }: Options, locale: IsoLocale): boolean =>
  locale.hourCycle === "h23" && minute === "2-digit" && second !== "numeric" && !timeStyle;
