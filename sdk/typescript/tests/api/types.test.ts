import { spawnSync } from "node:child_process";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import * as sdk from "balsa-sdk";
import { expect, test } from "vitest";

const at = (path: string) => new URL(path, import.meta.url);
const reference = readFileSync(at("../../../../docs/reference/sdks.md"), "utf8");

test("the reference names all that a module can import", () => {
  for (const name of Object.keys(sdk)) expect(reference).toMatch(new RegExp(`\\b${name}[(.\`]`));
});

test("the examples of the reference compile, and the mistakes of types.ts do not", () => {
  const examples = [...reference.matchAll(/```ts\n(.*?)```/gs)].map((match) => match[1]);
  expect(examples).not.toEqual([]);
  const imports = `import { ${Object.keys(sdk)} } from "balsa-sdk";
    import type { Context, Sender, View } from "balsa-sdk";
    import { testHost } from "balsa-sdk/testing";
    import { expect, test } from "vitest";
    import { Change, Order, Shop, descriptors } from "../src/proto.ts";`;
  mkdirSync(at("gen"), { recursive: true });
  writeFileSync(at("gen/reference.ts"), [imports, ...examples].join("\n"));
  const tsc = ["../../node_modules/typescript/bin/tsc", "--noEmit"];
  const { stdout, stderr, status } = spawnSync("node", tsc, { cwd: at("."), encoding: "utf8" });
  expect([stdout + stderr, status]).toEqual(["", 0]);
});
