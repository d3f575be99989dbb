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
import type { LivePages } from "./pages.ts";
import { LOADING, type Live, type Snapshot } from "./store.ts";

/** Provides the cluster for `useLive` and `usePages`. */
export const ClusterContext = createContext<Cluster | undefined>(undefined);

const SKIPPED: Live<never> & LivePages<never> = {
  get: () => LOADING,
  subscribe: () => () => {},
  hasMore: () => false,
  loadMore: () => {},
};

/** The current result of a query. With `undefined` as the request, and on a server, it waits. */
export function useLive<I extends DescMessage, O extends DescMessage>(
  method: DescMethodUnary<I, O>,
  request: MessageInitShape<I> | undefined,
): Snapshot<MessageShape<O>> {
  const cluster = useCluster("useLive");
  const live = useMemo<Live<MessageShape<O>>>(
    () => (request ? cluster.live(method, request) : SKIPPED),
    [cluster, method, bytesOf(method.input, request)],
  );
  return useSyncExternalStore(live.subscribe, live.get, SKIPPED.get);
}

/** Like `useLive`, with a response for each page of a list. Another request begins a new list. */
export function usePages<I extends DescMessage, O extends DescMessage>(
  method: DescMethodUnary<I, O>,
  request: MessageInitShape<I> | undefined,
): Snapshot<MessageShape<O>[]> & { hasMore: boolean; loadMore: () => void } {
  const cluster = useCluster("usePages");
  const pages = useMemo<LivePages<MessageShape<O>>>(
    () => (request ? cluster.pages(method, request) : SKIPPED),
    [cluster, method, bytesOf(method.input, request)],
  );
  const snapshot = useSyncExternalStore(pages.subscribe, pages.get, SKIPPED.get);
  return { ...snapshot, hasMore: pages.hasMore(), loadMore: pages.loadMore };
}

function useCluster(hook: string): Cluster {
  const cluster = useContext(ClusterContext);
  if (!cluster) throw new Error(`${hook} needs a <ClusterContext.Provider value={cluster(...)}>`);
  return cluster;
}

/** Each rendering makes a new object, so requests are compared by their bytes. */
function bytesOf<I extends DescMessage>(input: I, request: MessageInitShape<I> | undefined) {
  return request && base64Encode(toBinary(input, create(input, request)));
}
