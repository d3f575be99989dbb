// Compares this module with modules/booking, on the real engine.

import { spawn, spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";

const project = fileURLToPath(new URL("..", import.meta.url));
const binary = process.env.BALSA_BINARY!;
const ledger = `${process.env.BALSA_MODULES_DIR}/ledger.wasm`;
const rust = `${process.env.BALSA_MODULES_DIR}/booking.wasm`;
const typescript = `${project}/dist/booking.wasm`;
const scratch = mkdtempSync(`${tmpdir()}/booking-`);

function balsa(...args: string[]) {
  const { status, stdout, stderr } = spawnSync(binary, args, { cwd: project, encoding: "utf8" });
  expect(status, stdout + stderr).toBe(0);
  return stdout;
}

/** Starts `balsa module host`, and returns a function that runs a step. */
async function hostOf(module: string, settings: object) {
  const host = spawn(binary, ["module", "host"], { stdio: ["pipe", "pipe", "inherit"] });
  onTestFinished(() => void host.stdin.end());
  const replies = createInterface(host.stdout)[Symbol.asyncIterator]();
  const run = async (step: object) => {
    host.stdin.write(`${JSON.stringify(step)}\n`);
    const reply = JSON.parse((await replies.next()).value);
    expect(reply.error ?? reply.failed, JSON.stringify([step, reply])).toBeUndefined();
    return reply;
  };
  await run({ activate: ledger });
  await run({ activate: module, settings });
  return run;
}

beforeAll(() => void balsa("module", "build"));
afterAll(() => rmSync(scratch, { recursive: true }));

test("random steps give the same replies, effects and rows, while each replaces the other", async () => {
  // With an empty custom section, so that both hosts log the same activations.
  const copy = `${scratch}/booking.wasm`;
  writeFileSync(copy, Buffer.concat([readFileSync(rust), Buffer.of(0, 1, 0)]));
  const settings = { seats: 5, hold_ms: 9000, confirm_ms: 7000 };
  const [mixed, plain] = [await hostOf(typescript, settings), await hostOf(copy, settings)];
  const both = async (step: object, same = step) => {
    const [reply, expected] = await Promise.all([mixed(step), plain(same)]);
    expect({ ...reply, fuel: 0 }, JSON.stringify(step)).toEqual({ ...expected, fuel: 0 });
    return reply;
  };
  let seed = 2;
  const pick = <T>(...all: T[]) => all[(seed = (seed * 48271) % 0x7fffffff) % all.length]!;

  for (const name of ["box-office", "customers/ann"]) {
    await both({ call: "OpenAccount", request: { name, unit: "cent", limits: { least: -2000 } } });
  }
  await both({ mark: true });
  const filled = new Set<string>();
  for (let round = 0; round < 6; round++) {
    await both({ reset: true });
    await both({ strict: false });
    const charges = new Map<number, string>();
    for (let at = 0; at < 100; at++) {
      if (at === 60) await both({ activate: rust });
      if (at === 70) await both({ activate: typescript }, { activate: copy });
      const [seat, customer] = [pick(1, 2, 3, 4, 5, 6), pick("ann", "ann", "ann", "zoë")];
      const card = pick("visa", "a b&c=🎟*~'", "é".repeat(128), pick("", "é".repeat(129)));
      const hold = { call: "Hold", request: { seat, customer } };
      const pay = { call: "Pay", request: { seat, customer, card } };
      const event = { type: "charge.succeeded", data: { seat, id: charges.get(seat) } };
      const { response } = await both(
        pick<object>(
          ...[hold, hold, pay, pay, pay],
          { call: "Receive", request: event, as: "webhook:payments" },
          { answer: "payments", status: pick(200, 202, 202, 402, 410, 503) },
          { answer: "payments", outcome: pick("lost", "unknown", "unsent") },
          { advance: pick("1s", "5s") },
          { call: "GetSeats" },
        ),
      );
      if (response?.charge) charges.set(seat, response.charge);
      await both({ effects: "*" });
      await both({ rows: "booking", raw: true });
      for (const row of (await both({ rows: "booking" })).rows) filled.add(row.collection);
    }
    await both({ rows: "ledger", raw: true });
  }
  const all = ["seats", "expiries", "retries", "deadlines", "overtaken"];
  expect([...filled]).toEqual(expect.arrayContaining(all));
});

test("a command takes at most four times the fuel, and an early refusal seven times", async () => {
  const settings = { seats: 40, hold_ms: 60_000 };
  const hosts = [await hostOf(typescript, settings), await hostOf(rust, settings)];
  const lines = readFileSync(`${project}/tests/fuel.jsonl`, "utf8").trim().split("\n");
  for (const line of lines.filter((line) => !line.startsWith("#"))) {
    const [own, other] = await Promise.all(hosts.map((run) => run(JSON.parse(line))));
    // Rust refuses a command for less than it takes to enter and leave JavaScript.
    const most = own.code === "ALREADY_EXISTS" ? 7 : 4;
    expect.soft(own.fuel / other.fuel, line).toBeLessThanOrEqual(most);
  }
});

test("the module has at most 500 KB when compressed", () => {
  expect(statSync(`${typescript}.zst`).size).toBeLessThanOrEqual(500_000);
});

test("a search with upgrades from Rust and rollbacks finds nothing", () => {
  const report = JSON.parse(
    balsa(
      ...["module", "fuzz", "--from", rust, "--module", ledger, "--save", scratch],
      ...["--examples", "../../../../modules/booking/examples.jsonl", "--output=json"],
      ...["--settings", '{"confirm_ms":60000}', "--seed=1", "--steps=2000"],
    ),
  );
  expect(report.ok).toBe(true);
  expect(Math.min(report.answers, report.timers)).toBeGreaterThan(0);
});
