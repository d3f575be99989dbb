"use client";

import {
  type DescMessage,
  type DescMethodUnary,
  type MessageInitShape,
  type MessageShape,
  create,
  toBinary,
} from "@bufbuild/protobuf";
import { base64Encode } from "@bufbuild/protobuf/wire";
import { createContext, useContext, useMemo, useSyncExternalStore } from "react";
import type { Cluster } from "./cluster.ts";
import { LOADING, type Live, type Snapshot } from "./store.ts";

/** Provides the cluster for `useLive`. */
export const ClusterContext = createContext<Cluster | undefined>(undefined);

const SKIPPED: Live<never> = { get: () => LOADING, subscribe: () => () => {} };

/** The current result of a query. With `undefined` as the request, and on a server, it waits. */
export function useLive<I extends DescMessage, O extends DescMessage>(
  method: DescMethodUnary<I, O>,
  request: MessageInitShape<I> | undefined,
): Snapshot<MessageShape<O>> {
  const cluster = useContext(ClusterContext);
  if (!cluster) throw new Error("useLive needs a <ClusterContext.Provider value={cluster(...)}>");
  // Each rendering makes a new object, so requests are compared by their bytes.
  const bytes = request && base64Encode(toBinary(method.input, create(method.input, request)));
  const live = useMemo(
    () => (request ? cluster.live(method, request) : SKIPPED),
    [cluster, method, bytes],
  );
  return useSyncExternalStore(live.subscribe, live.get, SKIPPED.get);
}
