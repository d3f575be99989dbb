/** Text that is equal for equal values, in QuickJS and in Node.js. Own keys are sorted. */
export function literal(value: unknown): string {
  if (typeof value === "string") return JSON.stringify(value);
  if (typeof value === "bigint") return `${value}n`;
  if (Object.is(value, -0)) return "-0";
  if (typeof value !== "object" || value === null) return String(value);
  if (value instanceof Uint8Array) return `Uint8Array.of(${value.join()})`;
  if (Array.isArray(value)) return `[${value.map(literal).join()}]`;
  const keys = Object.keys(value).filter((key) => key !== "$typeName");
  const property = (key: string): string => `[${literal(key)}]:${literal(Reflect.get(value, key))}`;
  return `{${keys.sort().map(property).join()}}`;
}
