import { expect, onTestFinished, test } from "vitest";
import { lacksBrowser, launch, open, shows } from "../../client/tests/browser.ts";
import { dev } from "./dev.ts";
import { Project } from "./project.ts";

test.skipIf(lacksBrowser)("a new page works under `balsa dev`, for two users", async () => {
  const project = await Project.create("--react");
  const { said, stop } = await dev(project);
  const address = /Open its page in a browser: (http:\/\/localhost:\d+)/;
  await expect.poll(said).toMatch(address);
  expect(said()).toContain("call --token-file .balsa-dev/ann.token Shop/Post");
  const url = address.exec(said())![1]!;
  const browser = await launch();
  onTestFinished(() => browser.close());
  const ann = await open(browser, url);
  const bob = await open(browser, `${url}/?user=bob`);
  await ann.getByLabel("Note").fill("<b>hello</b>");
  await ann.keyboard.press("Enter");
  await shows(bob, "token:ann\n<b>hello</b>");
  await bob.getByText("Remove").click();
  await shows(bob, "not yours");
  await ann.getByText("Remove").click();
  await shows(bob, "No notes yet");

  await stop();
  await expect.poll(() => fetch(url).catch(() => "gone")).toBe("gone");
  await project.run(0, "npm", "run", "fuzz", "--", "--seed=1", "--steps=500");
});
