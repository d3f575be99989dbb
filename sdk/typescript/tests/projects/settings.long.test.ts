import { expect, test } from "vitest";
import { dev } from "./dev.ts";
import { Project, balsa } from "./project.ts";

const FILE = "balsa.dev.toml";
const ACTIVATED = /shop 0.1.0 \w+: activated/;

test("`balsa dev` changes a module together with its settings", async () => {
  const project = await Project.create();
  project.write(FILE, "");
  const { says } = await dev(project);

  // The old version takes no settings, and the new one needs them.
  const configure = 'configure(ctx) { if (!ctx.config().get("a")) throw Status.internal("no a"); }';
  project.edit("src/index.ts", "services:", `${configure}, services:`);
  project.edit("src/index.ts", '"the name is empty"', 'ctx.config().get("a")!');
  await says(/refused, at.*no a/s);
  project.write(FILE, 'config.a = "first"');
  await says(ACTIVATED);

  project.write(FILE, "");
  await says(/refused, at.*no a/s);
  for (const text of ["first", "second"]) {
    project.write(FILE, `config.a = "${text}"`);
    await says(ACTIVATED);
    expect(await project.run(5, balsa, "call", "Shop/Add")).toContain(text);
  }
});
