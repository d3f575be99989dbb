// Both packages, packed and installed outside the checkout. npm stays offline, and links to the
// workspace's copies of other packages.

import { exec } from "node:child_process";
import { cpSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { resolve } from "node:path";
import { promisify } from "node:util";
import { afterAll, beforeAll, expect, test } from "vitest";
import { Nodes, moduleConfig } from "../client/tests/nodes.ts";

const WORKSPACE = resolve(import.meta.dirname, "..");
const LINKED = `@bufbuild/buf @bufbuild/protobuf @bufbuild/protoc-gen-es @connectrpc/connect
  @types/node @types/react esbuild moment-timezone react typescript vitest`.split(/\s+/);
const TSC = "npx tsc --noEmit --strict --skipLibCheck";

const read = (path: string) => readFileSync(resolve(WORKSPACE, path), "utf8");
const manual = read("../../docs/modules/web-app.md").split("## The TypeScript client\n")[1]!;
const block = (language: string, at = 1) =>
  manual.split(`\`\`\`${language}\n`)[at]!.split("```")[0]!;

const nodes = await Nodes.reserve(1);
const [copy, app] = [`${nodes.dir}/workspace`, `${nodes.dir}/app`];
const write = (file: string, text: string) => writeFileSync(`${app}/${file}`, text);

async function run(script: string, cwd = app): Promise<string> {
  const own = Object.entries(process.env).filter(([name]) => !/^(npm_|VITEST|NODE_)/.test(name));
  const npm = { npm_config_offline: "true", npm_config_audit: "false" };
  const env = { ...Object.fromEntries(own), ...npm, npm_config_ignore_scripts: `${cwd === app}` };
  const ran = await promisify(exec)(`set -e; ${script}`, { cwd, env }).catch((error) => {
    throw new Error(error.message + error.stdout);
  });
  return ran.stdout;
}

beforeAll(async () => {
  // Packing changes package.json for a moment, which would disturb other tests.
  for (const path of ["package.json", "pack.js", "tsconfig.base.json", "client", "module"]) {
    const filter = (file: string) => !/\/(tests|node_modules)$/.test(file);
    cpSync(`${WORKSPACE}/${path}`, `${copy}/${path}`, { recursive: true, filter });
  }
  symlinkSync(`${WORKSPACE}/node_modules`, `${copy}/node_modules`);
  mkdirSync(`${app}/src`, { recursive: true });
  await run("npm pack -w client -w module --pack-destination ../app", copy);

  cpSync(`${WORKSPACE}/../../modules/counter/proto`, `${app}/proto`, { recursive: true });
  const links = LINKED.map((name) => [name, `file:${WORKSPACE}/node_modules/${name}`]);
  const devDependencies = Object.fromEntries(links);
  const manifest = { name: "app", version: "0.1.0", type: "module", devDependencies };
  write("package.json", JSON.stringify(manifest));
});
afterAll(() => nodes.remove());

test("packing leaves the sources as they were", () => {
  for (const file of ["client/package.json", "module/package.json"]) {
    expect(read(`${copy}/${file}`)).toBe(read(file));
  }
});

test("the client's manual works in plain Node.js, and has the right types", async () => {
  await Promise.all([run(block("sh")), nodes.configure(moduleConfig("counter")).start()]);
  const wrong = "// @ts-expect-error\nbalsa.live(Counter.method.get, { name: 1 });";
  write("page.tsx", block("js") + block("tsx") + block("tsx", 3) + wrong);
  await run(`${TSC} --module nodenext --jsx react-jsx page.tsx`);

  const program = block("js").replace(/\["http.*\]/, JSON.stringify(nodes.urls));
  write("main.js", `import "balsa-client/react";\n${program}`);
  expect(await run("node main.js")).toMatch(/visits: 1\n$/);
});

test("the SDK builds and tests a module, with types", async () => {
  write(
    "src/index.ts",
    `import { defineModule, key, map, value } from "balsa-sdk";
    import { Counter } from "./proto";

    const counters = map("counters", key.string, value.i64);
    const nothing = () => ({});
    export default defineModule({
      services: [Counter.serve({
        add(ctx, { name, amount }) {
          counters.set(ctx, name, (counters.get(ctx, name) ?? 0n) + amount);
          return { value: counters.get(ctx, name) };
        },
        // @ts-expect-error
        get: (ctx, { name }) => (counters.delete(ctx, name), {}),
        remove: nothing, list: nothing, resetAt: nothing,
      })],
    });`,
  );
  write(
    "add.test.ts",
    `import { testHost } from "balsa-sdk/testing";
    import { expect, test } from "vitest";
    import { Counter, descriptors } from "./src/proto";

    test("adds", async () => {
      const host = await testHost({ descriptors });
      await host.call(Counter.add, { name: "a", amount: 2n });
      expect(await host.call(Counter.add, { name: "a", amount: 3n })).toEqual({ value: 5n });
    }, 0);`,
  );
  await run('npm install ./balsa-sdk-*.tgz; "$BALSA_BINARY" module generate');
  await run(`${TSC} --module preserve --lib es2023 --types balsa-sdk/globals src/index.ts`);

  // A manifest that is written by hand could be that of an older project.
  await expect(run('"$BALSA_BINARY" module build')).rejects.toThrow("could change keys");
  await run("npm pkg set balsa.since=0.6.0 && npm pkg delete balsa.edition");
  expect(await run("npx vitest run")).toContain("1 passed");
});
