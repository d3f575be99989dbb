// `TextEncoder` and `TextDecoder`, for whole texts in UTF-8.

import { refuse } from "./absent.ts";

const { utf8Decode, utf8Encode } = __balsa;

export class TextEncoder {
  readonly encoding = "utf-8";

  encode(text: unknown = ""): Uint8Array {
    return utf8Encode(String(text));
  }
}

export class TextDecoder {
  readonly encoding = "utf-8";
  readonly fatal: boolean;
  readonly ignoreBOM: boolean;

  constructor(label = "utf-8", options?: { fatal?: boolean; ignoreBOM?: boolean }) {
    if (!["utf-8", "utf8"].includes(label.toLowerCase())) {
      refuse(new RangeError(`a module can decode only UTF-8, not ${label}`));
    }
    this.fatal = Boolean(options?.fatal);
    this.ignoreBOM = Boolean(options?.ignoreBOM);
  }

  decode(input: unknown = new Uint8Array(), options?: { stream?: boolean }): string {
    if (options?.stream) refuse(new TypeError("a module cannot decode a stream: join its bytes"));
    const text = utf8Decode(bytesOf(input), this.fatal);
    return text[0] === "\ufeff" && !this.ignoreBOM ? text.slice(1) : text;
  }
}

function bytesOf(input: unknown): Uint8Array {
  if (input instanceof Uint8Array) return input;
  if (input instanceof ArrayBuffer) return new Uint8Array(input);
  if (!ArrayBuffer.isView(input)) throw new TypeError("decode() takes bytes");
  return new Uint8Array(input.buffer, input.byteOffset, input.byteLength);
}
