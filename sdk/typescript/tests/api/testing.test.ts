import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { Status, item, value } from "balsa-sdk";
import { type TestHost, replay, testHost } from "balsa-sdk/testing";
import { buildSync } from "esbuild";
import { expect, onTestFinished, test, vi } from "vitest";
import { Messages } from "../../module/src/testing/messages.ts";
import { fromBase64 } from "../../module/src/testing/reply.ts";
import { All, descriptors as kinds } from "../environment/src/proto.ts";
import { BUILT, FIRST, LOCK, NAME, host, place, run, variant } from "./shop.ts";
import { Lock, Shop, descriptors } from "./src/proto.ts";

test("an exception is no Status, and names its line", async () => {
  const lines = readFileSync(`${FIRST}src/shop.ts`, "utf8").split("\n");
  const line = lines.findIndex((text) => text.includes("crash:")) + 1;
  const error = await run("crash").catch((error) => error);
  expect(error).not.toBeInstanceOf(Status);
  expect(error.message).toMatch(new RegExp(`TypeError.*src/shop\\.ts:${line}\\b`, "s"));
});

test("a promise and a broken invariant fail a test", async () => {
  await expect(run("promise")).rejects.toThrow(/promise/i);
  await expect(place("ann", { id: 13n })).rejects.toThrow(/invariant.*order 13 is unlucky/);
});

test("a test sees logs and replays, and its calls keep their order", async () => {
  await run("log", "a\u2028b");
  expect(host.logs.at(-1)).toMatch(new RegExp(`^${NAME} warn: a.+b`, "s"));
  const owner = "a\u2028\u2029b";
  const calls = ["a", "b", "a"].map((key) => host.call(Shop.place, { owner }, { key }));
  expect((await Promise.all(calls)).map(({ id }) => id)).toEqual([101n, 102n, 101n]);
  expect(host.reply.replayed).toBe(true);
  expect((await host.rows(NAME, "orders"))[0]).toMatchObject({ value: { owner } });
});

test("each host has the present code and a state of its own, and ends with its test", async () => {
  const hosts: TestHost[] = [];
  // These hooks run last first.
  onTestFinished(() => expect(hosts[0]!.advance(1)).rejects.toThrow("closed"));
  const project = variant("");
  for (const edit of [1, 2]) {
    variant(`defineModule(usual({ edit: (ctx) => ctx.config().get("title") + ${edit} }))`, project);
    const own = await testHost({ descriptors, modules: [LOCK, project], settings: { title: "v" } });
    expect(await own.call(Shop.peek, { name: "edit" })).toEqual({ json: `"v${edit}"` });
    hosts.push(own);
  }
  for (const own of hosts) expect((await own.call(Shop.place, { owner: "ann" })).id).toBe(101n);
});

test("replay fails for a saved bug, and for a directory without scripts", async () => {
  const directory = variant("");
  await expect(replay(directory)).rejects.toThrow("has no .jsonl file");
  for (const id of [12, 13]) {
    const steps = [{ activate: BUILT }, { call: "Place", request: { id, owner: "ann" } }];
    writeFileSync(`${directory}/${id}.jsonl`, steps.map((it) => JSON.stringify(it)).join("\n"));
  }
  await replay(`${directory}/12.jsonl`);
  await expect(replay(directory)).rejects.toThrow(/^[^\n]*13.jsonl fails.*unlucky/s);
});

test("without vitest, Node.js waits for replies, but not for an idle host", () => {
  const contents = `import { testHost } from "balsa-sdk/testing";
    const host = await testHost({ descriptors: "", modules: [] });
    await host.advance(5);
    console.log(new Date(host.nowMs).toISOString());`;
  const stdin = { contents, resolveDir: FIRST };
  const external = ["vitest", "node:*"];
  const { outputFiles } = buildSync({ stdin, external, bundle: true, format: "esm", write: false });
  const options = { input: outputFiles[0]!.text, env: { ...process.env, VITEST: "" } };
  const printed = execFileSync("node", ["--input-type=module"], { ...options, timeout: 300_000 });
  expect(String(printed)).toBe("2026-01-01T00:00:00.005Z\n");
});

test("a test cannot send a field that its message lacks", async () => {
  await expect(place("ann", { prize: 1 })).rejects.toThrow(/Order has no field "prize".*price/);
  const messages = new Messages(kinds);
  const encode = (all: object) => messages.request({ ...Shop.place, input: All }, all);
  const nested = (it: object) => [
    { child: it },
    { lists: { children: [it] } },
    { maps: { children: { a: it } } },
    { choices: { firstChoice: { case: "child", value: it } } },
  ];
  for (const all of nested({ bol: true })) expect(() => encode(all)).toThrow('no field "bol"');
  for (const all of nested({ bool: true })) expect(encode(all)).not.toBe("");
  expect(() => encode({ choices: { second: { case: "flg", value: true } } })).toThrow('"flg"');
  expect(() => encode({ known: { time: new Date() } })).toThrow("plain object");
  const [json, bytes] = [{ any: 1 }, Uint8Array.of(1)];
  const known = { json, jsons: [json], jsonMap: { json }, bytes, boxes: [{ value: "a" }] };
  expect(messages.decode(All, fromBase64(encode({ known })))).toMatchObject({ known });
});

test("a wrong method, time or option of a test is named", async () => {
  for (const method of [undefined, "Shop/Place"]) {
    await expect.soft(host.call(method as never, {} as never)).rejects.toThrow("from proto.ts");
  }
  await expect.soft(host.advance("1h" as never)).rejects.toThrow("milliseconds");
  const options = { descriptors, modules: [], setting: {} };
  await expect(testHost(options)).rejects.toThrow('no option "setting"');
});

test("mistakes in a test name their cause", async () => {
  expect(() => item("a", value.u32)).toThrow("only inside a module");
  expect(() => Lock.inspect(host as never, {})).toThrow("only inside a module");
  await expect(host.call(Shop.watch as never, {} as never)).rejects.toThrow("use follow()");
  await expect(host.run({ sleep: 1 })).rejects.toThrow("a step has one of");
  await expect(testHost(undefined as never)).rejects.toThrow("descriptors");
  await expect(testHost({ descriptors, modules: ["./none.wasm"] })).rejects.toThrow("none.wasm");
  onTestFinished(() => void vi.unstubAllEnvs());
  vi.stubEnv("BALSA_BIN", `${FIRST}none`);
  await expect(testHost({ descriptors })).rejects.toThrow("set BALSA_BIN");
});
