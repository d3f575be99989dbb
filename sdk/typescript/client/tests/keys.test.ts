// Commands count once, and their errors are true, also when nodes forget keys soon.

import { Code } from "@connectrpc/connect";
import { OutcomeUnknownError, reasonOf } from "balsa-client";
import { afterAll, beforeAll, expect, test } from "vitest";
import { Nodes, TOTALS } from "./nodes.ts";
import { failure, loseReply, user } from "./user.ts";

const WINDOW_MS = 5000;
const nodes = await Nodes.reserve(1);
const limits = `idempotency_window_ms = ${WINDOW_MS}\nidempotency_keep_ms = ${WINDOW_MS}`;
const config = `${TOTALS}\n[limits]\n${limits}`;
beforeAll(() => nodes.configure(config).start());
afterAll(() => nodes.remove());

const one = (name: string) => ({ name, amount: 1n });
const own = (key: string) => ({ headers: { "idempotency-key": key } });
const status = (status: number) => async () => new Response("", { status });

test("a stored key does not run again after the window, also in another process", async () => {
  const { balsa, totals } = user(nodes.urls);
  const key = await balsa.newKey();
  await totals.add(one("retried"), own(key));
  // Each attempt is made by a client that knows nothing of the others.
  const retry = () => user(nodes.urls).totals.add(one("retried"), own(key));
  const refusal = () => retry().then(() => "replayed", (error: Error) => reasonOf(error.cause));
  await expect.poll(refusal).toBe("KEY_FORGOTTEN");
  expect(await totals.get({ name: "retried" })).toMatchObject({ amount: 1n });

  // Once the nodes have forgotten a key, the outcome of each older key is unknown.
  const error = await failure(totals.add(one("old"), own("01900000-0000-7000-8000-000000000000")));
  expect(error).toBeInstanceOf(OutcomeUnknownError);
  expect(reasonOf(error.cause)).toBe("KEY_FORGOTTEN");
});

test.each(["order-17", "", crypto.randomUUID(), '"01900000-0000-7000-8000-000000000000"'])(
  "a key without a time is refused before it is sent: %#",
  async (key) => {
    const { totals, posts } = user(nodes.urls);
    const error = await failure(totals.add(one("timeless"), own(key)));
    expect([error.code, posts]).toEqual([Code.InvalidArgument, []]);
    expect(error.message).toMatch(/not a UUIDv7.*newKey/);
  },
);

test("an outcome stays unknown if the call that asks for it is refused or cancelled", async () => {
  const { totals, faults } = user(nodes.urls);
  faults.push(loseReply, status(403), status(403));
  const { key } = (await failure(totals.add(one("asked")))) as OutcomeUnknownError;
  const ask = (signal?: AbortSignal) => totals.add(one("asked"), { ...own(key), signal });
  expect(await failure(ask())).toBeInstanceOf(OutcomeUnknownError);
  expect(await failure(ask(AbortSignal.abort()))).toBeInstanceOf(OutcomeUnknownError);
  const other = user(nodes.urls);
  other.faults.push(status(403));
  const refused = await failure(other.totals.add(one("asked"), own(key)));
  expect(refused).toBeInstanceOf(OutcomeUnknownError);
  expect(await ask()).toMatchObject({ amount: 1n });
});

test("keys have a time, although a proxy's errors have none", async () => {
  const errors = [status(502)];
  const { totals, faults, keys } = user(nodes.urls, {
    fetch: (url, init) => errors.shift()?.() ?? fetch(url, init),
  });
  await totals.add(one("dated"));
  faults.push(status(403));
  await failure(totals.now({}));
  await totals.add(one("dated"));
  expect(keys().map((key) => key[14])).toEqual(["7", "7"]);
});

test("a new key is not older than the answer that told the time", async () => {
  const { totals, keys } = user(nodes.urls);
  const before = Date.now();
  await totals.add(one("young"));
  expect(parseInt(keys()[0]!.replace("-", "").slice(0, 12), 16)).toBeGreaterThanOrEqual(before);
});

test("a response that cannot be decoded does not count as a refusal", async () => {
  const { totals, faults } = user(nodes.urls);
  faults.push(async (send) => new Response(Uint8Array.of(10, 9), await send()));
  expect(await failure(totals.add(one("garbled")))).toBeInstanceOf(OutcomeUnknownError);
});
