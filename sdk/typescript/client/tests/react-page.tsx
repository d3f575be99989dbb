// A page with more live queries than a browser has connections to a host.

import { createClient } from "@connectrpc/connect";
import { cluster, optimistic } from "balsa-client";
import { ClusterContext, useLive, usePages, usePending } from "balsa-client/react";
import { StrictMode, useState } from "react";
import { createRoot } from "react-dom/client";
import { Totals } from "./gen/totals_pb.ts";

const parameters = new URLSearchParams(location.search);
const hasField = parameters.has("field");
const options = hasField ? { reliable: true } : { timeoutMs: Number(parameters.get("timeout")) };
const balsa = cluster(parameters.getAll("node"), options);
const totals = createClient(Totals, balsa);

function Total({ name }: { name: string }) {
  const { data, error, isStale } = useLive(Totals.method.get, name ? { name } : undefined);
  return <p>{`${name}: ${data?.amount ?? error?.rawMessage ?? "waits"}${isStale ? "?" : "."}`}</p>;
}

function List() {
  const { data, hasMore, loadMore } = usePages(Totals.method.list, { prefix: "#" });
  const names = data?.flatMap((page) => page.totals).map((total) => total.name);
  return <nav onClick={loadMore}>{`[${names?.join("") ?? ""}${hasMore ? "+" : ""}]`}</nav>;
}

/** Saves its number at each key. */
function Field() {
  const amount = useLive(Totals.method.get, { name: "field" }).data?.amount;
  const { count, error } = usePending();
  if (amount === undefined) return null;
  function save(text: string) {
    const change = optimistic(Totals.method.get, (total) => (total.amount = BigInt(text)));
    void totals.add({ name: "field", amount: BigInt(text) - amount! }, change);
  }
  return <>
    <textarea value={String(amount)} onChange={(event) => save(event.target.value)} />
    <p>{`${count} wait${error ? ", offline" : "."}`}</p>
  </>;
}

async function follow(containing: string) {
  for await (const { total } of balsa.follow(Totals.method.watch, { containing })) {
    document.querySelector("footer")!.append(`(${total})`);
  }
}
parameters.getAll("follow").forEach(follow);

function Page() {
  const [name, setName] = useState("");
  async function add() {
    await totals.add({ name, amount: 1n });
    await balsa.synced();
    document.title = document.querySelector("p")!.innerText;
  }
  return (
    <ClusterContext.Provider value={balsa}>
      <input value={name} onChange={(event) => setName(event.target.value)} />
      <button onClick={add}>Add</button>
      {[name, ..."abcdefghij"].map((name, at) => <Total key={at} name={name} />)}
      <List />
      {hasField && <Field />}
    </ClusterContext.Provider>
  );
}

createRoot(document.querySelector("main")!).render(<StrictMode><Page /></StrictMode>);
