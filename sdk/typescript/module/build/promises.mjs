// @ts-check
// Finds `async` functions. A module cannot await them, and each promise counts as true.

import { readFileSync } from "node:fs";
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
