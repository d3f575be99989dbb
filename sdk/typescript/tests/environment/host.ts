// One host for all tests of a file.

import { fileURLToPath } from "node:url";
import { type TestHost, testHost } from "balsa-sdk/testing";
import { afterAll, beforeAll, expect } from "vitest";
import { Random } from "./random.ts";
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

// A module's local time.
process.env.TZ = "UTC";

/** Compares a function's results for so many inputs. */
export async function compare<T>(count: number, input: (it: Random) => T, run: (it: T) => unknown) {
  const random = new Random(count);
  const inputs = Array.from({ length: count }, () => input(random));
  while (inputs.length > 0) {
    const some = JSON.stringify(inputs.splice(0, Math.ceil(count / 20)));
    const code = `${some}.map((it) => [it, (${String(run)})(it)])`;
    expect(await inside(`() => ${code}`)).toEqual((0, eval)(code));
  }
}
