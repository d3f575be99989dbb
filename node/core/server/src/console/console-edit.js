// One row in full, and its correction. The node turns JSON into bytes, and decodes these for the
// preview. They are stored only if the row and the module are still those that were shown.

import { may, operator } from "./console-connect.js";
import {
  $, aside, block, button, code, confirmed, draw, h, notice, onClick, onInput, quiet, table,
} from "./console-dom.js";
import { bytesField, shown } from "./console-protobuf.js";
import { cell, members, partOf, rawText, storeCells, valueCells } from "./console-row.js";
import { TEXT_SHOWN, base64, bytes, count, joined, plural, time } from "./console-text.js";

/** @import { Collection, Page, Row } from "./console-row.js" */

/**
 * `text` is what is typed, and `preview` the row that it gives. `done` is called after a change.
 * @typedef {{ module: string, page: Page, row: Row, of?: Collection, done: () => Promise<void>,
 *   text?: string, preview?: Row, isSending?: boolean }} Opened
 */

/** The field `mode` of a `RowEdit`, with the value REPLACE. */
const REPLACE = [3 << 3, 2];
const STALE = "Nothing was changed: the row or its module is newer. Choose \"Read again\".";

/** @type {Opened | undefined} */
export let opened;

/** @param {Opened} [row] None closes it. */
export function openRow(row) {
  opened = row;
}

/** @param {Opened} own */
function whyReadOnly({ page, of }) {
  if (!of || of.name.startsWith("balsa.") || !["map", "item"].includes(of.kind)) {
    return "Only the rows of a module's declared maps and items can be edited here.";
  }
  if (!page.editable) return "This module does not allow edits.";
  if (!may("rows")) return "Editing needs the right \"rows\".";
}

/**
 * The module stores only what its types have.
 * @param {Row} row
 */
function whyLossy(row) {
  if (row.problem) return `Not decoded: ${row.problem}.`;
  if (partOf(row, "version")) return "Its value has another version, so it cannot be edited.";
  if (partOf(row, "unknown")) return "An edit would lose its unknown fields.";
}

export function openedRow() {
  if (!opened) return undefined;
  const { row, text } = opened;
  const title = row.parts ? `${row.collection} ${partOf(row, "key") ?? ""}` : "Row";
  return h("section", { id: "row", tabindex: -1, "data-key": row.key },
    h("h2", {}, title),
    text === undefined ? details(opened) : editor(opened, text),
    button("Close", "closeRow"));
}

/** @param {Opened} own */
function details(own) {
  const { key, value, parts, problem } = own.row;
  const cells = storeCells(own.module, own.row) ?? parts?.map(({ name, json }) => [name, json]);
  const all = (cells && [...cells].map((it) => it.join(": ")).join("\n"))
    ?? (problem ? rawText(bytes(value)) : shown(bytes(value), "\n"));
  const text = all.slice(0, TEXT_SHOWN);
  // Since 2017, a time in milliseconds has these digits.
  const times = [...new Set(text.match(/\b1[5-9]\d{11}\b/g))];
  const readOnly = whyReadOnly(own);
  const lossy = whyLossy(own.row);
  return [
    block(text),
    quiet(times.map((ms) => `${ms} is ${time(ms)}. `),
      `${plural(bytes(value).length, "byte")}, stored under the key `,
      code(rawText(bytes(key)))),
    lossy && h("p", { class: "bad" }, lossy),
    readOnly ? quiet(readOnly) : [
      !lossy && button("Edit", "editRow"),
      button("Remove", "removeRow", { disabled: own.isSending }),
    ],
  ];
}

/** @type {(own: Opened, text: string) => unknown} */
function editor({ row, preview, of, isSending }, text) {
  const [before, after] = [row, preview].map((it) => valueCells(it, of?.fields));
  const unset = [...before.keys()].filter((name) => !before.get(name));
  const changed = [...new Set([...before.keys(), ...after.keys()])]
    .filter((name) => preview && before.get(name) !== after.get(name))
    .map((name) => h("tr", {}, h("th", { scope: "row" }, name),
      [before, after].map((it) => h("td", {}, it.get(name) ?? cell()))));
  return [
    h("label", { for: "value" }, "Value, in JSON",
      unset.length > 0 && aside(` (not set: ${unset.join(", ")})`)),
    h("textarea", {
      id: "value", "data-on": "rowText", spellcheck: "false",
      rows: Math.min(24, text.split("\n").length + 1),
    }, text),
    h("div", { role: "status" }, changed.length > 0
      ? [table("Changes", ["Field", "Now", "After the edit"], changed),
        quiet("The checks in the module's methods do not run.")]
      : preview && h("p", {}, "Nothing would change.")),
    // Two buttons, so that a double click does not skip the preview.
    button("Preview", "previewRow"),
    button("Save", "saveRow", { class: "primary", disabled: (!changed.length || isSending) }),
  ];
}

/** @param {Opened} own */
function edit(own) {
  const json = partOf(own.row, "value") ?? "";
  const lines = json.startsWith("{")
    && [...members(json)].map(([name, value]) => `  ${JSON.stringify(name)}: ${value}`);
  own.text = lines ? `{\n${lines.join(",\n")}\n}` : json;
  draw();
  $("#value").focus();
}

/** @param {Opened} own */
async function readPreview(own) {
  const { module, row, text } = own;
  /** @type {Page} */
  const page = await operator("Rows", { module, start: row.key, limit: 1, preview: text });
  if (page.moduleHash !== own.page.moduleHash) throw new Error(STALE);
  const lossy = whyLossy(page.rows[0]);
  if (lossy) throw new Error(lossy);
  // More can be typed meanwhile.
  if (own.text === text) own.preview = page.rows[0];
}

/**
 * @param {Opened} own
 * @param {Row} [next] None removes the row.
 */
async function store(own, next) {
  const { module, page: { moduleHash }, row } = own;
  const change = joined(
    bytesField(1, bytes(row.key)),
    next ? bytesField(2, bytes(next.value)) : [],
    REPLACE,
    bytesField(4, bytes(row.value)),
  );
  const request = { module, moduleHash, edit: base64(bytesField(1, change)) };
  own.isSending = true;
  draw();
  const { index, failure } = await operator("EditRows", request)
    .catch((error) => {
      throw new Error(`Read the row again to see whether it has changed: ${error.message}`);
    })
    .finally(() => { own.isSending = false; });
  if (["CONFLICT", "OTHER_VERSION"].includes(failure?.kind)) throw new Error(STALE);
  if (failure) throw new Error(`Nothing was changed: ${failure.message}`);
  if (opened === own) opened = undefined;
  await own.done();
  notice(`The row was ${next ? "saved" : "removed"}, at index ${count(index)}.`);
}

/** @param {Opened} own */
async function remove(own) {
  const text = "Indexes and feeds follow. Its timers, and rows that refer to it, stay.";
  if (await confirmed("Remove this row?", text, "Remove it")) await store(own);
}

onClick({
  editRow: () => opened && edit(opened),
  previewRow: () => opened && readPreview(opened),
  saveRow: () => opened?.preview && store(opened, opened.preview),
  removeRow: () => opened && remove(opened),
  closeRow: () => openRow(),
});

onInput({
  rowText: ({ value }) => {
    if (opened) Object.assign(opened, { text: value, preview: undefined });
    draw();
  },
});
