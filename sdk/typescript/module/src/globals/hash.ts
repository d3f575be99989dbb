// What an import of "node:crypto" gives: `createHash`, for SHA-256.

import { refuse } from "./absent.ts";

const { sha256, utf8Decode, utf8Encode } = __balsa;

function unsupported(what: string, advice: string): never {
  refuse(new RangeError(`node:crypto in a module has no ${what}: ${advice}`));
}

/** It prints like the `Buffer` that Node.js returns. */
class Digest extends Uint8Array {
  override toString(encoding = "utf8"): string {
    if (encoding === "utf8") return utf8Decode(this, false);
    if (encoding === "hex") return Array.from(this, (it) => (256 + it).toString(16).slice(1)).join("");
    const base64 = btoa(String.fromCharCode(...this));
    if (encoding === "base64") return base64;
    if (encoding !== "base64url") unsupported(`encoding ${encoding}`, "use hex or base64");
    return base64.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
  }

  toJSON(): object {
    return { type: "Buffer", data: [...this] };
  }
}

class Hash {
  #parts: Uint8Array[] | undefined = [];

  update(data: unknown, encoding = "utf8"): this {
    if (typeof data === "string") {
      if (!/^utf-?8$/i.test(encoding)) unsupported(`input in ${encoding}`, "pass a Uint8Array");
      this.#open().push(utf8Encode(data));
    } else if (ArrayBuffer.isView(data)) {
      this.#open().push(new Uint8Array(new Uint8Array(data.buffer, data.byteOffset, data.byteLength)));
    } else {
      throw new TypeError("update() takes a string or a typed array");
    }
    return this;
  }

  digest(encoding?: string): Uint8Array | string {
    const parts = this.#open();
    this.#parts = undefined;
    const all = new Uint8Array(parts.reduce((sum, { length }) => sum + length, 0));
    let at = 0;
    for (const part of parts) {
      all.set(part, at);
      at += part.length;
    }
    const digest = new Digest(sha256(all));
    return encoding === undefined ? digest : digest.toString(encoding);
  }

  #open(): Uint8Array[] {
    if (!this.#parts) throw new Error("Digest already called");
    return this.#parts;
  }
}

export function createHash(algorithm: string): Hash {
  if (!/^sha-?256$/i.test(algorithm)) unsupported(algorithm, "use sha256, or @noble/hashes");
  return new Hash();
}

export default { createHash };
