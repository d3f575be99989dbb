// QuickJS has no `Intl`, and silently ignores locales and their options.

import { USE_CLIENT, USE_ZONES, refuse } from "./absent.ts";

type Method = (this: unknown, ...parameters: unknown[]) => unknown;

/** `operands` is the number of parameters before the locale. */
function guard(prototype: object, name: string, operands: 0 | 1 = 0): void {
  const original = Reflect.get(prototype, name) as Method;
  const value: Method = function (first, second, third) {
    if (second !== undefined || (operands ? third : first) !== undefined) {
      const cause = `a module has no locales, so ${name}() takes neither one nor options`;
      const advice = prototype === Date.prototype ? USE_ZONES : USE_CLIENT;
      refuse(new RangeError(`${cause}: ${advice}`));
    }
    return original.call(this, first);
  };
  Object.defineProperty(prototype, name, { value, writable: true, configurable: true });
}

export function refuseLocales(): void {
  const TypedArray = Object.getPrototypeOf(Uint8Array) as { prototype: object };
  for (const { prototype } of [Array, BigInt, Date, Number, TypedArray]) {
    guard(prototype, "toLocaleString");
  }
  guard(Date.prototype, "toLocaleDateString");
  guard(Date.prototype, "toLocaleTimeString");
  guard(String.prototype, "toLocaleLowerCase");
  guard(String.prototype, "toLocaleUpperCase");
  guard(String.prototype, "localeCompare", 1);
}
