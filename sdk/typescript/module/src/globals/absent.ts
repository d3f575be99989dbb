// Globals that a module cannot have. Their errors say what to use instead.

import { console } from "./console.ts";
import { isLoadingLibrary } from "./loading.ts";

export const USE_CLIENT = "format and collate text in the client";
export const USE_ZONES = `for dates and time zones, import "balsa-sdk/time-zones"; ${USE_CLIENT}`;
const USE_TIMERS = "declare a timer with timer() or timers()";

/** Whether the top-level code has ended, as the build notes. */
export const isInCall = (): boolean => "__balsaLoaded" in globalThis;

/**
 * Ends a call, since a library may catch the error: zod would take it for an invalid address, and
 * date-fns for an invalid zone. Top-level code may catch it, since polyfills probe in this way. A
 * library may probe for a feature while it loads, but not do without time zones.
 */
export function refuse(error: Error, needsZones = false): never {
  if (isInCall()) {
    error.message += ". This fails a call even if it is caught";
    __balsa.failCall(error);
  } else {
    const isProbe = isLoadingLibrary() && !needsZones;
    if (!isProbe) console.warn("warning: top-level code uses what a module lacks:", error);
  }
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

const URL = missing("URL", USE_URL);

export const absent = {
  URL: Object.assign(URL, { canParse: URL, parse: URL }),
  fetch: missing("fetch()", "send an effect to a target(), and take its answer in a handler()"),
  queueMicrotask: missing("queueMicrotask()", "its methods are synchronous"),
  setInterval: missing("setInterval()", USE_TIMERS),
  setTimeout: missing("setTimeout()", USE_TIMERS),

  /** QuickJS calls this before it throws for an undefined variable. */
  __balsaUndefined(name: string): void {
    const advice = ADVICE.get(name);
    if (advice) refuse(new ReferenceError(`${name} is not defined: ${advice}`), name === "Intl");
  },
};
