import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { type Server, createServer } from "node:http";
import { ClusterContext, useLive } from "balsa-client/react";
import { build } from "esbuild";
import type { Browser } from "playwright-core";
import { createElement } from "react";
import { renderToString } from "react-dom/server";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { lacksBrowser, launch, open, shows } from "./browser.ts";
import { Totals } from "./gen/totals_pb.ts";
import { Nodes, TOTALS } from "./nodes.ts";
import { user } from "./user.ts";

const nodes = await Nodes.reserve(1);
afterAll(() => nodes.remove());

test("useLive waits on a server, and needs a provider", () => {
  const child = createElement(() => `stale: ${useLive(Totals.method.get, {}).isStale}`);
  const page = createElement(ClusterContext.Provider, { value: user(nodes.urls).balsa }, child);
  expect(renderToString(page)).toBe("stale: true");
  expect(() => renderToString(child)).toThrow("useLive needs a <ClusterContext.Provider");
});

describe.skipIf(lacksBrowser)("in a browser", () => {
  const port = nodes.port + 10;
  let browser: Browser, server: Server;

  beforeAll(async () => {
    const entryPoints = [`${import.meta.dirname}/react-page.tsx`];
    const { outputFiles } = await build({ entryPoints, bundle: true, write: false });
    const script = outputFiles[0]!.text;
    const html = '<!doctype html><main></main><footer></footer><script src="page.js"></script>';
    server = createServer(({ url }, out) => out.end(url === "/page.js" ? script : html));
    await once(server.listen(port, "127.0.0.1"), "listening");
    browser = await launch();
    const config = `${TOTALS}[web]\norigins = ["http://127.0.0.1:${port}"]\n`;
    const options = { cwd: nodes.configure(config).dir, stdio: "pipe" } as const;
    execFileSync(process.env.BALSA_BINARY!, ["cert", "create", "--config", "balsa.toml"], options);
    await nodes.configure(`${config}[tls]\ndir = "tls"\nclients = "optional"`).start();
  });
  afterAll(() => Promise.all([browser?.close(), server?.close()]));

  test("useLive follows its request, and a command waits until it is rendered", async () => {
    const page = await open(browser, `http://127.0.0.1:${port}/?node=${nodes.urls[0]}&timeout=8e4`);
    await shows(page, "j: no such total.");
    expect(await page.innerText("p")).toBe(": waits?");
    for (const [name, amount] of ["a1", "a2", "z1", "a3"]) {
      await page.fill("input", name!);
      await page.click("button");
      await expect.poll(() => page.title()).toBe(`${name}: ${amount}.`);
    }
    await nodes.kill(0);
    await shows(page, "a: 3?");
    await nodes.start();
    await user(nodes.urls).totals.add({ name: "j", amount: 7n });
    await shows(page, "j: 7.");
    await shows(page, "a: 3.");
  });

  test("usePages loads more", async () => {
    const page = await open(browser, `http://127.0.0.1:${port}/?node=${nodes.urls[0]}&timeout=8e4`);
    const { totals } = user(nodes.urls);
    await totals.addAll({ all: [..."12345"].map((it) => ({ name: `#${it}`, amount: 1n })) });
    await shows(page, "[#5#4#3+]");
    await page.click("nav");
    await shows(page, "[#5#4#3#2#1]");
    await totals.add({ name: "#6", amount: 1n });
    await shows(page, "[#6#5#4#3#2#1]");
  });

  test("a field that saves itself keeps its caret, and its text while offline", async () => {
    const { totals } = user(nodes.urls);
    await totals.add({ name: "field", amount: 99n });
    const page = await open(browser, `http://127.0.0.1:${port}/?node=${nodes.urls[0]}&field`);
    await page.press("textarea", "Home");
    await page.keyboard.type("12");
    await shows(page, "0 wait.");
    await page.context().setOffline(true);
    await page.keyboard.type("345");
    expect(await page.inputValue("textarea")).toBe("1234599");
    await shows(page, "3 wait, offline");

    const asked = page.waitForEvent("dialog");
    await page.evaluate("void setTimeout(() => location.reload())");
    await (await asked).dismiss();
    await page.context().setOffline(false);
    await shows(page, "0 wait.");
    expect(await totals.get({ name: "field" })).toMatchObject({ amount: 1234599n });
  });

  test("six tabs with two streams each do not stop each other", async () => {
    const context = await browser.newContext();
    onTestFinished(() => context.close());
    const url = `http://127.0.0.1:${port}/?node=${nodes.urls[0]}&timeout=8e4&follow=h`;
    const tabs = await Promise.all(Array.from({ length: 6 }, () => open(context, url)));
    for (const tab of tabs) await shows(tab, "h: no such total.");
    for (const [at, followed] of ["(1)", "(1)(2)"].entries()) {
      await tabs[at]!.fill("input", "h");
      await tabs[at]!.click("button");
      await expect.poll(() => tabs[at]!.title()).toBe(`h: ${at + 1}.`);
      for (const tab of tabs) {
        await shows(tab, `h: ${at + 1}.`);
        await expect.poll(() => tab.innerText("footer")).toBe(followed);
      }
    }
  });

  test("over TLS, and so HTTP/2, a key has the cluster's time", async () => {
    const node = nodes.urls[0]!.replace("http", "https");
    const page = await open(browser, `http://127.0.0.1:${port}/?node=${node}&timeout=8e4`, 3.6e6);
    const sent = page.waitForRequest((request) => "idempotency-key" in request.headers());
    await page.fill("input", "secret");
    await page.click("button");
    await shows(page, "secret: 1.");
    expect((await sent).headers()["idempotency-key"]).toMatch(/^\w{8}-\w{4}-7/);
  });

  test("a page of another origin is told what to configure", async () => {
    const page = await open(browser, `http://localhost:${port}/?node=${nodes.urls[0]}&timeout=1e3`);
    await shows(page, "this page not in [web] origins");
  });
});
