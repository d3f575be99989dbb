// How the React template renews a token, with the real oidc-client-ts and a provider that fails.

import { once } from "node:events";
import { type ServerResponse, createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { User, type UserManager } from "oidc-client-ts";
import { expect, onTestFinished, test, vi } from "vitest";
import { Project } from "./project.ts";

type Respond = (response: ServerResponse) => void;

interface Session {
  token: (isRefused: boolean) => Promise<string>;
  problem: () => string | undefined;
  subscribe: (listener: () => void) => void;
}

const JSON_TYPE = { "content-type": "application/json" };
const OUTAGE = "Your sign-in cannot be renewed at the moment.";
const EXPIRED = "Your sign-in has expired.";

function json(status: number, body: object): Respond {
  return (response) => response.writeHead(status, JSON_TYPE).end(JSON.stringify(body));
}

const grant = json(200, { access_token: "new", token_type: "Bearer", expires_in: 3600 });

/** The template's session with an expired token. The test responds to each request for a token. */
async function start() {
  const server = createServer((request, response) => {
    if (request.url === "/token") server.emit("token", response);
    else json(200, { token_endpoint: `http://${request.headers.host}/token` })(response);
  });
  onTestFinished(() => server.close().closeAllConnections());
  await once(server.listen(0, "127.0.0.1"), "listening");
  const issuer = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;

  vi.stubEnv("VITE_OIDC_ISSUER", issuer);
  vi.stubEnv("VITE_OIDC_CLIENT_ID", "shop");
  vi.stubGlobal("location", { origin: issuer });
  const project = await Project.create("--react");
  const { provider } = (await import(project.path("web/provider.ts"))) as { provider: UserManager };
  const template = (await import(project.path("web/session.ts"))) as {
    Session: new (provider: UserManager, user: User) => Session;
  };

  const user = new User({
    access_token: "old",
    refresh_token: "made-up",
    token_type: "Bearer",
    expires_at: 1,
    profile: { sub: "ann", iss: issuer, aud: "shop", exp: 1, iat: 0 },
  });
  await provider.storeUser(user);
  const session = new template.Session(provider, user);

  // The first request loads the code of `fetch`, which must not find the fake timers.
  await provider.metadataService.getMetadata();
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  onTestFinished(() => void vi.useRealTimers());

  return {
    session,
    request: async () => ((await once(server, "token")) as [ServerResponse])[0],
    report: () => new Promise((resolve) => session.subscribe(() => resolve(session.problem()))),
  };
}

test.each<[string, Respond]>([
  ["500", json(500, { error: "server_error" })],
  ["503", json(503, { error: "temporarily_unavailable" })],
  ["429", json(429, { error: "too_many_requests" })],
  ["a proxy's page", (it) => it.writeHead(502, { "content-type": "text/html" }).end("<p>Down")],
  ["a network error", (it) => it.destroy()],
])("renewal goes on after %s", async (_, fail) => {
  const { session, request, report } = await start();
  const token = session.token(false);
  fail(await request());
  expect(await report()).toBe(OUTAGE);

  vi.advanceTimersByTime(5000);
  grant(await request());
  expect(await token).toBe("new");
  expect(session.problem()).toBeUndefined();
});

test("a request without a response is ended, and renewal goes on", async () => {
  const { session, request, report } = await start();
  const token = session.token(false);
  const unanswered = await request();
  vi.advanceTimersByTime(10_000);
  const [problem] = await Promise.all([report(), once(unanswered, "close")]);
  expect(problem).toBe(OUTAGE);

  vi.advanceTimersByTime(5000);
  grant(await request());
  expect(await token).toBe("new");
});

test("renewal goes on after a response that never ends", async () => {
  const { session, request, report } = await start();
  const fetched = vi.spyOn(globalThis, "fetch");
  onTestFinished(() => fetched.mockRestore());
  const token = session.token(false);
  (await request()).writeHead(200, JSON_TYPE).write("{");
  // With the headers, the timeout of oidc-client-ts ends.
  await fetched.mock.results[0]!.value;
  vi.advanceTimersByTime(30_000);
  expect(await report()).toBe(OUTAGE);

  vi.advanceTimersByTime(5000);
  grant(await request());
  expect(await token).toBe("new");
});

test("invalid_grant ends renewal, also after an outage", async () => {
  const { session, request, report } = await start();
  void session.token(false);
  json(503, {})(await request());
  expect(await report()).toBe(OUTAGE);

  vi.advanceTimersByTime(5000);
  json(400, { error: "invalid_grant" })(await request());
  expect(await report()).toBe(EXPIRED);

  const renew = vi.spyOn(globalThis, "fetch");
  onTestFinished(() => renew.mockRestore());
  await vi.advanceTimersByTimeAsync(60_000);
  expect(renew).not.toHaveBeenCalled();
});
