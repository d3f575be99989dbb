// How strict the SDK is: what a later edition refuses gets a warning in an earlier one.

import { console } from "./globals/console.ts";

/** The build sets it, from package.json. Without one there, the SDK is as strict as in edition 1. */
declare const __balsaEdition: number | null;

/** The rules of which this call has warned. Each call begins with the memory of the build. */
const warned = new Set<string>();
const warnedInBuild = new Set<string>();

export const declaredEdition = (): number | null => __balsaEdition;

/** Whether the top-level code has ended, as the build notes. */
export const isInCall = (): boolean => "__balsaLoaded" in globalThis;

/** Whether built-in functions have the results of Node.js also where those of QuickJS differ. */
export const isLikeNode = (): boolean => (__balsaEdition ?? 1) >= 3;

function note(since: number, rule: string): string {
  const setting = `balsa.edition in package.json is ${__balsaEdition ?? "not set"}`;
  return `From edition ${since} on, ${rule}; ${setting}`;
}

/** Says what `isLikeNode` would change: once in the build, and once in each call. */
export function warnOfChange(rule: string, advice = ""): void {
  const said = isInCall() ? warned : warnedInBuild;
  if (said.has(rule)) return;
  said.add(rule);
  console.warn(`${isInCall() ? "" : "warning: "}${note(3, rule + advice)}`);
}

/**
 * Removes a wrapper that only warns, for the rest of this call: a loop must not need more fuel than
 * in the project's release. A function that the author has put in the wrapper's place stays.
 */
export function unwrap(owner: object, name: string, wrapper: unknown, original: unknown): void {
  if (isInCall() && Reflect.get(owner, name) === wrapper) Reflect.set(owner, name, original);
}

/**
 * Reports that a call breaks a rule. From the edition `since` on, that ends the call. Before, it
 * gets one warning for each rule, so that a loop needs little more fuel than without the rule.
 */
export function enforce(since: number, rule: string, cause: () => Error): void {
  if (warned.has(rule)) return;
  warned.add(rule);

  const error = cause();
  if ((__balsaEdition ?? 1) >= since) {
    error.message += `. ${note(since, rule)}`;
    __balsa.failCall(error);
  }
  console.warn(`${String(error)}. ${note(since, rule)}`);
}
