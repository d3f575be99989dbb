// A list of live pages. Each ends where the next one begins, whatever rows come and go.

import {
  type DescMessage,
  type DescMethodUnary,
  type MessageShape,
  ScalarType,
} from "@bufbuild/protobuf";
import { base64Encode } from "@bufbuild/protobuf/wire";
import { Code, ConnectError } from "@connectrpc/connect";
import { areSame } from "./query.ts";
import { type Live, type Snapshot, Store, eager } from "./store.ts";

/** A list that grows by itself drops pages beyond these, and so leaves room for other queries. */
const GROWN_MAX = 64;
const NONE = new Uint8Array();

/** The responses for the pages of a list. */
export interface LivePages<T> extends Live<T[]> {
  /** Whether the last page that is shown has a next one. */
  readonly hasMore: () => boolean;
  /** Adds a page, unless there is none or one is loading. */
  readonly loadMore: () => void;
}

interface Page<T> {
  token: Uint8Array;
  end: Uint8Array;
  live: Live<T>;
  stop?: () => void;
}

export function pages<I extends DescMessage, O extends DescMessage>(
  method: DescMethodUnary<I, O>,
  request: MessageShape<I>,
  live: (request: MessageShape<I>) => Live<MessageShape<O>>,
): LivePages<MessageShape<O>> {
  expectField(method.input, "page_token");
  expectField(method.input, "page_end");
  expectField(method.output, "next_page_token");
  const { pageToken: start = NONE } = request as { pageToken?: Uint8Array };
  return new Pages(start, (pageToken, pageEnd) => live({ ...request, pageToken, pageEnd }));
}

function expectField({ fields, typeName }: DescMessage, name: string): void {
  if (fields.some((it) => it.name === name && it.scalar === ScalarType.BYTES)) return;
  throw new TypeError(`live pages need "bytes ${name}" in ${typeName}`);
}

class Pages<T extends object> implements LivePages<T> {
  readonly #store = new Store<T[]>();
  readonly #start: Uint8Array;
  readonly #page: (token: Uint8Array, end: Uint8Array) => Page<T>;
  #pages: Page<T>[];

  constructor(start: Uint8Array, live: (token: Uint8Array, end: Uint8Array) => Live<T>) {
    this.#start = start;
    this.#page = (token, end) => ({ token, end, live: live(token, end) });
    this.#pages = [this.#page(start, NONE)];
  }

  readonly get = () => this.#store.snapshot;

  readonly subscribe = (listener: (snapshot: Snapshot<T[]>) => void) => {
    const stop = this.#store.listen(listener, () => this.#store.isUsed || this.#use(this.#pages));
    if (!this.#pages[0]?.stop) this.#use(this.#pages);
    return stop;
  };

  readonly hasMore = () => nextOf(this.get().data?.at(-1)).length > 0;

  readonly loadMore = () => {
    const last = this.#pages.at(-1);
    const next = nextOf(last?.live.get().data);
    if (!last || next.length === 0) return;
    this.#use([...this.#pages.slice(0, -1), this.#page(last.token, next), this.#page(next, NONE)]);
  };

  /** The list stays as it is until all of these pages have results. */
  #use(pages: Page<T>[]): void {
    for (const page of this.#pages) page.stop?.();
    this.#pages = pages;
    for (const page of pages) {
      const review = eager(() => this.#review());
      page.stop = this.#store.isUsed ? page.live.subscribe(review) : undefined;
    }
    this.#store.setStale();
  }

  #review(): void {
    const snapshots = this.#pages.map(({ live }) => live.get());
    const failed = snapshots.find(({ error, isStale }) => error && !isStale);
    if (failed?.error?.code === Code.InvalidArgument && snapshots.length > 1) {
      // A new version of the module may have other tokens.
      return this.#use([this.#page(this.#start, NONE)]);
    }
    if (failed) return this.#show({ ...failed, data: undefined });

    const error = snapshots.find((it) => it.error)?.error;
    const data = snapshots.flatMap((it) => (it.data ? [it.data] : []));
    if (data.length < snapshots.length) return this.#store.setStale(error);
    const pages = this.#pages.flatMap((page) => this.#parts(page));
    if (new Set(pages.map(({ token }) => base64Encode(token))).size < pages.length) {
      const why = "pages overlap: the method must end each one at its `page_end`";
      const error = new ConnectError(why, Code.FailedPrecondition);
      return this.#show({ data: undefined, error, isStale: false });
    }
    if (pages.length > data.length) {
      return this.#use(pages.slice(0, Math.max(data.length, GROWN_MAX)));
    }
    this.#show({ data, error, isStale: snapshots.some((it) => it.isStale) });
  }

  /** A page that the module has cut needs another one for its rest. */
  #parts(page: Page<T>): Page<T>[] {
    const { token, end, live } = page;
    const next = nextOf(live.get().data);
    if (end.length === 0 || next.length === 0) return [page];
    if (base64Encode(next) === base64Encode(end)) return [page];
    return [this.#page(token, next), this.#page(next, end)];
  }

  #show(snapshot: Snapshot<T[]>): void {
    const { data = [], error, isStale } = this.get();
    const hasSameState = error === snapshot.error && isStale === snapshot.isStale;
    if (!hasSameState || !areSame(data, snapshot.data ?? [])) this.#store.set(snapshot);
  }
}

function nextOf(response: object = {}): Uint8Array {
  return (response as { nextPageToken?: Uint8Array }).nextPageToken ?? NONE;
}
