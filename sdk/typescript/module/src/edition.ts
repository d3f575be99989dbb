// How strict the SDK is: what a later edition refuses gets a warning in an earlier one.

import { console } from "./globals/console.ts";

/** The build sets it, from package.json. Without one there, the SDK is as strict as in edition 1. */
declare const __balsaEdition: number | null;

/** The rules of which this call has warned. Each call begins with the memory of the build. */
const warned = new Set<string>();

export const declaredEdition = (): number | null => __balsaEdition;

/** Whether the top-level code has ended, as the build notes. */
export const isInCall = (): boolean => "__balsaLoaded" in globalThis;

/**
 * Reports that a call breaks a rule. From the edition `since` on, that ends the call. Before, it
 * gets one warning for each rule, so that a loop needs little more fuel than without the rule.
 */
export function enforce(since: number, rule: string, cause: () => Error): void {
  if (warned.has(rule)) return;
  warned.add(rule);

  const error = cause();
  const setting = `balsa.edition in package.json is ${__balsaEdition ?? "not set"}`;
  const note = `. From edition ${since} on, ${rule}; ${setting}`;
  if ((__balsaEdition ?? 1) >= since) {
    error.message += note;
    __balsa.failCall(error);
  }
  console.warn(`${String(error)}${note}`);
}
