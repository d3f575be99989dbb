// The way to the runtime, and what a module declares to it.

import type { Declaration, Id, Native } from "./native.d.ts";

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
  const id = native.declare(declaration);
  if (kind === "handler") declared.handlers.push(id);
  else declared.collections.push({ ...declaration, id });
  return id;
}

/** Refuses a misspelt option, because a build does not depend on the types being right. */
export function expectOptions(what: string, options: object, known: readonly string[]): void {
  for (const name in options) {
    if (!known.includes(name)) {
      throw new TypeError(`${what} has no option "${name}"; there are: ${known.join(", ")}`);
    }
  }
}
