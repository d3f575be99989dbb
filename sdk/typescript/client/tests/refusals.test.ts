// Live queries at nodes whose answers the test writes.

import { create, toBinary } from "@bufbuild/protobuf";
import { BinaryWriter, WireType, base64Encode } from "@bufbuild/protobuf/wire";
import { Code } from "@connectrpc/connect";
import { reasonOf } from "balsa-client";
import { expect, test } from "vitest";
import { TotalSchema, Totals } from "./gen/totals_pb.ts";
import { user, watch } from "./user.ts";

const INFO = "google.rpc.ErrorInfo";
const FRAMES = "application/connect+proto;filler=empty";
const data = create(TotalSchema, { amount: 1n });
const result = response(message({ 2: toBinary(TotalSchema, data) }));

function message(fields: Record<number, string | Uint8Array>): Uint8Array {
  const writer = new BinaryWriter();
  for (const [number, value] of Object.entries(fields)) {
    writer.tag(Number(number), WireType.LengthDelimited).bytes(Buffer.from(value));
  }
  return writer.finish();
}

/** A message of Connect's stream, or with flag 2 its end. */
function frame(flag: number, bytes: Uint8Array): Uint8Array {
  const prefix = Buffer.of(flag, 0, 0, 0, 0);
  prefix.writeUInt32BE(bytes.length, 1);
  return Buffer.concat([prefix, bytes]);
}

function response(update: Uint8Array): Uint8Array {
  return frame(0, message({ 2: update }));
}

const info = (why: string) =>
  message({ 1: why, 2: "balsa", 3: message({ 1: "retry", 2: "safe" }) });
const errorOf = (code: string, why: string) => ({
  code,
  details: [{ type: INFO, value: base64Encode(info(why)) }],
});

/** Each stream begins with the result. `send` continues the newest one. */
function page() {
  let out: ReadableStreamDefaultController;
  const send = (bytes: Uint8Array) => out.enqueue(bytes);
  const client = user(["http://a.invalid", "http://b.invalid", "http://c.invalid"], {
    async fetch(_, init) {
      const body = new ReadableStream({ start: (it) => void (out = it) });
      init?.signal?.addEventListener("abort", out.error.bind(out));
      send(result);
      return new Response(body, { headers: { "content-type": FRAMES } });
    },
  });
  return { ...client, send, live: watch(client.balsa.live(Totals.method.get, {})) };
}

test("a stream goes past full nodes, and is renewed when a node asks for that", async () => {
  const { faults, node, send, live } = page();
  const error = errorOf("resource_exhausted", "OVERLOADED");
  const full = async () => Response.json(error, { status: 429 });
  faults.push(full, full);
  await expect.poll(live.get).toEqual({ data, isStale: false });
  expect(node()).toBe(2);
  send(frame(2, Buffer.from(JSON.stringify({ error: errorOf("unavailable", "NOT_READY") }))));
  const snapshots = [false, true, false].map((isStale) => ({ data, isStale }));
  await expect.poll(() => live.seen).toEqual(snapshots);
});

test("a migration makes data stale, not blank", async () => {
  const { send, live } = page();
  await expect.poll(live.get).toEqual({ data, isStale: false });
  const details = message({ 3: message({ 1: INFO, 2: info("BACKFILLING") }) });
  const error = new BinaryWriter().tag(1, WireType.Varint).uint32(Code.Unavailable);
  send(response(message({ 3: error.raw(message({ 3: details })).finish() })));
  await expect.poll(() => reasonOf(live.get().error)).toBe("BACKFILLING");
  expect(live.get()).toMatchObject({ data, isStale: true });
  send(result);
  await expect.poll(live.get).toEqual({ data, isStale: false });
});
