// What the code of `balsa module generate` is made of.

import type { View } from "./context.ts";
import type { MessageType } from "./message.ts";
import type { Code } from "./native.d.ts";
import { action, expectFunction, native } from "./runtime.ts";
import type { Client, Kind, Method, Served, Service } from "./service.ts";
import { Status } from "./status.ts";

export type { JsonObject } from "./message.ts";
export type { Client, MessageType, Method, Service };

type Methods = Record<string, Method>;

export function message<T>(typeName: string): MessageType<T> {
  return { typeName };
}

/** Its service completes its path. */
export function method<K extends Kind, In, Out>(
  name: string,
  kind: K,
  input: MessageType<In>,
  output: MessageType<Out>,
  options?: { webhook: string },
): Method<K, In, Out> {
  return { path: name, kind, input, output, ...options };
}

function withPaths(service: string, methods: Methods): [string, Method][] {
  return Object.entries(methods).map(([name, method]) => [
    name,
    { ...method, path: `/${service}/${method.path}` },
  ]);
}

/** Nodes verify no webhook in a call from another module. */
function onlyFor(caller: string, run: Code): Code {
  return (ctx: View, ...rest: never[]) => {
    if (ctx.caller()?.name === caller) return run(ctx as never, ...rest);
    throw Status.permissionDenied(`only ${caller} may call this method`);
  };
}

export function service<M extends Methods>(typeName: string, methods: M): Service<M> {
  const all = withPaths(typeName, methods);
  const serve = (functions: Record<string, Code>): Served => ({
    methods: all.map(([name, { path, webhook }]) => {
      const given = functions[name];
      if (typeof given !== "function") throw new TypeError(`${typeName} lacks the method ${name}`);
      expectFunction(`the method ${name}`, given);
      const run = action(`the method ${name}`, given.bind(functions));
      return [path, webhook ? onlyFor(`webhook:${webhook}`, run) : run];
    }),
  });
  const byName = Object.fromEntries(all);
  // A method can have this name too.
  return { ...byName, serve: Object.assign(serve, byName["serve"]) } as unknown as Service<M>;
}

export function client<M extends Methods>(typeName: string, methods: M): Client<M> {
  const callable = withPaths(typeName, methods).map(([name, method]) => {
    const call = (_ctx: View, request: unknown): unknown => native.invoke(method.path, request);
    return [name, Object.assign(call, method)];
  });
  return Object.fromEntries(callable) as Client<M>;
}
