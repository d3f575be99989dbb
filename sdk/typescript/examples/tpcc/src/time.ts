// The time of the log, as rows and responses have it.

import type { View } from "balsa-sdk";

export function timestamp(ctx: View): { seconds: bigint; nanos: number } {
  const ms = ctx.nowMs();
  return { seconds: BigInt(Math.floor(ms / 1000)), nanos: (ms % 1000) * 1_000_000 };
}
