// The clock and the random numbers. While a library loads, both are fixed, so each build is the
// same. The author's top-level code has neither, since its values would look fresh in every call.

import { console } from "./console.ts";

/** The build adds it. In its result, only the author's files have line numbers. */
declare const __balsaTrace: (stack: string) => string;

/** 2026-01-01. Some libraries limit their tables to the years around it. */
const LOAD_TIME_MS = 1_767_225_600_000;
/** The most that QuickJS records. */
const MAX_FRAMES = 64;

/** Whether a library's own top-level code runs, not a function that the author's code has called. */
export function isLoadingLibrary(): boolean {
  const limit: unknown = Reflect.get(Error, "stackTraceLimit");
  Reflect.set(Error, "stackTraceLimit", MAX_FRAMES);
  const stack = `\n${new Error().stack}`;
  Reflect.set(Error, "stackTraceLimit", limit);
  for (const frame of __balsaTrace(stack).split("\n")) {
    if (/:\d+\)?$/.test(frame)) return false;
    // A file in CommonJS is a function that is named by its path. Its importer calls it.
    if (frame.includes("node_modules/")) return true;
  }
  return /at <eval> \(bundle\.js/.test(stack);
}

let seed = 2026;

/** Park and Miller's generator. */
function seeded(): number {
  seed = (seed * 48_271) % 0x7fff_ffff;
  return seed / 0x7fff_ffff;
}

function withFallback(read: () => number, whileLoading: () => number): () => number {
  return () => {
    try {
      return read();
    } catch (error) {
      if (isLoadingLibrary()) return whileLoading();
      // A library may catch the error, and keep a wrong result.
      console.warn("warning:", String(error));
      throw error;
    }
  };
}

export const now = withFallback(__balsa.now, () => LOAD_TIME_MS);
export const random = withFallback(__balsa.random, seeded);
