// Outside ISO 8601, each engine has its own guesses of what a text means as a date.

import { refuse } from "./absent.ts";

// No group captures, because that would double the fuel of a match.
const ISO =
  /^(?:\d{4}|[+-]\d{6})(?:-\d\d){0,2}(?:T\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|[+-]\d\d:?\d\d)?)?$/i;

const YEAR = "[1-9]\\d{3}";
const DAY = "(?:0?[1-9]|[12]\\d|3[01])";
const MONTH = "(?:0?[1-9]|1[0-2])";
const NAME = "(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)[a-z]*";
const WEEKDAY = "(?:(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)[a-z]*,? )?";
const DATE = [
  `${YEAR}[-/]${MONTH}[-/]${DAY}`,
  `${MONTH}/${DAY}/${YEAR}`,
  `(?:${DAY}[ -])?${NAME}[ -]${YEAR}`,
  `${NAME} ${DAY},? ${YEAR}`,
].join("|");
const TIME = "\\d\\d?:\\d\\d(?::\\d\\d(?:\\.\\d+)?)?(?:\\s[AP]M(?!\\S))?";
const OFFSET = "[+-]\\d\\d(?::?\\d\\d)?";
const ZONE = `(?: ?(?:Z|${OFFSET}))?(?: (?:GMT|UTC)(?:${OFFSET})?| [ECMP][SD]T)?`;
/** What databases, mail and programming languages print. */
const PRINTED = new RegExp(
  `^ *${WEEKDAY}(?:(?:${DATE})(?:,? ${TIME}${ZONE}| GMT(?:${OFFSET})?)?(?: \\([\\w ]+\\))?` +
    `|${NAME} +${DAY} ${TIME}${ZONE} +${YEAR}) *$`,
  "i",
);

/** Takes a text and the time that QuickJS has read in it. */
export function checkParsed(text: string, ms: number): void {
  if (Number.isNaN(ms) || ISO.test(text) || PRINTED.test(text)) return;
  const shown = JSON.stringify(text.slice(0, 60));
  const advice = "use ISO 8601, as in 2026-03-05T14:30:00Z, or parse() of date-fns";
  refuse(new RangeError(`a module does not guess the date ${shown}: ${advice}`));
}
