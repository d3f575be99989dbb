// The manual's job at a local time.

import { readFileSync, symlinkSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { Project, balsa } from "./project.ts";

const path = (relative: string) => fileURLToPath(new URL(relative, import.meta.url));

test("09:00 in Berlin holds over daylight saving and outages", async () => {
  const page = readFileSync(path("../../../../docs/modules/timers.md"), "utf8");
  const section = page.split("# Cron jobs in a time zone\n")[1]!;
  const project = await Project.create();
  symlinkSync(path("../../node_modules/@date-fns"), project.path("node_modules/@date-fns"));
  project.write(
    "src/digest.ts",
    `import { job } from "balsa-sdk";
    const sendDigest = () => console.log("digest at", new Date().toISOString());
    ${/```ts\n(.*?)```/s.exec(section)![1]}`,
  );
  project.edit("src/index.ts", "import *", 'import "./digest";\nimport *');
  await project.build();

  const steps = [
    { activate: "./dist/shop.wasm" },
    ...["86d", "208d"].flatMap((outage) => [{ outage }, { advance: "2d" }]),
  ];
  project.write("days.jsonl", steps.map((step) => JSON.stringify(step)).join("\n"));
  const said = await project.run(0, balsa, "module", "host", "days.jsonl");
  const runs = [...said.matchAll(/digest at 2026-(.{8}):00:00/g)].map((match) => match[1]);
  expect(runs).toEqual(["03-28T00", "03-28T08", "03-29T07", "10-24T00", "10-24T07", "10-25T08"]);
});
