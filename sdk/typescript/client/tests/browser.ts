import { existsSync } from "node:fs";
import { type Browser, type BrowserContext, type Page, chromium } from "playwright-core";
import { expect, onTestFinished } from "vitest";

const executablePath = process.env
  .PATH!.split(":")
  .flatMap((dir) => ["chromium", "chromium-browser", "google-chrome"].map((it) => `${dir}/${it}`))
  .find(existsSync);

export const lacksBrowser = !executablePath;
if (lacksBrowser) process.stderr.write("==> SKIPPED: without Chromium: the client in a browser\n");

export function launch(): Promise<Browser> {
  const loopback = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost";
  return chromium.launch({ executablePath, args: ["--no-proxy-server", loopback] });
}

/** A window for this test, in which no exception may escape. Its clock is off by `shiftMs`. */
export async function open(
  browser: Browser | BrowserContext,
  url: string,
  shiftMs = 0,
): Promise<Page> {
  const page = await browser.newPage({ ignoreHTTPSErrors: true });
  const errors: Error[] = [];
  page.on("pageerror", (error) => errors.push(error));
  onTestFinished(async () => {
    await page.close();
    expect(errors).toEqual([]);
  });
  page.setDefaultTimeout(90_000);
  await page.addInitScript(`{ const now = Date.now; Date.now = () => now() + ${shiftMs}; }`);
  await page.goto(url);
  return page;
}

export async function shows(page: Page, text: string): Promise<void> {
  await expect.poll(() => page.innerText("body")).toContain(text);
}
