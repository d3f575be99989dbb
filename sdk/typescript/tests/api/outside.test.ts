// Calls and effects.

import { Code, Status } from "balsa-sdk";
import { expect, test } from "vitest";
import { host, peek, run } from "./shop.ts";
import { Lock, NotHeld } from "./src/proto.ts";

test("a call is part of its command", async () => {
  await expect(run("acquire", "nobody")).rejects.toThrow("on second thought");
  expect(await peek("holder")).toBeNull();
  expect(await run("acquire", "ann")).toBe("ann");
  expect((await host.call(Lock.inspect, { name: "door" })).lease?.owner).toBe("ann");
});

test("the error of a callee can be caught, or passed on", async () => {
  await run("acquire", "ann");
  expect(await run("renew", "catch")).toBe("ann");
  expect(host.detail(await run("renew").catch((it) => it), NotHeld)?.holder?.owner).toBe("ann");
});

test("a call must be declared", async () => {
  await expect(run("unlisted")).rejects.toThrow(/Lock\/List.*calls|calls.*Lock\/List/);
});

test("a request encodes users' text", async () => {
  const key = await run("charge", "é &?#");
  await run("notify", '"🙂');
  const text = "%C3%A9%20%26%3F%23";
  expect(await host.effects()).toMatchObject([
    {
      key,
      method: "POST",
      path: `/cards/${text}/charges?for=${text}`,
      headers: { "x-try": "2", "content-type": "application/x-www-form-urlencoded" },
      body: `card=${text}&cents=5`,
    },
    { key: "mail-1", method: "PUT", handler: "", json: { text: '"🙂' } },
  ]);
});

test("segments come before the query of a constant path", async () => {
  await run("dropCard", "visa");
  expect(await host.effects()).toMatchObject([{ path: "/cards/visa/all?v=2&a=b" }]);
});

test.each(["", "..", "a/b", "a%2Fb", "\n"])("the segment %j is refused", async (card) => {
  await expect(run("charge", card)).rejects.toHaveProperty("code", Code.InvalidArgument);
});

test("a handler gets its tag and the outcome", async () => {
  for (const card of "abcd") await run("charge", card);
  const [a, b, c, d] = await host.effects("payments");
  await Promise.all([
    host.answer(b, { status: 201, json: { ok: 1 }, headers: { etag: "x" } }),
    host.answer(c, { outcome: "lost" }),
    host.answer(c, { status: 402, body: "<é>" }),
    host.answer(a, { outcome: "unknown" }),
    host.answer(d, { outcome: "unsent" }),
  ]);
  expect(await peek("notes")).toMatchObject([
    { id: "7n", key: b!.key, isCertain: true, read: [201, true, "x", '{"ok":1}'], json: { ok: 1 } },
    { isCertain: false, read: [402, false, null, "<é>"], json: expect.stringMatching("not JSON") },
    { key: a!.key, isCertain: false, reason: expect.any(String) },
    { key: d!.key, isCertain: true, reason: expect.any(String) },
  ]);
  await expect(host.answer(a, { status: 200 })).rejects.toThrow("has ended");
});

test("an effect can be withdrawn", async () => {
  await run("withdraw", await run("charge", "visa"));
  expect(await host.effects()).toMatchObject([{ withdrawn: true }]);
});

test("a handler of gRPC gets a message or a Status", async () => {
  for (const name of "ab") await run("remote", name);
  const [a, b] = await host.effects("locks");
  expect(a).toMatchObject({ path: Lock.acquire.path, request: { name: "a" } });
  await host.answer(a, { response: { nowMs: 5n } });
  await host.answer(b, Status.notFound("gone"));
  expect(Object.fromEntries(await peek("notes"))).toEqual({ a: "5n", b: [Code.NotFound, "gone"] });
});

test("an invariant sees waiting and ended effects", async () => {
  await run("charge", "a");
  await run("withdraw", await run("charge", "b"));
  for (const name of "cd") await run("remote", name);
  const [a, b, c, d] = await host.effects();
  await host.answer(b, { outcome: "unsent" });
  await host.answer(a, { status: 201, body: "paid" });
  await host.answer(c, { response: { nowMs: 5n } });
  await host.answer(d, Status.notFound("gone"));
  const error = await run("notify", "show").catch(String);
  expect(JSON.parse(/\{"mail".*\}/.exec(error)![0])).toMatchObject({
    mail: [{ text: "show" }, null, false],
    charges: [
      { key: a!.key, tag: { id: "7n" }, outcome: "paid", hasSucceeded: true, isHandled: true },
      { body: "card=b&cents=5", headers: { "x-try": "2" }, isWithdrawn: true, mayHaveActed: false },
    ],
    calls: [
      ["c", "c", "5n"],
      ["d", "d", "gone"],
      [null, "c", "5n"],
      [null, "d", "gone"],
    ],
  });
});
