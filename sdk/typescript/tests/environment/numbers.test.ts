// QuickJS has its own code for small integers and bigints, whose edges differ on 32 bits.

import { expect, test } from "vitest";
import { inside } from "./host.ts";

const edges = [0n, 31n, 32n, 53n, 63n, 64n]
  .flatMap((bits) => [(1n << bits) - 1n, 1n << bits])
  .flatMap((it) => [it, -it]);
const BIGINTS = `[${edges.map((it) => `${it}n`).join()}]`;
const NUMBERS = `[${edges.join()}, -0, 0.5]`;

async function expectAsNode(code: string) {
  expect(await inside(`() => ${code}`)).toEqual((0, eval)(code));
}

test.each(["+", "-", "*", "/", "%", "&", "|", "^", "<", "==="])("a %s b", async (operator) => {
  for (const all of [BIGINTS, NUMBERS]) {
    const row = `all.filter(Boolean).map((b) => a ${operator} b).join()`;
    await expectAsNode(`${all}.map((a, _, all) => ${row})`);
  }
});

test.each([
  "[-a, ~a, a ** 3n, a++, a, --a, --a]",
  "[1n, 31n, 32n, 64n, -1n].map((by) => [a << by, a >> by])",
  "[1, 31, 32, 33, 64].map((bits) => [BigInt.asIntN(bits, a), BigInt.asUintN(bits, a)])",
  "[Number(a), BigInt(Number(a)), BigInt(String(a)), a.toString(16), a < Number(a)]",
  "[new Set([a, a + 1n - 1n, (a << 70n) >> 70n]).size, BigInt64Array.of(a), BigUint64Array.of(a)]",
  "[-0.5, 0.5, -3e9, 3e9, -1e19, 1e19].map((b) => [a < b, a > b])",
])("%s of bigints", (code) => expectAsNode(`${BIGINTS}.map((a) => String(${code}))`));

test("the bigints of fields are the same keys as others", async () => {
  const sizes = await inside<number[]>(`({ encode, decode }) => ${BIGINTS}.map((edge) => {
    const given = { int64: BigInt.asIntN(64, edge), uint64: BigInt.asUintN(64, edge) };
    const read = decode(encode(given));
    return new Set([given.int64, read.int64]).size * new Set([given.uint64, read.uint64]).size;
  })`);
  expect(sizes).toEqual(edges.map(() => 1));
});
