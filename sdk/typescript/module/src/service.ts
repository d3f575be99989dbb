// The types of services, and of the functions that serve and call them.

import type { Context, NotAsync, View } from "./context.ts";
import type { Init, MessageType } from "./message.ts";
import type { Code } from "./native.d.ts";
import type { Sender } from "./sender.ts";

interface Signatures<In, Out> {
  command: (ctx: Context, request: In) => Init<Out> & NotAsync;
  query: (ctx: View, request: In) => Init<Out> & NotAsync;
  /** This and the next take a stream of requests, and have one response. */
  commandOfAll: (ctx: Context, requests: In[]) => Init<Out> & NotAsync;
  queryOfAll: (ctx: View, requests: In[]) => Init<Out> & NotAsync;
  stream: (ctx: View, request: In, out: Sender<Out>) => Nothing;
  /** With a stream of requests. `request` is `undefined` if it wakes for another reason. */
  listen: (ctx: View, request: In | undefined, out: Sender<Out>) => Nothing;
}

// eslint-disable-next-line @typescript-eslint/no-invalid-void-type -- plain `void` allows any result
type Nothing = void | undefined;

export type Kind = keyof Signatures<unknown, unknown>;

/** A method of a `.proto` file. */
export interface Method<K extends Kind = Kind, In = unknown, Out = unknown> {
  /** Such as `/shop.v1.Shop/Place`. */
  readonly path: string;
  readonly kind: K;
  readonly input: MessageType<In>;
  readonly output: MessageType<Out>;
  readonly webhook?: string;
}

/** A service with its functions, for the `services` of `defineModule`. */
export interface Served {
  /** @internal */
  readonly methods: readonly (readonly [string, Code])[];
}

type Functions<Methods> = {
  [Name in keyof Methods]: Methods[Name] extends Method<infer K, infer In, infer Out>
    ? Signatures<In, Out>[K]
    : never;
};

/** A service of the module itself. */
export type Service<Methods> = Methods & { serve(functions: Functions<Methods>): Served };

/** A service of another module. Its unary methods are functions, which throw its errors. */
export type Client<Methods> = {
  [Name in keyof Methods]: Methods[Name] & Call<Methods[Name]>;
};

type Call<M> =
  M extends Method<"command" | "query", infer In, infer Out>
    ? (ctx: M["kind"] extends "query" ? View : Context, request: Init<In>) => Out
    : unknown;
