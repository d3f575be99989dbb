import { spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { expect, onTestFinished, test } from "vitest";
import { Project, balsa } from "./project.ts";

const SOURCE = "src/index.ts";

/** Starts `balsa dev`, and returns a function that waits for its next output with a text. */
async function dev(project: Project, attempts = 5): Promise<(text: string) => Promise<string>> {
  const options = { cwd: project.root, env: { ...project.env, BALSA_UP_PID: `${process.pid}` } };
  const child = spawn(balsa, ["dev", "--port", `${randomInt(20_000, 30_000)}`], options);
  const ended = once(child, "exit");
  const stop = async () => {
    child.kill();
    await ended;
  };
  onTestFinished(stop);
  let log = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (log += text));
  const says = async (text: string | RegExp) => {
    await expect.poll(() => log, { timeout: 400_000 }).toMatch(text);
    const said = log;
    log = "";
    return said;
  };
  const first = await says(/shop 0.1.0 \w+: activated.*no type errors|in use/s);
  if (!first.includes("in use")) return says;
  expect(attempts, first).toBeGreaterThan(0);
  await stop();
  if (existsSync(project.path(".balsa-dev"))) project.remove(".balsa-dev");
  return dev(project, attempts - 1);
}

test("a new project passes its tests, is swapped on each save, and names the line of a bug", async () => {
  const project = await Project.create();
  const add = (code: number, amount: number) =>
    project.run(code, balsa, "call", "Shop/Add", JSON.stringify({ name: "a", amount }));
  await project.run(0, "npm", "run", "build");
  expect(await project.run(0, "npm", "test")).toContain("2 passed");
  const says = await dev(project);
  expect(await add(0, 2)).toContain('"2"');

  project.edit(SOURCE, "import * as", 'import { check } from "./rules (new)";\nimport * as');
  project.edit(SOURCE, "totals.set(", "check(amount);\n    totals.set(");
  expect(await says("the active module stays")).toContain("Could not resolve");
  expect(await add(0, 2)).toContain('"4"');

  // esbuild joins these lines.
  const chain = "[amount]\n  .filter((it) => it === 1n)\n  .map((it) => it.absent());";
  project.write("src/rules (new).ts", `export const check = (amount: bigint) => ${chain}`);
  expect(await says("Property 'absent' does not exist")).toContain("activated in place of");
  expect(await add(0, 2)).toContain('"6"');
  expect(existsSync(project.path("dist/shop.wasm.zst")), "an outdated copy").toBe(false);
  const trace = /TypeError.*\n.*src\/rules \(new\).ts:3[^]*at add \(src\/index.ts:19\)/;
  const trap = await add(5, 1);
  expect(trap).toMatch(trace);
  expect(trap).not.toMatch(/bundle\.js|in function|balsa-sdk/);

  expect(await project.run(1, balsa, "module", "fuzz", "--seed=1", "--steps=9999")).toMatch(trace);
  expect(await project.run(1, "npm", "test", "--", "-t", "found bugs")).toMatch(trace);
});
