export { type Cluster, cluster } from "./cluster.ts";
export { OutcomeUnknownError, reasonOf } from "./errors.ts";
export type { Reducer } from "./mirror.ts";
export { optimistic } from "./optimistic.ts";
export type { ClusterOptions } from "./options.ts";
export type { LivePages } from "./pages.ts";
export type { Live, Snapshot } from "./store.ts";
