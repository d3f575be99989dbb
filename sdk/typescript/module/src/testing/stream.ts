import type { Init } from "../message.ts";
import type { Kind, Method } from "../service.ts";
import type { Status } from "../status.ts";
import type { Messages } from "./messages.ts";
import { type Reply, fromBase64, statusOf } from "./reply.ts";

/** The responses of a streaming query. */
export interface TestStream<In, Out> {
  /** The messages since the last time. If the stream has failed, it rejects after them. */
  next(): Promise<Out[]>;
  /** Sends a further request, if the method takes a stream of them. */
  send(request: Init<In>): Promise<void>;
  /** Whether nothing more will come. */
  readonly hasEnded: boolean;
}

export function streamOf<In, Out>(
  first: Reply,
  method: Method<Kind, In, Out>,
  messages: Messages,
  run: (step: object) => Promise<Reply>,
): TestStream<In, Out> {
  const arrived: Out[] = [];
  let error: Status | undefined;
  let number: number | undefined;
  const receive = (reply: Reply): void => {
    for (const text of reply.messages_base64 ?? []) {
      arrived.push(messages.decode(method.output, fromBase64(text)));
    }
    [error, number] = [statusOf(reply), reply.stream];
  };
  receive(first);
  return {
    async next() {
      if (number !== undefined) receive(await run({ poll: number }));
      if (!error || arrived.length > 0) return arrived.splice(0);
      const status = error;
      error = undefined;
      throw status;
    },
    async send(request) {
      if (number === undefined) throw error ?? new Error("the stream has ended");
      receive(await run({ send: number, request_base64: messages.request(method, request) }));
    },
    get hasEnded() {
      return number === undefined && arrived.length === 0 && !error;
    },
  };
}
