// One host for all tests of a file.

import { fileURLToPath } from "node:url";
import { type TestHost, testHost } from "balsa-sdk/testing";
import { afterAll, beforeAll } from "vitest";
import type { Scope } from "./src/index.ts";
import { Environment, descriptors } from "./src/proto.ts";

export const project = fileURLToPath(new URL(".", import.meta.url));
export let host: TestHost;

beforeAll(async () => {
  host = await testHost({ descriptors, modules: [project] });
});
afterAll(() => host?.close());

/** Runs a function in a command of the module. It can use only its parameter and globals. */
export async function inside<T>(run: string | ((scope: Scope) => T)): Promise<T> {
  const { text } = await host.call(Environment.run, { text: String(run) });
  return (0, eval)(`(${text})`);
}
