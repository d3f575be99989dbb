import { existsSync } from "node:fs";
import { relative } from "node:path";
import { expect, test } from "vitest";
import { dev } from "./dev.ts";
import { Project, balsa } from "./project.ts";

const SOURCE = "src/index.ts";
const WITH_BONUS = `import { defineModule } from "balsa-sdk";
import { bonus } from "PATH";
import { Shop } from "./proto";
export default defineModule({
  services: [Shop.serve({ add: () => ({}), get: () => ({ total: bonus }) })],
});
`;

test("a new project passes its tests, is swapped on each save, and names the line of a bug", async () => {
  const project = await Project.create();
  const add = (code: number, amount: number) =>
    project.run(code, balsa, "call", "Shop/Add", JSON.stringify({ name: "a", amount }));
  await project.run(0, "npm", "run", "build");
  expect(await project.run(0, "npm", "test")).toContain("2 passed");
  const { says } = await dev(project);
  expect(await add(0, 2)).toContain('"2"');

  const node = `http://${project.read(".balsa-dev/endpoints").toString().trim()}`;
  for (const [origin, status] of [
    ["http://localhost:5173", 204],
    ["http://[::1]:3000", 204],
    ["http://localhost.example.com", 403],
    ["null", 403],
  ] as const) {
    const response = await fetch(node, { method: "OPTIONS", headers: { origin } });
    expect(response.status, origin).toBe(status);
  }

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

test("a save in shared code is built, also after a failed build", async () => {
  const project = await Project.create();
  const shared = await Project.named("prices");
  const total = async () => project.run(0, balsa, "call", "Shop/Get", "{}");
  const { says } = await dev(project);

  const path = relative(project.path("src"), shared.path("lib/bonus"));
  project.write(SOURCE, WITH_BONUS.replace("PATH", path));
  expect(await says("the active module stays")).toContain("Could not resolve");
  shared.write("lib/bonus.ts", 'export { bonus } from "./amounts";');
  expect(await says("the active module stays")).toContain('"./amounts"');
  shared.write("lib/amounts.ts", "export const bonus = ;");
  expect(await says("the active module stays")).toContain('Unexpected ";"');

  for (const bonus of [1, 2]) {
    shared.write("lib/amounts.ts", `export const bonus = ${bonus}n;`);
    await says("activated in place of");
    expect(await total()).toContain(`"${bonus}"`);
  }
});
