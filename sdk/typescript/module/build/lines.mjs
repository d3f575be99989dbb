// @ts-check
// A module has a table of its lines, so that its traces name the sources wherever it runs. That is
// much smaller than a source map: it has no columns, and for libraries only the files.

/** @typedef {{ sources: string[], mappings: string }} SourceMap */
/**
 * A row has four numbers of four digits in base 36: the line and column in the bundle from which it
 * holds, a file, and a line of that or 0. Files without a name are left out of traces.
 * @typedef {{ files: string[], rows: string }} Table
 */

const BASE64 = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
/** The start of a library's path. Its own source map may have URLs, such as webpack://joi/. */
const LIBRARY = /.*node_modules\/|^\w+:\/\//;

/**
 * @param {SourceMap} map
 * @param {(source: string) => boolean} isHidden
 * @returns {Table}
 */
export function lineTable({ sources, mappings }, isHidden) {
  const files = sources.map((it) => (isHidden(it) ? "" : it.replace(LIBRARY, "")));
  let [rows, last, file, line] = ["", "", 0, 1];
  for (const [at, segments] of mappings.split(";").entries()) {
    let column = 1;
    for (const [position, segment] of segments.split(",").filter(Boolean).entries()) {
      const [columns = 0, further = 0, lines = 0] = numbers(segment);
      [column, file, line] = [column + columns, file + further, line + lines];
      const place = digits(file) + digits(files[file] === sources[file] ? line : 0);
      if (place !== last) rows += digits(at + 1) + digits(position === 0 ? 0 : column) + place;
      last = place;
    }
  }
  // What the build appends is not part of the last file.
  rows += digits(mappings.split(";").length + 1) + digits(0) + digits(files.length) + digits(0);
  return { files: [...files, ""], rows };
}

/**
 * @param {number} number
 * @returns {string}
 */
function digits(number) {
  return Math.min(number, 36 ** 4 - 1).toString(36).padStart(4, "0");
}

/**
 * The numbers of a segment: five bits a letter, the lowest first, which is the sign.
 * @param {string} segment
 * @returns {Generator<number>}
 */
export function* numbers(segment) {
  let [bits, shift] = [0, 0];
  for (const letter of segment) {
    const digit = BASE64.indexOf(letter);
    bits |= (digit & 31) << shift;
    shift += 5;
    if (digit < 32) {
      yield bits & 1 ? -(bits >> 1) : bits >> 1;
      bits = shift = 0;
    }
  }
}

/**
 * Rewrites the frames in a text. Its source is copied into the module, so it uses nothing else.
 * @param {Table} table
 * @param {string} text
 * @returns {string}
 */
export function mapTrace({ files, rows }, text) {
  /** @type {(row: number, part: number) => number} */
  const read = (row, part) =>
    parseInt(rows.slice(row * 16 + part * 4, row * 16 + part * 4 + 4), 36);
  const [message, ...frames] = text.split("\n    at ");
  const mapped = frames.map((frame) => {
    const [found, name, line, column] = /^(.*?) ?\(?bundle\.js:(\d+):(\d+)\)?/.exec(frame) ?? [];
    if (found === undefined) return `\n    at ${frame}`;
    let [row, end] = [-1, rows.length / 16];
    while (end - row > 1) {
      const middle = (row + end) >> 1;
      if ((read(middle, 0) - Number(line) || read(middle, 1) - Number(column)) > 0) end = middle;
      else row = middle;
    }
    const [file, rest] = [row >= 0 && files[read(row, 2)], frame.slice(found.length)];
    if (!file || name === "<eval>") return rest;
    const place = read(row, 3) ? `${file}:${read(row, 3)}` : file;
    return `\n    at ${name ? `${name} (${place})` : place}${rest}`;
  });
  return message + mapped.join("");
}
