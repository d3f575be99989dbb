// Globals that a module cannot have. Their errors say what to use instead.

import { enforce, isInCall } from "../edition.ts";
import { console } from "./console.ts";
import { isLoadingLibrary } from "./loading.ts";

export const USE_CLIENT = "format and collate text in the client";
export const USE_ZONES = `for dates and time zones, import "balsa-sdk/time-zones"; ${USE_CLIENT}`;
const USE_TIMERS = "declare a timer with timer() or timers()";

/**
 * A library may catch the error: zod would take it for an invalid address, and date-fns for an
 * invalid zone. Top-level code may catch it in any edition, since polyfills probe in this way.
 */
const RULE = "this fails a call even if it is caught";

/** Whether this call has broken the rule. A loop of fallbacks then skips the work of a report. */
let isReported = false;

/** A library may probe for a feature while it loads, but not do without time zones. */
function report(error: Error, needsZones: boolean): void {
  if (isInCall()) {
    isReported = true;
    enforce(2, RULE, () => error);
  } else {
    const isProbe = isLoadingLibrary() && !needsZones;
    if (!isProbe) console.warn("warning: top-level code uses what a module lacks:", error);
  }
}

export function refuse(error: Error, needsZones = false): never {
  if (!isReported) report(error, needsZones);
  throw error;
}

/** A function or constructor that refuses each use. */
export function missing(name: string, advice: string, needsZones = false): () => never {
  return function () {
    refuse(new Error(`a module has no ${name}: ${advice}`), needsZones);
  };
}

const USE_URL =
  "run `npm install whatwg-url@14 @types/whatwg-url`, and add " +
  '`import { URL, URLSearchParams } from "whatwg-url"; ' +
  "Object.assign(globalThis, { URL, URLSearchParams });`";

/** These stay undefined, so that libraries can test for them. */
const ADVICE = new Map([
  ["Blob", "use a Uint8Array"],
  ["Buffer", "use a Uint8Array, with TextEncoder, atob() and btoa()"],
  ["Intl", USE_ZONES],
  ["Temporal", 'import it from temporal-polyfill, and import "balsa-sdk/time-zones"'],
  ["URLSearchParams", USE_URL],
]);

/** Top-level code has none, nor has the function of an index or of a value's upgrade. */
function hasClock(): boolean {
  try {
    __balsa.now();
    return true;
  } catch {
    return false;
  }
}

/** No edition lets a method catch this. */
function URL(): never {
  const error = new Error(`a module has no URL: ${USE_URL}`);
  if (hasClock()) __balsa.failCall(error);
  refuse(error);
}

export const absent = {
  URL: Object.assign(URL, { canParse: URL, parse: URL }),
  fetch: missing("fetch()", "send an effect to a target(), and take its answer in a handler()"),
  queueMicrotask: missing("queueMicrotask()", "its methods are synchronous"),
  setInterval: missing("setInterval()", USE_TIMERS),
  setTimeout: missing("setTimeout()", USE_TIMERS),

  /** QuickJS calls this before it throws for an undefined variable. */
  __balsaUndefined(name: string): void {
    if (isReported) return;
    const advice = ADVICE.get(name);
    if (!advice) return;

    const error = new ReferenceError(`${name} is not defined: ${advice}`);
    report(error, name === "Intl");
    if (!isInCall()) throw error;
  },
};
