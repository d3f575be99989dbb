// `crypto`, with the random numbers of the call.

import { declared } from "../runtime.ts";
import { missing, refuse } from "./absent.ts";

const { random } = __balsa;

const OPT_IN =
  "a module has no secret random numbers: whoever reads the log can reproduce the bytes of " +
  "crypto.getRandomValues(). Make secrets in the client. For ids, set " +
  "`reproducibleRandomValues: true` in defineModule(), and draw them in a call, not at the top level";

/** Hexadecimal digits: a 1, which keeps leading zeros, and twelve random ones. */
const digits = (): string => (2 ** 48 + Math.floor(random() * 2 ** 48)).toString(16);

export const crypto = {
  randomUUID(): string {
    const a = digits();
    const b = digits();
    const variant = "89ab".charAt(random() * 4);
    const middle = `${a.slice(9)}-4${b.slice(1, 4)}-${variant}${b.slice(4, 7)}`;
    return `${a.slice(1, 9)}-${middle}-${digits().slice(1)}`;
  },

  getRandomValues(array: unknown): ArrayBufferView {
    // Libraries would make keys from it.
    if (!declared.reproducibleRandomValues) refuse(new Error(OPT_IN));
    if (!ArrayBuffer.isView(array) || !/int/i.test(Object.prototype.toString.call(array))) {
      throw new TypeError("getRandomValues() takes a typed array of integers");
    }
    const bytes = new Uint8Array(array.buffer, array.byteOffset, array.byteLength);
    for (let at = 0; at < bytes.length; at++) bytes[at] = random() * 256;
    return array;
  },
};

// `typeof` and conditions find that it is absent.
const digest = missing("crypto.subtle", 'for SHA-256, import { createHash } from "node:crypto"');
Object.defineProperty(crypto, "subtle", { value: __balsa.disguise({ digest }), writable: true });
