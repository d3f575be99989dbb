// QuickJS has no `Intl`: it ignores locales and their options, and its results are those of no locale.

import { USE_CLIENT, USE_ZONES, missing, refuse } from "./absent.ts";
import { localeCompare } from "./collation.ts";
import { formatNumber } from "./number-format.ts";

type Method = (this: unknown, operand?: unknown) => unknown;

const ENGLISH = /^en(-us)?$/i;

/** `mended` has the results of Node.js, if the original lacks them. */
function guard(prototype: object, name: string, mended?: Method): void {
  const method = mended ?? (Reflect.get(prototype, name) as Method);
  const hasOperand = name === "localeCompare";

  function checkLocale(first: unknown, second: unknown, third: unknown): void {
    const locale = hasOperand ? second : first;
    const hasOptions = (hasOperand ? third : second) !== undefined;
    if (hasOptions || (locale !== undefined && !ENGLISH.test(locale as string))) {
      const needsZones = prototype === Date.prototype;
      const advice = needsZones ? USE_ZONES : USE_CLIENT;
      const why = `a module has no locales, so ${name}() takes no options, and only en-US`;
      refuse(new RangeError(`${why}: ${advice}`), needsZones);
    }
  }

  function value(this: unknown, first: unknown, second: unknown, third: unknown): unknown {
    if (second !== undefined || (hasOperand ? third : first) !== undefined) {
      checkLocale(first, second, third);
    }
    return method.call(this, first);
  }
  Object.defineProperty(prototype, name, { value, writable: true, configurable: true });
}

export function mendLocales(): void {
  const TypedArray = Object.getPrototypeOf(Uint8Array) as { prototype: object };
  // These call the method of each element.
  for (const { prototype } of [Array, TypedArray]) guard(prototype, "toLocaleString");
  for (const { prototype } of [BigInt, Number]) {
    guard(prototype, "toLocaleString", function () {
      return formatNumber((this as number | bigint).valueOf());
    });
  }
  guard(String.prototype, "toLocaleLowerCase");
  guard(String.prototype, "toLocaleUpperCase");
  guard(String.prototype, "localeCompare", localeCompare);
  for (const name of ["toLocaleString", "toLocaleDateString", "toLocaleTimeString"]) {
    // dates.ts replaces this, unless code computes the name.
    guard(Date.prototype, name, missing(`${name}() for dates`, USE_ZONES, true));
  }
}
