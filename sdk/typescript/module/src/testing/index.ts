// Tests of modules on the engine of a node.

export { type Effect, type TestHost, testHost } from "./host.ts";
export { replay } from "./replay.ts";
export type { Profile } from "./reply.ts";
export type { TestStream } from "./stream.ts";
