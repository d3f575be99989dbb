// The page "Call", for any method.

import { newKey, post, session, stream } from "./console-connect.js";
import { $, button, draw, h } from "./console-dom.js";
import { latest, methodKind } from "./console-status.js";
import {
  TEXT_SHOWN, base64, bytes, count, decode, duration, encode, plural, printable,
} from "./console-text.js";

/** @import { Failure } from "./console-connect.js" */
/** @import { Actions, Inputs } from "./console-dom.js" */
/** @import { Method } from "./console-status.js" */

const MESSAGES_SHOWN = 200;

/**
 * `open` is the method on the page, and `method` the one that was called last. `user` is a made-up
 * one of `balsa dev`.
 * @type {{ open: string, requests: Map<string, string>, token: string, asText: boolean,
 *   messages: string[], method?: string, running?: AbortController, outcome?: string,
 *   isWell?: boolean, key?: string, unsure?: string, user?: string }}
 */
const state = { open: "", requests: new Map(), token: "", asText: true, messages: [] };

const madeUpUsers = () => new Map(Object.entries(session?.madeUpUsers ?? {}));
const usersToken = () => madeUpUsers().get(state.user ?? "");

/** @param {string} name */
export function calls(name) {
  state.open = name;
  const method = latest.methods.find((it) => it.name === name);
  const services = Map.groupBy(latest.methods, (it) => it.name.split("/")[0]);
  return [
    h("h1", { tabindex: -1 }, "Call"),
    h("div", { class: "split" },
      h("nav", { "aria-label": "Methods" }, [...services].map(([service, methods]) => [
        h("h2", {}, service),
        h("ul", {}, methods.map((it) => h("li", {},
          h("a", { href: `#call/${it.name}`, "aria-current": it === method && "true" },
            it.name.split("/")[1]),
          h("span", { class: "quiet" }, ` ${methodKind(it)}`)))),
      ])),
      method
        ? h("section", { "data-key": name },
          h("h2", {}, method.name),
          method.clientStreaming ? onlyElsewhere(method) : [request(method), response(method)])
        : h("p", { class: "quiet" }, "Choose a method.")),
  ];
}

/** @param {Method} method */
const onlyElsewhere = (method) => [
  h("p", {}, "This method takes a stream of requests, which browsers cannot send. ",
    "In a terminal, this sends each message of a file:"),
  h("pre", { tabindex: 0 }, `balsa call ${method.name} - <messages.json`),
  h("p", {}, "A message looks like this:"),
  h("pre", { tabindex: 0 }, JSON.stringify(JSON.parse(method.example || "{}"), null, 2)),
];

/** @param {Method} method */
function request(method) {
  const { running, token, asText, requests } = state;
  const users = [...madeUpUsers().keys()].sort();
  const text = requests.get(method.name)
    ?? JSON.stringify(JSON.parse(method.example || "{}"), null, 2);
  return [
    h("label", { for: "request" }, "Request, in JSON"),
    h("textarea", {
      id: "request", "data-on": "request", spellcheck: "false",
      rows: Math.min(24, Math.max(4, text.split("\n").length)),
    }, text),
    method.bytes && h("label", { class: "option" },
      h("input", { type: "checkbox", "data-on": "asText", checked: asText && "" }),
      ` Bytes as text, not base64 (${method.bytes.join(", ")})`),
    users.length > 0 && h("label", { class: "option" }, "Call as ",
      h("select", { "data-on": "user" },
        h("option", { value: "" }, token ? "the token below" : "nobody"),
        users.map((user) => h("option", { selected: user === state.user && "" }, user)))),
    !usersToken() && h("details", {},
      h("summary", {}, "Token"),
      h("label", {}, "Bearer token, if the cluster requires one ",
        h("input", { type: "password", "data-on": "token", value: token, autocomplete: "off" }))),
    running
      ? button("Stop", "stop")
      : button("Send", "send", { class: "primary", title: "Ctrl+Enter" }),
  ];
}

/** @param {Method} method */
function response(method) {
  const { outcome, isWell, messages = [] } = state.method === method.name ? state : {};
  return [
    h("p", { role: "status", class: isWell === false && "bad" }, outcome),
    messages.map((text) => h("pre", { tabindex: 0 }, text)),
  ];
}

/**
 * Converts the strings in fields with bytes. Bytes that are not text are `base64:...`.
 * @type {(json: unknown, names: string[], convert: (text: string) => string,
 *   isBytes?: boolean) => unknown}
 */
function converted(json, names, convert, isBytes = false) {
  if (typeof json === "string") return isBytes ? convert(json) : json;
  if (Array.isArray(json)) return json.map((it) => converted(it, names, convert, isBytes));
  if (json === null || typeof json !== "object") return json;
  return Object.fromEntries(Object.entries(json).map(([name, value]) =>
    [name, converted(value, names, convert, isBytes || names.includes(name))]));
}

/** @param {string} text */
const fromText = (text) =>
  text.startsWith("base64:") ? text.slice(7) : base64(encode(text));
/** @param {string} base64 */
function toText(base64) {
  const text = printable(bytes(base64));
  return text === undefined || text.startsWith("base64:") ? `base64:${base64}` : text;
}

export async function send() {
  const method = latest.methods.find((it) => it.name === state.open);
  if (state.running || !method) return;
  state.method = method.name;
  const names = (state.asText && method.bytes) || [];
  const text = /** @type {HTMLTextAreaElement} */ ($("#request")).value;
  /** @type {(isWell: boolean, outcome: string) => void} */
  const say = (isWell, outcome) => Object.assign(state, { isWell, outcome });
  /** @param {unknown} json */
  const add = (json) => {
    const text = JSON.stringify(converted(json, names, toText), null, 2).slice(0, TEXT_SHOWN);
    state.messages = [...state.messages, text].slice(-MESSAGES_SHOWN);
  };
  let message;
  try {
    message = JSON.stringify(converted(JSON.parse(text || "{}"), names, fromText));
  } catch (error) {
    say(false, `The request is not JSON: ${/** @type {Error} */ (error).message}`);
    return draw();
  }
  // If the outcome of the last attempt is unknown, the same key makes a retry safe.
  const token = usersToken() ?? state.token;
  const attempt = [method.name, state.user, message].join();
  const isAgain = state.unsure === attempt;
  if (!isAgain) state.key = newKey();
  const [begun, stop] = [performance.now(), new AbortController()];
  const options = { token, signal: stop.signal, key: method.query ? "" : state.key };
  Object.assign(state, { running: stop, messages: [], outcome: "", unsure: undefined });
  draw();
  try {
    if (method.streaming) {
      let received = 0;
      for await (const part of stream(method.name, "json", encode(message), options)) {
        add(JSON.parse(decode(part)));
        say(true, `${plural(++received, "message")}, the stream is open`);
        draw();
      }
      say(true, `OK, ${plural(received, "message")}`);
    } else {
      const reply = await post(method.name, "json", message, options);
      add(await reply.json());
      const [index, node] = ["balsa-index", "balsa-node"].map((name) => reply.headers.get(name));
      const took = duration(performance.now() - begun);
      say(true, `OK, in ${took}, at index ${count(index ?? 0)}, by ${node}`);
    }
  } catch (error) {
    const { code = "unavailable", reason, retry, message: cause } = /** @type {Failure} */ (error);
    const isStopped = stop.signal.aborted;
    const isUnsure = !method.query
      && (isStopped || retry === "same-key" || (code === "unavailable" && !reason));
    if (isUnsure) state.unsure = attempt;
    const hint = isUnsure
      ? ". It may have been applied. If you send it again, it is not applied twice" : "";
    const why = isStopped ? "Stopped" : `${reason ?? code.toUpperCase()}: ${cause}`;
    say(isStopped, why + hint);
  }
  state.running = undefined;
  draw();
}

/** @type {Actions} */
export const CALL_ACTIONS = {
  send,
  stop: () => state.running?.abort(),
};

/** @type {Inputs} */
export const CALL_INPUTS = {
  request: (input) => state.requests.set(state.open, input.value),
  asText: (input) => { state.asText = input.checked; },
  token: (input) => { state.token = input.value; },
  user(input) {
    state.user = input.value;
    draw();
  },
};
