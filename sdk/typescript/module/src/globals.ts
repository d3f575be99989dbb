// Adds the globals that QuickJS lacks, and replaces those that would be wrong in a module. This runs
// before any library can keep a reference to them.

import { absent } from "./globals/absent.ts";
import { LogDate } from "./globals/clock.ts";
import { structuredClone } from "./globals/clone.ts";
import { console } from "./globals/console.ts";
import { mendLegacy } from "./globals/legacy.ts";
import { random } from "./globals/loading.ts";
import { mendLocales } from "./globals/locales.ts";
import { crypto } from "./globals/random.ts";
import { TextDecoder, TextEncoder } from "./globals/text.ts";

Object.assign(globalThis, absent, {
  Date: LogDate,
  TextDecoder,
  TextEncoder,
  console,
  crypto,
  // Bundles for browsers find the globals under this name.
  self: globalThis,
  structuredClone,
});
// QuickJS's own seed is part of the module, so each call would get the same numbers.
Math.random = random;
// Time stands still during a call.
Reflect.deleteProperty(globalThis, "performance");
mendLocales();
mendLegacy();
