import type { Context, Done } from "./context.ts";
import type { Declaration } from "./native.d.ts";

/** A conversion of stored data, for the `migrations` of `defineModule`. It runs once. */
export interface Migration {
  /** @internal */
  readonly declaration: Declaration;
}

/** A migration that runs when the new version takes over. If it throws, the old version stays. */
export function migration(name: string, run: (ctx: Context) => Done): Migration {
  return { declaration: { kind: "migration", name, action: "once", run } };
}

/** One of any size. Each step returns the token of the next, and an empty one at the end. */
migration.inSteps = (
  name: string,
  run: (ctx: Context, token: Uint8Array) => Uint8Array,
): Migration => {
  // A forgotten `return` must not end the migration with the data half converted.
  const step = (ctx: Context, token: Uint8Array): Uint8Array => {
    const next = run(ctx, token);
    if (next instanceof Uint8Array) return next;
    throw new TypeError(`a step of the migration "${name}" must return a token, as a Uint8Array`);
  };
  return { declaration: { kind: "migration", name, action: "steps", run: step } };
};

/** Stands for one whose code was removed. A state that still needs it is refused. */
migration.retired = (name: string): Migration => ({
  declaration: { kind: "migration", name, action: "retired" },
});

/** Stands for one in steps that will not be finished. */
migration.abandoned = (name: string): Migration => ({
  declaration: { kind: "migration", name, action: "abandoned" },
});
