import { readdir, stat } from "node:fs/promises";
import { join } from "node:path";
import { start } from "./process.ts";

/**
 * Runs a script of the test host, or each `.jsonl` file of a directory, such as the failures that
 * `balsa module fuzz` has saved. Rejects if one shows a bug or is wrong, or if there is none.
 */
export async function replay(path: string): Promise<void> {
  let scripts = [path];
  if ((await stat(path)).isDirectory()) {
    const names = (await readdir(path)).filter((name) => name.endsWith(".jsonl"));
    scripts = names.sort().map((name) => join(path, name));
  }
  if (scripts.length === 0) throw new Error(`${path} has no .jsonl file`);
  const failures = [];
  for (const script of scripts) {
    const { child, failure } = start("--", script);
    child.stdout.resume();
    const why = await failure;
    if (why !== undefined) failures.push(`${script} fails:\n${why}`);
  }
  if (failures.length > 0) throw new Error(failures.join("\n"));
}
