// Below edition 3, earlier SDKs gave other results for built-in functions, and those can be in keys.

import { existsSync } from "node:fs";
import { expect, test } from "vitest";
import { Project, balsa } from "./project.ts";

const SINCE = '"since": "0.6.0"';

test.each(["", '"edition": 1', '"edition": 2'])(
  "with the settings {%s}, this SDK builds only after the steps that its error names",
  async (settings) => {
    const project = await Project.create();
    project.edit("package.json", SINCE, settings);
    // As in a fresh clone of a project that does not commit its generated code.
    project.remove("src/proto.ts");
    await project.run(0, balsa, "module", "generate");

    const error = await project.build(2);
    expect(error).toMatch(/could change keys.*toLocaleString.*urgent fix/s);
    expect(await project.build(2)).toBe(error);
    expect(existsSync(project.path("dist"))).toBe(false);

    await project.run(0, "sh", "-c", /Run: (.*)/.exec(error)![1]!);
    await project.build();
  },
);

test("a project with edition 3 or 4 gives the same module as a new one", async () => {
  const project = await Project.create();
  await project.build();
  const [manifest, module] = [project.read("package.json"), project.read("dist/shop.wasm")];

  for (const edition of [3, 4]) {
    project.write("package.json", manifest.toString().replace(SINCE, `"edition": ${edition}`));
    await project.build();
    expect(project.read("dist/shop.wasm").equals(module)).toBe(true);
  }
});
