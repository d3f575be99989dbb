// Runs `balsa module host`.

import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import type { Socket } from "node:net";
import { env } from "node:process";
import type { Readable } from "node:stream";
import type { Reply } from "./reply.ts";

interface Started {
  child: ChildProcessWithoutNullStreams;
  /** Resolves at its end: with the reason, if it has failed. */
  failure: Promise<string | undefined>;
}

export function start(...parameters: string[]): Started {
  const child = spawn(env["BALSA_BIN"] || "balsa", ["module", "host", ...parameters]);
  let printed = "";
  child.stderr.setEncoding("utf8").on("data", (text: string) => (printed += text));
  // A write fails only if the process has ended, which `failure` reports.
  child.stdin.on("error", () => undefined);
  const failure = new Promise<string | undefined>((resolve) => {
    child.on("error", ({ message }) => {
      resolve(`cannot start balsa: ${message}; put it on the PATH, or set BALSA_BIN`);
    });
    child.on("close", (code, signal) => {
      const why = printed.trim() || `balsa module host has ended with ${signal ?? code}`;
      resolve(code === 0 ? undefined : why);
    });
  });
  return { child, failure };
}

/** Only a line feed ends a line. Other separators, such as U+2028, can be in a reply. */
async function* linesOf(output: Readable): AsyncGenerator<string> {
  let line = "";
  for await (const text of output.setEncoding("utf8") as AsyncIterable<string>) {
    const [first = "", ...others] = text.split("\n");
    line += first;
    for (const next of others) {
      yield line;
      line = next;
    }
  }
}

/** A host that replies to steps in their order. It ends with Node.js, when its input is closed. */
export class Process {
  readonly #started: Started;
  readonly #lines: AsyncGenerator<string>;
  #waiting = 0;
  #isClosed = false;

  constructor(...parameters: string[]) {
    this.#started = start(...parameters);
    this.#lines = linesOf(this.#started.child.stdout);
  }

  async ask(step: object): Promise<Reply> {
    if (this.#isClosed) throw new Error("this host is closed, as it is at the end of its test");
    const text = JSON.stringify(step, (_, value: unknown) =>
      typeof value === "bigint" ? String(value) : value,
    );
    this.#started.child.stdin.write(`${text}\n`);
    this.#count(1);
    try {
      const line = await this.#lines.next();
      if (line.done) throw new Error((await this.#started.failure) ?? "the host has ended");
      return JSON.parse(line.value) as Reply;
    } finally {
      this.#count(-1);
    }
  }

  close(): void {
    this.#isClosed = true;
    this.#started.child.stdin.end();
    // A step that hangs would never read the end.
    if (this.#waiting > 0) this.#started.child.kill();
  }

  /** An idle host does not keep Node.js running. */
  #count(change: number): void {
    const { child } = this.#started;
    this.#waiting += change;
    for (const handle of [child, child.stdout as Socket, child.stderr as Socket]) {
      if (this.#waiting > 0) handle.ref();
      else handle.unref();
    }
  }
}
