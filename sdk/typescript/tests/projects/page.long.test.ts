// The React template under `balsa dev`. That is slow to start, so one test takes all the steps.
// The steps before the long list leave no notes behind.

import type { Browser, Locator, Page } from "playwright-core";
import { preview } from "vite";
import { expect, onTestFinished, test } from "vitest";
import { lacksBrowser, launch, open, shows } from "../../client/tests/browser.ts";
import { dev } from "./dev.ts";
import { answer, beginEdit, button, card, click, edit, notes, post, remove } from "./notes.ts";
import { Project } from "./project.ts";

interface App {
  project: Project;
  server: Awaited<ReturnType<typeof dev>>;
  browser: Browser;
  url: string;
  /** A moderator. */
  ann: Page;
  bob: Page;
}

const CALLS = /\/(shop|balsa\.live)\.v1\./;

test.skipIf(lacksBrowser)("a new page works under `balsa dev`, for two users", async () => {
  const app = await start();
  await usersSeeAllNotesAndChangeTheirOwn(app);
  await theFormCountsCharacters(app);
  await aDoubleClickRemovesOneNote(app);
  await noEditLosesText(app);
  await waitingNotesCanBeCorrectedAndWithdrawn(app);
  await aPageWithoutItsServerSaysSoAndShowsItsNotes(app);

  await aLongListKeepsTheFocusAndItsNoticesInView(app);
  await aSaveOfTheProtoFileKeepsThePage(app);
  await anUnknownUserIsToldWhatToDo(app);
  await theConsoleCallsWithTheClaimsOfTheLastSave(app);

  await app.server.stop();
  await expect.poll(() => fetch(app.url).catch(() => "gone")).toBe("gone");
  await aBuildWithoutSignInSaysThatNobodyCanPost(app);
  await app.project.run(0, "npm", "run", "fuzz", "--", "--seed=1", "--steps=500");
});

async function start(): Promise<App> {
  const project = await Project.create("--react");
  const server = await dev(project);
  const address = /Open its page in a browser: (http:\/\/localhost:\d+)/;
  await expect.poll(server.said).toMatch(address);
  expect(server.said()).toContain("call --token-file .balsa-dev/ann.token Shop/Post");
  const url = address.exec(server.said())![1]!;

  const browser = await launch();
  onTestFinished(() => browser.close());
  const ann = await open(browser, url);
  const bob = await open(browser, `${url}/?user=bob`);
  return { project, server, browser, url, ann, bob };
}

async function usersSeeAllNotesAndChangeTheirOwn({ ann, bob }: App): Promise<void> {
  await post(ann, "<b>hello</b>");
  await shows(bob, "Ann Lee\n<b>hello</b>");
  await post(bob, "mine");
  await shows(bob, "Bob Diaz\nmine");
  expect(await card(bob, "hello").getByRole("button").count()).toBe(0);

  await remove(bob, "mine");
  await remove(ann, "hello");
  await shows(bob, "No notes yet");
}

async function theFormCountsCharacters({ ann, bob }: App): Promise<void> {
  await post(ann, "   ");
  await shows(ann, "0 of 500 characters");
  await post(ann, "x".repeat(501));
  expect(await ann.getByRole("alert").innerText()).toBe("501 of 500 characters");

  const longest = "🙂".repeat(500);
  await post(ann, longest);
  await expect.poll(() => notes(bob)).toEqual([`Ann Lee\n${longest}`]);
  await remove(ann, longest);
}

async function aDoubleClickRemovesOneNote({ ann, bob }: App): Promise<void> {
  await post(bob, "older");
  await shows(ann, "older");
  await post(ann, "newer");
  await button(card(ann, "newer"), "Remove").dblclick();
  expect(await ann.getByRole("dialog").innerText()).toContain("newer");
  await answer(ann, "Remove");
  await shows(ann, "Bob Diaz\nolder");
  await expect.poll(() => notes(bob)).toEqual(["Bob Diaz\nolder"]);

  await click(card(ann, "older"), "Remove");
  await answer(ann, "Cancel");
  expect(await notes(ann)).toEqual(["Bob Diaz\nolder"]);
  await remove(ann, "older");
}

async function noEditLosesText({ ann, bob }: App): Promise<void> {
  await post(bob, "plan");
  await shows(ann, "plan");
  await click(card(ann, "plan"), "Edit");
  await ann.keyboard.type(" by ann");
  await edit(bob, "plan", "by bob");
  await shows(ann, "Bob Diaz\nby bob");
  await answer(ann, "Save");
  await shows(ann, "Not saved: someone has changed this note meanwhile\nplan by ann");

  // The second try shows both texts.
  await click(ann.getByRole("alert"), "Edit");
  await shows(ann, "Your text will replace this:\nby bob");
  await answer(ann, "Save");
  await shows(bob, "Bob Diaz\nplan by ann");

  // An edit that builds on a rejected one is rejected too.
  await bob.context().setOffline(true);
  await edit(bob, "by ann", "offline 1");
  await edit(bob, "offline 1", "offline 2");
  await shows(bob, "Sending…\noffline 2");
  await edit(ann, "by ann", "online");
  await shows(ann, "Bob Diaz\nonline");
  await bob.context().setOffline(false);
  const rejected = bob.getByRole("alert").locator("q");
  await expect.poll(() => rejected.allInnerTexts()).toEqual(["offline 1", "offline 2"]);
  await shows(bob, "Bob Diaz\nonline");
  await click(bob, "Dismiss");
  await click(bob, "Dismiss");

  // The text for a note that is gone can become a new note.
  await beginEdit(bob, "online", "too late");
  await remove(ann, "online");
  await shows(bob, "No notes yet");
  await answer(bob, "Save");
  await shows(bob, "Not saved: this note no longer exists");
  await click(bob.getByRole("alert"), "Edit");
  expect(await bob.getByLabel("Note").inputValue()).toBe("too late");
  await bob.getByLabel("Note").clear();
}

async function waitingNotesCanBeCorrectedAndWithdrawn({ ann, bob }: App): Promise<void> {
  await ann.context().setOffline(true);
  for (const text of ["secret", "tpyo", "last"]) await post(ann, text);
  await shows(ann, "You are offline. 3 changes are waiting.");
  await edit(ann, "tpyo", "typo");
  await remove(ann, "secret");
  expect(await notes(ann)).toEqual(["Sending…\nlast", "Sending…\ntypo"]);

  const sent: string[] = [];
  ann.on("response", (response) => sent.push(response.request().postData() ?? ""));
  await ann.context().setOffline(false);
  for (const page of [ann, bob]) {
    await expect.poll(() => notes(page)).toEqual(["Ann Lee\nlast", "Ann Lee\ntypo"]);
  }
  expect(sent.join()).toContain("last");
  expect(sent.join()).not.toContain("secret");

  // This post is applied, but its response is lost.
  await ann.route("**/Post", (route) => route.fetch().then(() => route.abort()));
  await post(ann, "arrived");
  await shows(bob, "arrived");
  await remove(ann, "arrived");
  await ann.unrouteAll({ behavior: "wait" });
  for (const text of ["last", "typo"]) await remove(ann, text);
  await shows(bob, "No notes yet");
  expect(await ann.getByRole("alert").count()).toBe(0);
}

async function aPageWithoutItsServerSaysSoAndShowsItsNotes(app: App): Promise<void> {
  const context = await app.browser.newContext();
  await context.clock.install();
  await context.route(CALLS, (route) => route.abort());
  const page = await open(context, app.url);
  await shows(page, "Connecting…");
  await context.clock.runFor(31_000);
  await shows(page, "The server is not available. Trying again…");

  await post(page, "eraly");
  await edit(page, "eraly", "early");
  expect(await notes(page)).toEqual(["Sending…\nearly"]);
  await context.unrouteAll();
  await expect.poll(() => notes(page)).toEqual(["Ann Lee\nearly"]);
  expect(await page.getByRole("status").innerText()).toBe("");
  await page.close();
  await remove(app.ann, "early");
}

/** Leaves 21 notes, all of them on Ann's page. */
async function aLongListKeepsTheFocusAndItsNoticesInView(app: App): Promise<void> {
  const { ann, bob } = app;
  const texts = Array.from({ length: 22 }, (_, at) => `note ${at}.`);
  for (const text of texts) await post(ann, text);
  const all = texts.map((text) => `Ann Lee\n${text}`).reverse();
  await expect.poll(() => notes(bob)).toEqual(all.slice(0, 20));
  await expect.poll(() => notes(ann)).toEqual(all.slice(0, 20));

  await button(ann, "Load more").press("Enter");
  await expect.poll(() => notes(ann)).toEqual(all);
  expect(await ann.locator(":focus").innerText()).toContain("note 2.");
  await button(card(ann, "note 1."), "Remove").press("Enter");
  await button(ann.getByRole("dialog"), "Remove").press("Enter");
  await expect.poll(() => ann.locator("li:focus").allInnerTexts()).toEqual([
    expect.stringContaining("note 0."),
  ]);

  await ann.setViewportSize({ width: 320, height: 600 });
  await ann.context().setOffline(true);
  await edit(ann, "note 0.", "x".repeat(500));
  await shows(ann, "You are offline. 1 change is waiting.");
  expect(await isInView(ann.getByRole("status"))).toBe(true);
  expect(await ann.evaluate("document.documentElement.scrollWidth")).toBe(320);

  const other = await open(app.browser, app.url);
  await click(other, "Load more");
  await edit(other, "note 0.", "note zero");
  await shows(other, "Ann Lee\nnote zero");
  await ann.context().setOffline(false);
  await shows(ann, "Not saved");
  expect(await ann.evaluate("scrollY")).toBeGreaterThan(600);
  expect(await isInView(ann.getByRole("alert"))).toBe(true);
  await click(ann, "Dismiss");

  // A page without notes is not the end of the list.
  await other.reload();
  await shows(other, "note 2.");
  await other.context().setOffline(true);
  for (const text of texts.slice(2).reverse()) await remove(other, text);
  expect(await notes(other)).toEqual([]);
  expect(await other.innerText("body")).not.toContain("No notes yet");
  await other.close();
}

async function aSaveOfTheProtoFileKeepsThePage({ project, server, ann }: App): Promise<void> {
  await ann.evaluate("window.isSamePage = true");
  project.edit("proto/shop.proto", "message MeRequest {}", "message MeRequest { bool more = 1; }");
  await server.says(/activated.*no type errors/s);
  await post(ann, "after the swap");
  await shows(ann, "Ann Lee\nafter the swap");
  expect(await ann.evaluate("window.isSamePage")).toBe(true);
  await shows(ann, "note zero");

  // The next load has the new code.
  const fields = "import('/proto.ts').then((proto) => proto.MeRequestSchema.fields.length)";
  await ann.reload();
  expect(await ann.evaluate(fields)).toBe(1);
}

async function anUnknownUserIsToldWhatToDo({ browser, url }: App): Promise<void> {
  const page = await open(browser, `${url}/?user=Bob`);
  await shows(page, 'There is no user "Bob". To post, choose one above.');
  await shows(page, "after the swap");
  expect(await page.getByRole("button").allInnerTexts()).toEqual(["Load more"]);
}

async function theConsoleCallsWithTheClaimsOfTheLastSave(app: App): Promise<void> {
  const link = /console in a browser: (\S+)/.exec(app.server.said())![1]!;
  app.project.edit("balsa.dev.toml", "Bob Diaz", "Robert");
  await app.server.says("no type errors");
  const admin = await open(app.browser, link);
  await admin.getByRole("link", { name: "Call" }).click();
  await admin.getByRole("link", { name: "Post" }).click();
  await admin.getByLabel("Request").fill('{"text": "from the console"}');
  await click(admin, "Send");
  await shows(admin, "sign in first");

  await admin.getByLabel("Call as").selectOption("bob");
  await click(admin, "Send");
  await shows(app.ann, "Robert\nfrom the console");
}

async function aBuildWithoutSignInSaysThatNobodyCanPost({ project, browser }: App): Promise<void> {
  await project.run(0, "node", "node_modules/vite/bin/vite.js", "build", "web");
  const address = { host: "127.0.0.1", port: 0 };
  const site = await preview({ root: project.path("web"), preview: address });
  onTestFinished(() => site.close());

  const page = await open(browser, site.resolvedUrls!.local[0]!);
  await shows(page, "Nobody can post, because this page was built without sign-in");
  expect(await page.getByRole("textbox").count()).toBe(0);
}

async function isInView(element: Locator): Promise<boolean> {
  const { y, height } = (await element.boundingBox())!;
  return y >= 0 && y + height <= element.page().viewportSize()!.height;
}
