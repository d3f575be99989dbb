// The page "Cluster".

import { backups } from "./console-backup.js";
import { may, operator } from "./console-connect.js";
import { button, confirmed, h, heading, notice, onClick, quiet } from "./console-dom.js";
import {
  POINTS_SHOWN, chart, figures, mean, mergedLatency, percentile, samples,
} from "./console-rates.js";
import { agreement, latest } from "./console-status.js";
import { count, digits, duration, rate, time } from "./console-text.js";

/** @import { Member } from "./console-status.js" */

/** A smaller lag is not shown: members do not report their indexes at the same moment. */
const LAG_SHOWN = 100;

/** @type {(node: Member, text: string) => Element | string} */
export const link = (node, text) => (node.clientAddr.endsWith(":6000")
  ? text // Browsers refuse this port.
  : h("a", { href: `${location.protocol}//${node.clientAddr}/` }, text));

export function cluster() {
  const { nodes, warnings = [], changes = [] } = latest.status;
  const all = figures("");
  const entries = mean(samples.entries.slice(-POINTS_SHOWN));
  const p99 = (samples.series.get("") ?? []).map((_, at, points) =>
    percentile(mergedLatency(points.slice(Math.max(0, at - 4), at + 1)), 0.99) ?? 0);
  /** @type {(title: string, number: string, values: number[], isBad?: boolean) => Element} */
  const tile = (title, number, values, isBad) =>
    h("div", { class: isBad ? "tile bad" : "tile" },
      h("dt", {}, title), h("dd", {}, number), chart(values));
  return [
    heading("Cluster"),
    h("dl", { class: "tiles" },
      tile("Calls per second", rate(all.rate), all.rates),
      tile("Errors per second", rate(all.failed), all.errors, all.failed > 0),
      tile("p99", duration(all.p99), p99),
      tile("Log entries per second", rate(entries), samples.entries)),
    warnings.length > 0 && h("section", { class: "warnings" },
      h("h2", {}, "Warnings"), h("ul", {}, warnings.map((text) => h("li", {}, text)))),
    h("h2", {}, "Members"),
    h("ul", { class: "cards" }, nodes.map(member)),
    changes.length > 0 && h("section", {},
      h("h2", {}, "Module changes in progress"),
      h("ul", {}, changes.map((it) => h("li", {},
        `${it.name || "A module"} ${digits(it.hash)}: ${it.stage} (${it.wantedBy})`)))),
    archive(),
    backups(),
  ];
}

/** @param {Member} node */
function stateOf(node) {
  const { compared, index = "", same } = agreement(latest.status.nodes);
  if (!compared.includes(node)) return "not compared";
  const others = compared.filter((other) => other !== node).map((other) => other.name);
  return same ? `same as ${others.join(", ")}, at ${count(index)}` : "differs";
}

/** @param {unknown[][]} facts Names and values. */
const listed = (facts) => h("dl", { class: "facts" },
  facts.map(([name, value]) => value && [h("dt", {}, name), h("dd", {}, value)]));

/** @param {Member} node */
function member(node) {
  const role = node.reachable ? node.role : "no answer";
  const [lag, applied] = [node.lag, node.appliedIndex].map((index) => Number(index ?? 0));
  const troubles = [node.fenced, node.diskFull, ...(node.notReady ?? [])].filter(Boolean);
  const facts = node.reachable && [
    ["Log", lag > LAG_SHOWN ? `${count(lag)} entries behind` : `at ${count(applied)}`],
    ["State", stateOf(node)],
    ["Version", node.version],
  ];
  const canLead = may("members") && node.reachable && node.role === "follower" && !node.cannotLead;
  const isWell = node.reachable && !troubles.length;
  return h("li", { class: isWell ? "card" : "card bad", "data-key": node.name },
    h("h3", {}, node.name, h("span", { class: `role ${role.replace(" ", "-")}` }, role)),
    quiet(link(node, node.clientAddr)),
    facts && listed(facts),
    troubles.length > 0 && h("ul", {}, troubles.map((why) => h("li", {}, why))),
    canLead && button("Make it the leader", "lead", { "data-name": node.name }));
}

/** @returns {Element | undefined} How far the archive can be restored, if there is one. */
function archive() {
  const it = latest.status.archive;
  if (!it) return undefined;
  const end = it.restorableMs && `${time(it.restorableMs)}, index ${count(it.restorableIndex)}`;
  const facts = [
    ["Restores to", end || "nothing yet"],
    ["Last backup", it.backupMs && time(it.backupMs)],
    ["Last gap", it.gapMs && `noticed at ${time(it.gapMs)}`],
    ["Place", it.url],
    ["Encrypted", it.encrypted ? "yes" : "no"],
    ["Written by", `${it.archivedBy ?? "nobody"}${it.error ? ", which fails" : ""}`],
  ];
  return h("section", {}, h("h2", {}, "Archive"), listed(facts));
}

onClick({
  lead: async ({ name }) => {
    const text = "No call fails. Some take a little longer.";
    if (!await confirmed(`Make ${name} the leader?`, text, "Transfer leadership")) return;
    notice((await operator("ChangeMember", { kind: "TRANSFER_LEADER", name })).done);
  },
});
