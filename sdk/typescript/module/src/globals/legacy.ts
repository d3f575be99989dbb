// Old corners of JavaScript, where QuickJS silently differs from Node.js.

import { refuse } from "./absent.ts";

const LAST_MATCH = "$1 $2 $3 $4 $5 $6 $7 $8 $9 $& input lastMatch lastParen leftContext rightContext";

function nameZone(name: "toString" | "toTimeString"): void {
  const original = Reflect.get(Date.prototype, name);
  Date.prototype[name] = function (this: Date) {
    const text = original.call(this);
    return text === "Invalid Date" ? text : `${text} (Coordinated Universal Time)`;
  };
}

/** QuickJS lacks these properties, so they would be `undefined`. */
function refuseLastMatch(name: string): void {
  Object.defineProperty(RegExp, name, {
    configurable: true,
    get() {
      refuse(new TypeError(`a module has no RegExp.${name}: use the result of exec() or match()`));
    },
    set: (value: unknown) => Object.defineProperty(RegExp, name, { value, writable: true }),
  });
}

export function mendLegacy(): void {
  nameZone("toString");
  nameZone("toTimeString");
  LAST_MATCH.split(" ").forEach(refuseLastMatch);
}
