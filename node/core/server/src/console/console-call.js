// The page "Call", for any method.

import { newKey, post, session, stream } from "./console-connect.js";
import {
  $, aside, block, button, draw, h, heading, onClick, onInput, quiet,
} from "./console-dom.js";
import { latest, methodKind } from "./console-status.js";
import {
  TEXT_SHOWN, base64, bytes, count, decode, duration, encode, plural, printable,
} from "./console-text.js";

/** @import { Failure } from "./console-connect.js" */
/** @import { Method } from "./console-status.js" */

const MESSAGES_SHOWN = 200;
/** Types in `places`. */
const [BYTES, REQUEST, RESPONSE] = [1, 2, 3];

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
    heading("Call"),
    h("div", { class: "split" },
      h("nav", { "aria-label": "Methods" }, [...services].map(([service, methods]) => [
        h("h2", {}, service),
        h("ul", {}, methods.map((it) => h("li", {},
          h("a", { href: `#call/${it.name}`, "aria-current": it === method && "true" },
            it.name.split("/")[1]),
          aside(` ${methodKind(it)}`)))),
      ])),
      method
        ? h("section", { "data-key": name },
          h("h2", {}, method.name),
          method.clientStreaming ? onlyElsewhere(method) : [request(method), response(method)])
        : quiet("Choose a method.")),
  ];
}

/** @param {Method} method */
const example = (method) => JSON.stringify(JSON.parse(method.example || "{}"), null, 2);

/** @param {Method} method */
const onlyElsewhere = (method) => [
  h("p", {}, "This method takes a stream of requests, which browsers cannot send. ",
    "In a terminal, this sends each message of a file:"),
  block(`balsa call ${method.name} - <messages.json`),
  h("p", {}, "A message looks like this:"),
  block(example(method)),
];

/** @param {Method} method */
function request(method) {
  const { running, token, asText, requests } = state;
  const users = [...madeUpUsers().keys()].sort();
  const text = requests.get(method.name) ?? example(method);
  return [
    h("label", { for: "request" }, "Request, in JSON"),
    h("textarea", {
      id: "request", "data-on": "request", spellcheck: "false",
      rows: Math.min(24, Math.max(4, text.split("\n").length)),
    }, text),
    method.bytes && h("label", { class: "option" },
      h("input", { type: "checkbox", "data-on": "asText", checked: asText }),
      ` Bytes as text, not base64 (${method.bytes.join(", ")})`),
    users.length > 0 && h("label", { class: "option" }, "Call as ",
      h("select", { "data-on": "user" },
        h("option", { value: "" }, token ? "the token below" : "nobody"),
        users.map((user) => h("option", { selected: user === state.user }, user)))),
    !usersToken() && h("details", {},
      h("summary", {}, "Token"),
      h("label", {}, "Bearer token, if the cluster requires one ",
        h("input", { type: "password", "data-on": "token", value: token, autocomplete: "off" }))),
    button("Send", "send",
      { class: "primary", title: "Ctrl+Enter", "aria-disabled": `${!!running}` }),
    button("Stop", "stop", { disabled: !running }),
  ];
}

/** @param {Method} method */
function response(method) {
  const { outcome, isWell, messages = [] } = state.method === method.name ? state : {};
  return h("div", { id: "response" },
    h("p", { role: "status", class: isWell === false && "bad" }, outcome),
    messages.map(block));
}

/**
 * Converts the strings in fields with bytes. Bytes that are not text are `base64:...`. All else
 * stays as it was typed: parsing would round large numbers, and hide a repeated field.
 * @type {(json: string, places: Record<string, number>, type: number,
 *   convert: (text: string) => string) => string}
 */
function converted(json, places, type, convert) {
  JSON.parse(json);
  /** @type {number[]} The types of the open objects. */
  const open = [];
  return json.replace(/("[^"\\]*(?:\\.[^"\\]*)*")\s*(:)?|[{}\s]/g, (token, text, colon) => {
    if (token === "{") open.push(type);
    else if (token === "}") type = open.pop() ?? 0;
    else if (colon) type = places[`${open.at(-1)}.${JSON.parse(text)}`] ?? places[`${open.at(-1)}`];
    else if (text && type === BYTES) return JSON.stringify(convert(JSON.parse(text)));
    return token.trim();
  });
}

/** @param {string} text */
const fromText = (text) =>
  text.startsWith("base64:") ? text.slice(7) : base64(encode(text));
/** @param {string} base64 */
function toText(base64) {
  const text = printable(bytes(base64));
  return text === undefined || text.startsWith("base64:") ? `base64:${base64}` : text;
}

async function call() {
  const method = latest.methods.find((it) => it.name === state.open);
  if (state.running || !method) return;
  state.method = method.name;
  const places = (state.asText && method.places) || {};
  const text = /** @type {HTMLTextAreaElement} */ ($("#request")).value;
  /** @type {(isWell: boolean, outcome: string) => void} */
  const say = (isWell, outcome) => Object.assign(state, { isWell, outcome });
  /** @param {string} json It has 64-bit integers in quotes, so parsing changes none. */
  const add = (json) => {
    const text = JSON.stringify(JSON.parse(converted(json, places, RESPONSE, toText)), null, 2);
    state.messages = [...state.messages, text.slice(0, TEXT_SHOWN)].slice(-MESSAGES_SHOWN);
  };
  let message;
  try {
    message = converted(text.trim() || "{}", places, REQUEST, fromText);
  } catch (error) {
    return say(false, `The request is not JSON: ${/** @type {Error} */ (error).message}`);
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
        add(decode(part));
        say(true, `${plural(++received, "message")}, the stream is open`);
        draw();
      }
      say(true, `OK, ${plural(received, "message")}`);
    } else {
      const reply = await post(method.name, "json", message, options);
      add(await reply.text());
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
}

export async function send() {
  await call();
  draw();
  $("#response")?.scrollIntoView({ block: "nearest" });
}

onClick({
  send,
  stop: () => state.running?.abort(),
});

onInput({
  request: (input) => state.requests.set(state.open, input.value),
  asText: (input) => { state.asText = input.checked; },
  token: (input) => { state.token = input.value; },
  user(input) {
    state.user = input.value;
    draw();
  },
});
