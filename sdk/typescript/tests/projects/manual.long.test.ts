// The guides' code in TypeScript has the right types, builds in a new project, and does what the
// pages say.
//
// manual.ts.in has what the guides leave to the reader. In it, a line `@ TEXT` stands for the one
// block of code that contains `TEXT`. node/tests/cluster/manual/examples.rs does the same for Rust,
// and checks that each example is in both languages.

import { readFileSync, readdirSync, symlinkSync } from "node:fs";
import { resolve } from "node:path";
import { expect, test } from "vitest";
import { Project } from "./project.ts";

const ROOT = resolve(import.meta.dirname, "../../../..");
const read = (path: string) => readFileSync(resolve(ROOT, path), "utf8");

/** This shows clients. */
const OTHER_PAGE = "web-app.md";
/** The first has a test of its own, and the second needs a package from npm. */
const OTHER_SECTIONS = ["Money, dates and ids", "JavaScript in a module"];

function blocks(language: string): string[] {
  const isGuide = (name: string) => name.endsWith(".md") && name !== OTHER_PAGE;
  const pages = readdirSync(`${ROOT}/docs/modules`).filter(isGuide);
  const sections = pages.flatMap((name) => read(`docs/modules/${name}`).split("\n## "));
  const guides = sections.filter((section) => !OTHER_SECTIONS.includes(section.split("\n")[0]!));
  const fenced = guides.join("\n").split("```" + language + "\n");
  return fenced.slice(1).map((rest) => rest.split("```")[0]!);
}

/** Puts each block in this language into its place. */
function fill(frame: string, language: string): string {
  const left = new Set(blocks(language));
  const filled = frame.replace(/^ *@ (.*)$/gm, (_, text: string) => {
    const found = [...left].filter((block) => block.includes(text));
    expect(found, `one block must have ${text}`).toHaveLength(1);
    left.delete(found[0]!);
    return found[0]!;
  });
  expect([...left], "the frame has no place for these blocks").toEqual([]);
  return filled;
}

/** The contents of each file, which begin after a line `=== PATH`. */
function filesOf(text: string): Map<string, string> {
  const parts = text.split(/^=== /m).slice(1);
  return new Map(parts.map((part) => part.split(/\n(.*)/s, 2) as [string, string]));
}

/** Builds the tutorial's first version, with rows for the later migrations to convert. */
async function buildFirstVersion(project: Project, rows: string): Promise<void> {
  const product = "message Product { string name = 1; uint64 price = 2; }";
  const line = "message Line { uint64 quantity = 1; uint64 unit_price = 2; }";
  const messages = `${product}\n${line}\nmessage AddRequest`;
  project.edit("proto/basket.proto", "message AddRequest", messages);
  project.write("src/first.ts", rows);
  project.edit("src/index.ts", "import *", 'import { init } from "./first";\nimport *');
  project.edit("src/index.ts", "services: [service],", "services: [service], init,");

  await project.build();
  project.write("tests/basket-0.1.0.wasm", project.read("dist/basket.wasm"));
}

test("the code of the guides works in a new project", async () => {
  const files = filesOf(fill(read(`${import.meta.dirname}/manual.ts.in`), "ts"));
  const service = fill(read("node/tests/cluster/manual/examples.proto.in"), "protobuf");
  const project = await Project.named("basket");
  await buildFirstVersion(project, files.get("src/first.ts")!);

  project.remove("tests/module.test.ts");
  for (const [path, contents] of files) project.write(path, contents);
  project.write("proto/basket.proto", service.replace("checkout.v1", "basket.v1"));
  project.write("proto/ledger.proto", project.read("balsa-sdk/modules/ledger.proto"));
  project.write("tests/ledger.wasm", readFileSync(`${process.env.BALSA_MODULES_DIR}/ledger.wasm`));
  project.edit("package.json", '"0.1.0"', '"0.2.0"');
  project.edit("package.json", '"since"', '"clients": ["ledger.proto"], "since"');
  const library = "node_modules/@date-fns";
  symlinkSync(`${ROOT}/sdk/typescript/${library}`, project.path(library));

  await project.run(0, "npm", "run", "build");
  expect(await project.run(0, "npm", "test")).toMatch(/Tests +\d+ passed/);
});
