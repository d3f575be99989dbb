// The console, as docs/operating/console.md describes it. Nothing is built: browsers get this file
// as it is.
//
// `page` is the state. `draw` renders the open page from it, and `morph` applies the differences to
// the document. Data from the cluster is inserted as text, never as HTML.

import { EFFECT_ACTIONS, effects } from "./console-effects.js";
import { LOG_ACTIONS, LOG_INPUTS, logs } from "./console-logs.js";
import { ROW_ACTIONS, ROW_INPUTS, rows } from "./console-rows.js";

export {
  act, base64, button, bytes, confirmed, count, decode, draw, encode, h, hex, joined, may, notice,
  operate, operator, plural, save, shown, stream, time,
};

const ADMIN = "balsa.admin.v1.Admin/";
const OPERATOR = "balsa.admin.v1.Operator/";
/** Time between two requests for the status. */
const INTERVAL_MS = 1000;
/** A chart shows the last `POINTS` samples, and has room for at least `POINTS_MIN`. */
const POINTS = 120;
const POINTS_MIN = 15;
/** Numbers are the mean of this many samples, because single samples fluctuate. */
const POINTS_SHOWN = 10;
/** Upper bounds of `MethodStatus.latency`, in milliseconds. */
const LATENCY_MS = [0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 10000];
/** The same for `TaskRuns.latency`. */
const RUN_MS = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1, 5, 25, 100, 1000];
/** A smaller lag is not shown: members do not report their indexes at the same moment. */
const LAG_SHOWN = 100;
const MESSAGES_SHOWN = 200;
const TEXT_SHOWN = 100_000;
/** The largest module that fits in a node's memory for the calls of one client. */
const PUSH_BYTES_MAX = 16 * 2 ** 20;

const page = {
  /** The last status, and whether the latest request for it failed. */
  status: undefined,
  isSilent: false,
  /** By node: its counters in the last status. "": the last index of the log. */
  counted: new Map(),
  /** By method: samples of its calls per second, by latency, and errors. "": all methods. */
  series: new Map(),
  /** Entries of the log per second. */
  entries: [],
  /** Read again only when the modules differ from `modulesRead`. */
  history: [],
  methods: [],
  modulesRead: undefined,
  push: undefined,
  backup: undefined,
  call: { requests: new Map(), token: "", asText: true },
  session: JSON.parse(sessionStorage.getItem("session") ?? "null"),
};

// ---- Elements

/** Creates an element. Attributes and children that are false or undefined are left out. */
function h(name, attributes, ...children) {
  const element = ["svg", "path"].includes(name)
    ? document.createElementNS("http://www.w3.org/2000/svg", name)
    : document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) {
    if (value !== undefined && value !== false) element.setAttribute(key, value);
  }
  element.append(...children.flat(Infinity).filter((child) => child || child === 0));
  return element;
}

/** Updates `old` to match `now`. Focus, selection, open details and typed text stay. */
function morph(old, now) {
  for (const { name } of [...old.attributes]) {
    if (name !== "open" && !now.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of now.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  if (old.nodeName === "TEXTAREA") return;
  const [before, after] = [[...old.childNodes], [...now.childNodes]];
  after.forEach((child, at) => {
    const known = before[at];
    if (!known) {
      old.append(child);
    } else if (known.nodeName !== child.nodeName || known.dataset?.key !== child.dataset?.key) {
      known.replaceWith(child);
    } else if (child.nodeType === Node.TEXT_NODE) {
      if (known.data !== child.data) known.data = child.data;
    } else {
      morph(known, child);
    }
  });
  before.slice(after.length).forEach((child) => child.remove());
}

const $ = (selector) => document.querySelector(selector);
const button = (text, action, attributes = {}) =>
  h("button", { "data-do": action, ...attributes }, text);

/** A link to the console of a node. */
const link = (node, text) => (node.clientAddr.endsWith(":6000")
  ? text // Browsers refuse this port.
  : h("a", { href: `${location.protocol}//${node.clientAddr}/` }, text));

/** A chart of the last values. The number beside it says the same in text. */
function chart(values) {
  const [top, width] = [Math.max(...values, 1e-9), Math.max(values.length, POINTS_MIN) - 1];
  const begin = width + 1 - values.length;
  const points = values.map((value, at) => `${begin + at} ${(30 - (28 * value) / top).toFixed(1)}`);
  const line = points.length > 1 ? `M${points.join("L")}` : "M0 30";
  return h("svg", {
    class: "chart", viewBox: `0 0 ${width} 32`, preserveAspectRatio: "none", "aria-hidden": "true",
  },
  h("path", { class: "area", d: `${line}V32H${begin}Z` }),
  h("path", { class: "line", d: line }));
}

// ---- Text

const count = new Intl.NumberFormat("en").format;
const short = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 }).format;
const rate = (number) => count(number < 10 ? Math.round(number * 10) / 10 : Math.round(number));
const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
const time = (ms) => new Date(Number(ms)).toISOString().replace("T", " ").slice(0, 19);
const size = (bytes) => {
  const power = Math.min(3, Math.max(1, Math.floor(Math.log2(bytes || 1) / 10)));
  return `${short(bytes / 1024 ** power)} ${" KMG"[power]}iB`;
};

function duration(ms) {
  if (ms === undefined) return "–";
  if (ms < 0.1) return `${Math.round(ms * 1000)} µs`;
  if (ms >= 1000) return `${(ms / 1000).toFixed(1)} s`;
  return `${ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`;
}

const encode = (text) => new TextEncoder().encode(text);
const decode = (bytes) => new TextDecoder().decode(bytes);
const bytes = (base64 = "") => Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));
const hex = (bytes) => [...bytes].map((byte) => byte.toString(16).padStart(2, "0")).join("");
/** The first digits of a hash. */
const digits = (base64) => hex(bytes(base64).subarray(0, 6));

function base64(bytes) {
  let text = "";
  for (let at = 0; at < bytes.length; at += 8192) {
    text += String.fromCharCode(...bytes.subarray(at, at + 8192));
  }
  return btoa(text);
}

/** These bytes as text, or undefined if they are not all printable. */
function printable(bytes) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
    return /[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]/.test(text) ? undefined : text;
  } catch {
    return undefined;
  }
}

/** Bytes as text, with `\xNN` if they are not all printable. */
function escaped(bytes) {
  const byte = (it) => (it > 31 && it < 127 ? String.fromCharCode(it) : `\\x${hex([it])}`);
  return printable(bytes) ?? [...bytes].map(byte).join("");
}

// ---- Calls: the Connect protocol

/**
 * Why a call failed: its code, such as `not_found`, its reason, such as `NO_LEADER`, and whether it
 * can be tried again (docs/reference/errors.md).
 */
class Failure extends Error {
  constructor({ code, message, details = [] }) {
    super(message || code);
    this.code = code;
    const info = details.find((detail) => detail.debug?.reason)?.debug;
    this.reason = info?.reason;
    this.retry = info?.metadata?.retry;
  }
}

async function post(method, type, body, { token, key, signal } = {}) {
  const headers = { "content-type": `application/${type}`, "connect-protocol-version": "1" };
  if (token) headers.authorization = `Bearer ${token}`;
  if (key) headers["idempotency-key"] = key;
  const response = await fetch(`/${method}`, { method: "POST", headers, body, signal })
    .catch((error) => {
      if (signal?.reason?.name === "AbortError") throw error;
      throw new Failure({ code: "unavailable", message: "the node does not answer" });
    });
  if (response.ok) return response;
  const text = await response.text();
  let failure = { code: `HTTP ${response.status}`, message: text };
  if (response.headers.get("content-type") === "application/json") failure = JSON.parse(text);
  throw new Failure(failure);
}

async function call(method, request = {}, options = {}) {
  return (await post(method, "json", JSON.stringify(request), options)).json();
}

/** Calls a method that returns a stream; yields its messages. */
async function* stream(method, type, message, options) {
  const prefix = new DataView(new ArrayBuffer(5));
  prefix.setUint32(1, message.length);
  const response = await post(method, `connect+${type}`, new Blob([prefix, message]), options);
  const reader = response.body.getReader();
  try {
    for (let held = new Uint8Array(); ;) {
      const { done, value } = await reader.read().catch(() => ({ done: true }));
      if (done) throw new Failure({ code: "unavailable", message: "the stream ended early" });
      held = joined(held, value);
      while (held.length >= 5) {
        const end = 5 + new DataView(held.buffer, held.byteOffset).getUint32(1);
        if (held.length < end) break;
        const [flags, message] = [held[0], held.subarray(5, end)];
        held = held.subarray(end);
        if (flags & 2) {
          const { error } = JSON.parse(decode(message));
          if (error) throw new Failure(error);
          return;
        }
        yield message;
      }
    }
  } finally {
    reader.cancel().catch(() => {});
  }
}

function joined(...parts) {
  const all = new Uint8Array(parts.reduce((length, part) => length + part.length, 0));
  parts.reduce((at, part) => (all.set(part, at), at + part.length), 0);
  return all;
}

/** Runs an operator's call. Its session may have ended with the node, or after an hour. */
async function operate(work) {
  try {
    return await work({ token: page.session?.session });
  } catch (error) {
    if (error.reason === "UNKNOWN_METHOD" && page.session) {
      leave();
      throw new Failure({ message: "Your session has ended: `balsa console` prints a new link." });
    }
    throw error;
  }
}

const operator = (method, request) =>
  operate((options) => call(OPERATOR + method, request, options));
const may = (right) => page.session?.operate?.includes(right);

function leave() {
  page.session = undefined;
  sessionStorage.removeItem("session");
}

// ---- Protobuf, without descriptors

/** Decodes the fields of a message; undefined if the bytes are not a message. */
function fields(bytes) {
  const [found, view] = [[], new DataView(bytes.buffer, bytes.byteOffset, bytes.length)];
  let at = 0;
  const varint = () => {
    for (let value = 0n, shift = 0n; shift < 70n; shift += 7n) {
      const byte = view.getUint8(at++);
      value |= BigInt(byte & 127) << shift;
      if (byte < 128) return value;
    }
    throw new RangeError("a varint has up to ten bytes");
  };
  try {
    while (at < bytes.length) {
      const tag = Number(varint());
      const [number, type] = [tag >>> 3, tag & 7];
      if (number === 0 || tag > 0xffffffff || ![0, 1, 2, 5].includes(type)) return undefined;
      if (type === 0) {
        found.push({ number, type, value: varint() });
        continue;
      }
      const length = type === 2 ? Number(varint()) : { 1: 8, 5: 4 }[type];
      if (at + length > bytes.length) return undefined;
      found.push({ number, type, value: bytes.subarray(at, at += length) });
    }
    return found;
  } catch {
    return undefined;
  }
}

/** The bytes of a field with a message or text. */
const field = (message, number) =>
  message?.find((it) => it.number === number && it.type === 2)?.value;

/** An encoded field with bytes. */
const bytesField = (number, value) =>
  joined(Uint8Array.of((number << 3) | 2, ...varint(value.length)), value);

function varint(number) {
  const encoded = [];
  for (; number > 127; number = Math.floor(number / 128)) encoded.push((number % 128) + 128);
  return [...encoded, number];
}

/** A stored value as text: its fields by number, or the value of field 1 if it is the only one. */
function shown(bytes, between = "  ") {
  const message = fields(bytes);
  if (!message) return escaped(bytes);
  if (message.length === 0) return "0, false or empty";
  // The SDK stores the version of a value in this field.
  const version = message[0].number === 19000 ? `version ${message.shift().value}:${between}` : "";
  const isSimple = message.length === 1 && message[0].number === 1;
  return version + (isSimple ? shownField(message[0]) : listed(message, between));
}

const listed = (message, between) =>
  message.map((it) => `${it.number}: ${shownField(it)}`).join(between);

function shownField({ type, value }) {
  if (type === 0) return `${value}`;
  if (type !== 2) {
    const view = new DataView(value.buffer, value.byteOffset, value.length);
    const float = type === 1 ? view.getFloat64(0, true) : view.getFloat32(0, true);
    if (float === 0 || (Math.abs(float) > 1e-9 && Math.abs(float) < 1e15)) return `${float}`;
    return `${type === 1 ? view.getBigUint64(0, true) : view.getUint32(0, true)}`;
  }
  const text = printable(value);
  if (text !== undefined) return JSON.stringify(text);
  const message = fields(value);
  return message ? `{ ${listed(message, "  ")} }` : escaped(value);
}

// ---- The status

/** The key of a timer or a handler among the methods. */
const taskKey = ({ module, kind, name = "" }) => `${module} ${kind} ${name}`;

/** Adds a sample: what the members have done since the previous status. */
function measure({ nodes, answeredBy, taskRuns = [] }, now) {
  const tasks = taskRuns.map((it) => ({ ...it, method: taskKey(it), isTask: true }));
  const points = new Map();
  for (const { name, methods: called = [] } of nodes.filter((node) => node.reachable)) {
    const methods = name === answeredBy ? [...called, ...tasks] : called;
    const before = page.counted.get(name);
    page.counted.set(name, { now, methods: new Map(methods.map((it) => [it.method, it])) });
    if (!before) continue;
    if (!points.size) points.set("", { latency: [], errors: 0 });
    // A node that has restarted counts from 0.
    const since = (count, then) =>
      (Math.max(0, count - (then ?? 0)) * 1000) / (now - before.now);
    for (const { method, latency = [], errors = 0, isTask } of methods) {
      const then = before.methods.get(method);
      if (!points.has(method)) points.set(method, { latency: [], errors: 0 });
      for (const point of (isTask ? [method] : ["", method]).map((key) => points.get(key))) {
        point.errors += since(errors, then?.errors);
        latency.forEach((count, at) => {
          point.latency[at] = (point.latency[at] ?? 0) + since(count, then?.latency?.[at]);
        });
      }
    }
  }
  // The first status has nothing to compare with.
  const known = points.size ? [...page.series.keys(), ...points.keys()] : [];
  for (const method of new Set(known)) {
    const point = points.get(method) ?? { latency: [], errors: 0 };
    page.series.set(method, [...(page.series.get(method) ?? []), point].slice(-POINTS));
  }
  const last = Math.max(...nodes.map((node) => Number(node.committedIndex ?? 0)));
  const before = page.counted.get("");
  page.counted.set("", { now, last });
  if (before && last) {
    const entries = (Math.max(0, last - before.last) * 1000) / (now - before.now);
    page.entries = [...page.entries, entries].slice(-POINTS);
  }
}

const sum = (numbers) => Array.from(numbers, (it) => it ?? 0).reduce((all, one) => all + one, 0);
const mean = (numbers) => (numbers.length ? sum(numbers) / numbers.length : 0);

/** The sums of the latency buckets in several samples. */
const mergedLatency = (points) =>
  LATENCY_MS.concat(Infinity).map((_, at) => sum(points.map((point) => point.latency[at])));

/** The latency that this share of the calls does not exceed, in milliseconds. */
function percentile(latency, share, bounds = LATENCY_MS) {
  let left = sum(latency) * share;
  if (!left) return undefined;
  for (const [at, calls] of latency.entries()) {
    const [from, to] = [bounds[at - 1] ?? 0, bounds[at] ?? bounds.at(-1)];
    if (left <= calls) return from + ((to - from) * left) / calls;
    left -= calls;
  }
  return bounds.at(-1);
}

/** Rates and latencies of a method, or of all methods: "". */
function figures(method, bounds = LATENCY_MS) {
  const points = page.series.get(method) ?? [];
  const latency = mergedLatency(points.slice(-POINTS_SHOWN));
  return {
    rates: points.map((point) => sum(point.latency)),
    rate: mean(points.slice(-POINTS_SHOWN).map((point) => sum(point.latency))),
    errors: points.map((point) => point.errors),
    failed: mean(points.slice(-POINTS_SHOWN).map((point) => point.errors)),
    median: percentile(latency, 0.5, bounds),
    p99: percentile(latency, 0.99, bounds),
  };
}

/** The last log index for which all nodes report a digest, and whether the digests are equal. */
function agreement(nodes) {
  const digests = nodes.filter((node) => node.reachable && node.recent?.length)
    .map((node) => new Map(node.recent.map((it) => [it.index, it.digest])));
  const index = [...(digests[0]?.keys() ?? [])].findLast((at) => digests.every((it) => it.has(at)));
  return { index, same: index && new Set(digests.map((it) => it.get(index))).size === 1 };
}

/** The health of the cluster, and its reason. */
function health() {
  const { clusterId, nodes, warnings = [], answeredBy } = page.status ?? {};
  if (page.isSilent) return ["bad", `${answeredBy ?? "The node"} does not answer.`];
  const leader = nodes.find((node) => node.reachable && node.role === "leader")?.name;
  const names = (is) => nodes.filter(is).map((node) => node.name).join(", ");
  const [away, fenced] = [names((node) => !node.reachable), names((node) => node.fenced)];
  const { same } = agreement(nodes);
  if (!clusterId) return ["warn", "Waiting for the first members to bootstrap the cluster."];
  if (!leader) return ["bad", "There is no leader. Commands wait for an election."];
  if (fenced) return ["bad", `The state of ${fenced} differs from that of the others.`];
  if (same === false) return ["bad", "The states of the members differ."];
  if (away) return ["warn", `No answer from ${away}. ${leader} leads.`];
  if (warnings.length) return ["warn", `${leader} leads. ${plural(warnings.length, "warning")}.`];
  const states = same && nodes.length > 1 ? ", and all states agree" : "";
  return ["good", `All is well: ${leader} leads ${plural(nodes.length, "member")}${states}.`];
}

async function poll() {
  if (!document.hidden) {
    try {
      const signal = AbortSignal.timeout(4 * INTERVAL_MS);
      // With access rules, only operators get the details of tasks and of the archive.
      const token = (page.status?.tasks || page.status?.archive) && page.session?.session;
      page.status = { nodes: [], ...await call(`${ADMIN}Status`, {}, { signal, token }) };
      page.isSilent = false;
      measure(page.status, performance.now());
      // This fails without a leader. The next poll repeats it.
      await readModules().catch(() => {});
    } catch (error) {
      if (error.reason === "TLS_REQUIRED") location.protocol = "https:";
      page.isSilent = true;
    }
  }
  // Before `draw`, so that an error there does not end the polling.
  setTimeout(poll, INTERVAL_MS);
  if (!document.hidden) draw();
}

const ownStatus = () => page.status.nodes.find((node) => node.name === page.status.answeredBy);

/** Reads history and methods again if the modules have changed. */
async function readModules() {
  const generations = ownStatus().modules?.map((module) => module.generation);
  const modules = JSON.stringify([page.status.changes, generations]);
  if (modules === page.modulesRead) return;
  const [{ activations = [] }, { methods = [] }] =
    await Promise.all(["ModuleHistory", "Methods"].map((method) => call(ADMIN + method)));
  Object.assign(page, { history: activations.reverse(), methods, modulesRead: modules });
}

// ---- The cluster

function cluster() {
  const { nodes, warnings = [], changes = [] } = page.status;
  const { index, same } = agreement(nodes);
  const all = figures("");
  const entries = mean(page.entries.slice(-POINTS_SHOWN));
  const p99 = (page.series.get("") ?? []).map((_, at, points) =>
    percentile(mergedLatency(points.slice(Math.max(0, at - 4), at + 1)), 0.99) ?? 0);
  const tile = (title, number, values, isBad) =>
    h("div", { class: isBad ? "tile bad" : "tile" },
      h("dt", {}, title), h("dd", {}, number), chart(values));
  return [
    h("h1", { tabindex: -1 }, "Cluster"),
    h("dl", { class: "tiles" },
      tile("Calls per second", rate(all.rate), all.rates),
      tile("Errors per second", rate(all.failed), all.errors, all.failed > 0),
      tile("p99", duration(all.p99), p99),
      tile("Log entries per second", rate(entries), page.entries)),
    warnings.length > 0 && h("section", { class: "warnings" },
      h("h2", {}, "Warnings"), h("ul", {}, warnings.map((text) => h("li", {}, text)))),
    h("h2", {}, "Members"),
    h("ul", { class: "cards" }, nodes.map((node) => member(node, index, same))),
    changes.length > 0 && h("section", {},
      h("h2", {}, "Module changes in progress"),
      h("ul", {}, changes.map((it) => h("li", {},
        `${it.name || "A module"} ${digits(it.hash)}: ${it.stage} (${it.wantedBy})`)))),
    archive(),
    backups(),
  ];
}

function member(node, index, same) {
  const role = node.reachable ? node.role : "no answer";
  const [lag, applied] = [node.lag, node.appliedIndex].map((index) => Number(index ?? 0));
  const troubles = [node.fenced, node.diskFull, ...(node.notReady ?? [])].filter(Boolean);
  const facts = node.reachable && [
    ["Log", lag > LAG_SHOWN ? `${count(lag)} entries behind` : `up to date, at ${count(applied)}`],
    ["State", same ? `same as all, at ${count(index)}` : same === false ? "differs" : "unknown"],
    ["Version", node.version],
  ];
  const canLead = may("members") && node.reachable && node.role === "follower" && !node.cannotLead;
  const isWell = node.reachable && !troubles.length;
  return h("li", { class: isWell ? "card" : "card bad", "data-key": node.name },
    h("h3", {}, node.name, h("span", { class: `role ${role.replace(" ", "-")}` }, role)),
    h("p", { class: "quiet" }, link(node, node.clientAddr)),
    facts && h("dl", { class: "facts" },
      facts.map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)])),
    troubles.length > 0 && h("ul", {}, troubles.map((why) => h("li", {}, why))),
    canLead && button("Make it the leader", "lead", { "data-name": node.name }));
}

/** @returns {Element | undefined} How far the archive can be restored, if there is one. */
function archive() {
  const it = page.status.archive;
  if (!it) return undefined;
  const end = it.restorableMs && `${time(it.restorableMs)} UTC, index ${count(it.restorableIndex)}`;
  const facts = [
    ["Restores to", end || "nothing yet"],
    ["Last backup", it.backupMs && `${time(it.backupMs)} UTC`],
    ["Last gap", it.gapMs && `noticed at ${time(it.gapMs)} UTC`],
    ["Place", it.url],
    ["Encrypted", it.encrypted ? "yes" : "no"],
    ["Written by", `${it.archivedBy ?? "nobody"}${it.error ? ", which fails" : ""}`],
  ].filter(([, value]) => value);
  return h("section", {},
    h("h2", {}, "Archive"),
    h("dl", { class: "facts" },
      facts.map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)])));
}

function backups() {
  const isRunning = page.backup !== undefined;
  const text = isRunning ? `${size(page.backup)} received` : "Download a backup";
  return may("backup") && h("section", {},
    h("h2", {}, "Backup"),
    h("p", {}, "The whole state at one log index, for ", h("code", {}, "balsa restore"), "."),
    button(text, "backup", { disabled: isRunning && "" }));
}

/** CRC-32C, as in the header of a backup. */
function crc32c(bytes) {
  let crc = -1;
  for (const byte of bytes) {
    crc ^= byte;
    for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (crc & 1 ? 0x82f63b78 : 0);
  }
  return ~crc >>> 0;
}

/** The header of a backup file; the state follows it (docs/internals/formats.md). */
function backupHeader() {
  const [cluster, version] = [page.status.clusterId, ownStatus().version].map(encode);
  const made = [2 << 3, ...varint(Date.now())];
  const header = joined(bytesField(1, cluster), made, bytesField(3, version));
  const word = (number) => new Uint8Array(Uint32Array.of(number).buffer);
  return joined(encode("balsa backup 1\n"), word(header.length), header, word(crc32c(header)));
}

/** Has the browser save these blobs as one file. */
function save(blobs, name) {
  const file = h("a", { href: URL.createObjectURL(new Blob(blobs)), download: name });
  file.click();
  setTimeout(() => URL.revokeObjectURL(file.href), 60_000);
}

async function download() {
  // Browsers can move blobs to the disk, so the backup need not fit in memory.
  const received = [new Blob([backupHeader()])];
  page.backup = 0;
  try {
    await operate(async (options) => {
      for await (const message of stream(`${OPERATOR}Backup`, "proto", new Uint8Array(), options)) {
        const data = field(fields(message), 1);
        received.push(new Blob([data]));
        page.backup += data.length;
      }
    });
    save(received, `balsa-${new Date().toISOString().slice(0, 19).replaceAll(":", "")}.backup`);
  } finally {
    page.backup = undefined;
  }
}

// ---- Modules

function modules() {
  return [
    h("h1", { tabindex: -1 }, "Modules"),
    pushing(),
    (ownStatus().modules ?? []).map(section),
    h("details", {},
      h("summary", {}, "History"),
      h("ol", { class: "history" }, page.history.map((it) => h("li", {}, change(it))))),
  ];
}

function section(module) {
  const used = Number(module.stateBytes ?? 0);
  const methods = page.methods.filter((method) => method.module === module.name);
  const tasks = (page.status.tasks ?? []).filter((task) => task.module === module.name);
  const runs = (page.status.taskRuns ?? []).filter((task) => task.module === module.name);
  const titles = (first, rate, fuel) => h("tr", {},
    [first, rate, "Errors per second", "Median", "p99", fuel]
      .map((title) => h("th", { scope: "col" }, title)));
  return h("section", { "data-key": module.name },
    h("h2", {}, module.name, h("span", { class: "quiet" }, ` ${module.version}`)),
    h("p", { class: "quiet" },
      `${digits(module.hash)}, ${size(module.size)}, active since index `,
      `${count(module.generation)}. A call has up to ${size(module.memoryBytes)} of memory.`),
    module.maxBytes && h("p", {},
      `${module.counting ? "At least " : ""}${size(used)} stored of ${size(module.maxBytes)} `,
      h("meter", { max: module.maxBytes, value: used, high: module.maxBytes * 0.8 })),
    h("ul", { class: "tasks", "aria-label": "Work and timers" }, tasks.map((task) =>
      h("li", { class: task.stalled && "bad" }, task.text, task.detail && `: ${task.detail}`))),
    h("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": "Methods" },
      h("table", {},
        h("thead", {}, titles("Method", "Calls per second", "Fuel of a call")),
        h("tbody", {}, methods.map((method) => row(method, module))),
        runs.length > 0 && h("tbody", {},
          titles("Timer or handler", "Runs per second", "Fuel of a run"),
          runs.map((task) => taskRow(task, module))))));
}

function row(method, module) {
  const all = page.status.nodes.flatMap((node) => node.methods ?? [])
    .filter((it) => it.method === method.name);
  const [runs, fuel] = ["runs", "fuel"].map((name) => sum(all.map((it) => Number(it[name] ?? 0))));
  const limit = Number(method.query ? module.queryFuel : module.commandFuel);
  const [service, name] = method.name.split("/");
  return h("tr", {},
    h("th", { scope: "row" },
      h("a", { href: `#call/${method.name}`, title: service }, name),
      h("span", { class: "quiet" }, ` ${kind(method)}`)),
    cells(figures(method.name), runs, fuel, limit));
}

function taskRow(task, module) {
  const { name, kind, runs = 0, fuel = 0 } = task;
  return h("tr", {},
    h("th", { scope: "row" }, name, h("span", { class: "quiet" }, ` ${kind}`)),
    cells(figures(taskKey(task), RUN_MS), ...[runs, fuel, module.commandFuel].map(Number)));
}

function cells({ rates, rate: now, failed, median, p99 }, runs, fuel, limit) {
  return [
    h("td", {}, h("span", { class: "number" }, rate(now)), chart(rates)),
    h("td", { class: failed > 0 && "bad" }, rate(failed)),
    h("td", {}, duration(median)),
    h("td", {}, duration(p99)),
    h("td", { class: fuel / runs > limit / 2 && "bad" },
      runs > 0 ? `${short(fuel / runs)} of ${short(limit)}` : "–"),
  ];
}

/** A row of the history. */
function change(it) {
  const by = it.proposedBy ? `, ${it.proposedBy}` : "";
  const what = it.activated
    ? `activated${it.activated.fromVersion ? ` in place of ${it.activated.fromVersion}` : ""}`
    : it.refused ? "refused" : it.dropped ? "deleted with its state" : "stopped";
  return [
    h("span", { class: "quiet" }, `${time(it.timeMs)} · ${count(it.index)} `),
    h("strong", {}, `${it.name} ${it.version ?? ""}`), ` ${what}${by}`,
    it.refused && h("pre", {}, it.refused.reason),
  ];
}

function pushing() {
  if (!may("modules")) {
    return h("p", { class: "quiet" }, "To push a module here, open the link of ",
      h("code", {}, "balsa console"), ".");
  }
  const { name, stage, report, error, done } = page.push ?? {};
  return h("section", { class: "drop", "data-drop": "" },
    h("label", {}, h("strong", {}, "Push a module: "), "drop a .wasm file here, or choose one ",
      h("input", { type: "file", accept: ".wasm,.zst", "data-on": "file" })),
    h("div", { role: "status" },
      stage && h("p", {}, `${name}: ${stage}`),
      error && h("pre", { class: "bad" }, error),
      done && h("p", {}, change(done)),
      report && verdict(report)));
}

/** The result of the check, with buttons to push the module or to cancel. */
function verdict({ name, version, activated, refused }) {
  if (refused) {
    return [
      h("p", {}, h("strong", {}, `${name} ${version}`), " would be refused:"),
      h("pre", { class: "bad" }, refused.reason),
      !page.push.breaking && button("Allow breaking changes", "allow"),
      button("Cancel", "forget"),
    ];
  }
  const clients = page.push.breaking ? "may break" : "can go on";
  const place = activated.fromVersion
    ? `takes the place of ${activated.fromVersion}, whose clients ${clients}.`
    : "is new here.";
  return [
    h("p", {}, h("strong", {}, `${name} ${version}`), ` ${place}`),
    button("Activate it on all nodes", "push", { class: "primary" }),
    button("Cancel", "forget"),
  ];
}

/** Sends the chosen module: `ModuleCheck` only checks it, `ModulePush` activates it. */
async function push(method) {
  // Another file can be chosen meanwhile.
  const state = page.push;
  const by = `${page.session.operator || "an operator"}, in the console`;
  const request = joined(
    state.breaking ? [1 << 3, 1] : [],
    bytesField(3, encode(by).slice(0, 256)),
    bytesField(4, state.wasm),
  );
  Object.assign(state, { stage: "sending", report: undefined, error: undefined });
  draw();
  try {
    await operate(async (options) => {
      for await (const message of stream(OPERATOR + method, "proto", request, options)) {
        const [stage, result] = [1, 2].map((number) => field(fields(message), number));
        state.stage = stage && decode(stage);
        if (result) state[method === "ModulePush" ? "done" : "report"] = activation(result);
        draw();
      }
    });
  } catch (error) {
    Object.assign(state, { stage: undefined, error: error.message });
  }
  if (state.done) delete state.wasm;
  draw();
}

/** Decodes the fields of a `balsa.command.v1.Activation` that are shown. */
function activation(encoded) {
  const message = fields(encoded);
  const number = (at) => Number(message.find((it) => it.number === at)?.value ?? 0);
  const text = (of, at) => decode(field(of, at) ?? new Uint8Array());
  const [activated, refused] = [8, 9].map((at) => field(message, at) && fields(field(message, at)));
  return {
    name: text(message, 1), index: number(2), timeMs: number(3), version: text(message, 5),
    activated: activated && { fromVersion: text(activated, 1) },
    refused: refused && { reason: text(refused, 4) },
  };
}

async function choose(file) {
  if (!file) return;
  if (file.size > PUSH_BYTES_MAX) {
    notice(`${file.name} is too large for a browser. Use \`balsa module push\`.`);
    return;
  }
  notice("");
  page.push = { name: file.name, wasm: new Uint8Array(await file.arrayBuffer()) };
  await push("ModuleCheck");
}

// ---- Calls of any method

function calls(name) {
  const method = page.methods.find((it) => it.name === name);
  const services = Map.groupBy(page.methods, (it) => it.name.split("/")[0]);
  return [
    h("h1", { tabindex: -1 }, "Call"),
    h("div", { class: "split" },
      h("nav", { "aria-label": "Methods" }, [...services].map(([service, methods]) => [
        h("h2", {}, service),
        h("ul", {}, methods.map((it) => h("li", {},
          h("a", { href: `#call/${it.name}`, "aria-current": it === method && "true" },
            it.name.split("/")[1]),
          h("span", { class: "quiet" }, ` ${kind(it)}`)))),
      ])),
      method
        ? h("section", { "data-key": name },
          h("h2", {}, method.name),
          method.clientStreaming ? onlyElsewhere(method) : [request(method), response(method)])
        : h("p", { class: "quiet" }, "Choose a method.")),
  ];
}

const onlyElsewhere = (method) => [
  h("p", {}, "This method takes a stream of requests, which browsers cannot send. ",
    "In a terminal, this sends each message of a file:"),
  h("pre", { tabindex: 0 }, `balsa call ${method.name} - <messages.json`),
  h("p", {}, "A message looks like this:"),
  h("pre", { tabindex: 0 }, JSON.stringify(JSON.parse(method.example || "{}"), null, 2)),
];

function request(method) {
  const { running, token, asText, requests } = page.call;
  const text = requests.get(method.name)
    ?? JSON.stringify(JSON.parse(method.example || "{}"), null, 2);
  return [
    h("label", { for: "request" }, "Request, in JSON"),
    h("textarea", {
      id: "request", "data-on": "request", spellcheck: "false",
      rows: Math.min(24, Math.max(4, text.split("\n").length)),
    }, text),
    method.bytes?.length > 0 && h("label", { class: "option" },
      h("input", { type: "checkbox", "data-on": "asText", checked: asText && "" }),
      ` Bytes as text, not base64 (${method.bytes.join(", ")})`),
    h("details", {},
      h("summary", {}, "Token"),
      h("label", {}, "Bearer token, if the cluster requires one ",
        h("input", { type: "password", "data-on": "token", value: token, autocomplete: "off" }))),
    running
      ? button("Stop", "stop")
      : button("Send", "send", { class: "primary", title: "Ctrl+Enter" }),
  ];
}

function response(method) {
  const { outcome, isWell, messages = [] } = page.call.method === method.name ? page.call : {};
  return [
    h("p", { role: "status", class: isWell === false && "bad" }, outcome),
    messages.map((text) => h("pre", { tabindex: 0 }, text)),
  ];
}

const kind = (method) =>
  (method.streaming || method.clientStreaming ? "stream" : method.query ? "query" : "command");

/** Converts the strings in fields with bytes. Bytes that are not text are `base64:...`. */
function converted(json, names, convert, isBytes = false) {
  if (typeof json === "string") return isBytes ? convert(json) : json;
  if (Array.isArray(json)) return json.map((it) => converted(it, names, convert, isBytes));
  if (json === null || typeof json !== "object") return json;
  return Object.fromEntries(Object.entries(json).map(([name, value]) =>
    [name, converted(value, names, convert, isBytes || names.includes(name))]));
}

const fromText = (text) =>
  text.startsWith("base64:") ? text.slice(7) : base64(encode(text));
function toText(base64) {
  const text = printable(bytes(base64));
  return text === undefined || text.startsWith("base64:") ? `base64:${base64}` : text;
}

async function send() {
  const state = page.call;
  if (state.running) return;
  const method = page.methods.find((it) => it.name === route()[1]);
  state.method = method.name;
  const names = (state.asText && method.bytes) || [];
  const text = $("#request").value;
  const say = (isWell, outcome) => Object.assign(state, { isWell, outcome });
  const add = (json) => {
    const text = JSON.stringify(converted(json, names, toText), null, 2).slice(0, TEXT_SHOWN);
    state.messages = [...state.messages, text].slice(-MESSAGES_SHOWN);
  };
  let message;
  try {
    message = JSON.stringify(converted(JSON.parse(text || "{}"), names, fromText));
  } catch (error) {
    say(false, `The request is not JSON: ${error.message}`);
    return draw();
  }
  // If the outcome of the last attempt is unknown, the same key makes a retry safe.
  const isAgain = state.unsure === method.name + message;
  if (!isAgain) state.key = hex(crypto.getRandomValues(new Uint8Array(16)));
  const [begun, stop] = [performance.now(), new AbortController()];
  const options = { token: state.token, signal: stop.signal, key: method.query ? "" : state.key };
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
      say(true, `OK, in ${took}, at index ${count(index)}, by ${node}`);
    }
  } catch (error) {
    const { code = "unavailable", reason, retry } = error;
    const isStopped = stop.signal.aborted;
    const isUnsure = !method.query
      && (isStopped || retry === "same-key" || (code === "unavailable" && !reason));
    if (isUnsure) state.unsure = method.name + message;
    const hint = isUnsure
      ? ". It may have been applied. If you send it again, it is not applied twice" : "";
    const why = isStopped ? "Stopped" : `${reason ?? code.toUpperCase()}: ${error.message}`;
    say(isStopped, why + hint);
  }
  state.running = undefined;
  draw();
}

// ---- The page

const moduleNames = () => [...new Set(page.history.map((row) => row.name))].sort();

const PAGES = {
  cluster,
  modules,
  call: calls,
  effects: (target) => effects(target, page.status),
  rows: (module) => rows(module, moduleNames()),
  logs: (module) => logs(module, moduleNames(), page.status.answeredBy),
};

/** The page in the address, and its argument, such as a method. */
function route() {
  const [, name, rest] = location.hash.match(/^#(\w+)\/?(.*)$/) ?? [];
  return Object.hasOwn(PAGES, name) ? [name, rest] : ["cluster", ""];
}

function draw() {
  const [name, rest] = route();
  for (const to of document.querySelectorAll("header nav a")) {
    to.setAttribute("aria-current", to.hash === `#${name}` ? "page" : "false");
  }
  const { session, status, isSilent } = page;
  morph($("#session"), h("div", { id: "session" }, session
    ? [h("span", {}, session.operator || "operator"), button("End session", "leave")]
    : h("span", { class: "quiet" }, "Read only")));
  if (!status && !isSilent) return;
  const [level, text] = health();
  const others = isSilent && status?.nodes.filter((node) => node.name !== status.answeredBy);
  morph($("#health"), h("p", { id: "health", role: "status", class: level }, text,
    others?.length > 0 && [" Try ", others.map((node) => [link(node, node.name), " "])]));
  if (status) morph($("main"), h("main", { class: isSilent && "old" }, PAGES[name](rest)));
}

function notice(text) {
  $("#notice").textContent = text;
  $("#notice").hidden = !text;
}

/** Shows a dialog. Returns whether the user has confirmed it. */
function confirmed(question, text, yes) {
  const dialog = $("dialog");
  dialog.querySelector("h2").textContent = question;
  dialog.querySelector("p").textContent = text;
  dialog.querySelector(".primary").textContent = yes;
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => resolve(dialog.returnValue === "yes"), { once: true });
  });
}

/** The actions of buttons, by `data-do`. */
const ACTIONS = {
  answer: ({ value }) => $("dialog").close(value ?? ""),
  leave,
  lead: async ({ name }) => {
    const text = "No call fails. Some take a little longer.";
    if (!await confirmed(`Make ${name} the leader?`, text, "Transfer leadership")) return;
    notice((await operator("ChangeMember", { kind: "TRANSFER_LEADER", name })).done);
  },
  backup: async () => {
    const text = "The file has all data of the cluster, and is not encrypted.";
    if (await confirmed("Download a backup?", text, "Download")) await download();
  },
  push: () => push("ModulePush"),
  allow: () => {
    page.push.breaking = true;
    return push("ModuleCheck");
  },
  forget: () => { page.push = undefined; },
  send,
  stop: () => page.call.running.abort(),
  ...EFFECT_ACTIONS,
  ...LOG_ACTIONS,
  ...ROW_ACTIONS,
};

/** The handlers of changed inputs, by `data-on`. */
const INPUTS = {
  file: (input) => choose(input.files[0]),
  request: (input) => page.call.requests.set(route()[1], input.value),
  asText: (input) => { page.call.asText = input.checked; },
  token: (input) => { page.call.token = input.value; },
  ...LOG_INPUTS,
  ...ROW_INPUTS,
};

async function act(work) {
  notice("");
  try {
    await work();
  } catch (error) {
    notice(error.message);
  }
  draw();
}

document.addEventListener("click", (event) => {
  const source = event.target.closest("[data-do]");
  if (source) act(() => ACTIONS[source.dataset.do](source.dataset));
});
document.addEventListener("input", ({ target }) => INPUTS[target.dataset.on]?.(target));
document.addEventListener("keydown", (event) => {
  if (event.key === "Enter" && (event.ctrlKey || event.metaKey) && event.target.id === "request") {
    act(send);
  }
});
for (const name of ["dragover", "drop"]) {
  document.addEventListener(name, (event) => {
    // Elsewhere, the browser would open the file.
    event.preventDefault();
    if (name === "drop" && event.target.closest("[data-drop]")) choose(event.dataTransfer.files[0]);
  });
}
window.addEventListener("hashchange", () => {
  act(enter).then(() => $("h1")?.focus());
});

/** Exchanges the token of a link for a session, and removes it from the address. */
async function enter() {
  const token = location.hash.match(/^#token=(\w+)$/)?.[1];
  if (!token) return;
  history.replaceState(null, "", location.pathname);
  page.session = await call(`${ADMIN}ConsoleSession`, { token });
  sessionStorage.setItem("session", JSON.stringify(page.session));
}

act(enter).then(poll);
