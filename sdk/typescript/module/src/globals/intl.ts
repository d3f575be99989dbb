// The `Intl` of a module that imports "balsa-sdk/time-zones".

import { USE_CLIENT, missing } from "./absent.ts";
import { DateTimeFormat, localizeDates, unsupported, zones } from "./date-format.ts";
import { findZone, zoneNames } from "./zones.ts";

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
    if (!["en", "en-US"].includes(this.baseName)) unsupported(`weeks in ${tag}`);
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

zones.find = findZone;
localizeDates();
