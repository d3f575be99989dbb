import { expect, test } from "vitest";
import { Project } from "./project.ts";

test("an endless loop at the top level ends the build", async () => {
  const project = await Project.create();
  project.write("src/index.ts", "for (;;);");
  expect(await project.build(2)).toContain("endless loop");
});
