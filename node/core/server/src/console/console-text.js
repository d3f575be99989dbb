// Numbers, times and bytes as text.

/** @typedef {Uint8Array<ArrayBuffer>} Bytes */

/** A longer text is cut. */
export const TEXT_SHOWN = 100_000;

export const count = /** @type {(number: number | string) => string} */ (
  new Intl.NumberFormat("en").format);
export const short =
  new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 }).format;
/** @param {number} number */
export const rate = (number) =>
  count(number < 10 ? Math.round(number * 10) / 10 : Math.round(number));
/** @type {(number: number, noun: string) => string} */
export const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
/** @param {number | string} ms */
export const time = (ms) => new Date(Number(ms)).toISOString().replace(/T(.{8}).*/, " $1 UTC");
/** @param {number | string} bytes */
export const size = (bytes) => {
  const power = Math.min(3, Math.max(1, Math.floor(Math.log2(Number(bytes) || 1) / 10)));
  return `${short(Number(bytes) / 1024 ** power)} ${" KMG"[power]}iB`;
};

/** @param {number} [ms] */
export function duration(ms) {
  if (ms === undefined) return "–";
  if (ms < 0.1) return `${Math.round(ms * 1000)} µs`;
  if (ms >= 1000) return `${(ms / 1000).toFixed(1)} s`;
  return `${ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`;
}

/** @param {number | string} ms */
export function roughTime(ms) {
  const seconds = Math.max(1, Math.ceil(Number(ms) / 1000));
  return seconds < 120 ? `${seconds} s` : `${Math.ceil(seconds / 60)} min`;
}

/** @param {string} [text] */
export const encode = (text) => new TextEncoder().encode(text);
/** @param {Uint8Array} bytes */
export const decode = (bytes) => new TextDecoder().decode(bytes);
export const bytes = (base64 = "") => Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));
/** @param {Iterable<number>} bytes */
export const hex = (bytes) => [...bytes].map((byte) => byte.toString(16).padStart(2, "0")).join("");
/** @param {string} base64 */
export const digits = (base64) => hex(bytes(base64).subarray(0, 6));

/** @param {Uint8Array} bytes */
export function base64(bytes) {
  let text = "";
  for (let at = 0; at < bytes.length; at += 8192) {
    text += String.fromCharCode(...bytes.subarray(at, at + 8192));
  }
  return btoa(text);
}

/**
 * These bytes as text, or undefined if they are not all printable.
 * @param {Uint8Array} bytes
 */
export function printable(bytes) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
    return /(?![\t\n\r])\p{Cc}/u.test(text) ? undefined : text;
  } catch {
    return undefined;
  }
}

/** @param {ArrayLike<number>[]} parts */
export function joined(...parts) {
  const all = new Uint8Array(parts.reduce((length, part) => length + part.length, 0));
  parts.reduce((at, part) => (all.set(part, at), at + part.length), 0);
  return all;
}
