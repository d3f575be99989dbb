// Commands that are sent one after the other. Only that keeps their order through any proxy.

import type { DescMethod } from "@bufbuild/protobuf";
import { BinaryReader } from "@bufbuild/protobuf/wire";
import { Code, ConnectError } from "@connectrpc/connect";
import { fields } from "./errors.ts";

/** The numbers of the option `(balsa_v1.method).wait`. */
const METHOD_OPTION = 6000001;
const WAIT = 4;

export interface QueuePlace {
  /** Fails if the command must not be sent. */
  begun: Promise<void>;
  end: (isUnknown: boolean) => void;
}

export class Order {
  readonly #queue: { begin: () => void; fail: (error: ConnectError) => void }[] = [];

  join(): QueuePlace {
    const queue = this.#queue;
    const begun = new Promise<void>((begin, fail) => queue.push({ begin, fail }));
    const own = queue.at(-1);
    // A command can end before it waits for its turn.
    begun.catch(() => {});
    queue[0]?.begin();
    const end = (isUnknown: boolean) => {
      const at = queue.findIndex((it) => it === own);
      if (at >= 0) queue.splice(at, 1);
      if (at === 0 && isUnknown) {
        const message = "not sent, because the outcome of an earlier command is unknown";
        for (const { fail } of queue.splice(0)) fail(new ConnectError(message, Code.Aborted));
      }
      queue[0]?.begin();
    };
    return { begun, end };
  }
}

/** Whether this is a command that waits, perhaps for a later one. */
export function waits({ proto }: DescMethod): boolean {
  const options = proto.options?.$unknown?.filter(({ no }) => no === METHOD_OPTION) ?? [];
  return options.some(({ data }) => fields(new BinaryReader(data).bytes(), WAIT).length > 0);
}
