// The page of modules/booking, with its configuration and its payment service.

import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, readFileSync, writeFileSync } from "node:fs";
import { createClient } from "@connectrpc/connect";
import { cluster } from "balsa-client";
import type { Browser, Page } from "playwright-core";
import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";
import { lacksBrowser, launch, open, shows } from "./browser.ts";
import { Ledger } from "./gen/ledger_pb.ts";
import { Nodes } from "./nodes.ts";

const BOOKING = `${import.meta.dirname}/../../../../modules/booking`;

let nodes: Nodes, browser: Browser, payments: ChildProcess, url: string, config: string;
const ledger = () => createClient(Ledger, cluster(nodes.urls));
const click = (page: Page, text: string) => page.getByText(text, { exact: true }).click();
const hasSeat = (page: Page, label: string) => page.getByLabel(label, { exact: true }).waitFor();

function adapted(file: string): string {
  return readFileSync(`${BOOKING}/${file}`, "utf8")
    .replace(/(?<=:|= )6900\b/g, `${nodes.port + 10}`)
    .replace(/127\.0\.0\.1:6([12])00/g, (_, at) => `127.0.0.1:${nodes.port + Number(at)}`);
}

async function start() {
  nodes = await Nodes.reserve(3);
  url = `http://127.0.0.1:${nodes.port + 10}`;
  execFileSync(`${BOOKING}/web/build`);
  cpSync(`${BOOKING}/web/dist`, `${nodes.dir}/web/dist`, { recursive: true });
  for (const file of ["payments.py", "web/dist/seats.js"]) {
    writeFileSync(`${nodes.dir}/${file}`, adapted(file));
  }
  payments = spawn("python3", ["payments.py"], { cwd: nodes.dir });
  await once(payments.stdout!, "data");
  config = adapted("balsa.toml")
    .replace("[cluster]\nreplicas = 3", "")
    .replaceAll("../../target/wasm/wasm32-wasip1/wasm", process.env.BALSA_MODULES_DIR!)
    .replace("hold_ms = 120000", "hold_ms = 900000");
  browser = await launch();
  await nodes.configure(config).start();
  await vi.waitFor(() => ledger().listAccounts({}), { timeout: 300_000 });
  for (const name of ["box-office", "customers/ann", "customers/eve"]) {
    await ledger().openAccount({ name, unit: "cent", limits: { least: -10_000n } });
  }
}

describe.skipIf(lacksBrowser)("the page of booking", () => {
  beforeAll(start);
  afterAll(() => Promise.all([browser?.close(), payments?.kill(), nodes.remove()]));

  test("books seats, and follows the hall", async () => {
    const page = await open(browser, url);
    for (const [seat, card, outcome] of [
      ["7", "visa", "Seat 7: paid"],
      ["8", "declined", "Seat 8 was not paid"],
      ["9", "silent", "Seat 9 was not paid"],
      ["10", "slow", "Seat 10: paid"],
    ] as const) {
      await click(page, seat);
      await page.selectOption("#card", card);
      await click(page, "Pay €20");
      await shows(page, outcome);
    }
    await hasSeat(page, "Seat 7, sold, yours");
    await hasSeat(page, "Seat 9, free");

    // Another window's hold appears, and the focus stays.
    await page.focus("#seats button");
    await click(await open(browser, url), "1");
    await hasSeat(page, "Seat 1, held, yours");
    expect(await page.evaluate("document.activeElement.textContent")).toBe("1");

    await page.fill("#customer", "<b>bob</b>");
    await hasSeat(page, "Seat 7, sold");
    await click(page, "2");
    await shows(page, "there is no account customers/<b>bob</b>");

    nodes.configure(config.replace("seats = 40", "seats = 48"));
    await hasSeat(page, "Seat 48, free");
  });

  test("counts each click once in two windows, with wrong clocks and failing nodes", async () => {
    const [early, late] = [await open(browser, url, -3.6e6), await open(browser, url, 3.6e6)];
    for (const page of [early, late]) await page.fill("#customer", "eve");
    const agree = async (seat: number) => {
      for (const page of [early, late]) {
        await shows(page, `Seat ${seat}: held until`);
        // A second run of the command would report that the seat is taken.
        expect(await page.innerText("#notice")).toBe("");
      }
    };

    // The node dies when it has applied the command, and its reply is lost.
    let killed = 0;
    await early.route("**/Hold", async (route) => {
      if (killed || route.request().method() !== "POST") return route.continue();
      expect((await route.fetch()).status()).toBe(200);
      killed = nodes.urls.indexOf(new URL(route.request().url()).origin);
      await nodes.kill(killed);
      await route.abort();
    });
    await click(early, "21");
    await agree(21);
    await click(late, "22");
    await agree(22);
    expect(killed).toBeGreaterThan(0);
    await nodes.start();

    // Both windows now use the other node. The idle one has to notice its silence.
    nodes.freeze(3 - killed);
    await late.getByText("23", { exact: true }).dblclick();
    await agree(23);
    await nodes.start();
    await click(early, "24");
    await agree(24);

    expect(await early.innerHTML("#seats")).toBe(await late.innerHTML("#seats"));
    const { account } = await ledger().getBalance({ name: "customers/eve" });
    expect(account).toMatchObject({ balance: -2000n, postings: 4n });
  });
});
