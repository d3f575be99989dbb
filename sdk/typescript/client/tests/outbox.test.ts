// With `reliable`, commands apply once and in order, however long the link is down.

import { execFileSync } from "node:child_process";
import { rmSync } from "node:fs";
import { create, setExtension } from "@bufbuild/protobuf";
import { MethodOptionsSchema } from "@bufbuild/protobuf/wkt";
import { BinaryWriter, WireType, base64Encode } from "@bufbuild/protobuf/wire";
import { Code, createClient } from "@connectrpc/connect";
import { type ClusterOptions, OutcomeUnknownError, optimistic, reasonOf } from "balsa-client";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { MethodSchema, method } from "./gen/balsa/v1/options_pb.ts";
import { Lock } from "./gen/lock_pb.ts";
import { Totals } from "./gen/totals_pb.ts";
import { Nodes, TOTALS } from "./nodes.ts";
import { failure, hold, loseReply, user, watch } from "./user.ts";

const nodes = await Nodes.reserve(1);
const limits = "[limits]\nidempotency_window_ms = 5000\nidempotency_keep_ms = 5000";
beforeAll(() => nodes.configure(`${TOTALS}\n${limits}`).start());
afterAll(() => nodes.remove());

const one = (name: string) => ({ name, amount: 1n });
const upTo = (count: number) => Array.from({ length: count }, (_, at) => BigInt(at + 1));

/** A client whose link the test can take down. */
function page(options: ClusterOptions = {}, urls = nodes.urls) {
  const link = { isDown: false };
  const client = user(urls, {
    reliable: true,
    timeoutMs: undefined,
    fetch: (url, init) => (link.isDown ? Promise.reject(new TypeError("offline")) : fetch(url, init)),
    ...options,
  });
  onTestFinished(() => client.balsa.close());
  const add = (name: string) => client.totals.add(one(name)).then(({ amount }) => amount);
  return { ...client, link, add };
}

/** Waits until the cluster has forgotten the idempotency keys that it has now. */
async function outlastKeys() {
  const other = user(nodes.urls);
  const headers = { "idempotency-key": await other.balsa.newKey() };
  const refusal = () => other.totals.add(one("other"), { headers }).catch((it) => reasonOf(it.cause));
  await expect.poll(refusal).toBe("KEY_FORGOTTEN");
}

test("commands that are lost, late, repeated and rejected apply once and in order", async () => {
  let posts = 0;
  const { add } = page({
    async fetch(url, init) {
      const fate = posts++ % 11;
      if (fate === 2) throw new TypeError("the request is lost");
      if (fate === 4) await new Promise((resolve) => setTimeout(resolve, 30));
      if (fate === 6) await fetch(url, init).then((it) => it.arrayBuffer());
      return fate === 8 ? loseReply(() => fetch(url, init)) : fetch(url, init);
    },
  });
  const calls = upTo(50).map((number) => add(number % 10n ? "a" : "").catch((it) => it.code));
  const results = await Promise.all(calls);
  expect(results.filter((it) => typeof it === "bigint")).toEqual(upTo(45));
  expect(results.filter((it) => it === Code.Unavailable)).toHaveLength(5);
});

test("a command whose reply was lost outlasts the window of keys, and so do those behind it", async () => {
  const { balsa, add, faults, link } = page();
  await add("b");
  faults.push((send) => loseReply(send).finally(() => (link.isDown = true)));
  const first = add("b");
  await expect.poll(() => balsa.pending.get().error?.message).toMatch(/offline/);
  const later = [add("b"), add("b")];
  expect(balsa.pending.get().data).toBe(3);

  await outlastKeys();
  link.isDown = false;
  expect(await Promise.all([first, ...later])).toEqual([2n, 3n, 4n]);
  expect(balsa.pending.get()).toMatchObject({ data: 0, error: undefined });
});

test("a command whose response was too large to keep is still known to have succeeded", async () => {
  const { balsa, add, faults, link } = page();
  const name = "k".repeat(20_000);
  await add(name);
  faults.push((send) => loseReply(send).finally(() => (link.isDown = true)));
  const lost = failure(add(name));
  await expect.poll(() => balsa.pending.get().error?.message).toMatch(/offline/);

  // The response is stored like that of an opaque key, which can outlast a UUIDv7 of its age.
  await outlastKeys();
  await outlastKeys();
  link.isDown = false;
  expect(await lost).toBeInstanceOf(OutcomeUnknownError);
  expect(await lost).toMatchObject({ hasSucceeded: true });
  expect(await add(name)).toBe(3n);
});

test("eight commands are under way at once, and time in the queue does not count", async () => {
  const { totals, add, faults, posts } = page();
  await add("c");
  const { fault, release } = hold("reply");
  faults.push(...Array.from({ length: 8 }, () => fault));
  const calls = upTo(8).map(() => add("c"));
  const started = Date.now();
  const last = totals.add(one("c"), { timeoutMs: 5000 });
  await expect.poll(() => user(nodes.urls).totals.get({ name: "c" })).toMatchObject({ amount: 9n });
  await expect.poll(() => Date.now() - started).toBeGreaterThan(5000);
  // The opening, the first command, and these.
  expect(posts).toHaveLength(10);
  release();
  expect([...(await Promise.all(calls)), (await last).amount]).toEqual(upTo(10).slice(1));
});

test("a command that is given up or refused for good stops no later one, and never runs late", async () => {
  const { balsa, totals, add, faults, posts } = page();
  await add("d");
  faults.push(() => new Promise(() => {}));
  const abort = new AbortController();
  const lost = failure(totals.add(one("d"), { signal: abort.signal }));
  await expect.poll(() => posts).toHaveLength(3);
  abort.abort();
  const large = failure(add("x".repeat(5_000_000)));
  const unknown = failure(createClient(Lock, balsa).release({}));
  expect(await add("d")).toBe(2n);
  expect(await lost).toBeInstanceOf(OutcomeUnknownError);
  expect((await large).code).toBe(Code.ResourceExhausted);
  expect(reasonOf(await unknown)).toBe("UNKNOWN_METHOD");

  const { url, headers, body } = posts[2]!;
  const late = await fetch(url, { method: "POST", headers, body: body as BodyInit });
  expect(await late.text()).toContain("KEY_FORGOTTEN");
  expect(await add("d")).toBe(3n);
});

test("a command that a proxy blocks stops no later one", async () => {
  const { add, faults } = page();
  await add("j");
  faults.push(async () => new Response("blocked", { status: 406 }));
  const [blocked, later] = [failure(add("j")), add("j")];
  expect((await blocked).message).toContain("HTTP 406");
  expect(await later).toBe(2n);
});

test("commands wait while there is no token", async () => {
  let isSignedOut = true;
  const token = () => (isSignedOut ? Promise.reject(new Error("signed out")) : undefined);
  const { balsa, add } = page({ token });
  const calls = [add("e"), add("e")];
  await expect.poll(() => balsa.pending.get().error?.message).toMatch(/signed out/);
  isSignedOut = false;
  expect(await Promise.all(calls)).toEqual([1n, 2n]);
});

test("others' changes show although a command is always under way", async () => {
  const { balsa, totals, add, faults } = page();
  await add("f");
  const live = watch(balsa.live(Totals.method.get, { name: "f" }));
  const list = watch(balsa.live(Totals.method.list, { prefix: "f" }));
  await balsa.synced();
  const plusOne = optimistic(Totals.method.get, (total) => (total.amount += 1n));
  const replies = [hold("reply"), hold("reply")];
  faults.push(...replies.map(({ fault }) => fault));
  const first = totals.add(one("f"), plusOne);
  await expect.poll(() => user(nodes.urls).totals.get({ name: "f" })).toMatchObject({ amount: 2n });
  await user(nodes.urls).totals.add({ name: "f", amount: 100n });
  await expect.poll(() => list.get().data).toMatchObject({ totals: [{ amount: 102n }] });

  const second = totals.add(one("f"), plusOne);
  await expect.poll(() => list.get().data).toMatchObject({ totals: [{ amount: 103n }] });
  replies[0]!.release();
  await first;
  expect(live.get().data).toMatchObject({ amount: 103n });
  replies[1]!.release();
  await second;
});

test("after a restore, a command in doubt has an unknown outcome, and later ones apply", async () => {
  const own = await Nodes.reserve(1);
  onTestFinished(() => own.remove());
  await own.configure(TOTALS).start();
  const [busy, idle] = [page({}, own.urls), page({}, own.urls)];
  await Promise.all([busy.add("g"), idle.add("h")]);
  const balsa = (...words: string[]) =>
    execFileSync(process.env.BALSA_BINARY!, words, { cwd: own.dir, stdio: "pipe" });
  balsa("--socket", "balsa-0/balsa.sock", "backup", "saved");

  busy.faults.push((send) => loseReply(send).finally(() => (busy.link.isDown = true)));
  const lost = failure(busy.add("g"));
  await expect.poll(() => busy.link.isDown).toBe(true);
  await expect.poll(() => busy.balsa.pending.get().error).toBeDefined();
  const later = busy.add("g");
  await own.kill(0);
  rmSync(`${own.dir}/balsa-0`, { recursive: true });
  balsa("restore", "saved", "--config", "balsa.toml", "--name", "balsa-0");
  await own.start();
  busy.link.isDown = false;

  expect(await lost).toBeInstanceOf(OutcomeUnknownError);
  expect(reasonOf((await lost).cause)).toBe("SEQUENCE_FORGOTTEN");
  expect(await Promise.all([later, idle.add("h"), idle.add("h")])).toEqual([2n, 2n, 3n]);
});

test("without room for a sequence, commands go one by one, each with one UUIDv7", async () => {
  const { add, faults, keys } = page();
  const info = new BinaryWriter().tag(1, WireType.LengthDelimited).string("KEYS_FULL");
  info.tag(2, WireType.LengthDelimited).string("balsa");
  const details = [{ type: "google.rpc.ErrorInfo", value: base64Encode(info.finish()) }];
  const full = async () => Response.json({ code: "resource_exhausted", details }, { status: 429 });
  faults.push(full, loseReply, loseReply);
  expect(await Promise.all([add("i"), add("i"), add("i")])).toEqual([1n, 2n, 3n]);

  const [opening, ...sent] = keys();
  expect(opening).toMatch(/^sequence \w+$/);
  expect(sent.map((key) => sent.indexOf(key))).toEqual([0, 0, 0, 3, 4]);
  for (const key of sent) expect(key).toMatch(/^\w{8}-\w{4}-7/);
});

test("a command that waits holds up none", async () => {
  const { balsa, totals, faults, keys } = page();
  const options = create(MethodOptionsSchema);
  setExtension(options, method, create(MethodSchema, { wait: "Watch" }));
  const add = { ...Totals.method.add, proto: { ...Totals.method.add.proto, options } };
  const waiting = createClient({ ...Totals, methods: [add] } as unknown as typeof Totals, balsa);
  const request = { name: "w", amount: 1n };
  const { fault, release } = hold("request");
  faults.push(fault);
  const first = waiting.add(request);
  await expect.poll(keys).toHaveLength(1);
  expect(await totals.add(request)).toMatchObject({ amount: 1n });
  release();
  await first;
  const change = optimistic(Totals.method.get, () => {});
  await expect(waiting.add(request, change)).rejects.toThrow("cannot have an optimistic update");
});
