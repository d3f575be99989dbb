import { type Context, item, key, map, value } from "balsa-sdk";

export type Scripts = Record<string, (ctx: Context, text: string) => unknown>;

export const lastId = item("last-id", value.u64);
export const totals = map("totals", key.string, value.u32);
export const shelves = map("shelves", key.tuple(key.i32, key.string), value.empty);
/** What has happened outside of calls. */
export const notes = map("notes", key.u32, value.string);

export function note(ctx: Context, what: unknown): void {
  notes.set(ctx, (notes.range(ctx).reverse().keys().first() ?? 0) + 1, show(what));
}

/** JSON, with `1n` as "1n" and bytes as a list. */
export function show(what: unknown): string {
  return JSON.stringify(what ?? null, (_, part: unknown) => {
    if (typeof part === "bigint") return `${part}n`;
    return part instanceof Uint8Array ? [...part] : part;
  });
}

/** The result, or the exception as text. */
export function caught(run: () => unknown): unknown {
  try {
    return run();
  } catch (error) {
    return String(error);
  }
}
