// Checking and pushing a module.
//
// The check only compares the version with the active one, and ends at once. The push has the one
// full review. It has no deadline, since a review can take minutes, and outlasts its stream.

import { OPERATOR, may, operate, session, stream } from "./console-connect.js";
import {
  act, aside, button, confirmed, draw, h, needsLink, onClick, onInput, quiet,
} from "./console-dom.js";
import { bytesField, field, fields } from "./console-protobuf.js";
import { latest } from "./console-status.js";
import { count, decode, encode, joined, time } from "./console-text.js";
import { remarks, trialVerdict } from "./console-trial.js";

/** @import { Field } from "./console-protobuf.js" */
/** @import { Activation } from "./console-status.js" */
/** @import { Bytes } from "./console-text.js" */

/** The largest module that fits in a node's memory for the calls of one client. */
const PUSH_BYTES_MAX = 16 * 2 ** 20;

/**
 * One check or push. `objections` has the ids of those that an operator can accept.
 * @typedef {{ isPush: boolean, skipsTrial?: boolean, requestId: Bytes, stop: AbortController,
 *   stage?: string, unchecked: string[], objections: string[], result?: Activation,
 *   error?: string }} Attempt
 */

/** @type {{ name: string, wasm?: Bytes, allowed: string[], attempt?: Attempt } | undefined} */
let chosen;

/** @param {Activation} it */
export function historyRow(it) {
  const by = it.proposedBy ? `, ${it.proposedBy}` : "";
  const what = it.activated
    ? `activated${it.activated.fromVersion ? ` in place of ${it.activated.fromVersion}` : ""}`
    : it.refused ? "refused" : it.dropped ? "deleted with its state" : "stopped";
  return [
    aside(`${time(it.timeMs)} · ${count(it.index)} `),
    h("strong", {}, `${it.name} ${it.version ?? ""}`), ` ${what}${by}`,
    it.trial && `; ${trialVerdict(it.trial)}`,
    explanation(it),
  ];
}

/**
 * Why a version is refused, and the remarks of its review. A reason already has the findings.
 * @param {Activation} row
 */
const explanation = ({ activated, refused, trial }) => [
  refused && h("pre", { class: "bad" }, refused.reason || "`balsa module history` shows why."),
  activated?.warning && h("pre", { class: "warn" }, `warning: ${activated.warning}`),
  trial && remarks(refused ? { ...trial, findings: [] } : trial),
];

export function pushing() {
  if (!may("modules")) return needsLink("push a module here", "modules");
  return h("section", { class: "drop", "data-drop": "" },
    h("label", {}, h("strong", {}, "Push a module: "), "drop a .wasm file here, or choose one ",
      h("input", { type: "file", accept: ".wasm,.zst", "data-on": "file" })),
    h("div", { role: "status" }, chosen?.attempt && progress(chosen.name, chosen.attempt)));
}

/** @type {(file: string, attempt: Attempt) => unknown} */
function progress(file, { isPush, skipsTrial, stage, unchecked, objections, result, error }) {
  if (error) return h("pre", { class: "bad" }, error);
  const cancel = button("Cancel", "cancelPush");
  if (!result) {
    return [
      h("p", {}, `${file}: ${stage}`),
      isPush && quiet("The push goes on if you close this tab."),
      isPush && !skipsTrial && button("Skip the trial", "hotfix"),
      cancel,
    ];
  }

  const accept = isPush ? "Accept the findings, and activate it" : "Accept these objections";
  const acceptButton = objections.length > 0 && button(accept, "accept");
  if (isPush) {
    const recorded = latest.history.find((row) => Number(row.index) === result.index);
    return [h("div", {}, historyRow({ ...result, trial: recorded?.trial })), acceptButton];
  }

  const title = h("strong", {}, `${result.name} ${result.version}`);
  if (result.refused) {
    return [h("p", {}, title, " would be refused:"), explanation(result), acceptButton, cancel];
  }
  const replaced = result.activated?.fromVersion;
  return [
    h("p", {}, title, replaced ? ` takes the place of ${replaced}.` : " is new here.",
      " The leader first reviews it, and can still refuse it."),
    explanation({ ...result, trial: { unchecked, accepted: chosen?.allowed } }),
    button("Activate it on all nodes", "push", { class: "primary" }),
    cancel,
  ];
}

/**
 * Checks or pushes the chosen module.
 * @param {{ isPush: boolean, skipsTrial?: boolean }} how
 */
async function send(how) {
  // Another file can be chosen meanwhile.
  const file = chosen;
  if (!file?.wasm) return;
  const by = `${session?.operator || "an operator"}, in the console`;
  const requestId = joined([9 << 3 | 1], crypto.getRandomValues(new Uint8Array(8)));
  const request = joined(
    bytesField(3, encode(by).slice(0, 256)),
    bytesField(4, file.wasm),
    ...file.allowed.map((id) => bytesField(6, encode(id))),
    how.skipsTrial ? [8 << 3, 1] : [],
    requestId,
  );

  file.attempt?.stop.abort();
  const stop = new AbortController();
  /** @type {Attempt} */
  const attempt = { ...how, requestId, stop, stage: "sending", unchecked: [], objections: [] };
  file.attempt = attempt;
  draw();

  const method = OPERATOR + (how.isPush ? "ModulePush" : "ModuleCheck");
  try {
    await operate(async ({ token }) => {
      for await (const event of stream(method, "proto", request, { token, signal: stop.signal })) {
        take(fields(event), attempt);
        draw();
      }
    });
  } catch (error) {
    attempt.error = /** @type {Error} */ (error).message;
    if (!session) forget();
  }
  if (attempt.isPush && attempt.result && attempt.objections.length === 0) delete file.wasm;
  draw();
}

/** @type {(message: Field[] | undefined, number: number) => string} */
const text = (message, number) => decode(field(message, number) ?? new Uint8Array());

/**
 * Takes a `ModulePushResponse`. Only a check with a full review would have the event `detail`.
 * @type {(event: Field[] | undefined, attempt: Attempt) => void}
 */
function take(event, attempt) {
  const [stage, done, note, objection] = [1, 2, 3, 4].map((number) => field(event, number));
  if (stage) attempt.stage = decode(stage);
  if (note) attempt.unchecked.push(decode(note));
  const id = objection && text(fields(objection), 1);
  if (id && !id.startsWith("invalid:")) attempt.objections.push(id);
  if (!done) return;

  attempt.result = activation(done);
  if (!attempt.isPush) return;
  // A push names its objections only in words, and the history has the report of its review.
  const reason = attempt.result.refused?.reason ?? "";
  const advice = reason.matchAll(/--allow ((?:trial|pause|untried):[^\s,]+)/g);
  attempt.objections.push(...Array.from(advice, ([, id]) => id));
  latest.modulesRead = "";
}

/** @type {(encoded: Bytes) => Activation} */
function activation(encoded) {
  const message = fields(encoded);
  /** @param {number} at */
  const number = (at) => Number(message?.find((it) => it.number === at)?.value ?? 0);
  const [activated, refused] = [8, 9].map((at) => field(message, at)).map((it) => it && fields(it));
  return {
    name: text(message, 1), index: number(2), timeMs: number(3), version: text(message, 5),
    activated: activated && { fromVersion: text(activated, 1), warning: text(activated, 7) },
    refused: refused && { reason: text(refused, 4) },
  };
}

export function forget() {
  chosen?.attempt?.stop.abort();
  chosen = undefined;
}

async function cancelPush() {
  const attempt = chosen?.attempt;
  forget();
  if (!attempt?.isPush || attempt.result) return;

  const request = joined(attempt.requestId, [10 << 3, 1]);
  await operate(async ({ token }) => {
    for await (const event of stream(`${OPERATOR}ModulePush`, "proto", request, { token })) {
      take(fields(event), attempt);
    }
  });
  const { result } = /** @type {Attempt} */ (attempt);
  if (result?.activated) throw new Error(`${result.name} ${result.version} is already active.`);
}

/** @param {File} [file] */
export async function choose(file) {
  if (!file) return;
  forget();
  if (file.size > PUSH_BYTES_MAX) {
    throw new Error(`${file.name} is too large for a browser. Use \`balsa module push\`.`);
  }
  const wasm = new Uint8Array(await file.arrayBuffer());
  chosen = { name: file.name, wasm, allowed: [] };
  await send({ isPush: false });
}

/**
 * Goes on after an attempt, and accepts its objections. `allow_breaking` would also accept whatever
 * the review finds later.
 * @param {boolean} [activates]
 */
async function proceed(activates) {
  if (!chosen?.attempt) return;
  const { isPush, skipsTrial, objections } = chosen.attempt;
  const how = { isPush: activates || isPush, skipsTrial };
  const ids = [...chosen.allowed, ...objections];
  const risk = `Calls may fail or get wrong results. You accept: ${ids.join(", ")}.`;
  const question = `Activate ${chosen.name} despite its review?`;
  if (how.isPush && ids.length > 0 && !await confirmed(question, risk, "Activate it")) return;
  chosen.allowed = ids;
  await send(how);
}

onClick({
  push: () => proceed(true),
  hotfix: async () => {
    const running = chosen?.attempt;
    const risk = "The version is activated without trying calls or the invariant.";
    if (!await confirmed("Skip the trial?", risk, "Skip it")) return;
    // The review may have found a bug meanwhile.
    if (running?.result || running !== chosen?.attempt) return;
    await send({ isPush: true, skipsTrial: true });
  },
  accept: () => proceed(),
  cancelPush,
});

onInput({
  file(input) {
    act(() => choose(input.files?.[0]));
    // Otherwise, choosing the same path again would be no change.
    input.value = "";
  },
});
