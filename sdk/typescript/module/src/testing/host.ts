import { env } from "node:process";
import type { Init, MessageType } from "../message.ts";
import { expectOptions } from "../runtime.ts";
import type { Method } from "../service.ts";
import { Status, detailOf } from "../status.ts";
import { Messages } from "./messages.ts";
import { Process } from "./process.ts";
import { type Profile, type Reply, accepted, fromBase64, nameOf, toBase64 } from "./reply.ts";
import { type TestStream, streamOf } from "./stream.ts";

interface CallOptions {
  /** The caller, such as `token:ann`. */
  as?: string;
  roles?: readonly string[];
  claims?: Record<string, string | readonly string[]>;
  metadata?: Record<string, string | readonly string[]>;
  /** An idempotency key. */
  key?: string;
}

interface ChangeOptions {
  /** The findings to accept, as with `--allow`. */
  allow?: readonly string[];
  /** With `false`, long migrations and new indexes wait for `advance`. */
  wait?: boolean;
}

type Settings = Record<string, string | number | boolean>;

/** A request of a module that waits for its answer. */
export interface Effect {
  target: string;
  number: number;
  key: string;
  module: string;
  handler: string;
  method: string;
  path: string;
  headers: Record<string, string>;
  /** If it is text. */
  body?: string;
  body_base64: string;
  json?: unknown;
  /** The request message of gRPC, in protobuf's JSON. */
  request?: unknown;
  withdrawn: boolean;
}

type Answer =
  | { status: number; headers?: Record<string, string>; body?: string | Uint8Array; json?: unknown }
  | { response: object }
  | Status
  | { outcome: "lost" | "unknown" | "unsent" };

/**
 * The state machine of a node, with a clock and targets that the test controls. A refusal rejects
 * with a `Status`. A bug, such as a trap or a broken invariant, rejects with another `Error`.
 */
export class TestHost {
  readonly #messages: Messages;
  readonly #process: Process;
  #reply: Reply = {};
  #answering = Promise.resolve();
  /** All that modules have logged, and the errors of timers, handlers and migrations. */
  readonly logs: string[] = [];

  constructor(descriptors: string, profile = false) {
    this.#messages = new Messages(descriptors);
    this.#process = profile ? new Process("--profile") : new Process();
  }

  /** The reply to the last step, with members such as `headers` and `replayed`. */
  get reply(): Reply {
    return this.#reply;
  }

  /** The fuel of the last step. */
  get fuel(): number {
    return this.#reply.fuel ?? 0;
  }

  /** Where that fuel has gone, also if the step has failed. */
  get profile(): Profile {
    const { profile, fuel } = this.#reply;
    if (fuel && !profile) throw new Error("a profile needs testHost({ profile: true })");
    return profile ?? { table: "", folded: "" };
  }

  /** The log time. */
  get nowMs(): number {
    return this.#reply.time_ms ?? 0;
  }

  /** Calls a method with one response. One that collects a stream takes a list of requests. */
  async call<K extends "command" | "query" | "commandOfAll" | "queryOfAll", In, Out>(
    method: Method<K, In, Out>,
    request: NoInfer<K extends "command" | "query" ? Init<In> : readonly Init<In>[]>,
    options?: CallOptions,
  ): Promise<Out> {
    const reply = accepted(await this.#call(method, request, options));
    if (reply.messages_base64) throw new TypeError(`${method.path} is a stream; use follow()`);
    return this.#messages.decode(method.output, fromBase64(reply.response_base64));
  }

  /** Opens a stream, which can be live. */
  async follow<In, Out>(
    method: Method<"stream" | "listen", In, Out>,
    request: NoInfer<Init<In>>,
    options?: CallOptions,
  ): Promise<TestStream<In, Out>> {
    const reply = await this.#call(method, request, options);
    if ("response_base64" in reply) throw new TypeError(`${method.path} is no stream; use call()`);
    return streamOf(reply, method, this.#messages, (step) => this.run(step));
  }

  /** The first detail of this type in the error of a call. */
  detail<T>(error: unknown, type: MessageType<T>): T | undefined {
    const bytes = error instanceof Status ? detailOf(error, type) : undefined;
    return bytes && this.#messages.decode(type, bytes);
  }

  /** Lets time pass. Each timer runs at its time. */
  async advance(ms: number): Promise<void> {
    if (typeof ms !== "number") throw new TypeError("advance takes a number of milliseconds");
    await this.run({ advance: `${ms}ms` });
  }

  /** Activates a project, which is built first, a `.wasm` file, or an installed module. */
  async activate(module: string, options?: ChangeOptions & { settings?: Settings }): Promise<void> {
    await this.#change({ activate: module, ...options });
  }

  /**
   * Goes back to the previous version of the module with this name. Unlike in a cluster, a second
   * rollback goes forward again.
   */
  async rollback(name: string, options?: ChangeOptions): Promise<void> {
    await this.#change({ rollback: name, ...options });
  }

  /** Sets the roles of a caller, such as `module:shop`. */
  async grant(caller: string, roles: readonly string[]): Promise<void> {
    await this.run({ grant: caller, roles });
  }

  /** The effects that wait, the oldest first. */
  async effects(target = "*"): Promise<Effect[]> {
    return (await this.#ask({ effects: target }))["effects"] as Effect[];
  }

  /** Ends an attempt of an effect. After a status that its target retries, it still waits. */
  async answer(effect: Effect | undefined, answer: Answer): Promise<void> {
    if (!effect) throw new Error("there is no such effect to answer");
    const members = this.#membersOf(effect, answer);
    // The place of an effect changes with each answer, so answers take turns.
    const answered = this.#answering.then(async () => {
      const waiting = await this.effects(effect.target);
      const skip = waiting.findIndex((it) => it.number === effect.number && it.key === effect.key);
      if (skip < 0) throw new Error(`the effect ${effect.key} has ended`);
      await this.run({ answer: effect.target, skip, ...members });
    });
    this.#answering = answered.catch(() => undefined);
    await answered;
  }

  /** A module's rows, or those of one collection, in protobuf's JSON. */
  async rows(module: string, collection?: string): Promise<Record<string, unknown>[]> {
    return (await this.#ask({ rows: module, collection }))["rows"] as Record<string, unknown>[];
  }

  /** Runs any step of a script, such as `{ outage: "1h" }`. Rejects where a script would stop. */
  async run(step: object): Promise<Reply> {
    const reply = (this.#reply = await this.#ask(step));
    if (reply.failed !== undefined) throw new Error(reply.failed);
    return reply;
  }

  /** Ends the host's process. The end of its test in vitest does that too. */
  close(): void {
    this.#process.close();
  }

  #membersOf({ path }: Effect, answer: Answer): object {
    if (answer instanceof Status) return { code: nameOf(answer.code), message: answer.message };
    if ("outcome" in answer) return answer;
    if ("response" in answer) {
      return { response_base64: this.#messages.response(path, answer.response) };
    }
    const { body, ...rest } = answer;
    return { ...rest, body_base64: body && toBase64(body) };
  }

  #call(method: Method, request: unknown, options?: CallOptions): Promise<Reply> {
    if (typeof method?.path !== "string") {
      throw new TypeError("a call needs a method from proto.ts, such as Shop.add");
    }
    const encoded = this.#messages.request(method, request);
    return this.run({ call: method.path, request_base64: encoded, ...options });
  }

  async #change(step: object): Promise<void> {
    const reply = (this.#reply = await this.#ask(step));
    if (reply["finding"]) throw new Error(reply.failed);
    accepted(reply);
  }

  async #ask(step: object): Promise<Reply> {
    const reply = await this.#process.ask(step);
    for (const line of [...(reply.logs ?? []), ...(reply.errors ?? []), ...(reply.warnings ?? [])]) {
      this.logs.push(line);
      console.log(line);
    }
    if (reply["finding"] && reply.profile) console.log(reply.profile.table);
    if (reply.error !== undefined) throw new Error(reply.error);
    return reply;
  }
}

interface HostOptions {
  /** From the generated `proto.ts`. */
  descriptors: string;
  /** What to activate, callees first. Default: `["."]`, the project in the working directory. */
  modules?: readonly string[];
  /** The settings of the last module. */
  settings?: Settings;
  /** Whether each step gets a `profile`. One that shows a bug then prints its table. */
  profile?: boolean;
}

/** Starts a host with an empty state. It runs `$BALSA_BIN`, or else `balsa` from the `PATH`. */
export async function testHost(options: HostOptions): Promise<TestHost> {
  if (typeof options?.descriptors !== "string") {
    throw new TypeError("testHost needs { descriptors }, which proto.ts exports");
  }
  expectOptions("testHost", options, ["descriptors", "modules", "settings", "profile"]);
  const { descriptors, modules = ["."], settings = {} } = options;
  const host = new TestHost(descriptors, options.profile);
  try {
    await closeAfterTest(host);
    // Its reply tells the time.
    await host.run({ mark: true });
    for (const [place, module] of modules.entries()) {
      await host.activate(module, place === modules.length - 1 ? { settings } : {});
    }
    return host;
  } catch (error) {
    host.close();
    throw error;
  }
}

async function closeAfterTest(host: TestHost): Promise<void> {
  if (!env["VITEST"]) return;
  try {
    const { onTestFinished } = await import("vitest");
    onTestFinished(({ task }) => {
      // Among concurrent tests, this may be another one than the host's.
      if (!task.concurrent) host.close();
    });
  } catch {
    // No test runs, as in `beforeAll`. The host then ends with this process.
  }
}
