// The advice of each error about a built-in works in a new project, and passes its checks.

import { expect, test } from "vitest";
import { Project, balsa } from "./project.ts";

const ZONES = 'import "balsa-sdk/time-zones";';
const TOKYO = 'new Date(0).toLocaleString("sv-SE", { timeZone: "Asia/Tokyo" })';
const PARAMETERS = 'new URLSearchParams("a=%C3%A9+b").get("a")';
const ADDRESS = 'new URL("../b?c", "https://Bücher.example/a/").href';
const RANDOM = "crypto.getRandomValues(new Uint8Array(2)).length";
const OF_A = "ypeBEsobvcr6wjGzmiPcTaeG7/gUfE5yuYB3ha/uSLs=";

/** What fails, a part of its advice, the code that follows it, and the result of that. */
const CASES = [
  [ADDRESS, "whatwg-url", ADDRESS, "https://xn--bcher-kva.example/b?c"],
  [PARAMETERS, "whatwg-url", PARAMETERS, "é b"],
  ['z.url().parse("a:b")', "whatwg-url", 'z.url().parse("a:b")', "a:b"],
  [TOKYO, "balsa-sdk/time-zones", TOKYO, "1970-01-01 09:00:00"],
  ["Intl", "balsa-sdk/time-zones", 'Intl.DateTimeFormat("en-CA").format(0)', "1970-01-01"],
  ["Temporal", "temporal-polyfill", 'Temporal.PlainDate.from("2026-03-05").dayOfWeek', "4"],
  ["Buffer", "TextEncoder", 'btoa(String.fromCharCode(...new TextEncoder().encode("é")))', "w6k="],
  ["Blob", "Uint8Array", "Uint8Array.of(1, 2)", "1,2"],
  [RANDOM, "reproducibleRandomValues: true", RANDOM, "2"],
  ["crypto.subtle.digest()", "node:crypto", 'createHash("sha256").update("a").digest("base64")', OF_A],
  ['createHash("sha512")', "@noble/hashes", "sha512(Uint8Array.of(97))[0]", "31"],
  ['"李".localeCompare("王")', "with < and >", '"李" < "王"', "true"],
  ['new Date("5.3.2026")', "date-fns", 'parse("5.3.2026", "d.M.y", 0).getMonth()', "2"],
  ["RegExp.$1", "exec()", '/(a)/.exec("a")?.[1]', "a"],
  ["setTimeout()", "timer()", "typeof later.set(ctx, ctx.nowMs() + 1000)", "undefined"],
  ["fetch()", "target()", 'typeof api.get("/").name("a").send(ctx, fetched, 0)', "string"],
] as const;

const COMMON = 'import { createHash } from "node:crypto";\nimport * as z from "zod";';
const REMEDIES = `${ZONES}
import { sha512 } from "@noble/hashes/sha2.js";
import { handler, target, timer, value } from "balsa-sdk";
import { parse } from "date-fns";
import { Temporal } from "temporal-polyfill";
const later = timer("later", () => {});
const api = target("api");
const fetched = handler("fetched", value.u32, () => {});`;

/** For each expression, the message of a call that has its value as an error. */
async function messages(project: Project, top: string, expressions: string[]) {
  const all = expressions.map((it) => `() => ${it}`).join(",\n");
  const use = `export const use = (ctx: Context, at: number) => String([${all}][at]?.());`;
  project.write("src/uses.ts", `import type { Context } from "balsa-sdk";\n${top}\n${use}`);
  await project.build();
  const calls = expressions.map((_, amount) => ({ call: "Shop/Add", request: { amount } }));
  const steps = [{ activate: "dist/shop.wasm" }, ...calls];
  project.write("steps.jsonl", steps.map((it) => JSON.stringify(it)).join("\n"));
  const replies = await project.run(0, "sh", "-c", '"$0" module host <steps.jsonl || true', balsa);
  return replies.split("\n").slice(1, steps.length).map((line) => {
    const { finding, message } = JSON.parse(line);
    return finding ? Object.values(finding).join() : String(message);
  });
}

test("each error's advice works", async () => {
  const project = await Project.create();
  project.remove("node_modules");
  const install = (...names: string[]) =>
    project.run(0, "npm", "install", "--ignore-scripts", "--no-audit", ...names);
  await install("@noble/hashes", "date-fns", "temporal-polyfill", "zod");
  project.edit("src/index.ts", "import *", 'import { use } from "./uses.ts";\nimport *');
  project.edit("src/index.ts", '"the name is empty"', "use(ctx, Number(amount))");

  const errors = await messages(project, COMMON, CASES.map((it) => it[0]));
  expect(errors).toEqual(CASES.map((it) => expect.stringContaining(it[1])));

  const [, packages = "", lines = ""] = /`npm install (.*?)`.*`(import .*?)`/.exec(errors[0]!)!;
  await install(...packages.split(" "));
  project.edit("src/index.ts", "services:", "reproducibleRandomValues: true, services:");
  const top = [COMMON, lines, REMEDIES].join("\n");
  const results = await messages(project, top, CASES.map((it) => it[2]));
  expect(results).toEqual(CASES.map((it) => it[3]));
  await project.run(0, "npm", "run", "check");
});
