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
import type { ConnectError } from "@connectrpc/connect";
import { createContext, useCallback, useContext, useMemo, useSyncExternalStore } from "react";
import type { Cluster } from "./cluster.ts";
import type { LivePages } from "./pages.ts";
import { LOADING, type Live, type Snapshot, eager } from "./store.ts";

/** Provides the cluster for the hooks. */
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
  return useSnapshot(live);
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
  const snapshot = useSnapshot(pages);
  return { ...snapshot, hasMore: pages.hasMore(), loadMore: pages.loadMore };
}

/** With `reliable`, how many commands are not confirmed, and why they have to wait. */
export function usePending(): { count: number; error: ConnectError | undefined } {
  const { pending } = useCluster("usePending");
  const { data = 0, error } = useSnapshot(pending);
  return { count: data, error };
}

function useSnapshot<T>(live: Live<T>): Snapshot<T> {
  const subscribe = useCallback((listener: () => void) => live.subscribe(eager(listener)), [live]);
  return useSyncExternalStore(subscribe, live.get, SKIPPED.get);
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
