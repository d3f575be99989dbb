// Streams of responses. They use JSON lines or frames, whose filler tells a quiet node from a frozen
// one.

import type { JsonValue } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { type Attempt, hasFrames } from "./attempt.ts";
import { Stopwatch } from "./clock.ts";
import { type JsonError, adviceOf, errorFromJson, linkError } from "./errors.ts";
import { decodeResponse, frames } from "./frames.ts";
import { type Nodes, isTokenRefused } from "./nodes.ts";
import type { Rank } from "./tabs.ts";
import { backoffMs, pause } from "./task.ts";

/** Nodes send a filler after this long without a message. */
const FILLER_MS = 15_000;
const REOPEN_MS_MAX = 5000;
/** A stream that is this old, and has carried this much, may have a backlog on a slow link. */
const BUSY_MS = 10_000;
const BUSY_CHARACTERS = 64 * 1024;
/** Ends a stream that its reader opens again at once. */
export const REPLACED = new ConnectError("the stream is replaced", Code.Canceled);
/** Lines of this type say when a live stream has sent all that it has. */
const MARKED = "application/x-ndjson;mark=caught-up";

interface Line {
  result?: JsonValue;
  caughtUp?: boolean;
  error?: JsonError;
  metadata?: Record<string, string[]>;
}

/** Hears when the messages of a live stream are complete. */
export interface Marks {
  /** Gets what identifies the module's version and settings. It can throw, to refuse the stream. */
  onOpen: (activation: string) => void;
  /** The messages so far are all that the module has for one state. */
  onCaughtUp: (mayLag: boolean) => void;
}

export interface Stream {
  attempt: Attempt;
  header: Headers;
  /** Is filled at the end. */
  trailer: Headers;
  messages: AsyncGenerator<JsonValue, void>;
  /** Messages do not tell their age, so only a new stream is known to be current. */
  mayLag: () => boolean;
}

export async function open(
  nodes: Nodes,
  attempt: Attempt,
  path: string,
  request: JsonValue,
  marks?: Marks,
  rank?: Rank,
): Promise<Stream> {
  if (rank?.join(attempt.node)) attempt.headers.set("accept", MARKED);
  if (marks) {
    attempt.headers.set("accept", MARKED);
    // A stale stream would catch up only with its node. The method's default may be stale too.
    attempt.headers.set("balsa-consistency", "linearizable");
  }
  const response = await attempt.post(path, JSON.stringify(request));
  if (marks) {
    const activation = response.headers.get("balsa-activation");
    if (activation === null) throw nodes.headerLost(attempt.node);
    marks.onOpen(activation);
  }
  const silenceMs = FILLER_MS + attempt.allowedMs;
  attempt.allow(Infinity);
  const [trailer, age] = [new Headers(), new Stopwatch()];
  let characters = 0;
  const mayLag = () => characters >= BUSY_CHARACTERS && age.ms >= BUSY_MS;

  async function* messages(): AsyncGenerator<JsonValue, void> {
    try {
      const read = hasFrames(response) ? inFrames : inLines;
      for await (const [line, length] of read(attempt.chunks(response, silenceMs))) {
        attempt.signal.throwIfAborted();
        characters += length;
        const { result, caughtUp, error, metadata = {} } = line;
        if (caughtUp) {
          marks?.onCaughtUp(mayLag());
          rank?.caughtUp(attempt);
          continue;
        }
        if (result !== undefined) {
          yield result;
          continue;
        }
        for (const [name, values] of Object.entries(metadata)) trailer.set(name, values.join(", "));
        if (error) throw errorFromJson(error, trailer);
        return;
      }
      throw linkError(`the stream from ${attempt.node} was cut`);
    } catch (thrown) {
      const error = ConnectError.from(thrown);
      if (adviceOf(error) !== "never") nodes.leave(attempt.node);
      throw error;
    } finally {
      attempt.end();
    }
  }
  return { attempt, header: response.headers, trailer, messages: messages(), mayLag };
}

/** Lines, each with the length that it had. */
type Lines = AsyncGenerator<[Line, number], void>;

async function* inFrames(chunks: AsyncIterable<Uint8Array>): Lines {
  for await (const { isEnd, bytes } of frames(chunks)) {
    if (isEnd) yield [JSON.parse(new TextDecoder().decode(bytes)) as Line, bytes.length];
    else yield [{ result: decodeResponse(bytes) as unknown as JsonValue }, bytes.length];
  }
}

async function* inLines(chunks: AsyncIterable<Uint8Array>): Lines {
  const decoder = new TextDecoder();
  let begun = "";
  for await (const chunk of chunks) {
    const [first = "", ...others] = decoder.decode(chunk, { stream: true }).split("\n");
    begun += first;
    for (const next of others) {
      yield [JSON.parse(begun) as Line, begun.length];
      begun = next;
    }
  }
}

/** Whether a stream that was open, and has ended with this error, is worth opening again. */
export function isInterruption(error: ConnectError): boolean {
  return adviceOf(error) !== "never" || isTokenRefused(error);
}

/** Pauses between streams, and longer if they keep failing soon. */
export class Pacer {
  #failures = 0;
  #last = performance.now();

  async pause(signal?: AbortSignal): Promise<void> {
    if (performance.now() - this.#last > REOPEN_MS_MAX) this.#failures = 0;
    await pause(backoffMs(++this.#failures, REOPEN_MS_MAX), signal);
    this.#last = performance.now();
  }
}
