// A module that runs the functions which tests send to it.
// The build does not see those, so this comment names a date's toLocaleString() for them.

import { type Context, Status, decode, defineModule, encode, key, map, value } from "balsa-sdk";
import { libraries } from "./libraries.ts";
import { literal } from "./literal.ts";
import { All, Environment } from "./proto.ts";
import { postsService, rows } from "./rows.ts";

const words = map("words", key.string, value.string);

function errorOf(run: () => unknown): string {
  try {
    run();
    return "none";
  } catch (error) {
    return String(error);
  }
}

const scope = {
  ...libraries,
  ...rows,
  Status,
  words,
  errorOf,
  encode: (message: unknown) => encode(All, message as All),
  decode: (bytes: Uint8Array) => decode(All, bytes),
  counter: { calls: 0 },
  // As libraries keep it.
  random: Math.random,
  atTopLevel: [
    () => Date.now(),
    () => new Date(),
    () => Date(),
    () => new (new Date(0).constructor as DateConstructor)(),
    () => Math.random(),
    () => crypto.randomUUID(),
    () => words.get(undefined as never, "a"),
  ].map(errorOf),
};
export type Scope = typeof scope & { ctx: Context };

export default defineModule({
  services: [
    postsService,
    Environment.serve({
      run(ctx, { text }) {
        const result = (0, eval)(`"use strict"; ${text}`)({ ...scope, ctx });
        return result instanceof Promise ? (result as never) : { text: literal(result) };
      },
      recode: (_, { data }) => ({ data: encode(All, decode(All, data)) }),
      show: (_, { data }) => ({ text: literal(decode(All, data)) }),
    }),
  ],
});
