// The page "Rows". The node decodes the rows of a module that declares its collections, and looks
// up their keys. Other rows are shown as bytes, except the entries of the built-in store.

import { may, operator } from "./console-connect.js";
import {
  $, aside, button, draw, h, heading, needsLink, notice, onClick, onInput, quiet, save, table,
} from "./console-dom.js";
import { openRow, opened, openedRow } from "./console-edit.js";
import { shown } from "./console-protobuf.js";
import { STORE, cell, jsonLine, partOf, rawText, storeCells, valueCells } from "./console-row.js";
import { ownStatus } from "./console-status.js";
import { base64, bytes, count, decode, encode, joined, plural } from "./console-text.js";

/** @import { Collection, Page, Row } from "./console-row.js" */

/**
 * @typedef {{ module: string, start: string, end: string, decode: boolean, collection?: string,
 *   key?: string[], keyIsStart?: boolean, reverse?: boolean, withEntries?: boolean }} Query
 * @typedef {{ start?: string, end?: string }} Bound
 *
 * A range of keys that can be chosen. A declared collection has the labels of its lookup.
 * @typedef {{ title: string, start: Uint8Array, end: Uint8Array, key?: string[],
 *   isIndex?: boolean }} Group
 *
 * What is shown. `starts` tells where this page begins, and those before it. The groups are
 * those of the module's `generation`.
 * @typedef {{ module: string, groups: Group[], group: Group, isDeclared: boolean, typed: string[],
 *   isStart: boolean, isReversed?: boolean, starts: Bound[], page?: Page, error?: string,
 *   exported?: number, readAt?: number, generation?: string, isReading?: boolean }} State
 */

const ROWS_SHOWN = 50;
/** The node logs each read. */
const FOLLOW_MS = 2000;
const GROUPS_MAX = 64;
const CELL_SHOWN = 200;
/** How the names of the SDK's own collections begin. */
const RESERVED = "balsa.";

/** @type {Group} */
const ALL = { title: "All", start: new Uint8Array(), end: new Uint8Array() };
/** @type {Group} */
const ENTRIES = { title: "entries", start: encode("k"), end: encode("l") };

/** @type {(module: string) => State} */
const stateOf = (module) =>
  ({ module, groups: [], group: ALL, isDeclared: false, typed: [], isStart: false, starts: [{}] });

let state = stateOf("");
window.addEventListener("hashchange", () => {
  Object.assign(state, { page: undefined, error: "", readAt: 0, generation: "" });
  if (opened?.text === undefined) openRow();
});

/**
 * @param {string} module The one that is chosen, if any.
 * @param {string[]} all
 */
export function rows(module, all) {
  if (!may("backup")) return [heading("Rows"), needsLink("see what modules have stored", "backup")];
  if (module) follow(module);
  return [
    heading("Rows"),
    h("nav", { class: "chips", "aria-label": "Modules" }, all.map((name) =>
      h("a", { href: `#rows/${name}`, "aria-current": name === module && "true" }, name))),
    module && h("section", { "data-key": module },
      chips(false),
      state.isDeclared && h("details", {},
        h("summary", { class: "quiet" }, "The SDK's own collections"), chips(true)),
      lookup(),
      state.error && [h("pre", { class: "bad" }, state.error), button("Read again", "again")],
      state.page && listed(state.page)),
    module && openedRow(),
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
    key.some((label) => /: (string|bytes)$/.test(label))
      && option("isStart", " The last text is only a start"),
    option("isReversed", " Newest first ", aside("(highest key)")));
}

/** @type {(name: "isStart" | "isReversed", ...label: unknown[]) => Element} */
const option = (name, ...label) => h("label", {},
  h("input", { type: "checkbox", "data-on": "option", name, checked: state[name] }), label);

/** @param {Page} page */
function listed(page) {
  const all = page.rows.flatMap((row, at) =>
    (state.group !== ALL || row.problem || !isOwn(row.collection) ? [at] : []));
  const none = page.more ? "This page has only rows of the SDK." : "There are no rows.";
  const { starts, exported } = state;
  return [
    h("div", { class: "rows" }, all.length ? tabled(page, all) : quiet(none)),
    h("p", {},
      button("Back", "back", { disabled: starts.length < 2 }),
      button("Next", "next", { disabled: !page.more }),
      button("Read again", "again"),
      exported === undefined
        ? button("Export JSON lines", "export")
        : button(`${plural(exported, "row")} read`, "export", { disabled: true }),
      aside(` At index ${count(page.index ?? 0)}`,
        opened && ", until you close the row")),
  ];
}

/**
 * An item can have the name of a map.
 * @type {(page: Page, row: Row) => Collection | undefined}
 */
function collectionOf({ collections }, row) {
  const isItem = bytes(row.key).find((byte) => byte < 2) === 0;
  return collections?.find((it) => it.name === row.collection && (it.kind === "item") === isItem);
}

/**
 * The row at this position, or the one in the map that it stands for.
 * @type {(page: Page, at: number) => Row}
 */
const rowAt = (page, at) => (page.entries?.[at].key ? page.entries[at] : page.rows[at]);

/**
 * The cells of a row, by column. Fields begin with a dot and an index with a colon, since they can
 * have any name.
 * @type {(page: Page, at: number) => Map<string, string | undefined>}
 */
function cellsAt(page, at) {
  const row = rowAt(page, at);
  const entry = storeCells(state.module, row);
  if (entry) return entry;
  const cells = new Map();
  const isMixed = state.group === ALL && state.isDeclared;
  if (isMixed) cells.set("collection", row.collection).set("key", undefined);
  if (row !== page.rows[at]) cells.set(`:${state.group.title}`, partOf(page.rows[at], "key"));
  if (!row.parts) {
    cells.set("key", rawText(bytes(row.key)));
    if (row.problem) return cells.set("not decoded", row.problem);
    return cells.set(state.module === STORE ? "value" : ".value", shown(bytes(row.value)));
  }
  const of = collectionOf(page, row);
  const map = page.collections?.find((it) => it.kind === "map" && it.name === of?.map);
  const value = valueCells(row, isMixed ? undefined : (map ?? of)?.fields);
  for (const { name, json } of row.parts) {
    if (name === "value") value.forEach((own, field) => cells.set(`.${field}`, own));
    else if (name === "key" || !isMixed) cells.set(name, json);
    else cells.set(".value", `${cells.get(".value") ?? ""}  ${name}=${json}`.trimStart());
  }
  return cells;
}

/** @type {(page: Page, positions: number[]) => Element} */
function tabled(page, positions) {
  const all = positions.map((at) => cellsAt(page, at));
  const columns = [...new Set(all.flatMap((cells) => [...cells.keys()]))];
  const lines = positions.map((at, line) =>
    h("tr", { class: rowAt(page, at).problem && "bad" },
      h("th", { scope: "row" }, button("Open", "openRow", { "data-at": at })),
      columns.map((name) => {
        const text = all[line].get(name)?.slice(0, CELL_SHOWN);
        // Only JSON has quotes that are no part of the text.
        return h("td", {}, text && !rowAt(page, at).parts && state.module === STORE
          ? text
          : cell(text));
      })));
  return table("Rows", ["", ...columns.map((name) => name.replace(/^[.:]/, ""))], lines);
}

/**
 * @param {Partial<Query> & { limit?: number }} request
 * @returns {Promise<Page>}
 */
async function ask(request) {
  return { rows: [], ...await operator("Rows", request) };
}

/** @type {(page: Page) => Bound} */
function nextStart({ rows, reversed }) {
  const last = rows.at(-1)?.key;
  return reversed ? { end: last } : { start: base64(joined(bytes(last), [0])) };
}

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
    const from = base64(groups.at(-1)?.end ?? ALL.start);
    const { rows: [row] } = await ask({ module, start: from, limit: 1 });
    if (!row) break;
    const key = bytes(row.key);
    const name = decode(key.subarray(0, Math.max(0, key.findIndex((byte) => byte < 2))));
    // Keys without a name are grouped by their first byte.
    const start = key.slice(0, 1);
    const other = { title: `${rawText(start)}…`, start, end: after(start) };
    groups.push(/^[\w.-]{1,31}$/.test(name) ? named(name) : other);
  } while (groups.length < GROUPS_MAX && groups.at(-1)?.end.length);
  return groups;
}

/**
 * Reads the groups, unless the module is the same. The chosen group stays if it still exists.
 * @param {State} own
 */
async function readGroups(own) {
  const { module } = own;
  const generation = ownStatus()?.modules?.find((it) => it.name === module)?.generation ?? "0";
  if (own.generation === generation) return;

  const { collections = [] } = await ask({ module, decode: true, limit: 1 });
  // An item can have the name of a map.
  const declared = [...Map.groupBy(collections, (it) => it.name)].map(([name, all]) => ({
    ...named(name),
    key: all.find((it) => it.key)?.key ?? [],
    isIndex: all.some((it) => it.kind === "index"),
  }));
  const isDeclared = declared.length > 0;
  const groups = module === STORE && !isDeclared
    ? [ENTRIES, ALL]
    : [ALL, ...isDeclared ? declared : await foundGroups(module)];

  const kept = own.groups.length > 0 && groups.find((it) => it.title === own.group.title);
  if (!kept) {
    own.typed = [];
    own.starts.splice(1);
  }
  Object.assign(own, { generation, isDeclared, groups, group: kept || groups[0] });
}

/**
 * Reads the page at a visit, and then regularly, unless a row is open.
 * @param {string} module
 */
function follow(module) {
  if (module !== state.module) {
    state = stateOf(module);
    openRow();
  }
  const { readAt, isReading } = state;
  if (!readAt || (performance.now() - readAt > FOLLOW_MS && !isReading && !opened)) readAgain();
}

/** @type {(own: State) => Query} */
function query({ module, group, typed, isStart, isDeclared, isReversed: reverse }) {
  const range = { start: base64(group.start), end: base64(group.end) };
  const all = { ...range, module, decode: true, reverse, withEntries: group.isIndex };
  const key = Array.from(typed.slice(0, typed.findLastIndex(Boolean) + 1), (text) => text ?? "");
  if (!key.length) return all;
  if (isDeclared) return { ...all, collection: group.title, key, keyIsStart: isStart };
  const isNamed = group.start.length > 1;
  const start = joined(isNamed ? encode(`${group.title}\x01`) : group.start, encode(key[0]));
  return { ...all, start: base64(start), end: base64(after(start)) };
}

/** @param {Bound[]} starts */
async function read(starts = [{}]) {
  const own = Object.assign(state, { starts, isReading: true, readAt: performance.now() });
  const result = await readGroups(own)
    .then(() => ask({ ...query(own), ...starts.at(-1), limit: ROWS_SHOWN }))
    .then((page) => ({ page, error: "" }), (error) => ({ page: undefined, error: error.message }));
  if (own.starts === starts) Object.assign(own, result, { isReading: false });
  draw();
}

const readAgain = () => read([...state.starts]);

/** Saves all rows of the query, not only those of this page. */
async function exportRows() {
  const [own, request] = [state, query(state)];
  const name = state.group === ALL ? state.module : `${state.module}-${state.group.title}`;
  // Browsers can move blobs to the disk, so the rows need not fit in memory.
  const received = [];
  const indexes = new Set();
  own.exported = 0;
  try {
    for (let more = true; more;) {
      draw();
      const page = await ask(request);
      received.push(new Blob(page.rows.map((_, at) => jsonLine(rowAt(page, at)))));
      own.exported += page.rows.length;
      indexes.add(page.index);
      more = Boolean(page.more);
      Object.assign(request, nextStart(page));
    }
    save(received, `${name}.jsonl`);
    if (indexes.size > 1) {
      notice("The rows in the file come from different states. `balsa export` reads one state.");
    }
  } finally {
    own.exported = undefined;
  }
}

onClick({
  group: ({ at }) => {
    const group = state.groups[Number(at)];
    if (group !== state.group) Object.assign(state, { group, typed: [], page: undefined });
    openRow();
    return read();
  },
  again: () => {
    state.generation = "";
    openRow();
    return readAgain();
  },
  back: () => read(state.starts.slice(0, -1)),
  next: () => state.page && read([...state.starts, nextStart(state.page)]),
  export: exportRows,
  openRow: ({ at }) => {
    const { module, page } = state;
    if (!page) return;
    const row = rowAt(page, Number(at));
    openRow({ module, page, row, of: collectionOf(page, row), done: readAgain });
    draw();
    $("#row").focus();
  },
});

onInput({
  find: (input) => {
    state.typed[Number(input.dataset.at)] = input.value;
    return read();
  },
  option: ({ name, checked }) => {
    Object.assign(state, { [name]: checked });
    return read();
  },
});
