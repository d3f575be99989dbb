// The page "Modules".

import { aside, h, heading, quiet, table, titles } from "./console-dom.js";
import { historyRow, pushing } from "./console-push.js";
import { RUN_MS, chart, figures, sum, taskKey } from "./console-rates.js";
import { latest, methodKind, ownStatus } from "./console-status.js";
import { count, digits, duration, rate, roughTime, short, size } from "./console-text.js";
import { trialReport } from "./console-trial.js";

/** @import { Method, Module, Task, TaskRuns } from "./console-status.js" */

export function modules() {
  return [
    heading("Modules"),
    pushing(),
    (ownStatus()?.modules ?? []).map(section),
    h("details", {},
      h("summary", {}, "History"),
      h("ol", { class: "history" }, latest.history.map((it) => h("li", {}, historyRow(it))))),
  ];
}

/** @param {Module} module */
function section(module) {
  const used = Number(module.stateBytes ?? 0);
  const methods = latest.methods.filter((method) => method.module === module.name);
  const tasks = (latest.status.tasks ?? []).filter((task) => task.module === module.name);
  const runs = (latest.status.taskRuns ?? []).filter((task) => task.module === module.name);
  const changes = (latest.status.changes ?? []).filter((change) => change.name === module.name);
  const common = ["Errors per second", "Median", "p99"];
  return h("section", { "data-key": module.name },
    h("h2", {}, module.name, aside(` ${module.version}`)),
    quiet(
      `${digits(module.hash)}, ${size(module.size)}, active since index `,
      `${count(module.generation)}. A call has up to ${size(module.memoryBytes)} of memory.`),
    module.maxBytes && h("p", {},
      `${module.counting ? "At least " : ""}${size(used)} stored of ${size(module.maxBytes)} `,
      h("meter", { max: module.maxBytes, value: used, high: Number(module.maxBytes) * 0.8 })),
    h("ul", {}, changes.map(({ hash, stage }) =>
      h("li", { class: "warn" }, `Changing to ${digits(hash)}: ${stage}`))),
    h("div", {}, trialReport(latest.history.find((it) => it.name === module.name && it.trial))),
    h("ul", { class: "tasks", "aria-label": "Work and timers" }, tasks.map(taskItem)),
    table("Methods", ["Method", "Calls per second", ...common, "Fuel of a call"], [
      methods.map((method) => row(method, module)),
      runs.length > 0
        && titles(["Timer or handler", "Runs per second", ...common, "Fuel of a run"]),
      runs.map((task) => taskRow(task, module)),
    ]));
}

/** @param {Task} task */
function taskItem({ text, detail, stalled, doneRows = "0", totalRows, remainingMs, pauseMs }) {
  return h("li", { class: stalled && "bad" }, text, detail && `: ${detail}`,
    totalRows && `; ${count(doneRows)} of ${count(totalRows)} rows`,
    remainingMs && `, about ${roughTime(remainingMs)} left`,
    Number(pauseMs) > 0 && `; estimated pause ${roughTime(Number(pauseMs))}`,
    totalRows && h("progress", { max: totalRows, value: doneRows, "aria-label": "Rows done" }));
}

/** @type {(method: Method, module: Module) => Element} */
function row(method, module) {
  const all = latest.status.nodes.flatMap((node) => node.methods ?? [])
    .filter((it) => it.method === method.name);
  const runs = sum(all.map((it) => Number(it.runs ?? 0)));
  const fuel = sum(all.map((it) => Number(it.fuel ?? 0)));
  const limit = Number(method.query ? module.queryFuel : module.commandFuel);
  const [service, name] = method.name.split("/");
  return h("tr", {},
    h("th", { scope: "row" },
      h("a", { href: `#call/${method.name}`, title: service }, name),
      aside(` ${methodKind(method)}`)),
    cells(figures(method.name), runs, fuel, limit));
}

/** @type {(task: TaskRuns, module: Module) => Element} */
function taskRow(task, module) {
  const { name, kind, runs = 0, fuel = 0 } = task;
  return h("tr", {},
    h("th", { scope: "row" }, name, aside(` ${kind}`)),
    cells(figures(taskKey(task), RUN_MS), Number(runs), Number(fuel), Number(module.commandFuel)));
}

/**
 * @type {(of: ReturnType<typeof figures>, runs: number, fuel: number, limit: number) => unknown}
 */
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
