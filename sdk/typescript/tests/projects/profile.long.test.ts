import { expect, test } from "vitest";
import { testHost } from "../../module/src/testing/index.ts";
import { Project } from "./project.ts";

const WORK = `export function grind(rounds) {
  for (let round = 0; round < rounds; round++);
}
export const 保存 = (ctx, totals) => {
  for (let row = 0; row < 20; row++) totals.set(ctx, String(row), 1n);
};`;

test("a profile gives the fuel to the author's functions, also if it runs out", async () => {
  const project = await Project.create();
  project.write("src/work.ts", WORK);
  project.edit("src/index.ts", "import *", 'import { grind, 保存 } from "./work"; import *');
  project.edit("src/index.ts", "return { total };", "grind(Number(amount)); 保存(ctx, totals); $&");
  const options = { descriptors: "", modules: [project.root] };
  const plain = await testHost(options);
  const host = await testHost({ ...options, profile: true });
  const add = (amount: number) => ({ call: "Shop/Add", request: { name: "a", amount } });
  const fuel = (stack: RegExp) =>
    host.profile.folded
      .split("\n")
      .filter((line) => stack.test(line))
      .reduce((sum, line) => sum + Number(line.split(" ").at(-1)), 0);
  const grind = /Shop\/Add;add \(src\/index.ts:\d+\);grind \(src\/work.ts:1\) /;

  expect(await host.run(add(20_000))).toMatchObject(await plain.run(add(20_000)));
  expect(() => plain.profile).toThrow("profile: true");
  expect(fuel(/./)).toBe(plain.fuel);
  expect(fuel(grind), host.profile.folded).toBeGreaterThan(plain.fuel * 0.8);
  expect(fuel(/保存 \(src\/work.ts:4\);\[host]/)).toBeGreaterThan(5 * fuel(/;add [^;]*;\[host]/));

  await expect(host.run(add(1e12))).rejects.toThrow("used up its fuel");
  expect(fuel(/./)).toBe(host.fuel);
  expect(fuel(grind)).toBeGreaterThan(host.fuel * 0.99);
  expect(host.profile.table.split("\n")[1]).toContain("grind (src/work.ts:1)");
});
