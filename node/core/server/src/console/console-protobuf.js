// Protobuf, without descriptors.

import { hex, joined, printable } from "./console-text.js";

/** @import { Bytes } from "./console-text.js" */

/** @typedef {{ number: number, type: number, value: bigint | Bytes }} Field */

/**
 * Decodes the fields of a message; undefined if the bytes are not a message.
 * @type {(bytes: Bytes) => Field[] | undefined}
 */
export function fields(bytes) {
  const found = [];
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  let at = 0;
  const varint = () => {
    for (let value = 0n, shift = 0n; shift < 70n; shift += 7n) {
      const byte = view.getUint8(at++);
      value |= BigInt(byte & 127) << shift;
      if (byte < 128) return value;
    }
    throw new RangeError("a varint has up to ten bytes");
  };
  try {
    while (at < bytes.length) {
      const tag = Number(varint());
      const [number, type] = [tag >>> 3, tag & 7];
      if (number === 0 || tag > 0xffffffff || ![0, 1, 2, 5].includes(type)) return undefined;
      if (type === 0) {
        found.push({ number, type, value: varint() });
        continue;
      }
      const length = type === 2 ? Number(varint()) : type === 1 ? 8 : 4;
      if (at + length > bytes.length) return undefined;
      found.push({ number, type, value: bytes.subarray(at, at += length) });
    }
    return found;
  } catch {
    return undefined;
  }
}

/** @type {(message: Field[] | undefined, number: number) => Bytes | undefined} */
export const field = (message, number) => /** @type {Bytes | undefined} */ (
  message?.find((it) => it.number === number && it.type === 2)?.value);

/** @type {(number: number, value: Bytes) => Bytes} */
export const bytesField = (number, value) =>
  joined(Uint8Array.of((number << 3) | 2, ...varint(value.length)), value);

/** @param {number} number */
export function varint(number) {
  const encoded = [];
  for (; number > 127; number = Math.floor(number / 128)) encoded.push((number % 128) + 128);
  return [...encoded, number];
}

/**
 * A stored value as text: its fields by number, or the value of field 1 if it is the only one.
 * @param {Bytes} bytes
 */
export function shown(bytes, between = "  ") {
  const message = fields(bytes);
  if (!message) return escaped(bytes);
  if (message.length === 0) return "0, false or empty";
  // The SDK stores the version of a value in this field.
  const mark = message[0].number === 19000 && message.shift();
  const version = mark ? `version ${mark.value}:${between}` : "";
  const isSimple = message.length === 1 && message[0].number === 1;
  return version + (isSimple ? shownField(message[0]) : listed(message, between));
}

/** @type {(message: Field[], between: string) => string} */
const listed = (message, between) =>
  message.map((it) => `${it.number}: ${shownField(it)}`).join(between);

/** @param {Field} field */
function shownField({ type, value }) {
  if (typeof value === "bigint") return `${value}`;
  if (type !== 2) {
    const view = new DataView(value.buffer, value.byteOffset, value.length);
    const float = type === 1 ? view.getFloat64(0, true) : view.getFloat32(0, true);
    if (float === 0 || (Math.abs(float) > 1e-9 && Math.abs(float) < 1e15)) return `${float}`;
    return `${type === 1 ? view.getBigUint64(0, true) : view.getUint32(0, true)}`;
  }
  const text = printable(value);
  if (text !== undefined) return JSON.stringify(text);
  const message = fields(value);
  return message ? `{ ${listed(message, "  ")} }` : escaped(value);
}

/**
 * Bytes as text, with `\xNN` if they are not all printable.
 * @param {Bytes} bytes
 */
function escaped(bytes) {
  /** @param {number} it */
  const byte = (it) => (it > 31 && it < 127 ? String.fromCharCode(it) : `\\x${hex([it])}`);
  return printable(bytes) ?? [...bytes].map(byte).join("");
}
