// Bugs that leave the rows consistent, so that only `effectsInvariant` shows them.

import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import { fileURLToPath } from "node:url";
import { expect, onTestFinished, test } from "vitest";

const project = fileURLToPath(new URL("..", import.meta.url));
const RIGHT = "    abandon(ctx, number);";

test.each([
  ["charged twice", 'payments.post("/charges").name("again").send(ctx, charged, number);'],
  ["charged, but is not booked", "release(ctx, seat);"],
])("the search finds a seat that may be %s", (words, wrong) => {
  fs.mkdirSync(`${project}dist`, { recursive: true });
  const cwd = fs.mkdtempSync(`${project}dist/planted-`);
  onTestFinished(() => fs.rmSync(cwd, { recursive: true }));
  fs.symlinkSync(`${project}proto`, `${cwd}/proto`);
  for (const name of ["package.json", "src"]) {
    fs.cpSync(project + name, `${cwd}/${name}`, { recursive: true });
  }
  const file = `${cwd}/src/payment.ts`;
  fs.writeFileSync(file, fs.readFileSync(file, "utf8").replace(RIGHT, wrong));
  const search = [
    ...["module", "fuzz", "--module", `${process.env.BALSA_MODULES_DIR}/ledger.wasm`],
    ...["--examples", `${project}../../../../modules/booking/examples.jsonl`],
    ...["--settings", '{"confirm_ms":60000}', "--seed=1", "--steps=20000"],
  ];
  const ran = spawnSync(process.env.BALSA_BINARY!, search, { cwd, encoding: "utf8" });
  expect(ran.stdout + ran.stderr).toContain(`may be ${words}`);
  expect(ran.status).toBe(1);
});
