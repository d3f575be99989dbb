// Calls and effects.

import { type Effects, Status, type View, handler, target, value } from "balsa-sdk";
import { AcquireRequest, Lock, NotHeld, Order } from "./proto.ts";
import { type Scripts, caught, note, show } from "./state.ts";

const payments = target("payments");
const locks = target("locks");

const charged = handler("charged", Order, (ctx, { id }, { answer, ...rest }) => {
  const read = answer && [answer.status, answer.isSuccess, answer.header("ETag"), answer.text()];
  note(ctx, { id, read, json: caught(() => answer?.json()), ...rest });
});
const acquired = handler.grpc("acquired", value.string, Lock.acquire, (ctx, tag, { answer }) => {
  note(ctx, [tag, answer instanceof Status ? [answer.code, answer.message] : answer?.nowMs]);
});

export const outside: Scripts = {
  acquire(ctx, owner) {
    const { lease } = Lock.acquire(ctx, { name: "door", owner, ttlMs: 5000n });
    if (owner === "nobody") throw Status.aborted("on second thought");
    return lease?.owner;
  },
  holder: (ctx) => Lock.inspect(ctx, { name: "door" }).lease?.owner,
  renew(ctx, how) {
    try {
      return Lock.renew(ctx, { name: "door", token: 999n, ttlMs: 5000n });
    } catch (error) {
      if (how !== "catch" || !(error instanceof Status)) throw error;
      return error.detail(NotHeld)?.holder?.owner;
    }
  },
  unlisted: (ctx) => Lock.list(ctx, {}),
  charge(ctx, card) {
    let request = payments.post("/cards").segment(card).path("/charges").query("for", card);
    request = request.header("X-Try", "1").header("x-try", "2").form({ card, cents: "5" });
    return request.name("charge").send(ctx, charged, { id: 7n });
  },
  notify: (ctx, text) => payments.put("/mail").json({ text }).key("mail-1").sendAndForget(ctx),
  dropCard: (ctx, card) =>
    payments
      .delete("/cards?v=2")
      .name(card)
      .segment(card)
      .path("/all")
      .query("a", "b")
      .sendAndForget(ctx),
  withdraw: (ctx, key) => payments.withdraw(ctx, key),
  remote: (ctx, name) => locks.grpc(Lock.acquire, { name }).name("lock").send(ctx, acquired, name),
};

/** After a mail with the text "show", it fails with all that it sees. */
export function effectsInvariant(_: View, effects: Effects): void {
  const mail = effects.http(payments).find((it) => it.text() === '{"text":"show"}');
  if (!mail) return;
  const charges = effects.of(charged).map((it) => ({
    ...it,
    body: it.text(),
    outcome: it.outcome?.answer?.text() ?? it.outcome?.reason,
  }));
  const calls = [...effects.of(acquired), ...effects.grpc(locks, Lock.acquire)].map((it) => {
    const answer = it.outcome?.answer;
    const read = answer instanceof Status ? answer.message : answer?.nowMs;
    return [it.tag, it.message(AcquireRequest).name, read];
  });
  throw Status.internal(show({ mail: [mail.json(), mail.outcome, mail.isHandled], charges, calls }));
}
