// A built page behind nginx, with the configurations of the manual.

import { spawn } from "node:child_process";
import { existsSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { expect, onTestFinished, test } from "vitest";
import { lacksBrowser, launch, open, shows } from "../../client/tests/browser.ts";
import { Nodes } from "../../client/tests/nodes.ts";
import { click, post, remove } from "./notes.ts";
import { Project, balsa } from "./project.ts";
import { block, logIn, provider, settings } from "./provider.ts";

const root = fileURLToPath(new URL("../../../..", import.meta.url));
const nginx = `${root}/target/nginx/nginx`;
const lacksNginx = !existsSync(nginx);
if (lacksNginx) process.stderr.write("==> SKIPPED: without nginx: a page in production\n");

async function start(project: Project, nodes: Nodes, issuer: string) {
  await project.run(0, balsa, "cert", "create", `${nodes.dir}/tls`);
  nodes.configure(`
    [tls]
    dir = "tls"
    clients = "required"
    peers = "required"
    [[module]]
    name = "shop"
    path = "${project.path("dist/shop.wasm")}"
    ${settings(issuer).cluster}`);
  await nodes.start();
}

async function proxy(project: Project, { dir, port }: Nodes, address: string) {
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
}

test.skipIf(lacksBrowser || lacksNginx)("the manual takes a new page to production", async () => {
  const project = await Project.create("--react");
  expect(await project.run(0, "npm", "test")).toContain("4 passed");
  const nodes = await Nodes.reserve(3);
  onTestFinished(() => nodes.remove());
  const address = `127.0.0.1:${nodes.port + 10}`;
  const url = `https://${address}`;
  const { issuer } = await provider(nodes.port + 11, url);
  project.write("web/.env.production", settings(issuer).page);
  await project.run(0, "npm", "run", "build");
  await start(project, nodes, issuer);
  await proxy(project, nodes, address);

  const browser = await launch();
  onTestFinished(() => browser.close());
  const [ann, bob] = [await open(browser, url), await open(browser, url)];
  for (const [name, page] of Object.entries({ ann, bob })) {
    await click(page, "Sign in");
    await logIn(page, name);
  }
  await post(ann, "hello");
  await shows(bob, "ANN\nhello");
  await nodes.kill(0);
  await remove(ann, "hello");
  await shows(bob, "No notes yet");

  const protocol = 'performance.getEntriesByType("navigation")[0].nextHopProtocol';
  expect(await ann.evaluate(protocol)).toBe("h2");
  const anonymous = await ann.request.post(`${url}/shop.v1.Shop/List`, { data: {} });
  expect(await anonymous.text()).toContain("anonymous");
  for (const path of ["/balsa.admin.v1.Admin/Status", "/openapi.json"]) {
    expect((await ann.request.get(url + path)).status(), path).toBe(404);
  }
});
