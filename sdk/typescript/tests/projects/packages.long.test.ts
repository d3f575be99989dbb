// Each package, alone in a new project, has the results of Node.js or fails loudly.

import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import packages, { type Package } from "./packages.ts";
import { Project, balsa } from "./project.ts";

const MANUAL = new URL("../../../../docs/modules/typescript.md", import.meta.url);
const VERDICTS = {
  nothing: "works",
  zones: "works with [time zones](#time-zones)",
  random: "works with [random bytes](#random-bytes)",
};

async function verdictOf(project: Project, template: string, { name, top, uses, needs }: Package) {
  const zones = needs === "zones" ? 'import "balsa-sdk/time-zones";' : "";
  const option = needs === "random" ? "reproducibleRandomValues: true," : "";
  project.write("src/uses.js", `${top}\nexport const uses = () => JSON.stringify([${uses}]);`);
  project.write("src/index.ts", `import { uses } from "./uses.js"; ${zones}\n${template}`);
  project.edit("src/index.ts", '"the name is empty"', "uses()");
  project.edit("src/index.ts", "services:", `${option} services:`);
  const script = 'import("./src/uses.js").then((it) => process.stdout.write(it.uses()))';
  const expected = await project.run(0, "env", "TZ=UTC", "node", "-e", script);

  expect.soft(await project.build(), name).not.toContain("warning");
  const steps = [{ activate: "dist/shop.wasm" }, { call: "Shop/Add", request: {} }];
  project.write("steps.jsonl", steps.map((it) => JSON.stringify(it)).join("\n"));
  const replies = await project.run(0, "sh", "-c", '"$0" module host <steps.jsonl || true', balsa);
  const missing = /a module has no (\S+): /.exec(replies);
  if (missing) return `a call fails, and asks for \`${missing[1]}\``;
  const reply = JSON.parse(replies.split("\n")[1]!);
  expect.soft(reply.message, name).toBe(expected);
  return VERDICTS[needs ?? "nothing"];
}

test("the manual's table has the verdicts on thirty packages", { timeout: 3_600_000 }, async () => {
  const project = await Project.create();
  project.remove("node_modules");
  const versions = packages.map(({ name, version }) => `${name}@${version}`);
  await project.run(0, "npm", "install", "--ignore-scripts", "--no-audit", ...versions);
  const template = project.read("src/index.ts").toString();

  const verdicts = new Map<string, string[]>();
  let agreeing = 0;
  for (const it of packages) {
    const verdict = await verdictOf(project, template, it);
    verdicts.set(verdict, [...(verdicts.get(verdict) ?? []), `${it.name} ${it.version}`]);
    if (verdict.startsWith("works")) agreeing++;
  }
  expect(packages).toHaveLength(30);
  expect(agreeing).toBeGreaterThanOrEqual(27);
  const rows = [...verdicts].map(([verdict, names]) => `| ${verdict} | ${names.join(", ")} |`);
  expect(readFileSync(MANUAL, "utf8")).toContain(rows.join("\n"));
});
