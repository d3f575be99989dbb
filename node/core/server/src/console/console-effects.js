// The page "Effects". The counts follow the status. The list is read on request, so that rows do
// not move while an operator chooses one.

import { may, operator } from "./console-connect.js";
import {
  act, button, code, confirmed, h, heading, needsLink, notice, onClick, quiet, table,
} from "./console-dom.js";
import { latest } from "./console-status.js";
import { count, time } from "./console-text.js";

/**
 * The messages of admin.proto.
 * @typedef {{ name: string, waiting?: string, held?: string, failed?: string, oldestMs?: string,
 *   unknown?: string, maxWaiting?: string }} Target
 * @typedef {{ key: string, target: string, module: string, state: string, method?: string,
 *   path?: string, reason?: string, attempts?: number, timeMs: string, queue?: string,
 *   number: string, requestExcerpt?: string, excerpt?: string, tagText?: string }} Effect
 *
 * What is listed. `cursors` has the start of this page, and of those before it.
 * @typedef {{ target: string, state: string, cursors: string[],
 *   page?: { effects?: Effect[], next?: string, paused?: boolean } }} List
 */

const EFFECTS_SHOWN = 50;
const LATE_MS = 2000;
const STATES = { All: "", Waiting: "waiting", Held: "held", Failed: "failed" };

/** @type {List} */
let list = { target: "", state: "", cursors: [""] };
let isRead = false;
window.addEventListener("hashchange", () => { isRead = false; });

/** @param {Partial<List>} changes */
async function read(changes = {}) {
  // Another list can be chosen meanwhile.
  /** @type {List} */
  const own = { ...list, ...changes, page: undefined };
  list = own;
  const { target, state, cursors } = own;
  const request = { target, state, after: cursors.at(-1), limit: EFFECTS_SHOWN };
  own.page = await operator("Effects", request);
}

/** @param {string} chosen The name of a target; empty: all. */
export function effects(chosen) {
  const { targets = [], effectsPaused: isPaused } = latest.status;
  const title = heading("Effects");
  if (!targets.length) return [title, quiet("Modules send nothing: balsa.toml has no target.")];
  if (may("effects") && !isRead) {
    isRead = true;
    act(() => read({ target: chosen, cursors: [""] }));
  }
  const columns = ["Target", "Waiting", "Longest wait", "Held", "Failed", "Unknown"];
  return [
    title,
    h("section", { class: isPaused && "warnings" },
      h("h2", {}, isPaused ? "Sending is paused" : "Targets"),
      table("Targets", columns, targets.map(counts)),
      may("effects") && (isPaused
        ? button("Resume", "resumeEffects", { class: "primary" })
        : button("Pause", "pauseEffects"))),
    may("effects") ? listing() : needsLink("list, retry and drop effects", "effects"),
  ];
}

/** For the page "Logs", which has no line for an effect while it waits. */
export function unsent() {
  const { targets = [], effectsPaused } = latest.status;
  const late = targets.filter((it) => it.waiting && Number(it.oldestMs) > LATE_MS);
  return h("p", { class: "warn" }, effectsPaused && "Sending is paused. ", late.map((it) =>
    [h("a", { href: `#effects/${it.name}` }, `Effects wait for ${it.name}`), ". "]));
}

/** @param {Target} target */
function counts({ name, waiting, held, failed, unknown, oldestMs, maxWaiting }) {
  return h("tr", {},
    h("th", { scope: "row" }, h("a", { href: `#effects/${name}` }, name),
      !maxWaiting && h("span", { class: "bad" }, " not in balsa.toml")),
    h("td", {}, count(Number(waiting ?? 0))),
    h("td", {}, waiting ? `${count(Math.round(Number(oldestMs ?? 0) / 1000))} s` : "–"),
    [Number(held ?? 0), Number(failed ?? 0) - Number(unknown ?? 0), Number(unknown ?? 0)]
      .map((it) => h("td", { class: it > 0 && "bad" }, count(it))));
}

function listing() {
  const { target, state, cursors, page } = list;
  return h("section", {},
    h("h2", {}, target ? `Outbox of ${target}` : "Outbox"),
    h("div", { class: "chips" }, Object.entries(STATES).map(([title, it]) =>
      button(title, "listEffects", { "data-state": it, "aria-pressed": `${it === state}` }))),
    h("ul", { class: "effects" }, page?.effects?.map(item)),
    page && !page.effects && quiet("No effects."),
    button("Refresh", "refreshEffects"),
    button("Previous", "previousEffects", { disabled: cursors.length === 1 }),
    button("Next", "nextEffects", { disabled: !page?.next }));
}

/** @param {Effect} effect Its key does not identify it: several can have the same. */
const place = ({ target, number }) => `${target}/${number}`;

/** @param {Effect} effect */
function item(effect) {
  const { key, state, module, target, method, path, reason, attempts, timeMs, queue } = effect;
  return h("li", { "data-key": key },
    h("div", {},
      h("strong", { class: state !== "waiting" && "bad" }, state), ` ${module} → ${target} `,
      code(`${method ?? ""} ${path ?? ""}`),
      h("div", {}, reason, attempts && ` (failed attempts: ${count(attempts)})`),
      effect.requestExcerpt && h("div", {}, "Request: ", code(effect.requestExcerpt)),
      effect.excerpt && h("div", {}, "Answer: ", code(effect.excerpt)),
      effect.tagText && h("div", {}, "Tag: ", code(effect.tagText)),
      h("div", { class: "quiet" }, `${time(timeMs)} · `, code(key))),
    h("div", {},
      queue !== "UNKNOWN" && button("Retry", "retryEffect", { "data-effect": place(effect) }),
      button("Drop", "dropEffect", { "data-effect": place(effect) })));
}

/**
 * @param {"Retry" | "Drop"} verb
 * @param {string} at
 */
async function change(verb, at) {
  const effect = list.page?.effects?.find((it) => place(it) === at);
  if (!effect) return;
  const { key, target, queue, number, state } = effect;
  const text = {
    Retry: "If its handler has failed, only that runs again. Otherwise it is sent with its key.",
    Drop: state === "waiting"
      ? "The target may have acted. The handler is told that the outcome is unknown."
      : "It is deleted with its answer. No handler runs.",
  }[verb];
  if (!await confirmed(`${verb} effect ${key}?`, text, `${verb} it`)) return;
  const request = { kind: verb.toUpperCase(), target, queue, first: number, last: number };
  const changed = await operator("ChangeEffects", request);
  await read();
  const retried = list.page?.paused ? "is queued, but sending is paused" : "was retried";
  const done = verb === "Drop" ? "was dropped" : retried;
  notice(`Effect ${key} ${changed.count ? done : "is no longer in that state"}.`);
}

/**
 * @param {"Pause" | "Resume"} verb
 * @param {string} text
 */
async function turn(verb, text) {
  if (!await confirmed(`${verb} sending to all targets?`, text, `${verb} sending`)) return;
  await operator("ChangeEffects", { kind: verb.toUpperCase() });
  await read();
}

onClick({
  listEffects: ({ state }) => read({ state, cursors: [""] }),
  refreshEffects: () => read(),
  previousEffects: () => read({ cursors: list.cursors.slice(0, list.cursors.length - 1 || 1) }),
  nextEffects: async () => {
    if (list.page?.next) await read({ cursors: [...list.cursors, list.page.next] });
  },
  retryEffect: ({ effect }) => change("Retry", effect),
  dropEffect: ({ effect }) => change("Drop", effect),
  pauseEffects: () => turn("Pause", "Effects wait. Once an outbox is full, commands are refused."),
  resumeEffects: () =>
    turn("Resume", "After a restore, targets may have received some of these effects before."),
});
