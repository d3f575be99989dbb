// A stored row as text and as cells. Its JSON is never parsed and written again, which could
// change numbers and the order of members.

import { h } from "./console-dom.js";
import { bytes, hex } from "./console-text.js";

/**
 * The messages of admin.proto, with bytes in base64.
 * @typedef {{ name: string, json: string }} Part
 * @typedef {{ key: string, value?: string, collection?: string, parts?: Part[], problem?: string }}
 *   Row
 * @typedef {{ name: string, kind: string, key?: string[], fields?: string[], map?: string }}
 *   Collection
 * @typedef {{ rows: Row[], more?: boolean, index?: string, collections?: Collection[],
 *   reversed?: boolean, entries?: Row[], moduleHash?: string, editable?: boolean }} Page
 */

/**
 * Bytes as `balsa module rows --raw` prints them.
 * @param {Uint8Array} all
 */
export function rawText(all) {
  /** @type {Record<string, string>} */
  const short = { "\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t" };
  const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
  let text = "";
  for (let at = 0; at < all.length;) {
    const length = 1 + [0xc0, 0xe0, 0xf0].filter((first) => all[at] >= first).length;
    const own = all.subarray(at, at + length);
    const char = all[at] < 0x80 ? String.fromCharCode(all[at]) : decoder.decode(own);
    const isValid = char.includes("\ufffd") ? hex(own) === "efbfbd" : true;
    const isPlain = isValid && !/\p{Cc}/u.test(char);
    text += short[char] ?? (isPlain ? char : `\\x${hex([all[at]])}`);
    at += isPlain ? length : 1;
  }
  return text;
}

/** The name of the built-in key/value store. */
export const STORE = "kvstore-wasm";

/**
 * The cells of a client's row in that store, as in `key.rs` and `row.rs` of its source.
 * @type {(module: string, row: Row) => Map<string, string> | undefined}
 */
export function storeCells(module, row) {
  const [key, value] = [row.key, row.value].map(bytes);
  if (module !== STORE || row.parts || key[0] !== 107 || ![1, 2].includes(value[0])) return;
  const numbers = [0];
  let at = 1;
  for (let scale = 1; numbers.length < value[0] + 3; at++) {
    if (at === value.length) return;
    numbers[numbers.length - 1] += (value[at] & 127) * scale;
    scale = value[at] < 128 ? 1 : scale * 128;
    if (scale === 1) numbers.push(0);
  }
  const [version, created, later, expires] = numbers;
  const cells = new Map([
    ["key", rawText(key.subarray(1))], ["value", rawText(value.subarray(at))],
    ["version", `${version}`], ["create_index", `${created}`], ["mod_index", `${created + later}`],
  ]);
  return expires ? cells.set("expires_ms", `${expires}`) : cells;
}

/**
 * A row as `balsa module rows -o json` prints it. The parts are copied as they are.
 * @param {Row} row
 */
export function jsonLine({ key, value, collection, parts = [], problem }) {
  const [rawKey, rawValue] = [key, value].map((it) => rawText(bytes(it)));
  const raw = JSON.stringify({ key: rawKey, value: rawValue, collection, problem });
  if (!collection || problem) return `${raw}\n`;
  const decoded = parts.map(({ name, json }) => `${JSON.stringify(name)}:${json}`);
  return `${raw.slice(0, -1)},"decoded":{${decoded.join(",")}}}\n`;
}

/** @type {(row: Row | undefined, name: string) => string | undefined} */
export const partOf = (row, name) => row?.parts?.find((it) => it.name === name)?.json;

/** @param {string} json Without white space between its tokens. */
export function members(json) {
  /** @type {Map<string, string>} */
  const all = new Map();
  let name = "";
  let from = 1;
  let depth = 0;
  for (const { 0: token, index } of json.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{},:]/g)) {
    if (depth === 1 && ":,}".includes(token) && index > from) {
      if (token === ":") name = JSON.parse(json.slice(from, index));
      else all.set(name, json.slice(from, index));
      from = index + 1;
    }
    if ("[{".includes(token)) depth++;
    if ("]}".includes(token)) depth--;
  }
  return all;
}

/**
 * The JSON of each field of the value, or else of all of it. An unset field has none.
 * @type {(row: Row | undefined, fields?: string[]) => Map<string, string | undefined>}
 */
export function valueCells(row, fields) {
  const json = partOf(row, "value");
  if (!json) return new Map();
  if (!fields || partOf(row, "version")) return new Map([["value", json]]);
  const set = members(json);
  return new Map([...fields, ...set.keys()].map((name) => [name, set.get(name)]));
}

/**
 * A cell, without the quotes that it does not need.
 * @param {string} [json]
 */
export const cell = (json) => (json === undefined
  ? h("span", { class: "quiet", title: "not set" }, "–")
  : json.replace(/^"(?!\s)([^\\]+)(?<!\s)"$/, "$1"));
