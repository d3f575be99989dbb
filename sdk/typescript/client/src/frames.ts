// The responses of balsa.live.v1.Live/Watch in protobuf. Its JSON has each result in base64, which
// is a third larger, and hides the result's text from compression.

import { BinaryReader, type WireType, base64Encode } from "@bufbuild/protobuf/wire";
import type { Update } from "./query.ts";

/** Connect's stream, with empty messages as filler. */
export const FRAMES = "application/connect+proto;filler=empty";
/** A flag, and a length. */
const PREFIX_BYTES = 5;

export interface WatchResponse {
  index: string;
  updates: Update[];
}

export interface Frame {
  /** It has JSON, like the last line of a stream. */
  isEnd: boolean;
  bytes: Uint8Array;
}

/** Leaves out the filler. */
export async function* frames(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Frame, void> {
  const prefix = new Uint8Array(PREFIX_BYTES);
  let [part, filled] = [prefix, 0];
  for await (let chunk of chunks) {
    while (chunk.length > 0) {
      const taken = chunk.subarray(0, part.length - filled);
      part.set(taken, filled);
      filled += taken.length;
      chunk = chunk.subarray(taken.length);
      if (filled < part.length) break;

      filled = 0;
      if (part === prefix) {
        const length = new DataView(prefix.buffer).getUint32(1);
        if (length > 0) part = new Uint8Array(length);
      } else {
        yield { isEnd: prefix[0] !== 0, bytes: part };
        part = prefix;
      }
    }
  }
}

export function decodeResponse(bytes: Uint8Array): WatchResponse {
  const response = { index: "0", updates: [] as Update[] };
  read(bytes, {
    1: (from) => (response.index = from.uint64().toString()),
    2: (from) => response.updates.push(decodeUpdate(from.bytes())),
  });
  return response;
}

function decodeUpdate(bytes: Uint8Array): Update {
  const update: Update = {};
  read(bytes, {
    1: (from) => (update.query = from.uint32()),
    // A copy: the fields of a result can keep its buffer, which should not have other results.
    2: (from) => (update.response = from.bytes().slice()),
    3: (from) => (update.error = decodeError(from.bytes())),
    4: (from) => (update.digest = base64Encode(from.bytes())),
  });
  return update;
}

function decodeError(bytes: Uint8Array): Update["error"] {
  const error = { code: 0, message: "", details: "" };
  read(bytes, {
    1: (from) => (error.code = from.uint32()),
    2: (from) => (error.message = from.string()),
    3: (from) => (error.details = base64Encode(from.bytes())),
  });
  return error;
}

/** Calls the function for each field of a message, by its number. */
function read(bytes: Uint8Array, fields: Record<number, (from: BinaryReader) => unknown>): void {
  const reader = new BinaryReader(bytes);
  while (reader.pos < reader.len) {
    const [number, type]: [number, WireType] = reader.tag();
    const field = fields[number];
    if (field) field(reader);
    else reader.skip(type, number);
  }
}
