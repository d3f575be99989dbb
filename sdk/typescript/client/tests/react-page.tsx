// A page with more live queries than a browser has connections to a host.

import { createClient } from "@connectrpc/connect";
import { cluster } from "balsa-client";
import { ClusterContext, useLive } from "balsa-client/react";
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
    </ClusterContext.Provider>
  );
}

createRoot(document.querySelector("main")!).render(<StrictMode><Page /></StrictMode>);
