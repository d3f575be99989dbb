import { expect, onTestFinished, test } from "vitest";
import { lacksBrowser, launch, open, shows } from "../../client/tests/browser.ts";
import { dev } from "./dev.ts";
import { click, notes, post } from "./notes.ts";
import { Project } from "./project.ts";

test.skipIf(lacksBrowser)("a new page works under `balsa dev`, for two users", async () => {
  const project = await Project.create("--react");
  const { said, says, stop } = await dev(project);
  const address = /Open its page in a browser: (http:\/\/localhost:\d+)/;
  await expect.poll(said).toMatch(address);
  expect(said()).toContain("call --token-file .balsa-dev/ann.token Shop/Post");
  const url = address.exec(said())![1]!;
  const browser = await launch();
  onTestFinished(() => browser.close());
  const ann = await open(browser, url);
  const bob = await open(browser, `${url}/?user=bob`);
  await post(ann, "<b>hello</b>");
  await shows(bob, "Ann Lee\n<b>hello</b>");
  await click(bob, "Remove");
  await shows(bob, "not yours");
  await shows(bob, "<b>hello</b>");
  await click(ann, "Remove");
  await shows(bob, "No notes yet");

  // Offline, notes show at once and wait. One that the module refuses is given back.
  const [long, texts] = ["x".repeat(501), Array.from({ length: 21 }, (_, at) => `note ${at}`)];
  await ann.context().setOffline(true);
  for (const text of [long, ...texts]) await post(ann, text);
  await shows(ann, "You are offline. 22 changes are waiting.");
  await shows(ann, "Sending…\nnote 20");
  await ann.setViewportSize({ width: 320, height: 600 });
  expect(await ann.evaluate("document.documentElement.scrollWidth")).toBe(320);
  await ann.context().setOffline(false);
  await shows(ann, "Not saved: a note has 1 to 500 letters");
  await click(ann, "Edit");
  expect(await ann.getByLabel("Note").inputValue()).toBe(long);

  const all = texts.map((text) => `Ann Lee\n${text}`).reverse();
  await expect.poll(() => notes(bob)).toEqual(all.slice(0, 20));
  await click(bob, "Load more");
  await expect.poll(() => notes(bob)).toEqual(all);

  // The console calls as a user, who has the claims of the last save.
  const link = /console in a browser: (\S+)/.exec(said())![1]!;
  project.edit("balsa.dev.toml", "Bob Diaz", "Robert");
  await says("no type errors");
  const admin = await open(browser, link);
  await admin.getByRole("link", { name: "Call" }).click();
  await admin.getByRole("link", { name: "Post" }).click();
  await admin.getByLabel("Request").fill('{"text": "from the console"}');
  await click(admin, "Send");
  await shows(admin, "sign in first");
  await admin.getByLabel("Call as").selectOption("bob");
  await click(admin, "Send");
  await shows(ann, "Robert\nfrom the console");

  await stop();
  await expect.poll(() => fetch(url).catch(() => "gone")).toBe("gone");
  await project.run(0, "npm", "run", "fuzz", "--", "--seed=1", "--steps=500");
});
