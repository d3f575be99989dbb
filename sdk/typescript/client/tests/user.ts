// A client whose requests tests can see, and whose network they can disturb.

import { ConnectError, createClient } from "@connectrpc/connect";
import { type ClusterOptions, type Live, type Snapshot, cluster } from "balsa-client";
import { expect, onTestFinished } from "vitest";
import { Totals } from "./gen/totals_pb.ts";

type Fault = (send: () => Promise<Response>) => Promise<Response>;

export const loseReply: Fault = async (send) => {
  await (await send()).arrayBuffer();
  throw new TypeError("the reply is lost");
};

/** A fault that holds back a request, or only its reply, until `release`. */
export function hold(what: "request" | "reply") {
  let release = () => {};
  const released = new Promise<void>((resolve) => (release = resolve));
  const fault: Fault = (send) =>
    what === "request" ? released.then(send) : send().finally(() => released);
  return { fault, release };
}

export function user(urls: string[], options: ClusterOptions = {}) {
  const posts: { url: string; headers: Headers; body: unknown; signal: AbortSignal }[] = [];
  /** Each disturbs one POST. */
  const faults: Fault[] = [];
  const balsa = cluster(urls, {
    timeoutMs: 80_000,
    attemptMs: 60_000,
    ...options,
    fetch(url, init) {
      const send = () => (options.fetch ?? fetch)(url, init);
      if (init?.method !== "POST") return send();
      const { body, signal } = init;
      posts.push({ url: String(url), headers: new Headers(init.headers), body, signal: signal! });
      return faults.shift()?.(send) ?? send();
    },
  });
  const totals = createClient(Totals, balsa);
  const keys = () => posts.flatMap(({ headers }) => headers.get("idempotency-key") ?? []);
  const streams = () => posts.filter(({ url }) => url.endsWith("/Watch"));
  const node = () => urls.indexOf(new URL(posts.at(-1)!.url).origin);
  return { balsa, totals, posts, faults, keys, streams, node };
}

export async function failure(call: Promise<unknown>): Promise<ConnectError> {
  const error = await call.catch((error: unknown) => error);
  expect(error).toBeInstanceOf(ConnectError);
  return error as ConnectError;
}

/** Subscribes until the test ends, and collects the snapshots. */
export function watch<T>(live: Live<T>) {
  const seen: Snapshot<T>[] = [];
  const stop = live.subscribe((snapshot) => seen.push(snapshot));
  onTestFinished(stop);
  return { ...live, seen, stop };
}

export async function all<T>(stream: AsyncIterable<T>): Promise<T[]> {
  const messages = [];
  for await (const message of stream) messages.push(message);
  return messages;
}
