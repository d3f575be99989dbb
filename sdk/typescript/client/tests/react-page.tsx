// A page with more live queries than a browser has connections to a host.

import { createClient } from "@connectrpc/connect";
import { cluster } from "balsa-client";
import { ClusterContext, useLive, usePages } from "balsa-client/react";
import { StrictMode, useState } from "react";
import { createRoot } from "react-dom/client";
import { Totals } from "./gen/totals_pb.ts";

const parameters = new URLSearchParams(location.search);
const balsa = cluster(parameters.getAll("node"), { timeoutMs: Number(parameters.get("timeout")) });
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
    </ClusterContext.Provider>
  );
}

createRoot(document.querySelector("main")!).render(<StrictMode><Page /></StrictMode>);
