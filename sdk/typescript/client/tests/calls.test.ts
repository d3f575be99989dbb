import { setTimeout } from "node:timers/promises";
import { Code, createClient } from "@connectrpc/connect";
import { OutcomeUnknownError, cluster, reasonOf } from "balsa-client";
import { afterAll, afterEach, beforeAll, expect, test, vi } from "vitest";
import { Lock } from "./gen/lock_pb.ts";
import { Nodes, TOTALS } from "./nodes.ts";
import { all, failure, loseReply, user } from "./user.ts";

const nodes = await Nodes.reserve(1);
beforeAll(() => nodes.configure(TOTALS).start());
afterAll(() => nodes.remove());
afterEach(() => vi.restoreAllMocks());

const HOUR = 3_600_000;
const now = Date.now;
const shiftClock = (ms: number) => vi.spyOn(Date, "now").mockImplementation(() => now() + ms);
const one = (name: string) => ({ name, amount: 1n });

test("a command has one key, and counts once when replies are lost", async () => {
  const { totals, faults, keys } = user(nodes.urls);
  faults.push(loseReply, (send) => send().then(() => new Response("Bad Gateway", { status: 502 })));
  let header = new Headers();
  await totals.add(one("lost"), { onHeader: (it) => (header = it) });
  expect(header.get("balsa-replayed")).toBe("true");
  expect(await totals.get({ name: "lost" })).toMatchObject({ amount: 1n });
  expect(keys()).toEqual(Array(3).fill(keys()[0]));
  expect(await totals.add(one("lost"))).toMatchObject({ amount: 2n });
});

test("a module's UNAVAILABLE is not retried, and is the outcome after a lost reply", async () => {
  const { totals, faults, posts } = user(nodes.urls);
  faults.push(loseReply);
  const error = await failure(totals.add(one("")));
  expect([error.code, error.rawMessage]).toEqual([Code.Unavailable, "the name is empty"]);
  expect(error).not.toBeInstanceOf(OutcomeUnknownError);
  expect([reasonOf(error), posts.length]).toEqual([undefined, 2]);
});

test.each(["cancelled", "asleep", "refused"])("unknown outcomes have a key: %s", async (name) => {
  const { totals, faults } = user(nodes.urls);
  const controller = new AbortController();
  faults.push((send) =>
    loseReply(send).finally(() => {
      if (name === "cancelled") controller.abort();
      if (name === "asleep") shiftClock(HOUR);
      if (name === "refused") faults.push(async () => new Response("", { status: 403 }));
    }),
  );
  const error = await failure(totals.add(one(name), controller));
  expect(error).toBeInstanceOf(OutcomeUnknownError);
  const headers = { "idempotency-key": (error as OutcomeUnknownError).key };
  expect(error.message).toMatch(RegExp(`outcome unknown.*${headers["idempotency-key"]}`));
  expect(await totals.add(one(name), { headers })).toMatchObject({ amount: 1n });
  expect(reasonOf(await failure(totals.add(one("other"), { headers })))).toBe("KEY_REUSED");
});

test("a retry that is refused as another call leaves the outcome unknown", async () => {
  const { totals, faults, posts } = user(nodes.urls);
  // As after a change of the caller, the node takes the retry for another call with the same key.
  faults.push(loseReply, () => {
    const { url, headers } = posts[1]!;
    return fetch(url, { method: "POST", headers, body: new Uint8Array() });
  });
  const error = await failure(totals.add(one("retried")));
  expect(error).toBeInstanceOf(OutcomeUnknownError);
  expect(reasonOf(error.cause)).toBe("KEY_REUSED");
  expect(await totals.get({ name: "retried" })).toMatchObject({ amount: 1n });
});

test("a response that keeps arriving may take longer than an attempt", async () => {
  const { totals, faults, posts } = user(nodes.urls, { attemptMs: 2000 });
  const name = "trickling".padEnd(40);
  await user(nodes.urls).totals.add(one(name));
  faults.push(async (send) => {
    const slowLink = new TransformStream<Uint8Array, Uint8Array>({
      async transform(bytes, out) {
        for (const byte of bytes) out.enqueue(await setTimeout(100, Uint8Array.of(byte)));
      },
    });
    const response = await send();
    return new Response(response.body!.pipeThrough(slowLink, posts[0]), response);
  });
  expect(await totals.get({ name })).toMatchObject({ name, amount: 1n });
  expect(posts).toHaveLength(1);
});

test("a command that has reached no node has a known outcome", async () => {
  const { totals } = user([`http://127.0.0.1:${nodes.port + 10}`]);
  const error = await failure(totals.add(one("unsent"), { timeoutMs: 2000 }));
  expect(error.code).toBe(Code.DeadlineExceeded);
  expect(error.message).toContain("ECONNREFUSED");
  const signal = AbortSignal.abort();
  expect((await failure(totals.add(one("unsent"), { signal }))).code).toBe(Code.Canceled);
});

test.each([HOUR, -HOUR])("keys have the cluster's time if the clock is off by %i", async (ms) => {
  const { totals, faults, keys } = user(nodes.urls);
  for (const shift of [ms, -ms, 0]) {
    shiftClock(shift);
    faults.push(loseReply);
    await totals.add(one(`clock ${ms}`));
  }
  expect(await totals.get({ name: `clock ${ms}` })).toMatchObject({ amount: 3n });
  for (const key of keys()) expect(key).toMatch(/^\w{8}-\w{4}-7\w{3}-8\w{3}-\w{12}$/);
});

test("without the header date, keys have the device's time, or are refused", async () => {
  const { totals, faults, keys } = user(nodes.urls, {
    async fetch(url, init) {
      const response = await fetch(url, init);
      const copy = new Response(response.body, response);
      copy.headers.delete("date");
      return copy;
    },
  });
  faults.push(loseReply);
  expect(await totals.add(one("undated"))).toMatchObject({ amount: 1n });
  expect(keys()[0]).toMatch(/^\w{8}-\w{4}-7\w{3}-8\w{3}-\w{12}$/);
  shiftClock(HOUR);
  expect(reasonOf(await failure(totals.add(one("undated"))))).toBe("KEY_INVALID");
});

test("a stream is retried until it begins, and is not mistaken for whole if cut", async () => {
  const { totals, faults } = user(nodes.urls);
  const total = await totals.add(one("🌳\n"));
  const byteByByte = (cut: number) => async (send: () => Promise<Response>) => {
    const response = await send();
    const bytes = [...new Uint8Array(await response.arrayBuffer())];
    const pull = (out: ReadableStreamDefaultController) =>
      bytes.length > cut ? out.enqueue(Uint8Array.of(bytes.shift()!)) : out.close();
    return new Response(new ReadableStream({ pull }), response);
  };
  faults.push(loseReply, byteByByte(0), byteByByte(3));
  expect(await all(totals.dump({}))).toContainEqual(total);
  expect((await failure(all(totals.dump({})))).message).toContain("was cut");
  const endless = totals.watch({}, { timeoutMs: 200 });
  expect((await failure(all(endless))).code).toBe(Code.DeadlineExceeded);
});

test("mistakes are named, and not retried", async () => {
  expect(() => cluster([])).toThrow("at least one node");
  expect(() => cluster("localhost:6100")).toThrow('"localhost:6100" is not a URL');
  expect(() => cluster(nodes.urls, { attemptMs: NaN })).toThrow("attemptMs must be above 0");
  expect(() => cluster(nodes.urls, { headers: { "Idempotency-Key": "a" } })).toThrow("one call");

  const { balsa, totals, posts } = user(nodes.urls);
  for (const method of [undefined, totals.get] as never[]) {
    expect(() => balsa.live(method, {})).toThrow("such as Counter.method.get");
    expect(() => balsa.follow(method, {})).toThrow("such as Counter.method.get");
    expect(() => balsa.mirror(method, {}, {} as never)).toThrow("such as Counter.method.get");
  }
  const lock = createClient(Lock, balsa);
  expect(reasonOf(await failure(lock.acquire({})))).toBe("UNKNOWN_METHOD");
  await expect(all(lock.keepAlive((async function* () {})()))).rejects.toThrow("only gRPC");
  await expect(totals.add({ amount: 2n ** 63n })).rejects.toThrow("Total.amount");
  expect(() => balsa.follow(Lock.method.follow, {})).toThrow('lacks "bytes cursor"');
  expect(posts).toHaveLength(1);
});
