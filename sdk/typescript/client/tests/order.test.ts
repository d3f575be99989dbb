import { create, setExtension } from "@bufbuild/protobuf";
import { MethodOptionsSchema } from "@bufbuild/protobuf/wkt";
import { Code, createClient } from "@connectrpc/connect";
import { OutcomeUnknownError, optimistic } from "balsa-client";
import { afterAll, beforeAll, expect, test } from "vitest";
import { MethodSchema, method } from "./gen/balsa/v1/options_pb.ts";
import { Totals } from "./gen/totals_pb.ts";
import { Nodes, TOTALS } from "./nodes.ts";
import { failure, hold, loseReply, user } from "./user.ts";

const nodes = await Nodes.reserve(1);
beforeAll(() => nodes.configure(TOTALS).start());
afterAll(() => nodes.remove());

const offline = () => Promise.reject(new TypeError("offline"));

test("commands keep their order through retries and a module's error", async () => {
  const { totals, faults } = user(nodes.urls, { ordered: true });
  faults.push(offline, loseReply, (send) => send(), offline);
  const calls = ["a", "a", "", "a", "a"].map((name) => totals.add({ name, amount: 1n }));
  const amounts = calls.map((call) => call.then((it) => it.amount).catch(() => "failed"));
  expect(await Promise.all(amounts)).toEqual([1n, 2n, "failed", 3n, 4n]);
});

test("after an unknown outcome, queued commands fail unsent, and new ones run", async () => {
  const { totals, faults, keys } = user(nodes.urls, { ordered: true });
  const request = { name: "b", amount: 1n };
  const abort = new AbortController();
  faults.push((send) => loseReply(send).finally(() => abort.abort()));
  const first = failure(totals.add(request, { signal: abort.signal }));
  const queued = [1, 2].map(() => failure(totals.add(request)));
  expect(await first).toBeInstanceOf(OutcomeUnknownError);
  expect(await totals.add(request)).toMatchObject({ amount: 2n });
  for (const error of queued) expect((await error).code).toBe(Code.Aborted);
  expect(keys()).toHaveLength(2);
});

test("a command that leaves the queue lets none overtake, and queries pass", async () => {
  const { totals, faults, keys } = user(nodes.urls, { ordered: true });
  const request = { name: "c", amount: 1n };
  const { fault, release } = hold("request");
  faults.push(fault);
  const first = totals.add(request);
  await expect.poll(keys).toHaveLength(1);
  const hasty = failure(totals.add(request, { timeoutMs: 1 }));
  const last = totals.add(request);
  expect((await hasty).code).toBe(Code.DeadlineExceeded);
  await totals.now({});
  expect(keys()).toHaveLength(1);
  release();
  expect(await Promise.all([first, last])).toMatchObject([{ amount: 1n }, { amount: 2n }]);
});

test("a command that waits holds up none", async () => {
  const { balsa, totals, faults, keys } = user(nodes.urls, { ordered: true });
  const options = create(MethodOptionsSchema);
  setExtension(options, method, create(MethodSchema, { wait: "Watch" }));
  const add = { ...Totals.method.add, proto: { ...Totals.method.add.proto, options } };
  const waiting = createClient({ ...Totals, methods: [add] } as unknown as typeof Totals, balsa);
  const request = { name: "d", amount: 1n };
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
