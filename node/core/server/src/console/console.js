// The console, as docs/operating/console.md describes it. Nothing is built: browsers get these
// files as they are. This one connects the pages with the address, with events and with the status.
//
// Each page keeps its own state. `render` builds the open one from it, and `morph` applies the
// differences to the document. Data from the cluster is inserted as text, never as HTML.

import { calls, send } from "./console-call.js";
import { cluster, link } from "./console-cluster.js";
import { enter, leave, session } from "./console-connect.js";
import { $, ACTIONS, INPUTS, act, aside, button, h, morph, onClick } from "./console-dom.js";
import { effects } from "./console-effects.js";
import { logs } from "./console-logs.js";
import { modules } from "./console-modules.js";
import { choose, forget } from "./console-push.js";
import { measure } from "./console-rates.js";
import { rows } from "./console-rows.js";
import { health, latest, readModules, readStatus } from "./console-status.js";

/** @import { Failure } from "./console-connect.js" */

/** Time between two requests for the status. */
const INTERVAL_MS = 1000;

const moduleNames = () => [...new Set(latest.history.map((row) => row.name))].sort();

/** @type {Record<string, (argument: string) => unknown>} */
const PAGES = {
  cluster,
  modules,
  call: calls,
  effects,
  rows: (module) => rows(module, moduleNames()),
  logs: (module) => logs(module, moduleNames()),
};

/** The page in the address, and its argument, such as a method. */
function route() {
  const [, name, rest] = location.hash.match(/^#(\w+)\/?(.*)$/) ?? [];
  return Object.hasOwn(PAGES, name) ? [name, rest] : ["cluster", ""];
}

function render() {
  const [name, rest] = route();
  for (const to of document.querySelectorAll("header nav a")) {
    to.setAttribute("aria-current", to.getAttribute("href") === `#${name}` ? "page" : "false");
  }
  const { status, isSilent } = latest;
  const isKnown = status.nodes.length > 0;
  morph($("#session"), h("div", { id: "session" }, session
    ? [h("span", {}, session.operator || "operator"), button("End session", "leave")]
    : aside("Read only")));
  if (!isKnown && !isSilent) return;
  const [level, text] = health();
  const others = status.nodes.filter((node) => isSilent && node.name !== status.answeredBy);
  morph($("#health"), h("p", { id: "health", role: "status", class: level }, text,
    others.length > 0 && [" Try ", others.map((node) => [link(node, node.name), " "])]));
  if (isKnown) morph($("main"), h("main", { class: isSilent && "old" }, PAGES[name](rest)));
}

async function poll() {
  if (!document.hidden) {
    try {
      await readStatus();
      latest.isSilent = false;
      measure(latest.status, performance.now());
      // This fails without a leader. The next poll repeats it.
      await readModules().catch(() => {});
    } catch (error) {
      if (/** @type {Failure} */ (error).reason === "TLS_REQUIRED") location.protocol = "https:";
      latest.isSilent = true;
    }
  }
  // Before `render`, so that an error there does not end the polling.
  setTimeout(poll, INTERVAL_MS);
  if (!document.hidden) render();
}

onClick({ leave: () => leave().then(forget) });

/** @param {Event} event */
const targetOf = (event) => /** @type {HTMLInputElement} */ (event.target);

document.addEventListener("draw", render);
document.addEventListener("click", (event) => {
  const source = targetOf(event).closest("button");
  const data = /** @type {Record<string, string> | undefined} */ (source?.dataset);
  // A double click is one click. Its second half may land on another button.
  if (data?.do && event.detail < 2) act(() => ACTIONS[data.do](data));
});
document.addEventListener("input", (event) => {
  const input = targetOf(event);
  INPUTS[input.dataset.on ?? ""]?.(input);
});
document.addEventListener("keydown", (event) => {
  const isSend = event.key === "Enter" && !event.repeat && (event.ctrlKey || event.metaKey);
  if (isSend && targetOf(event).id === "request") act(send);
});
// Without these, the browser would open a file that is dropped.
document.addEventListener("dragover", (event) => event.preventDefault());
document.addEventListener("drop", (event) => {
  event.preventDefault();
  if (targetOf(event).closest("[data-drop]")) act(() => choose(event.dataTransfer?.files[0]));
});
window.addEventListener("hashchange", () => {
  act(enter).then(() => $("h1")?.focus());
});

act(enter).then(poll);
