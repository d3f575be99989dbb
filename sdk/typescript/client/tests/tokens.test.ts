import { generateKeyPairSync, sign } from "node:crypto";
import { writeFileSync } from "node:fs";
import { reasonOf } from "balsa-client";
import { afterAll, beforeAll, expect, test } from "vitest";
import { Totals } from "./gen/totals_pb.ts";
import { Nodes, TOTALS } from "./nodes.ts";
import { failure, loseReply, user, watch } from "./user.ts";

const ISSUER = "https://login.example.com";
const { publicKey, privateKey } = generateKeyPairSync("ed25519");
const config = (...subjects: string[]) => `${TOTALS}
  [[issuer]]
  url = "${ISSUER}"
  audience = "balsa"
  jwks = "jwks.json"
  [[allow]]
  issuer = "${ISSUER}"
  subjects = ${JSON.stringify(subjects)}
  call = ["*"]
  [[rate]]
  name = "each"
  who = ["*"]
  commands_per_second = 5`;

const nodes = await Nodes.reserve(1);
const keys = [publicKey.export({ format: "jwk" })];
writeFileSync(`${nodes.dir}/jwks.json`, JSON.stringify({ keys }));
beforeAll(() => nodes.configure(config("ann")).start());
afterAll(() => nodes.remove());

/** Nodes accept it for so many seconds, since they allow a minute for wrong clocks. */
function jwt(sub: string, seconds: number): string {
  const exp = Math.ceil(Date.now() / 1000) - 60 + seconds;
  const parts = [{ alg: "EdDSA" }, { iss: ISSUER, aud: "balsa", sub, exp }];
  const text = parts.map((it) => Buffer.from(JSON.stringify(it)).toString("base64url")).join(".");
  return `${text}.${sign(null, Buffer.from(text), privateKey).toString("base64url")}`;
}

function cached(token: string) {
  return async (isRefused: boolean) => (isRefused ? (token = jwt("ann", 3600)) : token);
}

test("a refused token is replaced, once", async () => {
  const { totals } = user(nodes.urls, { token: cached(jwt("ann", -10)) });
  expect(await totals.add({ name: "a", amount: 1n })).toMatchObject({ amount: 1n });
  const stale = user(nodes.urls, { token: () => jwt("ann", -10) });
  expect(reasonOf(await failure(stale.totals.add({})))).toBe("UNAUTHENTICATED");
  expect(stale.posts).toHaveLength(2);
});

test.each([true, false])("a command stays its user's (reliable: %s)", async (reliable) => {
  const ann = jwt("ann", 3600);
  for (const next of [jwt("bob", 3600), "opaque", undefined]) {
    let token: string | undefined = ann;
    const { totals, faults, posts } = user(nodes.urls, { reliable, token: () => token });
    faults.push(loseReply);
    const calls = [1, 2].map(() => totals.add({ name: "unchanged" }));
    token = next;
    await Promise.all(calls);
    for (const { headers } of posts) expect(headers.get("authorization")).toBe(`Bearer ${ann}`);
  }
});

test("a command's refused token is not replaced by the next user's", async () => {
  const { totals, posts } = user(nodes.urls, { token: cached(jwt("bob", -10)) });
  await expect(totals.add({})).rejects.toThrow("the user has changed");
  expect(posts).toHaveLength(1);
});

test("a command that waits for a token does not become the next user's", async () => {
  let token: string | undefined = jwt("ann", 3600);
  const ann = `Bearer ${token}`;
  const { balsa, totals, posts } = user(nodes.urls, {
    reliable: true,
    token: () => token ?? Promise.reject(new Error("signed out")),
  });
  await totals.add({ name: "waited" });
  token = undefined;
  const call = totals.add({ name: "waited" });
  await expect.poll(() => balsa.pending.get().error).toBeDefined();
  token = jwt("bob", 3600);
  await call;
  for (const { headers } of posts) expect(headers.get("authorization")).toBe(ann);
});

test("a reliable command fails if nothing tells whose its refused token was", async () => {
  const { totals, posts } = user(nodes.urls, { reliable: true, token: cached("revoked") });
  await expect(totals.add({})).rejects.toThrow("the token has changed");
  expect(posts).toHaveLength(1);
});

test("a closed cluster sends and shows nothing", async () => {
  const token = () => jwt("ann", 3600);
  const { balsa, totals, posts } = user(nodes.urls, { reliable: true, token });
  const views = () => [
    watch(balsa.live(Totals.method.now, { name: crypto.randomUUID() })),
    watch(balsa.pages(Totals.method.list, {})),
    watch(balsa.mirror(Totals.method.watch, {}, { initial: () => 1, apply: () => 1 })),
  ];
  const early = views();
  await expect.poll(() => early.every((it) => it.get().data)).toBe(true);
  const calls = [1, 2].map(() => failure(totals.add({})));
  balsa.close();
  for (const error of [...calls, failure(totals.now({})), failure(balsa.synced())]) {
    expect((await error).message).toBe("[canceled] this cluster is closed");
  }
  for (const view of [...early, ...views()]) {
    await expect.poll(() => view.get().error?.message).toContain("closed");
    expect(view.get().data).toBeUndefined();
  }
  expect(posts.map(({ signal }) => signal.aborted)).toEqual([true, true]);
});

test("a provider of tokens can fail or hang", async () => {
  const failing = user(nodes.urls, { token: () => Promise.reject(new Error("signed out")) });
  await expect(failing.totals.add({})).rejects.toThrow("cannot get a token: signed out");
  const hanging = user(nodes.urls, { token: () => new Promise(() => {}), timeoutMs: 10 });
  await expect(hanging.totals.add({})).rejects.toThrow("[deadline_exceeded]");
});

test("live queries and feeds outlast their token", async () => {
  const first = jwt("ann", 2);
  const { balsa, totals, streams } = user(nodes.urls, { token: cached(first) });
  const live = watch(balsa.live(Totals.method.get, { name: "b" }));
  const feed = watch(
    balsa.mirror(Totals.method.watch, {}, { initial: () => "", apply: (_, { name }) => name }),
  );
  const renewed = () => streams().filter((it) => !it.headers.get("authorization")!.endsWith(first));
  await expect.poll(renewed).toHaveLength(2);
  await expect.poll(feed.get).toEqual({ data: "", isStale: false });
  await totals.add({ name: "b", amount: 1n });
  await expect.poll(() => [live.get().data?.amount, feed.get().data]).toEqual([1n, "b"]);
  expect([...live.seen, ...feed.seen].filter((it) => reasonOf(it.error))).toEqual([]);
});

test("a live query follows its caller's rights", async () => {
  const { balsa } = user(nodes.urls, { token: () => jwt("bob", 3600) });
  const live = watch(balsa.live(Totals.method.now, { name: "shown" }));
  const shown = () => live.get().data?.name ?? reasonOf(live.get().error);
  await expect.poll(shown).toBe("NOT_ALLOWED");
  nodes.configure(config("ann", "bob"));
  await expect.poll(shown).toBe("shown");
  nodes.configure(config("ann"));
  await expect.poll(shown).toBe("NOT_ALLOWED");
});

test("an anonymous caller's data go with its right", async () => {
  nodes.configure(`${config("ann")}\n[[allow]]\nwho = ["*"]\ncall = ["queries"]`);
  const live = watch(user(nodes.urls).balsa.live(Totals.method.now, {}));
  await expect.poll(() => live.get().data).toBeDefined();
  nodes.configure(config("ann"));
  await expect.poll(() => reasonOf(live.get().error)).toBe("NOT_ALLOWED");
  expect(live.get().data).toBeUndefined();
});

test("commands above a rate wait for their turn", async () => {
  const { totals, posts } = user(nodes.urls, { token: () => jwt("ann", 3600) });
  let count = 0;
  for (; posts.length === count; count += 10) {
    await Promise.all(Array.from({ length: 10 }, () => totals.add({ name: "c", amount: 1n })));
  }
  expect(await totals.get({ name: "c" })).toMatchObject({ amount: BigInt(count) });
});

test("data go when no token is accepted any more", async () => {
  let token = jwt("ann", 3600);
  const { balsa } = user(nodes.urls, { token: () => token });
  const live = watch(balsa.live(Totals.method.now, {}));
  await expect.poll(() => live.get().data).toBeDefined();
  token = jwt("ann", -10);
  watch(balsa.live(Totals.method.get, { name: "opens another stream" }));
  await expect.poll(() => reasonOf(live.get().error)).toBe("UNAUTHENTICATED");
  expect(live.get().data).toBeUndefined();
});
