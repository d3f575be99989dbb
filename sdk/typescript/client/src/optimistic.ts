// What a command is expected to do to the results of live queries.

import {
  type DescMessage,
  type DescMethodUnary,
  type MessageShape,
  clone,
  fromBinary,
} from "@bufbuild/protobuf";
import { base64Decode } from "@bufbuild/protobuf/wire";
import {
  type CallOptions,
  type ContextValues,
  createContextKey,
  createContextValues,
} from "@connectrpc/connect";
import { pathOf } from "./nodes.ts";

export interface Change {
  method: string;
  /** Returns a changed copy. The request is in base64. */
  apply: (data: unknown, request: string) => unknown;
}

const CHANGES = createContextKey<Change[]>([]);

/**
 * Options for a command, with which the live queries of `method` show `change` until they show the
 * command, or that fails. `change` edits a copy of each result, and can run many times. If it
 * throws, the query is stale with that error. React hears of the change before the call returns, so
 * a field that shows the result keeps its caret.
 *
 * `options` are the call's other options, which can be another `optimistic(..)`. Results that
 * arrive after the command was sent wait for its response, since they may include it. So a command
 * that waits cannot have such an update.
 */
export function optimistic<I extends DescMessage, O extends DescMessage>(
  method: DescMethodUnary<I, O>,
  change: (data: MessageShape<O>, request: MessageShape<I>) => void,
  options: CallOptions = {},
): CallOptions {
  const apply = (data: unknown, request: string) => {
    const copy = clone(method.output, data as MessageShape<O>);
    change(copy, fromBinary(method.input, base64Decode(request)));
    return copy;
  };
  const changes = [...changesOf(options.contextValues), { method: pathOf(method), apply }];
  return { ...options, contextValues: createContextValues().set(CHANGES, changes) };
}

export function changesOf(values: ContextValues | undefined): Change[] {
  return values?.get(CHANGES) ?? [];
}
