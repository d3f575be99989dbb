// The review of a new version of a module: its verdict and its report, in the words of the CLI.

import { may, operator } from "./console-connect.js";
import { button, h, needsLink, onClick, table } from "./console-dom.js";
import { count, plural } from "./console-text.js";

/** @import { Activation } from "./console-status.js" */

/**
 * The messages of command.proto and admin.proto.
 * @typedef {{ method: string, equal?: string, different?: string, trapped?: string,
 *   newErrors?: string, activeFuel?: string, candidateFuel?: string }} Tried
 * @typedef {{ kind?: string, method?: string, index?: string }} Finding
 * @typedef {{ verdict?: string, methods?: Tried[], findings?: Finding[], unchecked?: string[],
 *   warnings?: Finding[], accepted?: string[], invariantBefore?: string,
 *   invariantAfter?: string }} Trial
 * @typedef {{ finding: Finding, request?: string, message?: string, backtrace?: string }} Detail
 */

/** @type {Record<string, string>} */
const VERDICTS = {
  PASSED: "passed",
  REJECTED: "failed",
  WARNED: "failed, but 0.5.0 activated the version",
  ACCEPTED: "failed, and an operator accepted that",
  SKIPPED: "without a trial",
  UNCHECKED: "had nothing to try",
  INCONCLUSIVE: "incomplete",
};

/**
 * The node's last details about findings.
 * @type {{ activation?: Activation, details?: Detail[], detailsMissing?: string }}
 */
let known = {};

/**
 * Whoever shows this must also show the `remarks`.
 * @param {Trial} trial
 */
export function trialVerdict({ verdict = "", methods = [] }) {
  const name = `${verdict}`.replace("TRIAL_VERDICT_", "");
  if (name === "PASSED" && methods.some((method) => method.newErrors)) {
    return "review passed with new errors";
  }
  return `review ${VERDICTS[name] ?? "with a verdict that only a newer balsa knows"}`;
}

/** @param {Trial} trial */
export function remarks({ findings = [], warnings = [], unchecked = [], accepted = [] }) {
  /** @type {(lead: string, texts: string[], style?: string) => Element[]} */
  const lines = (lead, texts, style) =>
    [...new Set(texts)].map((text) => h("li", { class: style }, `${lead}: ${text}`));
  return h("ul", { class: "remarks" },
    lines("found", findings.map(described), "bad"),
    lines("warning", warnings.map(described), "warn"),
    lines("unchecked", unchecked),
    lines("accepted", accepted));
}

/** @param {Tried} it */
const calls = (it) => [it.equal, it.different, it.newErrors, it.trapped]
  .reduce((sum, number) => sum + Number(number ?? 0), 0);
const methodName = (path = "") => path.replace(/^\//, "");

/** @param {Activation} [row] */
export function trialReport(row) {
  if (!row?.trial) return undefined;
  const { methods = [], findings = [], warnings = [] } = row.trial;
  const tried = methods.filter(calls);
  const total = plural(tried.reduce((sum, method) => sum + calls(method), 0), "call");
  const report = h("details", { class: "trial" },
    h("summary", { class: findings.length > 0 && "bad" },
      `Version ${row.version}: ${trialVerdict(row.trial)}`, tried.length > 0 && ` (${total})`),
    tried.length > 0 && tabled(tried),
    invariant(row.trial),
    findings.length + warnings.length > 0 && details(row));
  return [report, remarks(row.trial)];
}

/** @param {Tried[]} tried */
function tabled(tried) {
  /** @param {Tried} it */
  const fuel = ({ activeFuel, candidateFuel = "0" }) => {
    if (!activeFuel) return "–";
    const percent = Math.round((Number(candidateFuel) / Number(activeFuel) - 1) * 100);
    return `${percent < 0 ? "" : "+"}${percent} %`;
  };
  return table("Trial", ["Method", "Equal", "Different", "New errors", "Trapped", "Fuel"],
    tried.map((it) => h("tr", {},
      h("th", { scope: "row" }, methodName(it.method)),
      [it.equal, it.different, it.newErrors, it.trapped]
        .map((number) => h("td", {}, count(number ?? 0))),
      h("td", {}, fuel(it)))));
}

/** @param {Trial} trial */
function invariant({ invariantBefore, invariantAfter }) {
  const word = (result = "unchecked") => result.replace("INVARIANT_RESULT_", "").toLowerCase();
  return (invariantBefore || invariantAfter) && h("p", {},
    `Invariant: ${word(invariantBefore)} before the calls, ${word(invariantAfter)} after them`);
}

/**
 * As `finding` in node/core/review/src/words.rs.
 * @param {Finding} finding
 */
function described({ kind = "", method, index }) {
  const name = methodName(method) || "a call";
  const remembered = name === "timer" ? "when the clock moves on" : "on a remembered request";
  const place = Number(index) > 0 ? `at log index ${count(index ?? 0)}` : remembered;
  const whose = /ACTIVE_/.test(kind) ? "the active version's" : "the";

  /** @type {Record<string, string>} */
  const texts = {
    TRAP: `${name} traps ${place}, where the active version did not`,
    INVARIANT_BY_MIGRATION: `its migration breaks ${whose} invariant, on the state ${place}`,
    INVARIANT_BY_CALL: `${name} breaks ${whose} invariant ${place}`,
    INVARIANT_REMOVED: "it has no invariant, although the active version has one",
    BACKGROUND_WORK: `the background work on \`${name}\` cannot finish with the stored rows`,
    EXCUSED_TRAP: `${name} traps ${place}, perhaps only on the copy`,
    INVARIANT_FAILED_BEFORE: `the data already broke the invariant ${place}`,
    INVARIANT_UNEXPLAINED: `the invariant fails ${place}, and the cause is not known`,
    INVARIANT_BY_BOTH: "the calls break the invariant, and do so in the active version too",
    NEAR_FUEL_LIMIT: `${name} uses more than 80 % of its fuel limit ${place}`,
  };
  // A kind that the node does not know is a number.
  return texts[`${kind}`.replace(/TRIAL_FINDING_KIND_(ACTIVE_)?/, "")]
    ?? `${name} fails ${place}, in a way that only a newer balsa knows`;
}

/**
 * Users' requests and the module's messages, which only some operators may see.
 * @param {Activation} row
 */
function details(row) {
  if (!may("backup")) return needsLink("see requests and backtraces", "backup");
  if (known.activation?.index !== row.index) {
    return button("Show requests and backtraces", "trial", { "data-module": row.name });
  }
  return [
    known.detailsMissing && h("p", {}, `No details: ${known.detailsMissing}`),
    known.details?.map(({ finding, request, message, backtrace }) => [
      h("h3", {}, described(finding)),
      [request, message, backtrace].map((text) => text && h("pre", {}, text)),
    ]),
  ];
}

onClick({
  trial: async ({ module }) => { known = await operator("ModuleTrial", { name: module }); },
});
