// @ts-check
// Finds functions for sorting that never return 0. A call could tell that only by calling them more.

import { readFileSync } from "node:fs";

const SORT = /\.(sort|toSorted)\(/;
const TWO_WAYS = /\?\s*(1\s*:\s*-1|-1\s*:\s*1)\b/;
const TIE = /\?\s*0\s*:/;

/**
 * @param {string} file
 * @returns {import("esbuild").PartialMessage[]} warnings for editions before 3
 */
export function sortsWithoutTies(file) {
  const source = readFileSync(file, "utf8");
  if (!SORT.test(source)) return [];
  const text = "From edition 3 on, a sort with this function orders equal elements as Node.js does";
  const notes = [{ text: "Return 0 for them, and they keep their order in each edition." }];
  return source.split(/\r?\n/).flatMap((lineText, at) => {
    if (!TWO_WAYS.test(lineText) || TIE.test(lineText)) return [];
    return [{ text, notes, location: { file, line: at + 1, lineText } }];
  });
}
