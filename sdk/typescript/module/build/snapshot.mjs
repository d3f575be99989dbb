// @ts-check
// A worker that runs the bundle's top-level code in the runtime, and saves the runtime's memory.

import { createHash } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { workerData } from "node:worker_threads";

/** @type {{ folder: string, code: string, table: import("./lines.mjs").Table }} */
const { folder, code, table } = workerData;
const runtime = new WebAssembly.Module(readFileSync(join(folder, "runtime")));

/** The runtime on a host without state, time or randomness, so that each build is the same. */
class Instance {
  /** @type {Uint8Array} */
  #input = new Uint8Array();
  /** @type {Buffer[]} */
  #outputs = [];
  #exports = new WebAssembly.Instance(runtime, this.#imports()).exports;

  /**
   * @param {number} [at]
   * @param {number} [length]
   * @returns {Buffer}
   */
  memory(at, length) {
    return Buffer.from(/** @type {WebAssembly.Memory} */ (this.#exports.memory).buffer, at, length);
  }

  /**
   * @param {string} name
   * @param {Uint8Array} input
   * @returns {Buffer[]} the outputs
   */
  call(name, input) {
    this.#input = input;
    /** @type {(length: number) => void} */ (this.#exports[name])(input.length);
    return this.#outputs.splice(0);
  }

  /** @returns {WebAssembly.Imports} */
  #imports() {
    /** @type {(at: number, length: number) => number} */
    const zero = (at, length) => {
      this.memory(at, length).fill(0);
      return 0;
    };
    /** @type {Record<string, (...values: number[]) => unknown>} */
    const known = {
      input_read: (at, from, length) => this.memory(at).set(this.#input.subarray(from, from + length)),
      output: (at, length) => this.#outputs.push(Buffer.from(this.memory(at, length))),
      log: (_level, at, length) => writeFileSync(2, `${this.memory(at, length)}\n`),
      panic: (at, length) => fail(this.memory(at, length).toString()),
      clock_time_get: (_clock, _precision, at) => zero(at, 8),
      environ_sizes_get: (count, size) => zero(count, 4) + zero(size, 4),
      // The keys of QuickJS's hash tables. With zeros, numbers and short texts would collide.
      random_get: (at, outputLength) => {
        this.memory(at).set(createHash("shake256", { outputLength }).digest());
        return 0;
      },
    };
    /** @type {WebAssembly.Imports} */
    const imports = {};
    for (const { module, name } of WebAssembly.Module.imports(runtime)) {
      (imports[module] ??= {})[name] = known[name] ?? (() => fail(`only a call can use ${name}`));
    }
    return imports;
  }
}

/**
 * @param {string} message
 * @returns {never}
 */
function fail(message) {
  throw new Error(message);
}

// In an instance of its own, so that the compiler's garbage is not in the snapshot.
const bytecode = Buffer.concat(new Instance().call("build_compile", Buffer.from(code)));
const instance = new Instance();
instance.call("build_describe", readFileSync(join(folder, "metadata")));
const [declaration, edits, marks, layout = []] = instance.call("build_load", bytecode);
const numbers = new Uint32Array(Uint8Array.from(layout).buffer);
const frames = JSON.stringify({ layout: [...numbers], ...table });
const files = { declaration, edits, marks, frames, memory: instance.memory() };
for (const [name, bytes] of Object.entries(files)) {
  writeFileSync(join(folder, name), bytes ?? fail(`the runtime has made no ${name}`));
}
