// The way to the runtime, and what a module declares to it.

import type { Code, Declaration, Id, Native } from "./native.d.ts";

function absent(): never {
  throw new Error("this works only inside a module; in a test, call the module with testHost()");
}

/** Tests load this package in Node.js too, for `Status` and the generated code. */
export const native: Native =
  typeof __balsa === "undefined" ? new Proxy({} as Native, { get: () => absent }) : __balsa;

/** What top-level code has made so far. */
export const declared = {
  collections: [] as (Declaration & { id: Id })[],
  handlers: [] as Id[],
  targets: new Set<string>(),
  reproducibleRandomValues: false,
  isComplete: false,
};

export function expectTopLevel(what: string): void {
  if (declared.isComplete) {
    throw new Error(`${what} must be made in top-level code, before defineModule()`);
  }
}

export function declare(declaration: Declaration): Id {
  const { kind, name } = declaration;
  expectTopLevel(`the ${kind} "${name}"`);
  if ("key" in declaration && declaration.key === undefined) {
    throw new TypeError(`the ${kind} "${name}" needs a type of keys, such as key.u64`);
  }
  const id = native.declare(declaration);
  if (kind === "handler") declared.handlers.push(id);
  else declared.collections.push({ ...declaration, id });
  return id;
}

export function expectFunction(what: string, run: unknown): void {
  // In a circle of imports, a constant is `undefined` although the types are right.
  if (typeof run !== "function") {
    throw new TypeError(`${what} needs a function; is it defined before this line runs?`);
  }
}

/** Wraps a function of the module, so that a returned error is no success. */
export function action(what: string, run: Code): Code {
  expectFunction(what, run);
  return (ctx, first, second) => {
    const result = run(ctx, first, second);
    if (typeof result === "object" && result instanceof Error) {
      throw new TypeError(`${what} must throw its error, not return it: ${String(result)}`);
    }
    return result;
  };
}

/** Refuses a misspelt option, because a build does not depend on the types being right. */
export function expectOptions(what: string, options: object, known: readonly string[]): void {
  for (const name in options) {
    if (!known.includes(name)) {
      throw new TypeError(`${what} has no option "${name}"; there are: ${known.join(", ")}`);
    }
  }
}
