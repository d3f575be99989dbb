import { spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { expect, onTestFinished } from "vitest";
import { type Project, balsa } from "./project.ts";

interface Dev {
  /** Waits for the next output with a text. */
  says(text: string | RegExp): Promise<string>;
  /** All output so far. */
  said(): string;
  stop(): Promise<void>;
}

/** Starts `balsa dev`, and waits for the module. */
export async function dev(project: Project, attempts = 5): Promise<Dev> {
  const options = { cwd: project.root, env: { ...project.env, BALSA_UP_PID: `${process.pid}` } };
  const child = spawn(balsa, ["dev", "--port", `${randomInt(20_000, 30_000)}`], options);
  const ended = once(child, "exit");
  const stop = async () => {
    child.kill();
    await ended;
  };
  onTestFinished(stop);
  let log = "";
  let seen = 0;
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (log += text));
  const says = async (text: string | RegExp) => {
    await expect.poll(() => log.slice(seen), { timeout: 400_000 }).toMatch(text);
    const said = log.slice(seen);
    seen = log.length;
    return said;
  };
  const first = await says(/shop 0.1.0 \w+: activated.*no type errors|already in use/s);
  if (!first.includes("already in use")) return { says, said: () => log, stop };
  expect(attempts, first).toBeGreaterThan(0);
  await stop();
  if (existsSync(project.path(".balsa-dev"))) project.remove(".balsa-dev");
  return dev(project, attempts - 1);
}
