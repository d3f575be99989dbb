// Rates and latencies, from the counters in each status.

import { h } from "./console-dom.js";

/** @import { Counters, Status, TaskRuns } from "./console-status.js" */

/**
 * @typedef {Counters & { method: string, isTask?: boolean }} Counted
 * @typedef {{ latency: number[], errors: number }} Point Calls per second by latency, and errors.
 */

/** A chart shows the last `POINTS` samples, and has room for at least `POINTS_MIN`. */
const POINTS = 120;
const POINTS_MIN = 15;
/** Numbers are the mean of this many samples, because single samples fluctuate. */
export const POINTS_SHOWN = 10;
/** Upper bounds of `MethodStatus.latency`, in milliseconds. */
const LATENCY_MS = [0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 10000];
/** The same for `TaskRuns.latency`. */
export const RUN_MS = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1, 5, 25, 100, 1000];

/** @type {Map<string, { now: number, methods: Map<string, Counted> }>} By node. */
const counted = new Map();
/** @type {{ now: number, last: number } | undefined} The last index of the log. */
let logged;

export const samples = {
  /** @type {Map<string, Point[]>} By method. "": all methods. */
  series: new Map(),
  /** @type {number[]} Entries of the log per second. */
  entries: [],
};

/** @param {TaskRuns} task */
export const taskKey = ({ module, kind, name = "" }) => `${module} ${kind} ${name}`;

/**
 * Adds a sample: what the members have done since the previous status.
 * @type {(status: Status, now: number) => void}
 */
export function measure({ nodes, answeredBy, taskRuns = [] }, now) {
  const tasks = taskRuns.map((it) => ({ ...it, method: taskKey(it), isTask: true }));
  const points = new Map();
  for (const { name, methods: called = [] } of nodes.filter((node) => node.reachable)) {
    /** @type {Counted[]} */
    const methods = name === answeredBy ? [...called, ...tasks] : called;
    const before = counted.get(name);
    counted.set(name, { now, methods: new Map(methods.map((it) => [it.method, it])) });
    if (!before) continue;
    if (!points.size) points.set("", { latency: [], errors: 0 });
    // A node that has restarted counts from 0.
    /** @type {(count: string | number, then?: string) => number} */
    const since = (count, then) =>
      (Math.max(0, Number(count) - Number(then ?? 0)) * 1000) / (now - before.now);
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
  const known = points.size ? [...samples.series.keys(), ...points.keys()] : [];
  for (const method of new Set(known)) {
    const point = points.get(method) ?? { latency: [], errors: 0 };
    samples.series.set(method, [...(samples.series.get(method) ?? []), point].slice(-POINTS));
  }
  const last = Math.max(...nodes.map((node) => Number(node.committedIndex ?? 0)));
  const before = logged;
  logged = { now, last };
  if (before && last) {
    const entries = (Math.max(0, last - before.last) * 1000) / (now - before.now);
    samples.entries = [...samples.entries, entries].slice(-POINTS);
  }
}

/** @param {number[]} numbers */
export const sum = (numbers) =>
  Array.from(numbers, (it) => it ?? 0).reduce((all, one) => all + one, 0);
/** @param {number[]} numbers */
export const mean = (numbers) => (numbers.length ? sum(numbers) / numbers.length : 0);

/** @param {Point[]} points */
export const mergedLatency = (points) =>
  LATENCY_MS.concat(Infinity).map((_, at) => sum(points.map((point) => point.latency[at])));

/**
 * The latency that this share of the calls does not exceed, in milliseconds.
 * @type {(latency: number[], share: number, bounds?: number[]) => number | undefined}
 */
export function percentile(latency, share, bounds = LATENCY_MS) {
  let left = sum(latency) * share;
  if (!left) return undefined;
  for (const [at, calls] of latency.entries()) {
    const [from, to] = [bounds[at - 1] ?? 0, bounds[at] ?? bounds.at(-1)];
    if (left <= calls) return from + ((to - from) * left) / calls;
    left -= calls;
  }
  return bounds.at(-1);
}

/**
 * Rates and latencies of a method, or of all methods: "".
 * @param {string} method
 */
export function figures(method, bounds = LATENCY_MS) {
  const points = samples.series.get(method) ?? [];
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

/**
 * A chart of the last values. The number beside it says the same in text.
 * @param {number[]} values
 */
export function chart(values) {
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
