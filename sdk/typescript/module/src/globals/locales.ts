// QuickJS has no `Intl`, and silently ignores locales and their options.

type Method = (this: unknown, ...parameters: unknown[]) => unknown;

/** `operands` is the number of parameters before the locale. */
function guard(prototype: object, name: string, operands: 0 | 1 = 0): void {
  const original = Reflect.get(prototype, name) as Method;
  const value: Method = function (first, second, third) {
    if (second !== undefined || (operands ? third : first) !== undefined) {
      throw new RangeError(
        `a module has no locales, so ${name}() takes neither one nor options: ` +
          "format and collate text in the client",
      );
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
