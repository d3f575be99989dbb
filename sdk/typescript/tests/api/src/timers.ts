import { Status, key, timer, timers } from "balsa-sdk";
import { type Scripts, note } from "./state.ts";

const reminders = timers("reminders", key.string, (ctx, name) => {
  const lateMs = Date.now() - ctx.dueMs()!;
  note(ctx, `${name} +${lateMs}`);
  if (name === "hopeless" || (name === "flaky" && lateMs < 2000)) throw Status.aborted("not yet");
});
const report = timer("report", (ctx) => note(ctx, "report"), { everyMs: 1000 });
const lease = timer("lease", (ctx) => note(ctx, "expired"), { running: true });

export const timing: Scripts = {
  remind: (ctx, name) => reminders.set(ctx, name, ctx.nowMs() + 1000),
  forget: (ctx, name) => [reminders.get(ctx, name), reminders.cancel(ctx, name)],
  take: (ctx) => [reminders.take(ctx, 1), [...reminders.entries(ctx)]],
  report: (ctx) => report.set(ctx, ctx.nowMs() + 500),
  stop: (ctx) => [report.get(ctx), report.cancel(ctx)],
  lease: (ctx) => lease.set(ctx, ctx.runningMs() + 60_000),
  sinceElection: (ctx) => ctx.runningMs() - ctx.electedMs(),
};
