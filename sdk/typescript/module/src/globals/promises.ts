// Fails a call that makes a promise. In `if (library.verify(token))`, the promise of an `async`
// function would be taken for true. The build adds this file if the sources may make promises.

import { isInCall, refuse } from "./absent.ts";

const WHY =
  "a module cannot use a promise or an async function, because a transaction waits for nothing " +
  "and a condition takes each promise for true: use a synchronous function, an effect or a timer";

const Native = Promise;

/** Libraries may make promises while they load. */
function Guarded(...executor: unknown[]): unknown {
  if (isInCall()) refuse(new Error(WHY));
  return Reflect.construct(Native, executor, new.target);
}

// `Promise.resolve()` and the others construct their `this`.
Object.setPrototypeOf(Guarded, Native);
Guarded.prototype = Native.prototype;
Object.assign(globalThis, { Promise: Guarded });
