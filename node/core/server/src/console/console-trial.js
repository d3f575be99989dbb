// The trial of a new version of a module: its verdict, and its report.

import { may, operator } from "./console-connect.js";
import { button, h } from "./console-dom.js";
import { count, plural } from "./console-text.js";

/** @import { Actions } from "./console-dom.js" */
/** @import { Activation } from "./console-status.js" */

/**
 * The messages of command.proto and admin.proto.
 * @typedef {{ method: string, equal?: string, different?: string, trapped?: string,
 *   newErrors?: string, activeFuel?: string, candidateFuel?: string }} Tried
 * @typedef {{ kind?: string, method?: string, index?: string }} Finding
 * @typedef {{ verdict?: string, methods?: Tried[], findings?: Finding[], unchecked?: string[],
 *   warnings?: Finding[], invariantBefore?: string, invariantAfter?: string }} Trial
 * @typedef {{ finding: Finding, request?: string, message?: string, backtrace?: string }} Detail
 */

/** @type {Record<string, string>} */
const VERDICTS = {
  TRIAL_VERDICT_PASSED: "passed",
  TRIAL_VERDICT_REJECTED: "failed",
  TRIAL_VERDICT_WARNED: "failed, but 0.5.0 activated the version",
  TRIAL_VERDICT_ACCEPTED: "failed, and an operator accepted that",
  TRIAL_VERDICT_SKIPPED: "skipped",
  TRIAL_VERDICT_UNCHECKED: "checked nothing",
  TRIAL_VERDICT_INCONCLUSIVE: "inconclusive",
};

/**
 * What the node has last answered about the findings of a module.
 * @type {{ activation?: Activation, details?: Detail[], detailsMissing?: string }}
 */
let known = {};

/** @param {Trial} trial */
export function trialVerdict({ verdict = "", methods = [] }) {
  if (verdict === "TRIAL_VERDICT_PASSED") {
    if (!methods.some(calls)) return "trial had no calls to try";
    if (methods.some((it) => it.newErrors)) return "trial passed with new errors";
  }
  return `trial ${VERDICTS[verdict] ?? "of a newer kind"}`;
}

/** @param {Tried} it */
const calls = (it) => [it.equal, it.different, it.newErrors, it.trapped]
  .reduce((sum, number) => sum + Number(number ?? 0), 0);
const methodName = (path = "") => path.replace(/^\//, "");

/**
 * The report of the trial in a row of the history.
 * @param {Activation} [row]
 */
export function trialReport(row) {
  if (!row?.trial) return undefined;
  const { methods = [], findings = [], warnings = [], unchecked = [] } = row.trial;
  const tried = methods.filter(calls);
  const untried = methods.filter((it) => !calls(it)).map((it) => methodName(it.method));
  const total = plural(tried.reduce((sum, it) => sum + calls(it), 0), "call");
  return h("details", { class: "trial" },
    h("summary", { class: findings.length > 0 && "bad" },
      `Version ${row.version}: ${trialVerdict(row.trial)}`, tried.length > 0 && ` (${total})`),
    tried.length > 0 && table(tried),
    untried.length > 0 && h("p", {}, `No calls to try: ${untried.join(", ")}`),
    invariant(row.trial),
    unchecked.map((what) => h("p", {}, `Unchecked: ${what}`)),
    findings.map((finding) => h("p", { class: "bad" }, described(finding))),
    warnings.map((warning) => h("p", {}, described(warning))),
    findings.length + warnings.length > 0 && details(row));
}

/** @param {Tried[]} tried */
function table(tried) {
  /** @param {Tried} it */
  const fuel = ({ activeFuel, candidateFuel = "0" }) => {
    if (!activeFuel) return "–";
    const percent = Math.round((Number(candidateFuel) / Number(activeFuel) - 1) * 100);
    return `${percent < 0 ? "" : "+"}${percent} %`;
  };
  return h("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": "Trial" },
    h("table", {},
      h("thead", {}, h("tr", {}, ["Method", "Equal", "Different", "New errors", "Trapped", "Fuel"]
        .map((title) => h("th", { scope: "col" }, title)))),
      h("tbody", {}, tried.map((it) => h("tr", {},
        h("th", { scope: "row" }, methodName(it.method)),
        [it.equal, it.different, it.newErrors, it.trapped]
          .map((number) => h("td", {}, count(number ?? 0))),
        h("td", {}, fuel(it)))))));
}

/** @param {Trial} trial */
function invariant({ invariantBefore, invariantAfter }) {
  const word = (result = "unchecked") => result.replace("INVARIANT_RESULT_", "").toLowerCase();
  return (invariantBefore || invariantAfter) && h("p", {},
    `Invariant: ${word(invariantBefore)} before the calls, ${word(invariantAfter)} after them`);
}

/** @param {Finding} finding */
function described({ kind, method, index = "0" }) {
  const at = `at log index ${count(index)}`;
  if (kind === "TRIAL_FINDING_KIND_INVARIANT_BY_MIGRATION") {
    return `The migration breaks the invariant ${at}`;
  }
  if (kind === "TRIAL_FINDING_KIND_INVARIANT_FAILED_BEFORE") {
    return `The data already broke the invariant ${at}`;
  }
  if (kind === "TRIAL_FINDING_KIND_INVARIANT_UNEXPLAINED") {
    return `The invariant fails ${at}, and the cause is not known`;
  }
  if (kind === "TRIAL_FINDING_KIND_EXCUSED_TRAP") {
    return `${methodName(method)} traps ${at}, perhaps only on the copy`;
  }
  const does = kind === "TRIAL_FINDING_KIND_TRAP" ? "traps" : "breaks the invariant";
  return `${methodName(method) || "A call"} ${does} ${at}`;
}

/**
 * Users' requests and the module's messages, which only some operators may see.
 * @param {Activation} row
 */
function details(row) {
  if (!may("backup")) {
    return h("p", { class: "quiet" }, "Requests and backtraces need the link of ",
      h("code", {}, "balsa console"), ", and the permission for backups.");
  }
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

/** @type {Actions} */
export const TRIAL_ACTIONS = {
  trial: async ({ module }) => { known = await operator("ModuleTrial", { name: module }); },
};
