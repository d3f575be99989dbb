// Old corners of JavaScript, where QuickJS silently differs from Node.js.

import { isInCall, isLikeNode, unwrap, warnOfChange } from "../edition.ts";
import { refuse } from "./absent.ts";

const LAST_MATCH = "$1 $2 $3 $4 $5 $6 $7 $8 $9 $& input lastMatch lastParen leftContext rightContext";

function nameZone(name: "toString" | "toTimeString"): void {
  const original = Reflect.get(Date.prototype, name);
  // Code may keep a reference to the wrapper, which `unwrap` cannot replace.
  let hasWarned = false;

  Date.prototype[name] = function wrapper(this: Date) {
    const text = original.call(this);
    if (hasWarned || text === "Invalid Date") return text;
    if (isLikeNode()) return `${text} (Coordinated Universal Time)`;

    warnOfChange(`a date's ${name}() ends with the name of the zone, as in Node.js`);
    hasWarned = isInCall();
    unwrap(Date.prototype, name, wrapper, original);
    return text;
  };
}

/** QuickJS lacks these properties, so they would be `undefined`. */
function refuseLastMatch(name: string): void {
  Object.defineProperty(RegExp, name, {
    configurable: true,
    get() {
      const advice = "use the result of exec() or match()";
      if (isLikeNode()) refuse(new TypeError(`a module has no RegExp.${name}: ${advice}`));
      warnOfChange("RegExp.$1 and its like fail the call", `: ${advice}`);
      // Further reads in this call need no more fuel than without the warning.
      if (isInCall()) Reflect.defineProperty(RegExp, name, { value: undefined, writable: true });
    },
    set: (value: unknown) => Object.defineProperty(RegExp, name, { value, writable: true }),
  });
}

export function mendLegacy(): void {
  nameZone("toString");
  nameZone("toTimeString");
  LAST_MATCH.split(" ").forEach(refuseLastMatch);
  // See quickjs.patch.
  Object.defineProperty(globalThis, "__balsaSortsLikeV8", { value: isLikeNode() });
}
