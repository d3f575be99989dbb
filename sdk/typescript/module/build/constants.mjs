// @ts-check
// Lists the literals of the author's code, which `balsa module fuzz` tries as values. The source
// map tells where each token of the bundle begins, and whose it is.

import { numbers } from "./lines.mjs";

/** A table of data must not make the module much larger. */
const CONSTANTS_MAX = 1000;
const TEXT = /^"(?:[^"\\]|\\.)*"/;
/** Of an object, which may be looked up by a request's text. */
const KEY = /^[A-Za-z_]\w*(?=: )/;
const NUMBER = /^-?\d[\w.]*/;

/**
 * @param {string} code
 * @param {import("./lines.mjs").SourceMap} map
 * @param {(source: string) => boolean} isOwn
 * @returns {string} lines: a number, or `"` and a text
 */
export function constants(code, { sources, mappings }, isOwn) {
  const areOwn = sources.map((it) => isOwn(it) && it !== "src/proto.ts");
  const lines = code.split("\n");
  const found = new Set();
  let file = 0;
  for (const [at, segments] of mappings.split(";").entries()) {
    let column = 0;
    for (const segment of segments.split(",").filter(Boolean)) {
      const [columns = 0, further = 0] = numbers(segment);
      column += columns;
      file += further;
      if (areOwn[file]) found.add(literal(lines[at]?.slice(column, column + 66) ?? ""));
    }
  }
  return [...found].filter(Boolean).slice(0, CONSTANTS_MAX).join("\n");
}

/**
 * @param {string} code
 * @returns {string | undefined} the line for the literal that it begins with
 */
function literal(code) {
  const number = NUMBER.exec(code)?.[0];
  const quoted = TEXT.exec(code)?.[0].replaceAll("\\x", "\\u00");
  try {
    if (number) return String(BigInt(number.endsWith("n") ? number.slice(0, -1) : Number(number)));
    const text = quoted ? String(JSON.parse(quoted)) : KEY.exec(code)?.[0];
    return text && !text.includes("\n") ? `"${text}` : undefined;
  } catch {
    // A fraction, or an escape that JSON lacks.
    return undefined;
  }
}
