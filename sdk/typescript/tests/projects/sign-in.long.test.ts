// A built page, a real provider, and a node that checks its tokens.

import type { Page } from "playwright-core";
import { preview } from "vite";
import { expect, onTestFinished, test } from "vitest";
import { lacksBrowser, launch, open, shows } from "../../client/tests/browser.ts";
import { Nodes } from "../../client/tests/nodes.ts";
import { click, notes, post } from "./notes.ts";
import { Project } from "./project.ts";
import { logIn, provider, settings } from "./provider.ts";

async function start() {
  const nodes = await Nodes.reserve(1);
  onTestFinished(() => nodes.remove());
  const port = nodes.port + 10;
  const site = `http://127.0.0.1:${port}`;
  const idp = await provider(port + 1, site);
  const { page, cluster } = settings(idp.issuer);

  const project = await Project.create("--react");
  project.write("web/.env.production", `${page}VITE_BALSA_URL=${nodes.urls[0]}`);
  await project.run(0, "npm", "run", "build");
  const server = await preview({
    root: project.path("web"),
    preview: { host: "127.0.0.1", port, strictPort: true },
  });
  onTestFinished(() => server.close());

  nodes.configure(`
    [web]
    origins = ["${site}"]
    [[module]]
    name = "shop"
    path = "${project.path("dist/shop.wasm")}"
    ${cluster}`);
  await nodes.start();
  const browser = await launch();
  onTestFinished(() => browser.close());
  return { site, idp, browser };
}

/** After that, the page takes its token for expired. */
function passTwoHours(page: Page) {
  return page.evaluate("{ const now = Date.now; Date.now = () => now() + 7_200_000; }");
}

async function signInAgain(page: Page, user: string) {
  const [popup] = await Promise.all([page.waitForEvent("popup"), click(page, "Sign in again")]);
  await logIn(popup, user);
}

test.skipIf(lacksBrowser)("links, drafts and commands survive sign-in and renewal", async () => {
  const { site, idp, browser } = await start();
  const link = `${site}/?state=open&code=7#holiday`;
  const page = await open(browser, link);

  // Failures are shown, and keep the link.
  idp.isDown = true;
  await click(page, "Sign in");
  await shows(page, "The sign-in has failed");
  idp.isDown = false;
  await click(page, "Sign in");
  await page.getByText("Cancel").click();
  await shows(page, "The sign-in has failed: End-User aborted");
  await page.getByText("Try again").click();
  await shows(await open(browser, `${site}/signed-in.html?state=a&code=b`), "has failed");

  // The node refuses the first token soon, and a frame gets the next.
  idp.nextLifeS = 3;
  await click(page, "Sign in");
  await logIn(page, "ann");
  await page.getByLabel("Note").fill("first");
  expect(page.url()).toBe(link);
  await page.evaluate("window.isSamePage = true");
  await expect.poll(() => idp.grants).toEqual(["authorization_code", "authorization_code"]);
  await click(page, "Post");
  await shows(page, "ANN\nfirst");

  // Renewal goes on by itself after an outage of the provider.
  idp.isDown = true;
  await passTwoHours(page);
  await post(page, "second");
  await shows(page, "Sign in again");
  idp.isDown = false;
  await shows(page, "ANN\nsecond");
  expect(await page.getByRole("alert").count()).toBe(0);

  // The provider has forgotten the user. Nobody else can send their commands.
  await page.context().clearCookies();
  await passTwoHours(page);
  await post(page, "third");
  await post(page, "fourth");
  await page.getByLabel("Note").fill("draft");
  await signInAgain(page, "bob");
  await shows(page, "this page belongs to ANN");
  await shows(page, "2 changes are waiting");
  idp.givesRefreshTokens = true;
  await signInAgain(page, "ann");
  const all = ["fourth", "third", "second", "first"].map((text) => `ANN\n${text}`);
  await expect.poll(() => notes(page)).toEqual(all);
  expect(await page.getByLabel("Note").inputValue()).toBe("draft");

  await passTwoHours(page);
  await click(page, "Post");
  await shows(page, "ANN\ndraft");
  expect(idp.grants.at(-1)).toBe("refresh_token");
  expect(await page.evaluate("window.isSamePage")).toBe(true);

  await page.reload();
  await shows(page, "ANN\ndraft");

  // A user with unsaved work is asked once, and may stay.
  const questions: string[] = [];
  page.on("dialog", (dialog) => {
    const isFirst = questions.push(dialog.type()) === 1;
    void (isFirst ? dialog.dismiss() : dialog.accept());
  });
  await page.getByLabel("Note").fill("stays");
  await click(page, "Sign out");
  await click(page, "Post");
  await shows(page, "ANN\nstays");

  await page.route("**/Post", (route) => route.abort());
  await post(page, "waits");
  await page.getByLabel("Note").fill("unsaved");
  await click(page, "Sign out");
  await click(page, "Yes, sign me out");
  expect(questions).toEqual(["confirm", "confirm"]);
  await page.unrouteAll();

  await click(page, "Sign in");
  await logIn(page, "bob");
  await post(page, "mine");
  await shows(page, "BOB\nmine");
});
