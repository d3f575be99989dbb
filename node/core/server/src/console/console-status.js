// What the node tells of the cluster and its modules.

import { ADMIN, call, session } from "./console-connect.js";
import { plural } from "./console-text.js";

/** @import { Target } from "./console-effects.js" */
/** @import { Trial } from "./console-trial.js" */

/**
 * The messages of admin.proto.
 * @typedef {{ latency?: string[], errors?: string, runs?: string, fuel?: string }} Counters
 * @typedef {Counters & { module: string, kind: string, name?: string }} TaskRuns
 * @typedef {{ name: string, version: string, hash: string, size: string, generation: string,
 *   memoryBytes: string, stateBytes?: string, maxBytes?: string, counting?: boolean,
 *   queryFuel: string, commandFuel: string }} Module
 * @typedef {{ name: string, clientAddr: string, role: string, version: string, reachable?: boolean,
 *   lag?: string, appliedIndex?: string, committedIndex?: string, fenced?: string,
 *   diskFull?: string, notReady?: string[], cannotLead?: unknown, modules?: Module[],
 *   tlsPeers?: string, restored?: string,
 *   methods?: (Counters & { method: string })[], recent?: Record<string, string>[] }} Member
 * @typedef {{ nodes: Member[], clusterId?: string, answeredBy?: string, warnings?: string[],
 *   changes?: Record<string, string>[], archive?: Record<string, string>, taskRuns?: TaskRuns[],
 *   tasks?: Task[], effectsPaused?: boolean, targets?: Target[] }} Status
 * @typedef {{ module: string, text: string, detail?: string, stalled?: boolean, doneRows?: string,
 *   totalRows?: string, remainingMs?: string, pauseMs?: string }} Task
 * @typedef {{ name: string, module: string, query?: boolean, streaming?: boolean,
 *   clientStreaming?: boolean, example?: string, bytes?: string[],
 *   places?: Record<string, number> }} Method
 * @typedef {{ name: string, version?: string, index: number | string, timeMs: number | string,
 *   proposedBy?: string, activated?: { fromVersion?: string, warning?: string },
 *   refused?: { reason?: string }, dropped?: boolean, trial?: Trial }} Activation
 */

const TIMEOUT_MS = 4000;
/** A quick refusal leaves no trace in the status, so the page "Modules" asks this often. */
const HISTORY_MS = 5000;

export const latest = {
  /** @type {Status} It has no nodes before the first answer. */
  status: { nodes: [] },
  /** Whether the last request for the status failed. */
  isSilent: false,
  /** @type {Activation[]} Read again only when the modules differ from `modulesRead`. */
  history: [],
  /** @type {Method[]} */
  methods: [],
  modulesRead: "",
};

/** @param {Method} method */
export const methodKind = (method) =>
  (method.streaming || method.clientStreaming ? "stream" : method.query ? "query" : "command");

/**
 * The nodes that report digests, the last log index that all have, and whether they agree there.
 * @type {(nodes: Member[]) => { compared: Member[], index?: string, same?: boolean }}
 */
export function agreement(nodes) {
  const compared = nodes.filter((node) => node.reachable && node.recent?.length);
  const digests = compared.map((node) => new Map(node.recent?.map((it) => [it.index, it.digest])));
  const index = [...(digests[0]?.keys() ?? [])].findLast((at) => digests.every((it) => it.has(at)));
  if (!index || compared.length < 2) return { compared: [] };
  return { compared, index, same: new Set(digests.map((it) => it.get(index))).size === 1 };
}

/** The health of the cluster, and its reason. */
export function health() {
  const { clusterId, nodes, warnings = [], answeredBy } = latest.status;
  if (latest.isSilent) return ["bad", `${answeredBy ?? "The node"} does not answer.`];
  const leader = nodes.find((node) => node.reachable && node.role === "leader")?.name;
  /** @param {(node: Member) => unknown} is */
  const names = (is) => nodes.filter(is).map((node) => node.name).join(", ");
  const [away, fenced] = [names((node) => !node.reachable), names((node) => node.fenced)];
  const { compared, same } = agreement(nodes);
  if (!clusterId) return ["warn", "Waiting for the first members to bootstrap the cluster."];
  const restored = names((node) => node.restored);
  if (restored) return [leader ? "warn" : "bad", `A restored volume keeps ${restored} waiting.`];
  if (!leader) return ["bad", "There is no leader. Commands wait for an election."];
  if (fenced) return ["bad", `The state of ${fenced} differs from that of the others.`];
  if (same === false) return ["bad", "The states of the members differ."];
  if (away) return ["warn", `No answer from ${away}. ${leader} leads.`];
  if (warnings.length) return ["warn", `${leader} leads. ${plural(warnings.length, "warning")}.`];
  const states = compared.length === nodes.length ? ", and all states agree" : "";
  return ["good", `All is well: ${leader} leads ${plural(nodes.length, "member")}${states}.`];
}

export async function readStatus() {
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  // Operators get more details, and learn that their session has ended.
  const token = session?.session;
  latest.status = { nodes: [], ...await call(`${ADMIN}Status`, {}, { signal, token }) };
}

export const ownStatus = () =>
  latest.status.nodes.find((node) => node.name === latest.status.answeredBy);

/** Reads history and methods again if the modules have changed. */
export async function readModules() {
  const generations = ownStatus()?.modules?.map((module) => module.generation);
  const period = location.hash === "#modules" && Math.floor(performance.now() / HISTORY_MS);
  const changes = latest.status.changes?.map((change) => change.hash);
  const modules = JSON.stringify([changes, generations, period]);
  if (modules === latest.modulesRead) return;
  const [{ activations = [] }, { methods = [] }] =
    await Promise.all(["ModuleHistory", "Methods"].map((method) => call(ADMIN + method)));
  Object.assign(latest, { history: activations.reverse(), methods, modulesRead: modules });
}
