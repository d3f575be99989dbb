// `structuredClone`.

type Copies = Map<unknown, unknown>;
type Members = Record<string, unknown>;
type Class = new (...parameters: unknown[]) => object;

const errors = [EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError];

export function structuredClone<T>(value: T, options?: { transfer?: unknown[] }): T {
  if (options?.transfer?.length) throw new TypeError("a module cannot transfer objects");
  return clone(value, new Map()) as T;
}

function clone(value: unknown, copies: Copies): unknown {
  if (typeof value === "function" || typeof value === "symbol") throw uncloneable(typeof value);
  if (typeof value !== "object" || value === null) return value;
  if (copies.has(value)) return copies.get(value);
  const kind = Object.prototype.toString.call(value).slice(8, -1);
  const copy = shell(value, kind, copies);
  copies.set(value, copy);
  if (kind === "Object" || kind === "Array") {
    for (const key of Object.keys(value)) {
      const member = clone((value as Members)[key], copies);
      // An assignment is cheaper, but would lose this key.
      if (key === "__proto__") define(copy, key, member, true);
      else (copy as Members)[key] = member;
    }
  } else if (copy instanceof Map) {
    for (const [key, item] of value as Copies) copy.set(clone(key, copies), clone(item, copies));
  } else if (copy instanceof Set) {
    for (const item of value as Set<unknown>) copy.add(clone(item, copies));
  } else if (copy instanceof Error) {
    for (const key of ["message", "stack", "cause"]) {
      if (key in value) define(copy, key, clone(Reflect.get(value, key), copies), false);
    }
  }
  return copy;
}

/** A copy without the members, which may refer back to it. */
function shell(value: object, kind: string, copies: Copies): object {
  const Same = Reflect.get(globalThis, kind) as Class;
  switch (kind) {
    case "Object":
      // The maps of messages have no prototype.
      return Object.getPrototypeOf(value) ? {} : (Object.create(null) as object);
    case "Array":
      return new Same((value as unknown[]).length);
    case "Map":
    case "Set":
      return new Same();
    case "Date":
    case "RegExp":
      return new Same(value);
    case "BigInt":
    case "Boolean":
    case "Number":
    case "String":
      return Object(value.valueOf()) as object;
    case "ArrayBuffer":
      return (value as ArrayBuffer).slice(0);
    case "Error":
      return new (errors.find(({ name }) => name === (value as Error).name) ?? Error)();
  }
  if (!ArrayBuffer.isView(value)) throw uncloneable(kind);
  const length = "length" in value ? value.length : value.byteLength;
  return new Same(clone(value.buffer, copies), value.byteOffset, length);
}

function define(object: object, key: string, value: unknown, enumerable: boolean): void {
  Object.defineProperty(object, key, { value, enumerable, writable: true, configurable: true });
}

function uncloneable(kind: string): Error {
  return Object.assign(new Error(`a ${kind} cannot be cloned`), { name: "DataCloneError" });
}
