// Modules for Balsa in TypeScript. See docs/reference/sdks.md#the-typescript-sdk.

export type { Config } from "./config.ts";
export type { Caller, Context, View } from "./context.ts";
export type { Entries } from "./entries.ts";
export type { Feed, FeedEvent } from "./feed.ts";
export { type Handler, type HttpResponse, type Outcome, handler } from "./handler.ts";
export { type Item, item } from "./item.ts";
export { type KeyType, key } from "./key.ts";
export { type Index, type StoredMap, map } from "./map.ts";
export { type Init, type MessageType, decode, encode } from "./message.ts";
export { type Migration, migration } from "./migration.ts";
export { type ModuleDefinition, defineModule } from "./module.ts";
export type { Sender } from "./sender.ts";
export type { Effects, Sent } from "./sent.ts";
export { Code, Status } from "./status.ts";
export { type HttpRequest, type Named, type Target, target } from "./target.ts";
export { type Timer, type Timers, job, timer, timers } from "./timers.ts";
export { type ValueType, value } from "./value.ts";
