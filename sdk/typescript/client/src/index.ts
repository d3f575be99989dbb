export { type Cluster, cluster } from "./cluster.ts";
export { OutcomeUnknownError, reasonOf } from "./errors.ts";
export type { Reducer } from "./mirror.ts";
export type { ClusterOptions } from "./options.ts";
export type { Live, Snapshot } from "./store.ts";
