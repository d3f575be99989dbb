import { expect, test } from "vitest";
import { Project, balsa } from "./project.ts";

const SOURCE = "src/index.ts";

test("another checkout, with byte order marks and CRLF, gives the same bytes", async () => {
  const [plain, other] = [await Project.create(), await Project.create()];
  const generated = ["src/proto.ts", "balsa-sdk/module/build/lines.mjs"];
  for (const file of [SOURCE, "package.json", "tsconfig.json", "proto/shop.proto", ...generated]) {
    other.write(file, `\ufeff${other.read(file).toString().replaceAll("\n", "\r\n")}`);
  }
  await other.run(0, balsa, "module", "generate", "--check");
  expect(await plain.build()).toBe("dist/shop.wasm\ndist/shop.wasm.zst\n");
  await Promise.all([other.build(), other.build()]);
  expect(other.read("dist/shop.wasm").equals(plain.read("dist/shop.wasm"))).toBe(true);
  expect(plain.read("dist/shop.wasm.zst").length).toBeLessThan(500_000);
  expect(await plain.run(0, balsa, "module", "inspect", "dist/shop.wasm.zst")).toContain("Shop/Add");

  const module = new WebAssembly.Module(plain.read("dist/shop.wasm"));
  const names = [...WebAssembly.Module.imports(module), ...WebAssembly.Module.exports(module)];
  const unused = /^(send|config|metadata|set_metadata|balsa_answer|build_.*)$/;
  expect(names.filter(({ name }) => unused.test(name))).toEqual([]);
});

test.each([
  ["\nconst x = ;", /Unexpected ";".*src\/index.ts:2/s],
  ['import "node:fs";', /node:fs.*cannot use the APIs of Node.js/s],
  ['import { createHmac } from "node:crypto";\ncreateHmac();', /createHmac.*createHash.*noble/s],
  ['import "absent";', /absent.*npm install/s],
  ["await 1;", /synchronous.*src\/index.ts:1/s],
  ['type T = 1;\n\nthrow new Error("née");', /top-level.*née.*src\/index.ts:3/s],
  ["globalThis.at = Date.now();", /top-level.*src\/index.ts:1/s],
  ["function f() { f(); }\nf();", /RangeError.*at f \(src\/index.ts:1\)/s],
  ["export {};", /defineModule/],
  [Buffer.from('console.log("é");', "latin1"), /index.ts is not UTF-8/],
  [Buffer.from("\ufeffexport {};", "utf16le"), /index.ts is not UTF-8/],
])("a mistake in the source is named: %#", async (source, error) => {
  const project = await Project.create();
  project.write(SOURCE, source);
  const output = await project.build(2);
  expect(output).toMatch(error);
  expect(output).not.toMatch(/bundle\.js|\.mjs/);
});

test("an effect without a name fails the build, and other type errors do not", async () => {
  const project = await Project.create();
  const pay = [
    'import { type Context, type HttpRequest, type Named, target } from "balsa-sdk";',
    'const bank = target("bank");',
    'export const wrong: number = "text";',
    'export const named = (ctx: Context) => bank.post("/").name("a").json(1).sendAndForget(ctx);',
    "export const given = (ctx: Context, it: HttpRequest & Named) => it.sendAndForget(ctx);",
    "export const other = (mail: { send(): void }) => mail.send();",
  ];
  project.edit(SOURCE, "const totals", 'import "./pay.ts";\nconst totals');
  project.write("src/pay.ts", pay.join("\n"));
  await project.build();

  pay.push('export const unnamed = (ctx: Context) => bank.post("/").sendAndForget(ctx);');
  project.write("src/pay.ts", pay.join("\n"));
  const expectError = async () => {
    const output = await project.build(2);
    expect(output).toContain("this effect needs a name, such as .name(");
    expect(output.match(/src\/pay.ts:\d+/g)).toEqual(["src/pay.ts:7"]);
  };
  await expectError();
  project.remove("tsconfig.json");
  await expectError();
});

test("an async function or a promise fails the build, and the checks of a new project", async () => {
  const project = await Project.create();
  const rights = [
    "// async, new Promise()",
    "export async function isAdmin() {}",
    "export function* all() {}",
    "export const may = async () => false;",
    "export const rules = { async owns() {} };",
    "export const waits = (value: Promise<void> | string) => value instanceof Promise;",
    "export const isPaid = () => Promise.resolve(false);",
    "export const isOpen = () => new Promise<boolean>((resolve) => resolve(false));",
  ];
  project.write("src/rights.ts", rights.join("\n"));
  project.edit(SOURCE, "const totals", 'import "./rights.ts";\nconst totals');
  for (const output of [await project.build(2), await project.run(1, "npm", "run", "check")]) {
    expect(output).toContain("remove `async`");
    expect(output).toContain("without a `Promise`");
    expect(output.match(/(?<=rights.ts:)\d/g)).toEqual(["2", "4", "5", "7", "8"]);
  }
});

test.each([
  "export async function isAdmin() { return false; }",
  "const loaded = Promise.resolve(); export const isAdmin = () => Promise.resolve(!loaded);",
])("a library's promise fails a call, and is not taken for true: %#", async (library) => {
  const project = await Project.create();
  project.write("node_modules/rights/index.js", library);
  project.edit(SOURCE, "const totals", 'import { isAdmin } from "rights";\nconst totals');
  project.edit(SOURCE, 'if (name === "")', 'if (!isAdmin() || name === "")');
  await project.build();

  project.write("add.jsonl", '{"activate":"dist/shop.wasm"}\n{"call":"Add","request":{"name":"a"}}');
  const output = await project.run(1, balsa, "module", "host", "add.jsonl");
  expect(output).toContain("a module cannot use a promise");
});

test("what a project lacks is named", async () => {
  const project = await Project.create();
  project.edit(SOURCE, "const totals", "globalThis.all = new Uint8Array(4e7).fill(1);\nconst totals");
  expect(await project.build(1)).toMatch(/shop.wasm.*bytes/);
  project.remove(SOURCE);
  expect(await project.build(2)).toContain("src/index.ts is missing");
  project.remove("node_modules/esbuild");
  expect(await project.build(2)).toMatch(/esbuild.*npm install/);
  project.env.PATH = project.root;
  expect(await project.build(2)).toContain("needs Node.js");
  project.remove("node_modules");
  expect(await project.build(2)).toContain("run `npm install`");
  project.write("src/proto.ts", "// Mine.");
  expect(await project.build(2)).toContain("would replace this file");
  project.edit("package.json", '"since": ', '"protos": null, "since": ');
  expect(await project.build(2)).toContain('package.json: `protos` in "balsa" is null');
  project.edit("package.json", '"protos": null, ', "");
  project.edit("package.json", '"since"', '"client"');
  expect(await project.build(2)).toContain('`client` in "balsa" is unknown');
  project.edit("package.json", '"shop"', '"../shop"');
  expect(await project.build(2)).toContain('needs a "name"');
  project.write("package.json", "{\n,");
  expect(await project.build(2)).toMatch(/package.json: .* line 2/);
});

test("an upgrade restores the copy of the SDK, and saves edits", async () => {
  const project = await Project.create();
  const upgrade = (code: number, ...args: string[]) =>
    project.run(code, balsa, "module", "upgrade", ...args);
  expect(await upgrade(0)).toBe("balsa-sdk is up to date\n");
  const file = "balsa-sdk/module/runtime.wasm.zst";
  const runtime = project.read(file);
  project.write(file, runtime.subarray(0, 1000));
  project.remove("balsa-sdk/client/package.json");
  project.remove("src/proto.ts");
  expect(await upgrade(1)).toContain("has edits in module/runtime.wasm.zst");
  expect(await upgrade(0, "--force")).toMatch(/1 changed, 1 added.*replaced.*proto.ts.*npm install/s);
  expect(project.read(file).equals(runtime)).toBe(true);
  project.edit("package.json", "file:balsa-sdk/module", "0.2.0");
  expect(await upgrade(1, "--force")).toContain("update it with npm");
});

test("a new project prints dates without an import, unless code computes the method's name", async () => {
  const project = await Project.create();
  const template = project.read("src/index.ts");
  project.write("src/index.ts", `console.log(new Date(0).toLocaleDateString("sv"));\n${template}`);
  expect(await project.build()).toContain("1970-01-01");
  project.write("src/index.ts", `new Date(0)["to" + "LocaleString".trim()]();\n${template}`);
  expect(await project.build(2)).toContain('import "balsa-sdk/time-zones"');
});
