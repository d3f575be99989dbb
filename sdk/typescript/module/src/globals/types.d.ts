// The globals of a module, beyond those of ECMAScript.

/** Writes to the log of each node that runs the call. */
declare const console: Record<
  "error" | "warn" | "info" | "log" | "debug" | "trace",
  (...values: unknown[]) => void
>;

declare const crypto: {
  /** A version 4 UUID, the same on every node. It is not secret. */
  randomUUID(): `${string}-${string}-${string}-${string}-${string}`;
  /** Needs `reproducibleRandomValues` in `defineModule`. The bytes are not secret. */
  getRandomValues<T extends ArrayBufferView>(array: T): T;
};

declare class TextEncoder {
  readonly encoding: "utf-8";
  encode(text?: string): Uint8Array<ArrayBuffer>;
}

declare class TextDecoder {
  constructor(label?: "utf-8" | "utf8", options?: { fatal?: boolean; ignoreBOM?: boolean });
  readonly encoding: "utf-8";
  readonly fatal: boolean;
  readonly ignoreBOM: boolean;
  decode(bytes?: ArrayBuffer | ArrayBufferView): string;
}

declare function structuredClone<T>(value: T): T;

/** From base64 to a string with one character for each byte. */
declare function atob(base64: string): string;
/** To base64, from a string with one character for each byte. */
declare function btoa(bytes: string): string;

/** A module has only this part of it. */
declare module "node:crypto" {
  interface Sha256 {
    update(data: string | ArrayBufferView, encoding?: "utf8" | "utf-8"): Sha256;
    digest(): Uint8Array<ArrayBuffer>;
    digest(encoding: "hex" | "base64" | "base64url"): string;
  }
  export function createHash(algorithm: "sha256"): Sha256;
}
