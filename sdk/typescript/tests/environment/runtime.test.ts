import { execFileSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { host, inside } from "./host.ts";

const path = (relative: string) => fileURLToPath(new URL(relative, import.meta.url));

test("a module lacks the imports of what it does not declare", () => {
  const command = ["module", "inspect", path("dist/environment.wasm")];
  const text = execFileSync(process.env["BALSA_BINARY"]!, command, { encoding: "utf8" });
  expect(text).toContain("balsa_v1.put");
  expect(text).not.toMatch(
    /balsa_v1\.(metadata|set_metadata|config|backfill|invoke|send|withdraw)/,
  );
});

test.each([
  ["metadata()", "`metadata`"],
  ["config().get('a')", "`configure`"],
  ["addHeader('a', 'b')", "`responseMetadata: true`"],
])("without its declaration, ctx.%s says what to declare", async (call, option) => {
  await expect(inside(`({ ctx }) => ctx.${call}`)).rejects.toThrow(`${option} in defineModule`);
});

test.each(["i", "String(i)", "BigInt(i)", "{}"])("a set of %s takes linear fuel", async (key) => {
  const fuelOf = async (count: number) => {
    await inside(`() => new Set(Array.from({ length: ${count} }, (_, i) => (${key}))).size`);
    return host.fuel;
  };
  expect(await fuelOf(1000)).toBeLessThan(10 * (await fuelOf(100)));
});
