// The module of these tests on a host, which is reset before each test.

import { mkdirSync, mkdtempSync, rmSync, symlinkSync, copyFileSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { type TestHost, testHost } from "balsa-sdk/testing";
import { afterAll, beforeAll, beforeEach, onTestFinished } from "vitest";
import { Shop, descriptors } from "./src/proto.ts";

export const NAME = "api-fixture";
export const FIRST = fileURLToPath(new URL(".", import.meta.url));
/** Its file, which is faster to activate. */
export const BUILT = `${FIRST}dist/${NAME}.wasm`;
export const LOCK = `${process.env.BALSA_MODULES_DIR}/lock.wasm`;
export let host: TestHost;

beforeAll(async () => {
  host = await testHost({ descriptors, modules: [LOCK, FIRST] });
  await host.run({ mark: true });
});
beforeEach(() => host.run({ reset: true }));
afterAll(() => host?.close());

/** Runs a function of the module as a command. */
export async function run(name: string, text = "") {
  return JSON.parse((await host.call(Shop.run, { name, text })).json);
}

/** The same as a query. */
export async function peek(name: string, text = "") {
  return JSON.parse((await host.call(Shop.peek, { name, text })).json);
}

export const place = (owner: string, more = {}) => host.call(Shop.place, { owner, ...more });

/** Writes a variant of the module with this code, and returns its directory. */
export function variant(code: string, directory = project()) {
  const imports = `import * as sdk from "balsa-sdk";
    import { Lock, Order, Shop } from "../../../src/proto.ts";
    import { shop } from "../../../src/shop.ts";
    const { defineModule, key, map, migration, value } = sdk;
    const usual = (more) => shop(map("orders", key.u64, Order), more);`;
  writeFileSync(`${directory}/src/index.ts`, `${imports}\n${code}\nexport default {};`);
  return directory;
}

function project() {
  mkdirSync(`${FIRST}dist`, { recursive: true });
  const directory = mkdtempSync(`${FIRST}dist/variant-`);
  onTestFinished(() => rmSync(directory, { recursive: true }));
  mkdirSync(`${directory}/src`);
  symlinkSync(`${FIRST}proto`, `${directory}/proto`);
  copyFileSync(`${FIRST}next/package.json`, `${directory}/package.json`);
  return directory;
}
