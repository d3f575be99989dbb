// `console`, which writes to the log of each node that runs the call.

/** A line shows so many members in all, and this deep, so that it costs little fuel. */
const MEMBERS_MAX = 100;
const DEPTH_MAX = 5;

let membersLeft = 0;

/** Unlike `JSON.stringify`, this takes bigints, bytes and circles. */
function show(value: unknown, parents: readonly unknown[]): string {
  if (typeof value === "string") return parents.length ? JSON.stringify(value) : value;
  if (typeof value === "bigint") return `${value}n`;
  if (typeof value === "function") return `[function ${value.name}]`;
  if (typeof value !== "object" || value === null) return String(value);
  if (value instanceof Error) return traced(value);
  if (value instanceof RegExp) return String(value);
  if (parents.includes(value)) return "[circular]";
  if (parents.length === DEPTH_MAX) return "...";
  const path = [...parents, value];
  const { toJSON } = value as { toJSON?: () => unknown };
  if (typeof toJSON === "function") return show(toJSON.call(value), path);
  // Other iterables could be used up, or read rows.
  if ([Array, Uint8Array, Map, Set].some((type) => value instanceof type)) {
    const name = Array.isArray(value) ? "" : `${value.constructor.name} `;
    return `${name}[${members(value as Iterable<unknown>, (item) => show(item, path))}]`;
  }
  const property = (key: string): string => `${key}: ${show(Reflect.get(value, key), path)}`;
  return `{${members(Object.keys(value), property)}}`;
}

function members<T>(items: Iterable<T>, text: (item: T) => string): string {
  const texts: string[] = [];
  for (const item of items) {
    if (membersLeft-- <= 0) return [...texts, "..."].join(", ");
    texts.push(text(item));
  }
  return texts.join(", ");
}

function traced(error: Error): string {
  const text = `${String(error)}\n${error.stack ?? ""}`.trimEnd();
  // The build adds this function, which names the lines of the sources.
  return (globalThis as { __balsaTrace?: (text: string) => string }).__balsaTrace?.(text) ?? text;
}

function line(values: unknown[]): string {
  membersLeft = MEMBERS_MAX;
  const [first = "", ...rest] = values.map((value) => show(value, []));
  const isFormat = typeof values[0] === "string" && rest.length > 0 && first.includes("%");
  const fill = (mark: string): string => (mark === "%%" ? "%" : (rest.shift() ?? mark));
  return [isFormat ? first.replace(/%[%sdifoO]/g, fill) : first, ...rest].join(" ");
}

function at(level: 1 | 2 | 3 | 4 | 5): (...values: unknown[]) => void {
  return (...values) => __balsa.log(level, line(values));
}

export const console = {
  error: at(1),
  warn: at(2),
  info: at(3),
  log: at(3),
  debug: at(4),
  trace: at(5),
};
