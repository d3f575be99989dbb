// Real nodes on loopback, which tests can kill and freeze.

import { type ChildProcess, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { type Socket, createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { vi } from "vitest";

export function moduleConfig(name: string): string {
  const path = `${process.env.BALSA_MODULES_DIR}/${name.replaceAll("-", "_")}.wasm`;
  return `[[module]]\nname = "${name}"\npath = ${JSON.stringify(path)}\n`;
}

export const TOTALS = moduleConfig("balsa-sdk-totals");

export class Nodes {
  readonly dir = mkdtempSync(join(tmpdir(), "balsa-client-"));
  readonly urls: string[];
  /** The first of 20 reserved ports. The nodes leave the last ten free. */
  readonly port: number;
  readonly #reservation: Socket;
  readonly #processes = new Map<number, ChildProcess>();
  #log = "";

  private constructor(count: number, reservation: Socket) {
    this.#reservation = reservation;
    this.port = reservation.address().port;
    this.urls = Array.from({ length: count }, (_, at) => `http://127.0.0.1:${this.port + at}`);
  }

  /** As in the tests in Rust, a UDP port reserves TCP ports. `fetch` refuses port 10080. */
  static async reserve(count: 1 | 3): Promise<Nodes> {
    for (;;) {
      const socket = createSocket("udp4").bind(10_000 + 20 * randomInt(5, 1000), "127.0.0.1");
      if (await once(socket, "listening").catch(() => false)) return new Nodes(count, socket);
      socket.close();
    }
  }

  configure(sections: string): this {
    const config = `
      [cluster]
      replicas = ${this.urls.length}
      [node]
      data_dir = "{name}"
      client_addr = "127.0.0.1:{${this.port} + ordinal}"
      peer_addr = "127.0.0.1:{${this.port + 3} + ordinal}"
      http_addr = "127.0.0.1:{${this.port + 6} + ordinal}"
      ${sections}`;
    writeFileSync(join(this.dir, "draft"), config);
    renameSync(join(this.dir, "draft"), join(this.dir, "balsa.toml"));
    return this;
  }

  /** Starts or thaws each node that does not run, and waits until all are ready. */
  async start(variables: Record<string, string> = {}): Promise<void> {
    for (const at of this.urls.keys()) {
      if (this.#processes.get(at)?.kill("SIGCONT")) continue;
      const args = ["serve", "--config", "balsa.toml", "--name", `balsa-${at}`];
      const env = { BALSA_TEST_COMPILED: process.env.BALSA_TEST_COMPILED, ...variables };
      const node = spawn(process.env.BALSA_BINARY!, args, { cwd: this.dir, env });
      for (const out of [node.stdout, node.stderr]) out.on("data", (text) => (this.#log += text));
      await once(node, "spawn");
      this.#processes.set(at, node);
    }
    for (const [at, node] of this.#processes) {
      const isReady = async () => {
        if (node.exitCode !== null) throw new Error(`a node has ended:\n${this.#log.slice(-3000)}`);
        const url = `http://127.0.0.1:${this.port + 6 + at}/readyz`;
        return fetch(url).then((it) => it.ok).catch(() => false);
      };
      await vi.waitUntil(isReady, { timeout: 300_000, interval: 100 });
    }
  }

  async kill(at: number): Promise<void> {
    const node = this.#processes.get(at);
    this.#processes.delete(at);
    if (node?.kill("SIGKILL")) await once(node, "exit");
  }

  freeze(at: number): void {
    this.#processes.get(at)!.kill("SIGSTOP");
  }

  async remove(): Promise<void> {
    await Promise.all(this.urls.map((_, at) => this.kill(at)));
    this.#reservation.close();
    rmSync(this.dir, { recursive: true });
  }
}
