// A built page behind nginx, with the configurations of the manual.

import { spawn } from "node:child_process";
import { generateKeyPairSync, sign } from "node:crypto";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { expect, onTestFinished, test } from "vitest";
import { lacksBrowser, launch, open, shows } from "../../client/tests/browser.ts";
import { Nodes } from "../../client/tests/nodes.ts";
import { Project, balsa } from "./project.ts";

const root = fileURLToPath(new URL("../../../..", import.meta.url));
const nginx = `${root}/target/nginx/nginx`;
const lacksNginx = !existsSync(nginx);
if (lacksNginx) process.stderr.write("==> SKIPPED: without nginx: a page in production\n");
const { publicKey, privateKey } = generateKeyPairSync("ed25519");

/** The manual's last block in this language. */
function block(language: string): string {
  const manual = readFileSync(`${root}/docs/modules/web-app.md`, "utf8");
  return manual.split("```" + language).at(-1)!.split("```")[0]!;
}

function jwt(sub: string): string {
  const iss = "https://login.example.com/realms/shop";
  const parts = [{ alg: "EdDSA" }, { iss, aud: "balsa", sub, exp: 2 ** 32 }];
  const text = parts.map((it) => Buffer.from(JSON.stringify(it)).toString("base64url")).join(".");
  return `${text}.${sign(null, Buffer.from(text), privateKey).toString("base64url")}`;
}

async function cluster(project: Project): Promise<Nodes> {
  const nodes = await Nodes.reserve(3);
  onTestFinished(() => nodes.remove());
  const keys = [publicKey.export({ format: "jwk" })];
  writeFileSync(`${nodes.dir}/jwks.json`, JSON.stringify({ keys }));
  await project.run(0, balsa, "cert", "create", `${nodes.dir}/tls`);
  nodes.configure(`
    [tls]
    dir = "tls"
    clients = "required"
    peers = "required"
    [[module]]
    name = "shop"
    path = "${project.path("dist/shop.wasm")}"
    ${block("toml").replace("discovery = true", 'jwks = "jwks.json"')}`);
  await nodes.start();
  return nodes;
}

/** Returns its URL. */
async function proxy(project: Project, { dir, port }: Nodes): Promise<string> {
  const address = `127.0.0.1:${port + 10}`;
  const site = block("nginx")
    .replace(/balsa-(\d).example.com:6000/g, (_, at) => `127.0.0.1:${port + Number(at)}`)
    .replace("443", address)
    .replaceAll("/etc/shop", `${dir}/tls`)
    .replace("/srv/shop", `"${project.path("dist/web")}"`);
  const kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
  const paths = kinds.map((kind) => `${kind}_temp_path ${kind};`).join("");
  const types = "types { text/html html; text/css css; text/javascript js; }";
  const http = `http { access_log off; ${types} ${paths} ${site} }`;
  writeFileSync(`${dir}/nginx.conf`, `daemon off; master_process off; pid pid; events {} ${http}`);
  const child = spawn(nginx, ["-e", "stderr", "-c", "nginx.conf", "-p", dir], { stdio: "inherit" });
  onTestFinished(() => void child.kill("SIGKILL"));
  await expect.poll(() => existsSync(`${dir}/pid`)).toBe(true);
  return `https://${address}`;
}

test.skipIf(lacksBrowser || lacksNginx)("the manual takes a new page to production", async () => {
  const project = await Project.create("--react");
  expect(await project.run(0, "npm", "test")).toContain("2 passed");
  // In place of a provider.
  project.edit("web/balsa.ts", "tokens[devUser]", "location.hash.slice(1) || undefined");
  await project.run(0, "npm", "run", "build");
  const nodes = await cluster(project);
  const url = await proxy(project, nodes);
  const browser = await launch();
  onTestFinished(() => browser.close());
  await shows(await open(browser, url), "anonymous");
  const ann = await open(browser, `${url}#${jwt("ann")}`);
  const bob = await open(browser, `${url}#${jwt("bob")}`);
  await ann.getByLabel("Note").fill("hello");
  await ann.keyboard.press("Enter");
  await shows(bob, "jwt:ann\nhello");
  await nodes.kill(0);
  await ann.getByText("Remove").click();
  await shows(bob, "No notes yet");

  const protocol = 'performance.getEntriesByType("navigation")[0].nextHopProtocol';
  expect(await ann.evaluate(protocol)).toBe("h2");
  for (const path of ["/balsa.admin.v1.Admin/Status", "/openapi.json"]) {
    expect((await ann.request.get(url + path)).status(), path).toBe(404);
  }
});
