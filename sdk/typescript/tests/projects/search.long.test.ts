import { expect, test } from "vitest";
import { Project } from "./project.ts";

test("a new project passes its search, which tries the literals of the code", async () => {
  const project = await Project.create();
  const search = (code: number, steps: number) =>
    project.run(code, "npm", "run", "fuzz", "--", "--seed=1", `--steps=${steps}`);
  expect(project.read("package.json").toString()).toContain("fuzz --require-success");
  await search(0, 200);

  const bug = "if (name === 'crème brûlée' && amount === 49_000n) throw new Error('found');";
  project.edit("src/index.ts", "totals.set(", `${bug}\n    totals.set(`);
  expect(await search(1, 50_000)).toContain('{"name":"crème brûlée","amount":"49000"}');
});
