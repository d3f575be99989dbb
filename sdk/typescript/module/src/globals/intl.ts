// The `Intl` of a module that imports "balsa-sdk/time-zones".

import { USE_CLIENT, missing } from "./absent.ts";
import { DATE, DateTimeFormat, type Options, TIME, hasDate, hasTime } from "./date-format.ts";
import { zoneNames } from "./zones.ts";

type Arguments = ConstructorParameters<typeof DateTimeFormat>;

const ABSENT = [
  "Collator",
  "DisplayNames",
  "ListFormat",
  "NumberFormat",
  "PluralRules",
  "RelativeTimeFormat",
  "Segmenter",
  "getCanonicalLocales",
];

// `typeof`, `in` and conditions find that these are absent. Using one fails the call.
const absent = new Map<unknown, object>(
  ABSENT.map((name) => [name, __balsa.disguise(missing(`Intl.${name}`, USE_CLIENT))]),
);
const fallback = new Proxy(
  {},
  { get: (plain, name): unknown => absent.get(name) ?? Reflect.get(plain, name) },
);

/** Without it, luxon would begin an American week on Monday. */
class Locale {
  readonly language = "en";
  readonly baseName: string;
  readonly region: string | undefined;

  constructor(tag: string) {
    this.baseName = String(new DateTimeFormat(tag).resolvedOptions().locale);
    this.region = this.baseName.split("-")[1];
  }

  getWeekInfo(): object {
    return { firstDay: 7, weekend: [6, 7], minimalDays: 1 };
  }

  toString(): string {
    return this.baseName;
  }
}

Reflect.set(globalThis, "Intl", {
  __proto__: fallback,
  Locale,
  // It works without `new` too.
  DateTimeFormat: new Proxy(DateTimeFormat, {
    apply: (_class, _this, parameters: Arguments) => new DateTimeFormat(...parameters),
  }),
  supportedValuesOf(key: string): string[] {
    return key === "timeZone" ? zoneNames() : missing(`list for "${key}"`, USE_CLIENT)();
  },
});

function define(name: string, hasFields: (options: Options) => boolean, defaults: Options): void {
  Reflect.set(Date.prototype, name, function (this: Date, ...[locales, options = {}]: Arguments) {
    if (Number.isNaN(this.getTime())) return "Invalid Date";
    const fields = hasFields(options) ? options : { ...options, ...defaults };
    return new DateTimeFormat(locales, fields).format(this.getTime());
  });
}

define("toLocaleString", (it) => hasDate(it) || hasTime(it), { ...DATE, ...TIME });
define("toLocaleDateString", hasDate, DATE);
define("toLocaleTimeString", hasTime, TIME);
