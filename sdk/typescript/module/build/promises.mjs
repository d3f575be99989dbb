// @ts-check
// Finds `async` functions and other promises. A module cannot await them, and each counts as true.

import { readFileSync } from "node:fs";
import { SourceMap } from "node:module";
import { transform } from "esbuild";

const text = "a module is synchronous: remove `async`";
const notes = [{ text: "This function returns a promise, which a condition takes for true." }];

/**
 * @param {string} file
 * @returns {Promise<import("esbuild").PartialMessage[]>}
 */
export async function asyncFunctions(file) {
  // esbuild names each function that it cannot rewrite for an engine without these.
  const supported = { "async-await": false, "async-generator": false, generator: false };
  const loader = file.endsWith("x") ? "tsx" : "ts";
  return await transform(readFileSync(file), { sourcefile: file, loader, supported }).then(
    () => [],
    (/** @type {import("esbuild").TransformFailure} */ { errors }) =>
      errors
        .filter((error) => error.text.startsWith("Transforming async"))
        .map(({ location }) => ({ text, location, notes })),
  );
}

/**
 * Finds `new Promise()`, `Promise.resolve()` and the like.
 * @param {string} file
 * @returns {Promise<import("esbuild").PartialMessage[]>}
 */
export async function newPromises(file) {
  const source = readFileSync(file, "utf8");
  if (!source.includes("Promise")) return [];

  // This renames only the global: no type, comment, text or variable of that name.
  const define = { Promise: "__balsaPromise" };
  const loader = file.endsWith("x") ? "tsx" : "ts";
  const { code, map } = await transform(source, { loader, define, sourcemap: "external" });
  const origins = new SourceMap(JSON.parse(map));

  const uses = /(?<=new )__balsaPromise\b|__balsaPromise(?=\.)/g;
  return code.split("\n").flatMap((line, at) =>
    [...line.matchAll(uses)].map(({ index }) => {
      const origin = /** @type {import("node:module").SourceMapping} */ (origins.findEntry(at, index));
      const lineText = source.split("\n")[origin.originalLine];
      return {
        text: "a module is synchronous: use the value itself, without a `Promise`",
        location: { file, line: origin.originalLine + 1, column: origin.originalColumn, lineText },
        notes: [{ text: "A condition takes a promise for true, whatever its value." }],
      };
    }),
  );
}
