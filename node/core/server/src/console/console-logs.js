// The page "Logs". It follows this node while it is open, and shows the newest line first.

import { OPERATOR, may, operate, stream } from "./console-connect.js";
import { button, draw, h, heading, needsLink, onClick, onInput, quiet } from "./console-dom.js";
import { unsent } from "./console-effects.js";
import { latest } from "./console-status.js";
import { count, decode, encode, time } from "./console-text.js";

/**
 * The messages of admin.proto. A line without a module tells of a loss.
 * @typedef {{ index?: string, timeMs?: string, module?: string, source?: string, level: string,
 *   text?: string }} Line
 * @typedef {{ lines?: Line[], end: object, lostIndex?: string,
 *   lostQueries?: boolean }} Lines
 */

const LINES_SHOWN = 200;
/** Before the first request, since the filter may still be typed, and after a failure. */
const [TYPING_MS, RETRY_MS] = [200, 1000];
const LEVELS = { "All levels": "TRACE", Info: "INFO", Warnings: "WARN", Errors: "ERROR" };
const KINDS = { "All kinds": "", "Log lines": "LOG", Traps: "TRAP", "Finished effects": "EFFECT" };

const filter = { level: "TRACE", kind: "", text: "" };
/** @type {{ stop: AbortController, lines?: Line[], error?: string } | undefined} */
let following;

function forget() {
  following?.stop.abort();
  following = undefined;
}
window.addEventListener("hashchange", forget);

/** @param {string} module */
async function follow(module) {
  /** @type {NonNullable<typeof following>} */
  const own = { stop: new AbortController() };
  following = own;
  const [{ signal }, { level, kind, text }] = [own.stop, filter];
  /** @type {Record<string, unknown>} */
  const request =
    { module, level, kinds: kind ? [kind] : [], text, limit: LINES_SHOWN, follow: true };
  /** @param {{ token?: string }} options */
  const read = async ({ token }) => {
    const message = encode(JSON.stringify(request));
    for await (const part of stream(`${OPERATOR}Logs`, "json", message, { token, signal })) {
      /** @type {Lines} */
      const { lines = [], end, lostIndex, lostQueries } = JSON.parse(decode(part));
      if (request.after && (lostIndex || lostQueries)) {
        lines.unshift({ level: "WARN", text: "Lines may be lost here." });
      }
      request.after = end;
      own.lines = [...lines.reverse(), ...own.lines ?? []].slice(0, LINES_SHOWN);
      own.error = undefined;
      draw();
    }
  };
  for (let pause = TYPING_MS; !signal.aborted; pause = RETRY_MS) {
    await new Promise((resolve) => { setTimeout(resolve, pause); });
    await operate(read).catch((error) => { own.error = error.message; });
  }
}

/**
 * @param {string} chosen The name of a module; empty: all.
 * @param {string[]} modules
 */
export function logs(chosen, modules) {
  const title = heading("Logs");
  if (!may("backup")) {
    forget();
    return [title, needsLink("read what modules log", "backup")];
  }
  if (!following) follow(chosen);
  const { lines, error, stop } = following ?? {};
  const isPaused = stop?.signal.aborted;
  return [
    title,
    unsent(),
    h("nav", { class: "chips", "aria-label": "Modules" }, ["", ...modules].map((name) =>
      h("a", { href: `#logs/${name}`, "aria-current": name === chosen && "true" },
        name || "All modules"))),
    h("section", {},
      h("div", { class: "filters" },
        choices("level", LEVELS),
        choices("kind", KINDS),
        h("input", {
          type: "search", "data-on": "logText", value: filter.text,
          placeholder: "Contains", "aria-label": "Contains",
        }),
        isPaused ? button("Follow", "followLogs") : button("Pause", "pauseLogs")),
      error && !isPaused
        ? h("p", { class: "bad" }, `Not following: ${error}`)
        : quiet(`Newest first. Of queries, only those that ${latest.status.answeredBy} has run.`),
      h("ul", { class: "logs" }, lines?.map(item)),
      lines?.length === 0 && quiet("No lines.")),
  ];
}

/**
 * @param {"level" | "kind"} name
 * @param {Record<string, string>} values
 */
function choices(name, values) {
  return h("div", { class: "chips" }, Object.entries(values).map(([title, value]) =>
    button(title, "filterLogs",
      { "data-name": name, "data-value": value, "aria-pressed": `${value === filter[name]}` })));
}

/** @param {Line} line */
function item({ index, timeMs, level, module, source, text }) {
  return h("li", { class: level.toLowerCase() },
    module && h("div", { class: "quiet" },
      h("strong", {}, level.toLowerCase()),
      ` ${time(timeMs ?? 0)} · ${count(Number(index ?? 0))} · ${module} · ${source}`),
    h("pre", {}, text));
}

onClick({
  filterLogs: ({ name, value }) => {
    Object.assign(filter, { [name]: value });
    forget();
  },
  pauseLogs: () => following?.stop.abort(),
  followLogs: forget,
});

onInput({
  logText: ({ value }) => {
    filter.text = value;
    forget();
    draw();
  },
});
