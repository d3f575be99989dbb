// The page "Rows". The node decodes the rows of a module that declares its collections, and looks
// up their keys. Other rows are shown as bytes.

import {
  base64, button, bytes, count, decode, draw, encode, h, hex, joined, may, operator, plural, save,
  shown, time,
} from "./console.js";

/**
 * The messages of admin.proto, with bytes in base64.
 * @typedef {{ name: string, json: string }} Part
 * @typedef {{ key: string, value?: string, collection?: string, parts?: Part[], problem?: string }}
 *   Row
 * @typedef {{ name: string, kind: string, key?: string[] }} Collection
 * @typedef {{ rows: Row[], more?: boolean, index?: string, collections?: Collection[] }} Page
 * @typedef {{ module: string, start: string, end: string, decode: boolean, collection?: string,
 *   key?: string[], keyIsStart?: boolean }} Query
 *
 * A range of keys that can be chosen. A declared collection has the labels of its lookup.
 * @typedef {{ title: string, start: Uint8Array, end: Uint8Array, key?: string[] }} Group
 *
 * What is shown. `starts` has the first key of this page, and of those before it.
 * @typedef {{ module: string, groups: Group[], group: Group, isDeclared: boolean, typed: string[],
 *   isStart: boolean, starts: string[], page?: Page, error?: string, exported?: number }} State
 */

const ROWS_SHOWN = 50;
const GROUPS_MAX = 64;
const TEXT_SHOWN = 100_000;
/** How the names of the SDK's own collections begin. */
const RESERVED = "balsa.";

/** @type {Group} */
const ALL = { title: "All", start: new Uint8Array(), end: new Uint8Array() };

/** @type {(module: string) => State} */
const stateOf = (module) =>
  ({ module, groups: [], group: ALL, isDeclared: false, typed: [], isStart: false, starts: [] });

let state = stateOf("");

// ---- Text

/**
 * Bytes as `balsa module rows --raw` prints them.
 * @param {Uint8Array} all
 */
function escaped(all) {
  /** @type {Record<string, string>} */
  const short = { "\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t" };
  const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
  let text = "";
  for (let at = 0; at < all.length;) {
    const length = 1 + [0xc0, 0xe0, 0xf0].filter((first) => all[at] >= first).length;
    const own = all.subarray(at, at + length);
    const char = all[at] < 0x80 ? String.fromCharCode(all[at]) : decoder.decode(own);
    const isValid = char.includes("\ufffd") ? hex(own) === "efbfbd" : true;
    const isPlain = isValid && !/\p{Cc}/u.test(char);
    text += short[char] ?? (isPlain ? char : `\\x${hex([all[at]])}`);
    at += isPlain ? length : 1;
  }
  return text;
}

/**
 * A row as `balsa module rows -o json` prints it. The parts are copied as they are.
 * @param {Row} row
 */
function line({ key, value, collection, parts = [], problem }) {
  const [rawKey, rawValue] = [key, value].map((it) => escaped(bytes(it)));
  const raw = JSON.stringify({ key: rawKey, value: rawValue, collection, problem });
  if (!collection || problem) return `${raw}\n`;
  const decoded = parts.map(({ name, json }) => `${JSON.stringify(name)}:${json}`);
  return `${raw.slice(0, -1)},"decoded":{${decoded.join(",")}}}\n`;
}

// ---- The page

/**
 * @param {string} module The one that is chosen, if any.
 * @param {string[]} all
 */
export function rows(module, all) {
  const title = h("h1", { tabindex: -1 }, "Rows");
  if (!may("backup")) {
    return [title, h("p", {}, "Only operators can see what modules have stored. Open the link of ",
      h("code", {}, "balsa console"), ".")];
  }
  if (module && module !== state.module) open(module);
  return [
    title,
    h("nav", { class: "chips", "aria-label": "Modules" }, all.map((name) =>
      h("a", { href: `#rows/${name}`, "aria-current": name === module && "true" }, name))),
    module && h("section", { "data-key": module },
      chips(false),
      state.isDeclared && h("details", {},
        h("summary", { class: "quiet" }, "The SDK's own collections"), chips(true)),
      lookup(),
      state.error && h("pre", { class: "bad" }, state.error),
      state.page && listed(state.page)),
  ];
}

/** @type {(name?: string) => boolean} */
const isOwn = (name = "") => state.isDeclared && name.startsWith(RESERVED);

/** @type {(own: boolean) => Element} */
const chips = (own) => h("div", { class: "chips", role: "group", "aria-label": "Collections" },
  state.groups.map((it, at) => isOwn(it.title) === own
    && button(it.title, "group", { "data-at": at, "aria-pressed": `${it === state.group}` })));

/** An input for each part of the key. */
function lookup() {
  const { key = state.isDeclared ? [] : ["Start of a key"], title } = state.group;
  return h("div", { class: "lookup", "data-key": title },
    key.map((label, at) => h("label", {}, `${label} `,
      h("input", { type: "search", "data-on": "find", "data-at": at, value: state.typed[at] }))),
    key.some((label) => /: (string|bytes)$/.test(label)) && h("label", {},
      h("input", { type: "checkbox", "data-on": "isStart", checked: state.isStart && "" }),
      " The last text is only a start"));
}

/** @param {Page} page */
function listed(page) {
  const all = page.rows
    .filter((row) => state.group !== ALL || row.problem || !isOwn(row.collection));
  const none = page.more ? "This page has only rows of the SDK." : "There are no rows.";
  const { starts, exported } = state;
  return [
    h("ul", { class: "rows" }, all.map(stored)),
    all.length === 0 && h("p", { class: "quiet" }, none),
    h("p", {},
      button("Back", "back", { disabled: starts.length < 2 && "" }),
      button("Next", "next", { disabled: !page.more && "" }),
      button("Read again", "again"),
      exported === undefined
        ? button("Export JSON lines", "export")
        : button(`${plural(exported, "row")} read`, "export", { disabled: "" }),
      h("span", { class: "quiet" }, ` At index ${count(Number(page.index ?? 0))}`)),
  ];
}

/**
 * A row as a short key, a short value, and all of it.
 * @param {Row} row
 * @returns {string[]}
 */
function texts({ key, value, collection, parts = [], problem }) {
  if (problem || !collection) {
    const raw = problem && escaped(bytes(value));
    const [short, long] = ["  ", "\n"].map((between) => raw ?? shown(bytes(value), between));
    return [escaped(bytes(key)), short, long];
  }
  const own = parts.find((it) => it.name === "key")?.json;
  const rest = parts.filter((it) => it.name !== "key")
    .map(({ name, json }) => (name === "value" ? json : `${name}=${json}`));
  return [
    state.group === ALL || !own ? `${collection} ${own ?? ""}` : own,
    rest.join("  "),
    parts.map(({ name, json }) => `${name}: ${json}`).join("\n"),
  ];
}

/** @param {Row} row */
function stored(row) {
  const [key, short, long] = texts(row);
  // Since 2017, a time in milliseconds has these digits.
  const times = [...new Set(long.slice(0, TEXT_SHOWN).match(/\b1[5-9]\d{11}\b/g))];
  return h("li", {}, h("details", { "data-key": row.key },
    h("summary", {},
      h("code", {}, key),
      h("code", {},
        row.problem && h("span", { class: "bad" }, "not decoded "), short.slice(0, 200))),
    row.problem && h("p", { class: "bad" }, `Not decoded: ${row.problem}.`),
    h("pre", {}, long.slice(0, TEXT_SHOWN)),
    h("p", { class: "quiet" }, times.map((ms) => `${ms} is ${time(ms)} UTC. `),
      `${plural(bytes(row.value).length, "byte")}, under the key `,
      h("code", {}, escaped(bytes(row.key))))));
}

// ---- Reading

/** @type {(request: object) => Promise<Page>} */
const ask = async (request) => ({ rows: [], ...await operator("Rows", request) });

/** @type {(page: Page) => string} */
const nextStart = (page) => base64(joined(bytes(page.rows.at(-1)?.key), [0]));

/**
 * The first key after all keys with this prefix.
 * @param {Uint8Array} prefix
 */
function after(prefix) {
  const end = prefix.slice(0, prefix.findLastIndex((byte) => byte < 255) + 1);
  if (end.length) end[end.length - 1] += 1;
  return end;
}

/**
 * After the name, an item's key has a byte 0, and a map's a byte 1.
 * @type {(name: string) => Group}
 */
const named = (name) => ({ title: name, start: encode(`${name}\0`), end: encode(`${name}\x02`) });

/**
 * Finds the maps and items of a module without a declaration, by reading one row of each.
 * @param {string} module
 */
async function foundGroups(module) {
  /** @type {Group[]} */
  const groups = [];
  do {
    const from = base64(groups.at(-1)?.end ?? []);
    const { rows: [row] } = await ask({ module, start: from, limit: 1 });
    if (!row) break;
    const key = bytes(row.key);
    const name = decode(key.subarray(0, Math.max(0, key.findIndex((byte) => byte < 2))));
    // Keys without a name are grouped by their first byte.
    const start = key.slice(0, 1);
    const other = { title: `${escaped(start)}…`, start, end: after(start) };
    groups.push(/^[\w.-]{1,31}$/.test(name) ? named(name) : other);
  } while (groups.length < GROUPS_MAX && groups.at(-1)?.end.length);
  return groups;
}

/** @param {string} module */
async function open(module) {
  const own = stateOf(module);
  state = own;
  try {
    const { collections = [] } = await ask({ module, decode: true, limit: 1 });
    // An item can have the name of a map.
    const groups = [...new Set(collections.map((it) => it.name))].map((name) =>
      ({ ...named(name), key: collections.find((it) => it.name === name && it.key)?.key ?? [] }));
    own.isDeclared = groups.length > 0;
    own.groups = [ALL, ...own.isDeclared ? groups : await foundGroups(module)];
    if (state === own) await read();
  } catch (error) {
    own.error = /** @type {Error} */ (error).message;
    draw();
  }
}

/**
 * The rows of the chosen group that have the typed key.
 * @returns {Query}
 */
function query() {
  const { module, group, typed, isStart, isDeclared } = state;
  const all = { module, start: base64(group.start), end: base64(group.end), decode: true };
  const key = Array.from(typed.slice(0, typed.findLastIndex(Boolean) + 1), (text) => text ?? "");
  if (!key.length) return all;
  if (isDeclared) return { ...all, collection: group.title, key, keyIsStart: isStart };
  const isNamed = group.start.length > 1;
  const start = joined(isNamed ? encode(`${group.title}\x01`) : group.start, encode(key[0]));
  return { ...all, start: base64(start), end: base64(after(start)) };
}

/**
 * Reads the page that begins at the last start.
 * @param {string[]} starts
 */
async function read(starts = [query().start]) {
  state.starts = starts;
  const result = await ask({ ...query(), start: starts.at(-1), limit: ROWS_SHOWN }).then(
    (page) => ({ page, error: undefined }),
    (error) => ({ page: undefined, error: error.message }),
  );
  if (state.starts === starts) Object.assign(state, result);
  draw();
}

/** Saves all rows of the query, not only those of this page. */
async function exportRows() {
  const [own, request] = [state, query()];
  const name = state.group === ALL ? state.module : `${state.module}-${state.group.title}`;
  // Browsers can move blobs to the disk, so the rows need not fit in memory.
  const received = [];
  own.exported = 0;
  try {
    for (let more = true; more;) {
      draw();
      const page = await ask(request);
      received.push(new Blob(page.rows.map(line)));
      own.exported += page.rows.length;
      [more, request.start] = [Boolean(page.more), nextStart(page)];
    }
    save(received, `${name}.jsonl`);
  } finally {
    own.exported = undefined;
  }
}

/** @type {Record<string, (data: DOMStringMap) => unknown>} */
export const ROW_ACTIONS = {
  group: ({ at }) => {
    const group = state.groups[Number(at)];
    if (group !== state.group) Object.assign(state, { group, typed: [] });
    return read();
  },
  again: () => read([...state.starts]),
  back: () => read(state.starts.slice(0, -1)),
  next: () => state.page && read([...state.starts, nextStart(state.page)]),
  export: exportRows,
};

/** @type {Record<string, (input: HTMLInputElement) => unknown>} */
export const ROW_INPUTS = {
  find: (input) => {
    state.typed[Number(input.dataset.at)] = input.value;
    return read();
  },
  isStart: (input) => {
    state.isStart = input.checked;
    return read();
  },
};
